//! Creates a container's sandbox and output files, owned by the container's user.

pub(crate) mod archive;
pub(crate) mod file_tree;
pub mod gc;
pub mod leases;
pub mod rotation;
pub(crate) mod storage;
pub(crate) mod volume_owner;

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown, fchown};
use std::path::{Path, PathBuf};

use mesos_checkpoint::{CheckpointError, Write};
use nix::fcntl::OFlag;
use nix::unistd::{User, geteuid};

use self::rotation::LimitError;
use crate::host::error::LaunchError;
use crate::host::paths::{open_path, path_of};
use crate::host::users::{look_up, numeric_user};
use crate::images::AccountError;
use crate::plan::ContainerConfig;

/// The mode of a directory that tasks pass on the way to their sandboxes, but may not list.
const UNLISTED: u32 = 0o711;

/// Why a container could not be launched.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SandboxError {
    #[error("the variable MESOS_PROCESS_OPTIONS is invalid, or needs a newer agent")]
    ProcessOptions(#[source] serde_json::Error),
    #[error("the command names no program")]
    NoProgram,
    #[error("this agent cannot create the container: {0} needs {1}, which its --isolation does not name")]
    MissingIsolator(&'static str, &'static str),
    #[error("this agent cannot create the container: {0} needs {1}, which --isolation=auto left out: {2}")]
    IsolatorLeftOut(&'static str, &'static str, String),
    #[error("this agent cannot create the container: {0} is not supported")]
    Unsupported(&'static str),
    #[error("the container's `{field}` would have no effect: {why}")]
    Ineffective { field: &'static str, why: &'static str },
    #[error("{0} needs an agent with --containerizers=docker,mesos")]
    Containerizer(&'static str),
    #[error(
        "a limit on bandwidth needs `mesos-bridge` as the task's only network, and an agent that runs as root"
    )]
    BandwidthWithoutBridge,
    #[error(transparent)]
    Security(#[from] crate::plan::SecurityError),
    #[error("the parent container is not running")]
    ParentNotRunning,
    #[error("the launcher does not support {0} yet")]
    Isolation(String),
    #[error("could not create the sandbox: {what}")]
    Sandbox { what: String, source: io::Error },
    #[error("a persistent volume cannot appear at `{0}`: the path must be relative and inside the sandbox")]
    VolumePath(String),
    #[error("the variable `{variable}` is invalid")]
    Limit { variable: String, source: LimitError },
    #[error("could not start the launcher `{program}`")]
    Start { program: PathBuf, source: mesos_supervisor::Error },
    #[error(transparent)]
    User(#[from] LaunchError),
    #[error(transparent)]
    Account(#[from] AccountError),
    #[error("this agent may not run anything as user `{user}`: it is not root")]
    NotRoot { user: String },
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
}

/// Returns the user who will own the sandbox, or `None` for the agent's own user.
pub(crate) fn owner_of(config: &ContainerConfig) -> Result<Option<User>, SandboxError> {
    if let Some(account) = &config.account {
        let [uid, gid] = [account.uid, account.gid].map(|it| account.host_id(it));
        return Ok((geteuid().is_root() && uid != 0).then(|| numeric_user(uid, gid)));
    }
    let Some(name) = &config.user else { return Ok(None) };
    let user = look_up(name)?;
    if user.uid == geteuid() {
        return Ok(None);
    }
    if !geteuid().is_root() {
        return Err(SandboxError::NotRoot { user: name.clone() });
    }
    Ok(Some(user))
}

pub(super) fn failed(what: impl Into<String>) -> impl FnOnce(io::Error) -> SandboxError {
    let what = what.into();
    move |source| SandboxError::Sandbox { what, source }
}

pub(crate) fn chown_to(path: &Path, owner: Option<&User>) -> Result<(), SandboxError> {
    let Some(owner) = owner else { return Ok(()) };
    chown(path, Some(owner.uid.as_raw()), Some(owner.gid.as_raw())).map_err(failed(format!(
        "changing the owner of `{}` to `{}`",
        path.display(),
        owner.name
    )))
}

/// Closes a directory to all users but its owner.
pub(super) fn make_private(directory: &Path) -> Result<(), SandboxError> {
    fs::set_permissions(directory, fs::Permissions::from_mode(0o700))
        .map_err(failed(format!("`{}`", directory.display())))
}

/// Creates a nested container's sandbox. Never follows symlinks, because the parent container's user controls
/// every directory on the path.
fn create_nested_sandbox(config: &ContainerConfig) -> io::Result<File> {
    use rustix::fs::{Mode, OFlags, mkdirat, openat};
    let (mut n_around, mut next) = (0, config.id.parent.as_deref());
    while let Some(id) = next {
        n_around += 1;
        next = id.parent.as_deref();
    }
    // Each nested sandbox is at `containers/ID` in its parent's sandbox.
    let parts: Vec<_> = config.sandbox.iter().collect();
    let (outermost, below) = parts.split_at(parts.len().saturating_sub(2 * n_around));
    let outermost: PathBuf = outermost.iter().collect();
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut at = rustix::fs::open(&outermost, flags, Mode::empty())?;
    for part in below {
        match mkdirat(&at, *part, Mode::from_raw_mode(0o755)) {
            Ok(()) | Err(rustix::io::Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
        }
        at = openat(&at, *part, flags, Mode::empty())?;
    }
    Ok(at.into())
}

pub(crate) fn make_sandbox(config: &ContainerConfig, owner: Option<&User>) -> Result<(), SandboxError> {
    if config.stdio.is_some() {
        // A session uses its parent container's sandbox.
        return Ok(());
    }
    let sandbox = &config.sandbox;
    let making = || failed(format!("`{}`", sandbox.display()));
    if config.id.parent.is_some() {
        let directory = create_nested_sandbox(config).map_err(making())?;
        directory.set_permissions(fs::Permissions::from_mode(0o750)).map_err(making())?;
        let Some(owner) = owner else { return Ok(()) };
        return fchown(&directory, Some(owner.uid.as_raw()), Some(owner.gid.as_raw())).map_err(making());
    }
    // Keep the mode from `make_private`.
    let is_private = fs::metadata(sandbox).is_ok_and(|it| it.mode() & 0o777 == 0o700);
    if !is_private {
        fs::create_dir_all(sandbox).map_err(making())?;
        fs::set_permissions(sandbox, fs::Permissions::from_mode(0o750)).map_err(making())?;
    }
    chown_to(sandbox, owner)?;
    if let (Some(runs), Some(name)) = (sandbox.parent(), sandbox.file_name())
        && runs.ends_with("runs")
    {
        // Root in an image can put a setuid program or a device in its sandbox, and open the sandbox to everyone.
        let mode = if config.image.is_some() && owner.is_none() { 0o700 } else { UNLISTED };
        fs::set_permissions(runs, fs::Permissions::from_mode(mode)).map_err(making())?;
        // Its entries are named after the tasks.
        if let Some(executors) = runs.ancestors().nth(2).filter(|it| it.ends_with("executors")) {
            fs::set_permissions(executors, fs::Permissions::from_mode(UNLISTED)).map_err(making())?;
        }
        Write::Link { path: runs.join("latest"), target: name.into() }.perform()?;
    }
    Ok(())
}

/// Opens an output file in a sandbox with `O_NOFOLLOW`. Other tasks of the sandbox's user could replace the
/// file with a symlink to any host file, and the agent may run as root. Rejects a FIFO, which would block the
/// agent's thread until the task reads it.
pub(super) fn open_output(path: &Path) -> io::Result<File> {
    let flags = (OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits();
    let file = OpenOptions::new().create(true).append(true).mode(0o644).custom_flags(flags).open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    // The task inherits this file, and does not expect `O_NONBLOCK`.
    rustix::fs::fcntl_setfl(&file, rustix::fs::OFlags::APPEND)?;
    Ok(file)
}

/// Opens a sandbox. The parent container's user can replace a nested sandbox with a symlink at any time, so
/// the agent works relative to this file descriptor instead of the path.
pub(super) fn open_sandbox(config: &ContainerConfig) -> io::Result<OwnedFd> {
    Ok(open_path(&config.sandbox, config.outermost_sandbox())?)
}

/// Calls [`open_output`] in the container's sandbox. Rejects a hard link, which could refer to any file.
pub(super) fn open_output_of(config: &ContainerConfig, name: &str) -> io::Result<File> {
    let sandbox = open_sandbox(config)?;
    let file = open_output(&path_of(&sandbox).join(name))?;
    if file.metadata()?.nlink() > 1 { Err(rustix::io::Errno::MLINK.into()) } else { Ok(file) }
}

/// Opens the container's stdout and stderr.
pub(super) fn outputs(
    config: &ContainerConfig,
    mut descriptors: BTreeMap<i32, OwnedFd>,
    owner: Option<&User>,
) -> Result<[OwnedFd; 2], SandboxError> {
    let mut output = |number: i32, name: &str| -> Result<OwnedFd, SandboxError> {
        if let Some(open) = descriptors.remove(&number) {
            return Ok(open);
        }
        if let Some(stdio) = &config.stdio {
            let path = if number == 1 { &stdio.output } else { &stdio.errors };
            // A terminal must not become the agent's controlling terminal.
            let flags = OFlag::O_NOCTTY.bits();
            let opened = OpenOptions::new().write(true).custom_flags(flags).open(path);
            let opened = opened.map_err(failed(format!("`{}`", path.display())))?;
            if let Some(owner) = owner.filter(|_| opened.is_terminal()) {
                // So that the user can open `/dev/stderr`.
                fchown(&opened, Some(owner.uid.as_raw()), None).map_err(failed("a terminal"))?;
            }
            return Ok(opened.into());
        }
        let path = config.sandbox.join(name);
        let making = || failed(format!("`{}`", path.display()));
        let file = open_output_of(config, name).map_err(making())?;
        if let Some(owner) = owner {
            fchown(&file, Some(owner.uid.as_raw()), Some(owner.gid.as_raw())).map_err(making())?;
        }
        Ok(file.into())
    };
    let outputs = [output(1, "stdout")?, output(2, "stderr")?];
    match descriptors.keys().next() {
        Some(number) => Err(SandboxError::Isolation(format!("file descriptor {number}"))),
        None => Ok(outputs),
    }
}

/// Opens the container's `stderr` file, creating the sandbox if necessary.
pub(crate) fn open_stderr(config: &ContainerConfig) -> Result<File, SandboxError> {
    let owner = owner_of(config)?;
    make_sandbox(config, owner.as_ref())?;
    let file = open_output_of(config, "stderr").map_err(failed("`stderr`"))?;
    if let Some(owner) = owner {
        fchown(&file, Some(owner.uid.as_raw()), Some(owner.gid.as_raw())).map_err(failed("`stderr`"))?;
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use mesos_api::v1::ContainerId;

    use super::*;

    #[test]
    fn output_is_never_written_through_a_link() {
        let directory = tempfile::tempdir().unwrap();
        let (victim, link) = (directory.path().join("victim"), directory.path().join("stdout"));
        fs::write(&victim, "").unwrap();
        std::os::unix::fs::symlink(&victim, &link).unwrap();
        assert!(open_output(&link).is_err());
        fs::remove_file(&link).unwrap();
        open_output(&link).unwrap().write_all(b"x").unwrap();
        open_output(&link).unwrap().write_all(b"y").unwrap();
        assert_eq!((fs::read(&link).unwrap(), fs::read(&victim).unwrap()), (b"xy".to_vec(), Vec::new()));
    }

    #[test]
    fn a_fifo_is_rejected_with_or_without_a_reader() {
        let directory = tempfile::tempdir().unwrap();
        let fifo = directory.path().join("stdout");
        nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let reader = OpenOptions::new().read(true).write(true).open(&fifo).unwrap();
        assert!(open_output(&fifo).is_err());
        drop(reader);
        assert!(open_output(&fifo).is_err());
    }

    #[test]
    fn other_users_cannot_list_the_tasks_of_a_framework() {
        let directory = tempfile::tempdir().unwrap();
        let sandbox = directory.path().join("executors/web/runs/1");
        make_sandbox(&ContainerConfig { sandbox, ..ContainerConfig::default() }, None).unwrap();
        for path in ["executors", "executors/web/runs"] {
            assert_eq!(fs::metadata(directory.path().join(path)).unwrap().mode() & 0o777, 0o711, "{path}");
        }
    }

    #[test]
    fn nested_sandbox_is_never_created_through_a_symlink() {
        let directory = tempfile::tempdir().unwrap();
        let (outer, host) = (directory.path().join("outer"), directory.path().join("host"));
        fs::create_dir_all(host.join("etc")).unwrap();
        fs::create_dir(&outer).unwrap();
        let id = ContainerId { value: "etc".into(), parent: Some(Box::new(ContainerId::from("outer"))) };
        let sandbox = outer.join("containers/etc");
        let config = ContainerConfig { id, sandbox: sandbox.clone(), ..ContainerConfig::default() };
        std::os::unix::fs::symlink(&host, outer.join("containers")).unwrap();
        let mode = || fs::metadata(host.join("etc")).unwrap().permissions().mode();
        let before = mode();
        assert!(make_sandbox(&config, None).is_err());
        assert_eq!(mode(), before);
        assert!(open_output_of(&config, "stdout").is_err());
        assert!(!host.join("etc/stdout").exists());
        fs::remove_file(outer.join("containers")).unwrap();
        make_sandbox(&config, None).unwrap();
        assert_eq!(fs::metadata(sandbox).unwrap().permissions().mode() & 0o777, 0o750);
    }
}
