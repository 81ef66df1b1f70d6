//! What users get: a cluster from `mesos init`, with TLS and isolation, and the shell of one of its members.

use std::os::unix::fs::PermissionsExt;

use mesos_testkit::{Cluster, ClusterBuilder};

use crate::Result;
use crate::host::{binary, scratch};
use crate::shell::Shell;

/// Describes one machine from `mesos init`, which offers `n_cpus` CPUs and 1 GB of memory for each.
///
/// # Errors
///
/// Fails if the binary has not been built.
pub fn cluster(n_cpus: u32) -> Result<ClusterBuilder> {
    binary()?;
    let resources = format!("--resources=cpus:{n_cpus};mem:{}", 1024 * n_cpus);
    Ok(Cluster::builder().dir(tempfile::tempdir_in(shared_scratch()?)?).agent_flags(&[&resources]))
}

/// Returns a shell in an empty directory, with `mesos` and its Slurm commands signed in as a member.
///
/// # Errors
///
/// Fails if the directories cannot be created.
pub fn shell(cluster: &Cluster) -> Result<Shell> {
    let (directory, programs) = (shared_scratch()?, scratch()?);
    std::os::unix::fs::symlink(binary()?, programs.join("mesos"))?;
    let env = vec![
        ("PATH", format!("{}:/usr/bin:/usr/sbin:/bin", programs.display())),
        ("XDG_CONFIG_HOME", cluster.member().config.display().to_string()),
        ("XDG_CACHE_HOME", scratch()?.display().to_string()),
    ];
    let shell = Shell { directory, uid: None, env };
    shell.run(&format!("mesos slurm install '{}'", programs.display()))?;
    Ok(shell)
}

/// A member's tasks run as another user. An isolated task also has its own `/tmp`, so this is below `/var/tmp`.
fn shared_scratch() -> Result<std::path::PathBuf> {
    let directory = crate::host::scratch_in("/var/tmp".as_ref())?;
    std::fs::set_permissions(&directory, PermissionsExt::from_mode(0o777))?;
    Ok(directory)
}
