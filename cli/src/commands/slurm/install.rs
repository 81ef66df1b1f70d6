//! `mesos slurm install`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail};

use super::COMMANDS;
use crate::error::CommandError;
use crate::output::{outln, shell_word};

/// Creates the links. Without `force`, changes nothing if any of the names belongs to another program.
pub(super) fn run(dir: &Path, force: bool) -> anyhow::Result<ExitCode> {
    let (program, dir) = (std::env::current_exe()?.canonicalize()?, std::path::absolute(dir)?);
    let is_ours = |path: &Path| path.canonicalize().is_ok_and(|it| it == program);
    let names: Vec<_> = COMMANDS.iter().map(|it| it.0).collect();
    let links: Vec<_> = names.iter().map(|it| dir.join(it)).filter(|it| !is_ours(it)).collect();
    for taken in links.iter().filter(|it| it.symlink_metadata().is_ok()) {
        if !force {
            let message = format!("{} exists; choose another directory, or pass --force", taken.display());
            bail!(CommandError::AlreadyExists(message));
        }
        fs::remove_file(taken).with_context(|| format!("could not replace {}", taken.display()))?;
    }
    fs::create_dir_all(&dir).with_context(|| format!("could not create {}", dir.display()))?;
    for link in links {
        std::os::unix::fs::symlink(&program, &link)
            .with_context(|| format!("could not create {}", link.display()))?;
    }
    outln!("linked {} in {}", names.join(", "), dir.display());
    if !directory_on_path().is_some_and(|it| is_ours(&it.join("srun"))) {
        eprintln!("To use them: export PATH={}:\"$PATH\"", shell_word(&dir.to_string_lossy()));
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the directory in which a shell finds `srun`.
pub(super) fn directory_on_path() -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).find(|it| it.join("srun").exists())
}
