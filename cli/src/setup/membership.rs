//! A machine's two lists of masters. `masters` belongs to the operator. The agent keeps the members of the Raft group beside it, so
//! that the machine finds the cluster after the masters that it joined are gone. See [`Masters::learned_file`].

use std::path::Path;
use std::time::Duration;

use mesos_detector::{HostPort, Masters};

use crate::keys::NodeKeys;
use crate::keys::renewal::is_local;
use crate::output_file::write_durably;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

fn write_list(file: &Path, comment: &str, masters: &[HostPort]) -> anyhow::Result<()> {
    let lines: String = masters.iter().map(|master| format!("{master}\n")).collect();
    write_durably(file, 0o644, format!("# {comment}\n{lines}"))
}

/// Writes the operator's list, and forgets the learned masters.
pub(super) fn write(file: &Path, masters: &[HostPort]) -> anyhow::Result<()> {
    write_list(
        file,
        "The cluster's masters. The agent adds those that join later to masters.learned.",
        masters,
    )?;
    super::remove(&Masters::learned_file(file))
}

/// Adds the other learned members to the `listed` masters of the master with these keys and this port. With an empty disk, a
/// master lets only those that it knows add it.
pub(crate) fn add_learned(listed: &mut Vec<HostPort>, keys: &NodeKeys, port: u16) {
    let mut others = Masters::learned(&keys.dir().with_file_name("masters"));
    let is_own = |it: &HostPort| it.port() == port && is_local(it);
    others.retain(|it| !listed.contains(it) && !is_own(it));
    if !listed.is_empty() {
        listed.extend(others);
    }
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
        let mut recorded = Masters::learned(&file);
        loop {
            let mut members = agent.masters().wait(POLL_INTERVAL).unwrap_or_default();
            members.sort();
            if !members.is_empty() && members != recorded {
                match write_list(&Masters::learned_file(&file), "Written by the agent.", &members) {
                    Ok(()) => recorded = members,
                    Err(error) => tracing::warn!("could not update the list of masters: {error:#}"),
                }
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    };
    std::thread::Builder::new().name("membership".to_owned()).spawn(run).map(drop)
}
