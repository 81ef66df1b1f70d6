//! Single daemons on the loopback interface, for tests of their flags and of their recovery. They have the flags and the
//! directories of [`Cluster::open`](crate::Cluster::open), so they can replace its daemons.

use std::path::Path;
use std::process::Command;

use crate::{Daemon, Machine, Role, address_list, free_port};

/// The master marks an agent as unreachable after 4 s.
pub const SHORT_AGENT_TIMEOUT: [&str; 2] = ["--agent_ping_timeout=1secs", "--max_agent_ping_timeouts=4"];

/// The master notices a silent agent within seconds, but marks it as unreachable only after a minute.
pub const LONG_AGENT_TIMEOUT: [&str; 2] = ["--agent_ping_timeout=1secs", "--max_agent_ping_timeouts=60"];

/// Returns the command for a master with its work directory in `dir/master`. It times out a silent agent after 4 s.
pub fn master_command(port: u16, dir: &Path) -> Command {
    let mut machine = Machine::on_loopback(dir);
    machine.port = port;
    machine.master_flags.set(&SHORT_AGENT_TIMEOUT);
    machine.daemon_command(Role::Master, "")
}

/// Starts [`master_command`]. Does not wait for the master to serve.
pub fn master(port: u16, dir: &Path) -> Daemon {
    Daemon::start(&mut master_command(port, dir))
}

/// Returns the command for an agent with 4 CPUs and 2 GB of memory, and its work directory in `dir/agent`.
pub fn agent_command_at(port: u16, master_port: u16, dir: &Path) -> Command {
    let mut machine = Machine::on_loopback(dir);
    machine.agent_port = port;
    machine.daemon_command(Role::Agent, &address_list(&[master_port]))
}

/// Like [`agent_command_at`], on a free port.
pub fn agent_command(master_port: u16, dir: &Path) -> Command {
    agent_command_at(free_port(), master_port, dir)
}

/// Starts [`agent_command`]. Does not wait for the agent to register.
pub fn agent(master_port: u16, dir: &Path) -> Daemon {
    Daemon::start(&mut agent_command(master_port, dir))
}
