//! Keeps a machine's list of masters current, so that it finds the cluster after the masters that it joined are gone.

use std::path::Path;
use std::time::Duration;

use mesos_detector::{HostPort, Masters};

use crate::keys::NodeKeys;
use crate::keys::renewal::is_local;
use crate::output_file::write_durably;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(super) fn write(file: &Path, masters: &[HostPort]) -> anyhow::Result<()> {
    let lines: String = masters.iter().map(|master| format!("{master}\n")).collect();
    write_durably(
        file,
        0o644,
        format!("# The cluster's masters. The agent updates this file when they change.\n{lines}"),
    )
}

/// Adds the entries of `listed` by which a master on this machine finds itself. After a change of address, the operator's list
/// has them before the group does.
fn with_own_master(members: &[HostPort], listed: &Masters, agent_keys: &NodeKeys) -> Vec<HostPort> {
    let has_master = NodeKeys::at(&agent_keys.dir().with_file_name("master-keys")).has_certificate();
    let own = listed.hosts().unwrap_or_default().into_iter().filter(|it| has_master && is_local(it));
    let mut all = members.to_vec();
    if !members.iter().any(is_local) {
        all.extend(own);
    }
    all
}

/// Starts a thread that marks the agent as joined once it has registered, and then records each membership change.
#[expect(clippy::disallowed_methods, reason = "a thread of its own, not an actor")]
pub(crate) fn watch(agent: mesos_agent::Handle, keys: NodeKeys, masters: Masters) -> std::io::Result<()> {
    let run = move || {
        while !matches!(agent.status_line().wait(POLL_INTERVAL), Ok(Ok(_))) {
            std::thread::sleep(super::POLL_INTERVAL);
        }
        if let Err(error) = keys.mark_joined() {
            tracing::warn!("could not record the registration: {error:#}");
        }
        // Any other list belongs to the operator.
        let file = keys.dir().with_file_name("masters");
        if masters != Masters::File(file.clone()) {
            return;
        }
        let mut recorded = masters.hosts().unwrap_or_default();
        recorded.sort();
        loop {
            let mut members = agent.masters().wait(POLL_INTERVAL).unwrap_or_default();
            members.sort();
            if !members.is_empty() && members != recorded {
                match write(&file, &with_own_master(&members, &masters, &keys)) {
                    Ok(()) => recorded = members,
                    Err(error) => tracing::warn!("could not update the list of masters: {error:#}"),
                }
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    };
    std::thread::Builder::new().name("membership".to_owned()).spawn(run).map(drop)
}
