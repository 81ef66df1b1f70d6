//! Follows an agent whose hostname, IP address or ID has changed, and tells it from a copy of the agent.
//!
//! Only one process is admitted for each agent ID.

use std::time::Duration;

use libprocess::{Upid, quoted};
use mesos_api::internal::{LastRegistration, WorkDirEpoch};
use mesos_api::v1::machine_info::Mode;
use mesos_api::v1::{AgentId, AgentInfo, MachineId};
use mesos_registry::{MachineKey, MachineRename, RegistryOperation};

use crate::cluster::Cluster;
use crate::cluster::effect::{AgentMessage, Continuation, Effect};
use crate::cluster::records::agent::{Agent, Duplicate, machine_id, machine_of};

/// If an agent still responds this long after another process claimed its ID, both are alive. The link to a
/// machine that lost power is unresponsive after 4 s.
const DUPLICATE_CONFIRMED_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of duplicates to remember.
const DUPLICATES_MAX: usize = 1_000;
/// Maximum size of the strings in an epoch that the registry stores.
const EPOCH_BYTES_MAX: usize = 1_024;

fn responds(agent: &Agent) -> bool {
    agent.connected && !agent.unresponsive
}

impl Cluster {
    /// Returns whether the process at `from` is the agent `id`, or its successor. If not, records it as a duplicate.
    pub(super) fn claim_id(
        &mut self,
        id: &AgentId,
        info: &AgentInfo,
        from: &Upid,
        last: Option<&LastRegistration>,
        epoch: Option<&WorkDirEpoch>,
    ) -> bool {
        let holder = self.agents.get(id).filter(|agent| agent.connected && agent.pid != *from);
        let earlier = self.agents.duplicates().get(from).filter(|it| it.id == *id);
        let is_copy = last.is_some_and(LastRegistration::is_copy)
            || epoch.is_some_and(|it| self.policy.is_superseded(it));
        if is_copy || holder.is_some_and(responds) || earlier.is_some_and(|it| it.is_confirmed) {
            tracing::warn!(from = %quoted(from), agent = %id, "ignoring the reregistration of an agent: its id belongs to another machine");
            let since = earlier.map_or(self.now, |it| it.since);
            if earlier.is_some() || self.agents.duplicates().len() < DUPLICATES_MAX {
                let is_confirmed = self.now - since >= DUPLICATE_CONFIRMED_AFTER;
                let hostname = info.hostname.clone();
                self.agents.add_duplicate(from, Duplicate { id: id.clone(), hostname, since, is_confirmed });
                // The record is deleted when the process exits.
                self.push(Effect::Link(from.clone()));
            }
            return false;
        }
        // A machine that loses power does not close its connections.
        if let Some(silent) = holder.map(|agent| agent.pid.clone()) {
            // If the process is only stalled, it reregisters when it resumes, and is reported as a duplicate.
            self.send(&silent, AgentMessage::Disconnected);
            self.agent_exited(&silent);
        }
        self.agents.remove_duplicate(from);
        true
    }

    /// Records a move of the agent's work directory, and returns whether there was one. Call this before the agent's
    /// own registry write, so that the other copies are superseded before any task runs on this copy.
    pub(super) fn begin_epoch(&mut self, from: &Upid, epoch: Option<&WorkDirEpoch>) -> bool {
        let Some(epoch) = epoch.filter(|it| self.policy.is_new_epoch(it)) else { return false };
        // A node must not lock out the agent of another node.
        if !self.may_use_id(from, &epoch.origin)
            || epoch.origin.as_str().len() + epoch.holder.len() > EPOCH_BYTES_MAX
        {
            tracing::warn!(from = %quoted(from), "not recording the move of a work directory: it comes from another node, or its epoch is too large");
            return false;
        }
        let begin = RegistryOperation::BeginEpoch(epoch.clone());
        self.write_registry(begin.clone(), Continuation::PolicyWritten(Box::new(begin)));
        true
    }

    /// Returns the previous hostname and IP address of a registering agent, if either has changed.
    pub(super) fn previous_machine(
        &self,
        info: &AgentInfo,
        from: &Upid,
        last: Option<&LastRegistration>,
    ) -> Option<MachineId> {
        let previous = match info.id.as_ref().and_then(|id| self.agents.get(id)) {
            Some(agent) => machine_id(&agent.info, &agent.pid),
            None => last?.machine.clone(),
        };
        (MachineKey::of(&previous) != machine_of(info, from)).then_some(previous)
    }

    /// Returns whether an agent's machine is down for maintenance under its previous name.
    pub(super) fn was_taken_down(&self, previous: Option<&MachineId>) -> bool {
        let machine = previous.and_then(|id| self.policy.machine(&MachineKey::of(id)));
        machine.is_some_and(|machine| machine.mode() == Mode::Down)
    }

    /// Transfers the maintenance window of the machine `old` to the agent's new hostname and IP address. Call
    /// this before the agent's own registry write, so that the agent is never offered without its window.
    pub(super) fn transfer_maintenance(&mut self, old: MachineId, info: &AgentInfo, from: &Upid) {
        let key = MachineKey::of(&old);
        if self.policy.machine(&key).is_none() {
            return;
        }
        let keep_old = self.agents.registered().values().any(|agent| {
            agent.info.id != info.id && !self.agents.removing().contains(&agent.id) && agent.machine() == key
        });
        let new = machine_id(info, from);
        let rename = RegistryOperation::RenameMachine(MachineRename { old, new, keep_old });
        self.write_registry(rename.clone(), Continuation::PolicyWritten(Box::new(rename)));
    }

    /// Removes the agent that last used the work directory of a new agent. Its ID can never return.
    pub(super) fn remove_predecessor(&mut self, last: &LastRegistration) {
        if self.agents.get(&last.agent_id).is_some_and(|agent| !responds(agent)) {
            let cause = "a new agent registered from its work directory";
            self.remove_agent(&last.agent_id, cause, "master/slave_removals/reason_registered");
        }
    }

    /// Marks the agent at `from` unreachable if its address now belongs to another machine, as happens with
    /// DHCP. That agent may return at a new address, and removing it would delete its drain state.
    pub(super) fn vacate_address(&mut self, info: &AgentInfo, from: &Upid, previous: Option<&MachineId>) {
        let Some(other) = self.agents.at(from).and_then(|id| self.agents.get(id)) else { return };
        if other.info.id != info.id && (previous.is_some() || other.info.hostname != info.hostname) {
            let id = other.id.clone();
            self.mark_unreachable(&id, "another machine has its address");
        }
    }
}
