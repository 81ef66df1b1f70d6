//! Kills all processes of a control group at once, and removes the group.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The groups directly inside a group.
pub(super) fn inside(group: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(group).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
}

/// Those of the group, and of all groups inside it.
fn processes(group: &Path) -> Vec<Pid> {
    let own = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    let own = own.lines().filter_map(|pid| pid.parse().ok()).filter(|pid| *pid > 0).map(Pid::from_raw);
    own.chain(inside(group).flat_map(|inner| processes(&inner))).collect()
}

/// For version 1. A frozen process cannot fork, so none is missed.
pub(super) fn freeze_and_kill(group: &Path) -> io::Result<()> {
    if processes(group).is_empty() {
        return Ok(());
    }
    let state = group.join("freezer.state");
    fs::write(&state, "FROZEN")?;
    // A process that waits for a disk may not freeze. It is killed all the same.
    retry(|| !fs::read_to_string(&state).is_ok_and(|it| it.trim() == "FREEZING"));
    for pid in processes(group) {
        // It may have ended already.
        let _ = kill(pid, Signal::SIGKILL);
    }
    fs::write(&state, "THAWED")
}

/// Thaws the groups inside this one. An earlier agent may have ended while one was frozen, and not even SIGKILL ends a frozen process.
pub(super) fn thaw_inside(group: &Path) {
    for inner in inside(group) {
        if let Err(error) = fs::write(inner.join("freezer.state"), "THAWED") {
            tracing::warn!(group = %inner.display(), %error, "cannot thaw a control group");
        }
        thaw_inside(&inner);
    }
}

/// Removes a group, and those inside it. The kernel may take a moment to notice that its processes have ended.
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
        tracing::warn!(group = %group.display(), %error, "a control group stays");
    }
}

/// Tries for about a second.
#[expect(clippy::disallowed_methods, reason = "isolators do not run on an actor's thread")]
fn retry(mut is_done: impl FnMut() -> bool) {
    for attempt in 0..13 {
        if is_done() {
            return;
        }
        std::thread::sleep(Duration::from_micros(200 << attempt));
    }
}
