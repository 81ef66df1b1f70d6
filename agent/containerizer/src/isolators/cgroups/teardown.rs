//! Kills all processes of a cgroup atomically, and removes cgroups.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Returns the child cgroups.
pub(super) fn inside(group: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(group).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
}

/// Returns the processes of a cgroup and its descendants.
fn processes(group: &Path) -> Vec<Pid> {
    let own = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    let own = own.lines().filter_map(|pid| pid.parse().ok()).filter(|pid| *pid > 0).map(Pid::from_raw);
    own.chain(inside(group).flat_map(|inner| processes(&inner))).collect()
}

pub(super) fn is_populated(group: &Path) -> bool {
    !processes(group).is_empty()
}

/// Waits about 15 seconds for killed processes to exit. Returns false if they have not, and so are blocked in the kernel.
pub(super) fn wait_until_empty(group: &Path) -> bool {
    (0..10).any(|_| {
        retry(|| !is_populated(group));
        !is_populated(group)
    })
}

/// Sends SIGKILL to all processes of a cgroup and its descendants, if it exists.
pub(super) fn kill_all(group: &Path) {
    if fs::write(group.join("cgroup.kill"), "1").is_err()
        && is_populated(group)
        && freeze_and_kill(group).is_err()
    {
        // Cgroups v2 has `cgroup.kill` only since Linux 5.14.
        retry(|| kill_each(group) == 0);
    }
}

/// Sends SIGKILL without waiting, and returns the number of processes. One that forks meanwhile leaves a child.
pub(super) fn kill_each(group: &Path) -> usize {
    processes(group).into_iter().filter(|pid| kill(*pid, Signal::SIGKILL).is_ok()).count()
}

/// Kills all processes with the cgroups v1 freezer. A frozen process cannot fork, so none escapes.
fn freeze_and_kill(group: &Path) -> io::Result<()> {
    let state = group.join("freezer.state");
    fs::write(&state, "FROZEN")?;
    // A process in uninterruptible sleep may not freeze. It is killed anyway.
    retry(|| !fs::read_to_string(&state).is_ok_and(|it| it.trim() == "FREEZING"));
    kill_each(group);
    // A child cgroup that was frozen by itself does not thaw with its parent.
    thaw_descendants(group);
    fs::write(&state, "THAWED")
}

/// Thaws all descendant cgroups. A previous agent may have died while one was frozen, and even SIGKILL does
/// not kill a frozen process.
pub(super) fn thaw_descendants(group: &Path) {
    for inner in inside(group) {
        if let Err(error) = fs::write(inner.join("freezer.state"), "THAWED") {
            tracing::warn!(group = %inner.display(), %error, "cannot thaw a cgroup");
        }
        thaw_descendants(&inner);
    }
}

/// Removes a cgroup and its descendants. Retries on EBUSY, because the kernel may take a moment to release
/// exited processes.
pub(super) fn remove(group: &Path) {
    let is_busy =
        |done: &io::Result<()>| done.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::ResourceBusy);
    let mut removed = fs::remove_dir(group);
    if is_busy(&removed) {
        inside(group).for_each(|inner| remove(&inner));
        retry(|| {
            removed = fs::remove_dir(group);
            !is_busy(&removed)
        });
    }
    if let Some(error) = removed.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
        tracing::warn!(group = %group.display(), %error, "cannot remove a cgroup");
    }
}

/// Polls with exponential backoff for up to about 1.6 seconds.
#[expect(clippy::disallowed_methods, reason = "isolators do not run on an actor's thread")]
fn retry(mut is_done: impl FnMut() -> bool) {
    for attempt in 0..13 {
        if is_done() {
            return;
        }
        std::thread::sleep(Duration::from_micros(200 << attempt));
    }
}
