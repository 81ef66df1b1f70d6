//! Probes a task in a Docker container.

use std::fs::File;
use std::io;
use std::time::Duration;

use mesos_api::error::with_causes;
use nix::sched::{CloneFlags, setns};

use super::{Probe, ProbeResult, probe_network};
use crate::docker::Shim;
use crate::host::output_tail::OutputTail;

/// Runs a probe in the container. Returns `None` if the container is not running, which is not a check
/// failure; its exit is reported separately. Blocks for at most about `timeout`.
pub(super) fn probe(shim: &Shim, probe: &Probe, timeout: Duration) -> Option<ProbeResult> {
    let container = shim.container()?;
    let Probe::Command(command) = probe else {
        return in_network_of(container.pid()?, || probe_network(probe, timeout)).ok();
    };
    let output = OutputTail::default();
    Some(match container.execute(command, timeout, &output) {
        Ok(Some(code)) => ProbeResult::Exited(code, output.into_line()),
        Ok(None) => ProbeResult::timed_out(timeout),
        Err(error) if error.is_conflict() => return None,
        Err(error) => ProbeResult::Inconclusive(with_causes(&error)),
    })
}

/// Calls `f` in the network namespace of another process.
fn in_network_of<T: Send>(pid: u32, f: impl FnOnce() -> T + Send) -> io::Result<T> {
    let network = File::open(format!("/proc/{pid}/ns/net"))?;
    // Only this short-lived thread enters the namespace.
    let entered = move || {
        setns(network, CloneFlags::CLONE_NEWNET)?;
        Ok(f())
    };
    std::thread::scope(|scope| scope.spawn(entered).join())
        .unwrap_or_else(|_| Err(io::Error::other("the probe failed")))
}
