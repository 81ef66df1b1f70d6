//! What a batch job inherits from the process that submits it.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use mesos_batch_api::{Program, RLIMITS};
use nix::sys::resource::{RLIM_INFINITY, getrlimit};
use nix::sys::stat::{Mode, umask};
use nix::unistd::gethostname;

/// Returns a program with this process's environment, directory, umask and soft limits, and without a command.
pub fn program() -> anyhow::Result<Program> {
    let directory = path_text(&std::env::current_dir().context("could not get the working directory")?)?;
    for (name, _) in std::env::vars_os().filter(|it| it.0.to_str().and(it.1.to_str()).is_none()) {
        eprintln!("warning: the job does not get the variable {}, which is not UTF-8", name.display());
    }
    // umask(2) cannot read the mask without setting it.
    let mask = umask(Mode::S_IRWXG | Mode::S_IRWXO);
    umask(mask);
    let soft = |resource| getrlimit(resource).map(|(soft, _)| (soft != RLIM_INFINITY).then_some(soft));
    let rlimits = RLIMITS.into_iter().map(|(name, resource)| Ok((name.to_owned(), soft(resource)?)));
    Ok(Program {
        env: environment(),
        submit_directory: directory.clone(),
        directory,
        submit_host: gethostname()?.to_string_lossy().into_owned(),
        #[allow(clippy::useless_conversion, reason = "`mode_t` has 16 bits on macOS")]
        umask: Some(mask.bits().into()),
        rlimits: rlimits.collect::<nix::Result<_>>()?,
        ..Program::default()
    })
}

/// Returns the environment variables that are UTF-8.
pub fn environment() -> BTreeMap<String, String> {
    std::env::vars_os().filter_map(|it| Some((it.0.into_string().ok()?, it.1.into_string().ok()?))).collect()
}

/// Converts a path for the queue's API, which is JSON.
pub fn path_text(path: &Path) -> anyhow::Result<String> {
    path.to_str().map(str::to_owned).with_context(|| format!("the path {} is not UTF-8", path.display()))
}
