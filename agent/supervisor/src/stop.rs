//! Asks a container's program to exit.

use std::fs;

use mesos_process_tree::{children, descendants, signal, signal_by_number};
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

/// Tells a container's init to wait for the processes that outlive the program.
pub const WAIT_FOR_ALL: Signal = Signal::SIGURG;

/// How a container's program is asked to exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stop {
    /// This signal goes to the main process, which stops its own children.
    Main(i32),
    /// This signal goes to all processes, and the container terminates with the main process.
    All(i32),
    /// This signal goes to all processes, and the container waits for them all. A shell does not forward the signal,
    /// and dies while its children are still saving their data.
    Shell(i32),
}

impl Default for Stop {
    fn default() -> Stop {
        Stop::All(Signal::SIGTERM as i32)
    }
}

impl Stop {
    /// Sends the signal. `first` is the container's first process.
    pub(crate) fn request(self, first: u32) {
        let namespace = |pid: u32, kind: &str| fs::read_link(format!("/proc/{pid}/ns/{kind}")).ok();
        // With a PID namespace, the first process and the helpers of a rootless network are outside.
        let inner = namespace(first, "pid_for_children");
        let mut candidates = std::iter::once(first).chain(children(first));
        let Some(init) = candidates.find(|pid| namespace(*pid, "pid") == inner) else { return };
        if let Stop::Shell(_) = self {
            signal(init, WAIT_FOR_ALL);
        }
        let processes = descendants(init).into_iter();
        match self {
            // The program is init's oldest child.
            Stop::Main(number) => processes.take(1).for_each(|pid| signal_by_number(pid, number)),
            Stop::All(number) | Stop::Shell(number) => {
                processes.for_each(|pid| signal_by_number(pid, number))
            }
        }
    }
}
