//! Probes a task in a Docker container.

use std::fs::File;
use std::io;
use std::time::Duration;

use nix::sched::{CloneFlags, setns};

use super::{Finding, Probe, probe_network};
use crate::containers::docker::Supervisor;
use crate::error::with_causes;

/// Runs a probe in the container. `None` if the container does not run: that says nothing of the task, and its end is
/// reported anyway. Blocks for about `timeout` at most.
pub(super) fn probe(supervisor: &Supervisor, probe: &Probe, timeout: Duration) -> Option<Finding> {
    let container = supervisor.container()?;
    let Probe::Command(command) = probe else {
        return in_network_of(container.pid()?, || probe_network(probe, timeout)).ok();
    };
    Some(match container.execute(command, timeout) {
        Ok(Some(code)) => Finding::Exited(code),
        Ok(None) => {
            let timeout = api::duration::format(timeout);
            Finding::Nothing(format!("the check did not end within {timeout}"))
        }
        Err(error) if error.is_conflict() => return None,
        Err(error) => Finding::Nothing(with_causes(&error)),
    })
}

/// Calls `f` in the network of another process.
fn in_network_of<T: Send>(pid: u32, f: impl FnOnce() -> T + Send) -> io::Result<T> {
    let network = File::open(format!("/proc/{pid}/ns/net"))?;
    // Only this thread enters it, and then ends.
    let entered = move || {
        setns(network, CloneFlags::CLONE_NEWNET)?;
        Ok(f())
    };
    std::thread::scope(|scope| scope.spawn(entered).join())
        .unwrap_or_else(|_| Err(io::Error::other("the probe failed")))
}
