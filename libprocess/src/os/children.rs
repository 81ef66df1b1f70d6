//! Reaps child processes.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::time::Duration;

use nix::errno::Errno;
use nix::libc;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use parking_lot::Mutex;
use tokio::io::unix::AsyncFd;

use crate::future::Promise;

/// Poll interval when no pidfd is available. Matches Apache Mesos.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The promises waiting for each PID to exit. Shared by all nodes, because children belong to the whole
/// program.
///
/// Locked while a status is collected. Earlier callers all get that status. A later caller starts a new wait,
/// because the kernel may have reused the PID.
static WAITING: Mutex<BTreeMap<u32, Vec<Promise<Option<i32>>>>> = Mutex::new(BTreeMap::new());

/// Sets `promise` to the raw wait status of `os_pid` once it exits, or to `None` if it is not a child of this
/// program. The first call for a PID passes a `Watch` to `spawn`, which must run it. That `Watch` sets all
/// promises for the PID.
pub(crate) fn reap(os_pid: u32, promise: Promise<Option<i32>>, spawn: impl FnOnce(Watch)) {
    let is_first = {
        let mut waiting = WAITING.lock();
        let promises = waiting.entry(os_pid).or_default();
        promises.push(promise);
        promises.len() == 1
    };
    if is_first {
        spawn(Watch { os_pid, done: false });
    }
}

/// Watches one process for all promises that wait for it.
pub(crate) struct Watch {
    os_pid: u32,
    done: bool,
}

impl Watch {
    /// Waits on a pidfd, which reports the exit immediately; see pidfd_open(2). Falls back to polling if none
    /// can be opened, for example when out of file descriptors.
    pub(crate) async fn run(mut self) {
        let Some((raw, pid)) =
            i32::try_from(self.os_pid).ok().and_then(|raw| Some((raw, rustix::process::Pid::from_raw(raw)?)))
        else {
            return self.complete(|| Some(None));
        };
        let told = match crate::os::linux::pidfd(pid) {
            Ok(fd) => wait_for_exit(fd).await,
            Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(error) => Err(error.into()),
        };
        let pid = Pid::from_raw(raw);
        if let Err(error) = told {
            tracing::warn!(os_pid = raw, %error, "no pidfd; polling the process until it exits");
            return self.poll(pid).await;
        }
        self.complete(|| Some(status(pid).ok().flatten()));
    }

    async fn poll(&mut self, pid: Pid) {
        loop {
            self.complete(|| match status(pid) {
                Ok(Some(status)) => Some(Some(status)),
                // Not a child of this program, so it can only be checked for existence.
                Err(_) if nix::sys::signal::kill(pid, None) == Err(Errno::ESRCH) => Some(None),
                Ok(None) | Err(_) => None,
            });
            if self.done {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Sets all promises if `collect` returns a status.
    fn complete(&mut self, collect: impl FnOnce() -> Option<Option<i32>>) {
        let (status, promises) = {
            let mut waiting = WAITING.lock();
            let Some(status) = collect() else { return };
            self.done = true;
            (status, waiting.remove(&self.os_pid).unwrap_or_default())
        };
        // Outside the lock, because a callback may reap another process.
        for promise in promises {
            promise.set(status);
        }
    }
}

impl Drop for Watch {
    /// If the runtime shuts down before the process exits, abandons the promises. The next call starts a new
    /// watch.
    fn drop(&mut self) {
        if !self.done {
            let promises = WAITING.lock().remove(&self.os_pid);
            drop(promises);
        }
    }
}

/// Waits until a child has exited, and leaves it a zombie.
pub(crate) async fn wait_without_reaping(os_pid: u32) -> std::io::Result<()> {
    let pid = rustix::process::Pid::from_raw(os_pid.cast_signed()).ok_or(std::io::ErrorKind::InvalidInput)?;
    wait_for_exit(crate::os::linux::pidfd(pid)?).await
}

async fn wait_for_exit(fd: OwnedFd) -> std::io::Result<()> {
    // SAFETY: an `OwnedFd` names the same open file for as long as it lives, and the `AsyncFd` owns it.
    let watched = unsafe { AsyncFd::register_with_interest(fd, tokio::io::Interest::READABLE)? };
    watched.readable().await.map(|_| ())
}

/// Reaps the child if it has exited, and returns its status. Fails if it is not a child of this program.
fn status(pid: Pid) -> Result<Option<i32>, Errno> {
    loop {
        match waitpid(pid, Some(WaitPidFlag::WNOHANG)) {
            Ok(status) => return Ok(raw(status)),
            Err(Errno::EINTR) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Encodes the status as wait(2) does: exit code in the second byte, signal in the first.
fn raw(status: nix::sys::wait::WaitStatus) -> Option<i32> {
    use nix::sys::wait::WaitStatus;
    const CORE_DUMPED: libc::c_int = 0x80;
    match status {
        WaitStatus::Exited(_, code) => Some(code << 8),
        WaitStatus::Signaled(_, signal, core) => Some(signal as i32 | if core { CORE_DUMPED } else { 0 }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn polling_reports_exit_only_after_the_process_exits() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let mut child = Command::new("/bin/cat").stdin(Stdio::piped()).spawn().unwrap();
        let os_pid = child.id();
        let pid = Pid::from_raw(os_pid as i32);
        let ask = || {
            let (promise, told) = Promise::new();
            let mut watch = None;
            reap(os_pid, promise, |first| watch = Some(first));
            (told, watch)
        };
        let ((first, watch), (second, none)) = (ask(), ask());
        let mut watch = watch.expect("the first call watches");
        assert!(none.is_none(), "the second call does not");
        let early =
            runtime.block_on(async { tokio::time::timeout(3 * POLL_INTERVAL / 2, watch.poll(pid)).await });
        assert!(early.is_err(), "it still runs");
        drop(child.stdin.take());
        runtime.block_on(watch.poll(pid));
        for told in [first, second] {
            assert_eq!(told.wait(POLL_INTERVAL), Ok(Some(0)));
        }
        let (late, watch) = ask();
        runtime.block_on(watch.expect("asked anew").poll(pid));
        assert_eq!(late.wait(POLL_INTERVAL), Ok(None), "no longer a child");
        let _ = child.wait();
    }

    #[test]
    fn a_dropped_watch_abandons_its_promises_and_the_next_call_watches_anew() {
        // No process can have this PID.
        let unused_pid = u32::MAX;
        let (promise, told) = Promise::new();
        reap(unused_pid, promise, drop);
        assert_eq!(told.wait(POLL_INTERVAL), Err(crate::future::FutureError::Abandoned));
        let (promise, told) = Promise::new();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        reap(unused_pid, promise, |watch| runtime.block_on(watch.run()));
        assert_eq!(told.wait(POLL_INTERVAL), Ok(None));
    }
}
