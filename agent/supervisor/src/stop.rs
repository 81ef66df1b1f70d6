//! Asks a container's program to exit.

use std::fs;

use mesos_process_tree::{descendants, signal, signal_by_number};
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

/// Tells a container's init to wait for the processes that outlive the program. Executors ignore this signal by default.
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
    /// Sends the signal. `launcher` is the executor or the container's first process, which has started the program.
    pub fn request(self, launcher: u32) {
        let [own, of_children] =
            ["pid", "pid_for_children"].map(|kind| fs::read_link(format!("/proc/{launcher}/ns/{kind}")).ok());
        // A launcher outside the container's PID namespace has a second launcher as its only child.
        let mut processes = descendants(launcher).into_iter();
        let init = if own == of_children { Some(launcher) } else { processes.next() };
        if let (Stop::Shell(_), Some(init)) = (self, init) {
            signal(init, WAIT_FOR_ALL);
        }
        match self {
            // The program is the oldest child.
            Stop::Main(number) => processes.take(1).for_each(|pid| signal_by_number(pid, number)),
            Stop::All(number) | Stop::Shell(number) => {
                processes.for_each(|pid| signal_by_number(pid, number))
            }
        }
    }
}
