//! Asks a container's program to exit.

use std::fs;

use mesos_process_tree::{children, descendants, signal, signal_by_number};
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

/// Tells a container's init to wait for the processes that outlive the program.
pub const WAIT_FOR_ALL: Signal = Signal::SIGURG;

/// How a container's program is asked to exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    /// The number of the signal.
    pub signal: i32,
    /// The processes that get it.
    pub scope: Scope,
    /// Whether the program is the child of an init. Otherwise it is process 1 of the container's PID namespace.
    pub has_init: bool,
}

/// The processes that get a stop signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    /// The program, which stops its own children.
    Main,
    /// All processes. The container terminates with the program.
    All,
    /// All processes, and an init waits for them all. A shell does not forward the signal, and dies while its children are
    /// still saving their data.
    Shell,
}

impl Default for Stop {
    fn default() -> Stop {
        Stop { signal: Signal::SIGTERM as i32, scope: Scope::All, has_init: true }
    }
}

impl Stop {
    /// Sends the signal. `first` is the container's first process.
    pub(crate) fn request(self, first: u32) {
        let namespace = |pid: u32, kind: &str| fs::read_link(format!("/proc/{pid}/ns/{kind}")).ok();
        // With a PID namespace, the first process and the helpers of a rootless network are outside.
        let inner = namespace(first, "pid_for_children");
        let mut candidates = std::iter::once(first).chain(children(first));
        let Some(top) = candidates.find(|pid| namespace(*pid, "pid") == inner) else { return };
        // The program comes first: it is the oldest child of an init.
        let mut processes = descendants(top);
        if !self.has_init {
            processes.insert(0, top);
        } else if self.scope == Scope::Shell {
            signal(top, WAIT_FOR_ALL);
        }
        if self.scope == Scope::Main {
            processes.truncate(1);
        }
        processes.into_iter().for_each(|pid| signal_by_number(pid, self.signal));
    }
}
