//! Reaps the orphans that a built-in executor adopts.
//!
//! The executor is the subreaper of its container, and PID 1 if that has a PID namespace. An orphan that exits stays a zombie
//! until it is reaped, and zombies count against `pids.max` and `RLIMIT_NPROC`. See wait(2) and PR_SET_CHILD_SUBREAPER(2const).

use std::collections::BTreeSet;
use std::io;
use std::process::Command;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::errno::Errno;
use nix::libc;

/// How often an executor without children checks for new ones. As PID 1, it can adopt the orphans of nested
/// containers at any time.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const STACK_BYTES: usize = 64 << 10;

/// The children whose exit status the executor needs. Locked during a spawn, so that no child is reaped
/// before it is listed.
static OWN: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());
static OWN_CHANGED: Condvar = Condvar::new();

fn own() -> MutexGuard<'static, BTreeSet<u32>> {
    OWN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A child that the reaper skips. Hold it until [`reap`](libprocess::daemon::DaemonContext::reap) has returned the
/// exit status.
#[derive(Debug)]
pub(super) struct OwnChild {
    pub(super) pid: u32,
}

impl Drop for OwnChild {
    fn drop(&mut self) {
        own().remove(&self.pid);
        OWN_CHANGED.notify_all();
    }
}

/// Spawns a child of the executor. The reaper discards the exit status of a child that is spawned in any
/// other way. Blocks.
pub(super) fn spawn(command: &mut Command) -> io::Result<OwnChild> {
    let mut own = own();
    let pid = command.spawn()?.id();
    own.insert(pid);
    OWN_CHANGED.notify_all();
    Ok(OwnChild { pid })
}

/// Starts the thread that reaps all other children for the lifetime of this process.
pub(super) fn start() -> io::Result<()> {
    let reap = || {
        loop {
            match wait(libc::P_ALL, 0, libc::WNOWAIT) {
                Ok(pid) => {
                    // With `WNOWAIT`, the kernel keeps reporting the same zombie until it is reaped.
                    let unlisted = OWN_CHANGED.wait_while(own(), |own| own.contains(&pid));
                    // The lock is still held, so no new child of the executor can have reused this pid.
                    let _ = wait(libc::P_PID, pid, libc::WNOHANG);
                    drop(unlisted);
                }
                Err(Errno::EINTR) => {}
                Err(_) => drop(OWN_CHANGED.wait_timeout_while(own(), IDLE_INTERVAL, |own| own.is_empty())),
            }
        }
    };
    std::thread::Builder::new().name("reaper".to_owned()).stack_size(STACK_BYTES).spawn(reap).map(drop)
}

/// Calls waitid(2) for an exited child and returns its pid. The `nix` wrapper fails for a child killed by a
/// real-time signal.
fn wait(kind: libc::idtype_t, pid: u32, flags: libc::c_int) -> Result<u32, Errno> {
    // SAFETY: zeroes are a valid `siginfo_t`, and the call writes nothing else. It sets `si_pid`, or leaves it 0.
    unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        Errno::result(libc::waitid(kind, pid, &raw mut info, libc::WEXITED | flags))?;
        Ok(info.si_pid().cast_unsigned())
    }
}
