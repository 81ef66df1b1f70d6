//! Checks and shows the stable addresses of apps.

use std::collections::BTreeSet;
use std::time::Duration;

use mesos_services::responses::ServiceAddresses;

use super::api::Services;
use crate::error::CommandError;
use crate::output::print;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The polls take longer than the master waits for a silent agent.
const POLLS_MAX: usize = 300;

/// Returns the addresses of those `apps` that have any.
pub(super) fn of(services: &Services, apps: &BTreeSet<&str>) -> anyhow::Result<Vec<ServiceAddresses>> {
    let all: Vec<ServiceAddresses> = services.get_json("/addresses")?;
    Ok(all.into_iter().filter(|it| apps.contains(&*it.id)).collect())
}

/// Returns a text such as `80/tcp, 127.0.0.1:53/udp on every agent`.
pub(super) fn describe_ports(addresses: &ServiceAddresses) -> Option<String> {
    let ports =
        addresses.ports.iter().map(|it| format!("{}{it}", if it.loopback_only { "127.0.0.1:" } else { "" }));
    (!addresses.ports.is_empty()).then(|| format!("{} on every agent", ports.collect::<Vec<_>>().join(", ")))
}

/// Waits until the agents serve the addresses of `apps`, and prints the published ports. Fails if an agent cannot serve one.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub(super) fn confirm(services: &Services, apps: &BTreeSet<&str>) -> anyhow::Result<()> {
    for _ in 0..POLLS_MAX {
        let all = of(services, apps)?;
        if all.iter().any(|it| it.is_pending) {
            std::thread::sleep(POLL_INTERVAL);
            continue;
        }
        let mut failures = Vec::new();
        for it in &all {
            match (&it.failure, describe_ports(it)) {
                (Some(why), _) => {
                    failures.push(format!("{} is deployed, but its address does not work: {why}", it.id))
                }
                (None, Some(ports)) => _ = print(&format!("{}: published at {ports}\n", it.id)),
                (None, None) => {}
            }
        }
        anyhow::ensure!(failures.is_empty(), "{}", failures.join("\n"));
        return Ok(());
    }
    Err(CommandError::TimedOut("the agents have not confirmed the addresses; see `mesos status`".to_owned())
        .into())
}
