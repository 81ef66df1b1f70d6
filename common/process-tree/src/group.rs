//! Process groups that die with this process.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use nix::libc;
use nix::unistd::Pid;

/// See F_SETSIG(2const). The `libc` crate lacks it for glibc.
const F_SETSIG: libc::c_int = 10;

/// A process group that the kernel kills if this process dies while it holds the value, even of SIGKILL.
///
/// When one end of a pipe closes, the owner of the other end gets the signal for asynchronous I/O, which here is SIGKILL. Both
/// ends are armed, because a dying process closes them in no defined order. See F_SETOWN(2const).
#[derive(Debug)]
pub struct ProcessGroup {
    leader: Pid,
    pipe: [OwnedFd; 2],
}

impl ProcessGroup {
    /// Calls `spawn`, which returns the leader of a process group.
    ///
    /// # Errors
    ///
    /// The errors of pipe(2), in which case `spawn` is not called, and those of `spawn`.
    pub fn start(spawn: impl FnOnce() -> io::Result<Pid>) -> io::Result<ProcessGroup> {
        let (reader, writer) = io::pipe()?;
        let group = ProcessGroup { pipe: [reader.into(), writer.into()], leader: spawn()? };
        group.fcntl(libc::F_SETOWN, -group.leader.as_raw());
        group.fcntl(F_SETSIG, libc::SIGKILL);
        group.fcntl(libc::F_SETFL, libc::O_ASYNC);
        Ok(group)
    }

    /// Ignores errors. These operations fail only if the group is gone.
    fn fcntl(&self, operation: libc::c_int, value: libc::c_int) {
        for end in &self.pipe {
            // SAFETY: the descriptor is open, and all operations in this file take an integer.
            unsafe { libc::fcntl(end.as_raw_fd(), operation, value) };
        }
    }

    /// Returns the group's ID.
    pub fn leader(&self) -> Pid {
        self.leader
    }

    /// Sends a signal, which may be a real-time signal, to all processes of the group.
    pub fn signal(&self, number: i32) {
        // SAFETY: killpg(3) takes no pointers.
        unsafe { libc::killpg(self.leader.as_raw(), number) };
    }
}

impl Drop for ProcessGroup {
    /// Disarms the pipe, because the rest of the group may be in its grace period.
    fn drop(&mut self) {
        self.fcntl(libc::F_SETFL, 0);
    }
}
