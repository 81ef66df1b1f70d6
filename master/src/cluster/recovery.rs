//! Recovers a new leader's state from the registry, and prunes old unreachable and gone agents.

use mesos_api::v1::AgentId;
use mesos_registry::{ByAge, InvalidRegistry, RegistryOperation, Weights};

use crate::cluster::Cluster;
use crate::cluster::effect::{AllocatorCall, Continuation, Effect, Timeout};
use crate::cluster::tables::{Owners, Recovery};

impl Cluster {
    /// Recovers agents, framework owners, quotas, weights and maintenance state.
    ///
    /// # Errors
    ///
    /// Fails without changing anything if the registry holds an invalid quota or weight.
    pub(crate) fn recover(&mut self, registry: &mesos_registry::Registry) -> Result<(), InvalidRegistry> {
        let (quotas, weights) = (registry.quotas()?, registry.weights()?);
        self.agents.load(registry);
        self.ids.skip_agents(registry.admitted().chain(registry.removed()).map(|(id, _)| id));
        self.ids.skip_agents(registry.unreachable().chain(registry.gone()).map(|(id, _)| id));
        self.owners = Owners::recover(registry);
        self.policy = registry.without_agents();
        let n_agents = self.agents.recovered().len();
        self.recovery = Recovery::new(self.now, n_agents);
        tracing::info!(
            admitted = n_agents,
            unreachable = self.agents.unreachable().len(),
            gone = self.agents.gone().len(),
            "recovered the registry"
        );
        if n_agents > 0 {
            self.push(Effect::Delay { after: self.config.recovery_timeout, then: Timeout::Recovery });
        }
        self.allocator(AllocatorCall::RecoverQuotas { n_agents, quotas });
        if let Some(priorities) = Some(self.priorities()).filter(|it| !it.is_empty()) {
            self.allocator(AllocatorCall::UpdatePriorities(priorities));
        }
        if !weights.is_empty() {
            self.allocator(AllocatorCall::UpdateWeights(weights));
        } else if !self.config.weights.is_empty() {
            // `--weights` applies only until the registry holds weights.
            let weights = self.config.weights.clone();
            let weights = RegistryOperation::UpdateWeights(Weights { weights });
            self.write_registry(weights.clone(), Continuation::PolicyWritten(Box::new(weights)));
        }
        Ok(())
    }

    /// Returns whether an agent that was `marked` unreachable or gone, by the wall clock, is old enough to be pruned.
    fn exceeds_max_age(&self, id: &AgentId, marked: libprocess::Time) -> bool {
        /// How long a new leader ignores the dates in the registry, since its own or its predecessor's may be wrong.
        const GRACE_PERIOD: std::time::Duration = std::time::Duration::from_secs(24 * 60 * 60);
        let age = match (self.agents.lost_at(id), self.now - self.recovery.at()) {
            (Some(at), _) => self.now - at,
            (None, leading) if leading < GRACE_PERIOD => leading,
            (None, leading) => leading.max(self.wall_time - marked),
        };
        age > self.config.registry_max_agent_age
    }

    /// Prunes unreachable and gone agents that exceed the maximum age or count, oldest first.
    pub(crate) fn collect_registry_garbage(&mut self) {
        let expired = |lost: &ByAge<libprocess::Time>| -> Vec<AgentId> {
            let excess = lost.len().saturating_sub(self.config.registry_max_agent_count);
            lost.iter()
                .enumerate()
                .filter(|(nth, (id, at))| *nth < excess || self.exceeds_max_age(id, **at))
                .map(|(_, (id, _))| id.clone())
                .collect()
        };
        let (unreachable, gone) = (expired(self.agents.unreachable()), expired(self.agents.gone()));
        if unreachable.is_empty() && gone.is_empty() {
            return;
        }
        let prune = mesos_registry::Prune { unreachable: unreachable.clone(), gone: gone.clone() };
        self.write_registry(RegistryOperation::Prune(prune), Continuation::Pruned { unreachable, gone });
    }
}
