//! Recovers a new master from the registry, and prunes the registry's lists of lost agents.

use std::sync::Arc;

use api::v1::AgentId;

use crate::cluster::Cluster;
use crate::cluster::effect::{AllocatorCall, Continuation, Effect, Timeout};
use crate::cluster::frameworks::Owners;
use crate::registry::{ByAge, InvalidRegistry, Kind, Weights};

impl Cluster {
    /// Recovers agents, the owners of frameworks, quotas, weights and maintenance.
    ///
    /// # Errors
    /// If the registry holds an invalid quota or weight. Then nothing is changed.
    pub(crate) fn recover(&mut self, registry: &crate::registry::Registry) -> Result<(), InvalidRegistry> {
        let (quotas, weights) = (registry.quotas()?, registry.weights()?);
        let time = |time: &api::v1::TimeInfo| {
            libprocess::Time::from_nanos(u64::try_from(time.nanoseconds).unwrap_or(0))
        };
        self.agents.recovered =
            registry.admitted().map(|(id, info)| (id.clone(), Arc::new(info.clone()))).collect();
        self.agents.unreachable = registry.unreachable().map(|(id, at)| (id.clone(), time(at))).collect();
        self.agents.gone = registry.gone().map(|(id, at)| (id.clone(), time(at))).collect();
        self.agents.orders = registry.orders().map(|(id, orders)| (id.clone(), orders)).collect();
        self.owners = Owners::recover(registry);
        self.policy = registry.without_agents();
        self.admitted_at_recovery = self.agents.recovered.len();
        tracing::info!(
            admitted = self.admitted_at_recovery,
            unreachable = self.agents.unreachable.len(),
            gone = self.agents.gone.len(),
            "recovered the registry"
        );
        if self.admitted_at_recovery > 0 {
            self.push(Effect::Delay { after: self.rules.agent_reregister_timeout, then: Timeout::Recovery });
        }
        let n_agents = self.admitted_at_recovery;
        self.allocator(AllocatorCall::RecoverQuotas { n_agents, quotas });
        if !weights.is_empty() {
            self.allocator(AllocatorCall::UpdateWeights(weights));
        } else if !self.rules.weights.is_empty() {
            // `--weights` applies only until the registry holds weights.
            let weights = self.rules.weights.clone();
            let weights = Kind::UpdateWeights(Weights { weights });
            self.ask_registry(weights.clone(), Continuation::PolicyWritten(Box::new(weights)));
        }
        Ok(())
    }

    /// Forgets unreachable and gone agents that are too old, and the oldest of them when there are too many.
    pub(crate) fn collect_registry_garbage(&mut self) {
        let expired = |lost: &ByAge<libprocess::Time>| -> Vec<AgentId> {
            let excess = lost.len().saturating_sub(self.rules.registry_max_agent_count);
            let old = |at: &libprocess::Time| self.now - *at > self.rules.registry_max_agent_age;
            lost.iter()
                .enumerate()
                .filter(|(nth, (_, at))| *nth < excess || old(at))
                .map(|(_, (id, _))| id.clone())
                .collect()
        };
        let (unreachable, gone) = (expired(&self.agents.unreachable), expired(&self.agents.gone));
        if unreachable.is_empty() && gone.is_empty() {
            return;
        }
        let prune = crate::registry::Prune { unreachable: unreachable.clone(), gone: gone.clone() };
        self.ask_registry(Kind::Prune(prune), Continuation::Pruned { unreachable, gone });
    }
}
