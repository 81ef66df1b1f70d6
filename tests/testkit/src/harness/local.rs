//! `mesos local`.

use std::process::Stdio;

use crate::{Daemon, SOON, eventually, free_port, get_json, mesos};

/// `mesos local` with several agents.
pub struct Local {
    /// The master's port.
    pub port: u16,
    daemon: Daemon,
}

impl Local {
    /// Starts `mesos local` with additional flags, and waits until all its agents are registered.
    pub fn start(flags: &[&str]) -> Local {
        let port = free_port();
        let mut command = mesos();
        command.args(["local", "--logging_level=ERROR", &format!("--port={port}")]).args(flags);
        let daemon = Daemon::start(command.stdout(Stdio::null()));
        let n =
            flags.iter().find_map(|flag| flag.strip_prefix("--agents=")?.parse::<u64>().ok()).unwrap_or(1);
        eventually(SOON, "its agents are registered", || {
            get_json(port, "/state")["activated_slaves"] == n as f64
        });
        Local { port, daemon }
    }
}

/// Also kills the tasks.
impl Drop for Local {
    fn drop(&mut self) {
        if self.daemon.is_running() {
            self.daemon.signal("-TERM");
            eventually(SOON, "the cluster ends", || !self.daemon.is_running());
        }
    }
}
