//! Stops offering an agent while it reports a fault of its machine, such as a full disk.
//!
//! The agent decides when a condition starts and clears. Conditions are not stored in the registry, because every
//! registration carries them. They affect neither running tasks nor a deactivation by an operator.

use libprocess::Upid;
use mesos_api::internal::{AgentCondition, AgentHealthMessage};
use mesos_api::v1::AgentId;

use crate::cluster::Cluster;

/// Maximum number of conditions kept per agent.
const CONDITIONS_MAX: usize = 8;
/// Maximum number of defects kept per agent.
const DEFECTS_MAX: usize = 24;
/// Maximum number of characters kept of a message.
const MESSAGE_CHARS_MAX: usize = 512;
/// The same for the remedy of a defect, which may be a command with a long path.
const REMEDY_CHARS_MAX: usize = 1024;

impl Cluster {
    /// Handles `AgentHealthMessage`.
    pub(crate) fn agent_health(&mut self, from: &Upid, message: AgentHealthMessage) {
        let AgentHealthMessage { agent_id, conditions, storage_faults, failing_extensions } = message;
        if self.agent_of(&agent_id, from).is_some() {
            self.update_conditions(&agent_id, &conditions, &storage_faults);
            let failing = failing_extensions.iter().take(CONDITIONS_MAX);
            self.agents.set_failing_extensions(
                &agent_id,
                failing.map(|(name, why)| (truncated_text(name), truncated_text(why))).collect(),
            );
        }
    }

    /// Handles `AgentFeatures`, which an agent sends after each registration, and when they change.
    pub(crate) fn agent_features(&mut self, from: &Upid, mut features: mesos_discovery::AgentFeatures) {
        features.defects.truncate(DEFECTS_MAX);
        for defect in &mut features.defects {
            defect.what = truncated_text(&defect.what);
            defect.why = defect.why.chars().take(REMEDY_CHARS_MAX).collect();
        }
        if let Some(id) = self.agents.at(from).filter(|id| self.agent_of(id, from).is_some()).cloned() {
            self.withdraw_gpus(&id, features.n_broken_gpus);
            self.agents.set_features(&id, features);
        }
    }

    /// Replaces an agent's conditions, and stops or resumes its offers.
    pub(super) fn update_conditions(
        &mut self,
        id: &AgentId,
        reported: &[AgentCondition],
        storage_faults: &[AgentCondition],
    ) {
        self.agents
            .set_storage_faults(id, storage_faults.iter().take(CONDITIONS_MAX).map(truncated).collect());
        let conditions: Vec<_> = reported.iter().take(CONDITIONS_MAX).map(truncated).collect();
        let Some(agent) = self.agents.get(id).filter(|agent| agent.conditions != conditions) else { return };
        let was_healthy = agent.is_healthy();
        match conditions.first() {
            Some(first) if was_healthy => {
                tracing::warn!(agent = %id, reason = first.message, "agent is unhealthy")
            }
            Some(_) => {}
            None => tracing::info!(agent = %id, "agent is healthy again"),
        }
        self.agents.set_conditions(id, conditions);
        self.update_activity(id);
        if was_healthy {
            self.rescind_offers_of_agent(id);
        }
    }
}

fn truncated(condition: &AgentCondition) -> AgentCondition {
    AgentCondition { r#type: condition.r#type, message: truncated_text(&condition.message) }
}

fn truncated_text(text: &str) -> String {
    text.chars().take(MESSAGE_CHARS_MAX).collect()
}
