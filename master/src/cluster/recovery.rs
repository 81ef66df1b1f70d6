//! Recovers a new leader's state from the registry, and prunes old unreachable and gone agents.

use std::collections::BTreeSet;

use mesos_api::expiry::{Clocks, Expiry};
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

    /// Prunes unreachable and gone agents that exceed the maximum age or count, oldest first.
    pub(crate) fn collect_registry_garbage(&mut self) {
        /// Frameworks need time to ask what has become of an agent that was marked gone.
        const GONE_AGE_MIN: std::time::Duration = std::time::Duration::from_secs(60);
        let (agents, config) = (&self.agents, &self.config);
        let age = config.registry_max_agent_age;
        let lost = [(agents.unreachable(), age), (agents.gone(), age.max(GONE_AGE_MIN))].into_iter();
        let expiries =
            lost.flat_map(|(all, age)| all.iter().map(move |(id, at)| (id.clone(), Expiry::after(*at, age))));
        let old = self.lost_agents.expired(expiries, Clocks { monotonic: self.now, wall: self.wall_time });
        let old = BTreeSet::from_iter(old);
        let expired = |lost: &ByAge<libprocess::Time>| -> Vec<AgentId> {
            let excess = lost.len().saturating_sub(config.registry_max_agent_count);
            let ids = lost.iter().map(|(id, _)| id).enumerate();
            ids.filter(|(nth, id)| *nth < excess || old.contains(*id)).map(|(_, id)| id.clone()).collect()
        };
        let (unreachable, gone) = (expired(agents.unreachable()), expired(agents.gone()));
        if unreachable.is_empty() && gone.is_empty() {
            return;
        }
        unreachable.iter().for_each(|id| self.remember_if_it_has_volumes(id));
        let prune = mesos_registry::Prune { unreachable: unreachable.clone(), gone: gone.clone() };
        self.write_registry(RegistryOperation::Prune(prune), Continuation::Pruned { unreachable, gone });
    }
}
