//! Updates quotas, weights and maintenance state, first in the registry and then in the master's copy.

use std::collections::BTreeMap;

use mesos_api::roles::{is_below, lineage};
use mesos_api::v1::{AgentId, WeightInfo};
use mesos_registry::{Priorities, RegistryOperation, Weights};

use crate::cluster::effect::{AllocatorCall, Continuation};
use crate::cluster::{Cluster, OperatorError, validation};

impl Cluster {
    /// Returns whether the registry was restored and the operator has not accepted that yet. Quotas and maintenance
    /// state may then be outdated, so the master kills no task because of them.
    pub(crate) fn is_restore_pending(&self) -> bool {
        self.policy.pending_restore().is_some()
    }

    /// Writes a change of quotas, weights, the maintenance schedule or machines to the registry. The registry
    /// validates everything except `--roles`.
    pub(crate) fn change_policy(&mut self, kind: RegistryOperation) -> Result<(), OperatorError> {
        let roles: Vec<&str> = match &kind {
            RegistryOperation::UpdateQuota(quotas) => {
                quotas.configs.iter().map(|config| config.role.as_str()).collect()
            }
            RegistryOperation::UpdateWeights(weights) => {
                weights.weights.iter().map(|weight| weight.role()).collect()
            }
            RegistryOperation::UpdatePriorities(priorities) => {
                priorities.by_role.keys().map(String::as_str).collect()
            }
            _ => Vec::new(),
        };
        for role in roles {
            validation::framework::allowed_role(role, &self.config)
                .map_err(|error| OperatorError::Refused(error.to_string()))?;
        }
        let then = Continuation::PolicyWritten(Box::new(kind.clone()));
        self.write_registry(kind, then);
        Ok(())
    }

    /// Applies a change that the registry has committed.
    pub(crate) fn apply_policy(&mut self, kind: RegistryOperation) {
        if let Err(refused) = self.policy.apply(&kind.clone().into()) {
            // This would be a bug: the registry accepted the change in the same state.
            tracing::error!(%refused, "the master's copy refuses a change that the registry accepted");
            return;
        }
        match kind {
            RegistryOperation::UpdateWeights(weights) => {
                self.allocator(AllocatorCall::UpdateWeights(weights.weights.clone()));
                self.reoffer_if_used(|role| weights.weights.iter().any(|weight| weight.role() == role));
            }
            RegistryOperation::UpdatePriorities(priorities) => {
                self.allocator(AllocatorCall::UpdatePriorities(priorities.by_role.clone()));
                self.reoffer_if_used(|role| {
                    priorities.by_role.keys().any(|it| it == role || is_below(role, it))
                });
            }
            RegistryOperation::UpdateQuota(quotas) => {
                let Ok(all) = self.policy.quotas() else { return };
                let mut outdated = Vec::new();
                for config in quotas.configs {
                    let quota = all.get(&config.role).cloned().unwrap_or_default();
                    // A limit affects offers to the role and its descendants. Guaranteed resources may be in
                    // offers to any role.
                    let is_outdated = |role: &str| {
                        !quota.guarantees.is_empty()
                            || !quota.is_default() && (role == config.role || is_below(role, &config.role))
                    };
                    let offers = self.offers.iter().filter(|(_, offer)| is_outdated(&offer.role));
                    outdated.extend(offers.map(|(id, _)| id.clone()));
                    self.allocator(AllocatorCall::UpdateQuota { role: config.role, quota });
                }
                // Rescind only after the allocator has all the quotas, because it may reoffer the resources
                // immediately.
                for offer in outdated {
                    self.rescind_offer(&offer);
                }
            }
            RegistryOperation::StartMaintenance(_) | RegistryOperation::AcceptRestore(()) => {
                for id in self.agents.registered().keys().cloned().collect::<Vec<_>>() {
                    self.shut_down_if_machine_is_down(&id);
                }
            }
            RegistryOperation::UpdateSchedule(_)
            | RegistryOperation::StopMaintenance(_)
            | RegistryOperation::RenameMachine(_) => self.apply_schedule(),
            _ => {}
        }
    }

    /// Sets priorities. Any role may return to the default, also one whose team was removed.
    pub(super) fn update_priorities(&mut self, by_role: BTreeMap<String, i32>) -> Result<(), OperatorError> {
        for (role, _) in by_role.iter().filter(|(_, priority)| **priority != 0) {
            if !self.config.has_priorities {
                return Err(OperatorError::NoPriorities);
            }
            self.check_role(role)?;
        }
        self.change_policy(RegistryOperation::UpdatePriorities(Priorities { by_role }))
    }

    /// Like [`update_priorities`](Self::update_priorities), for weights.
    pub(super) fn update_weights(&mut self, weights: Vec<WeightInfo>) -> Result<(), OperatorError> {
        for weight in weights.iter().filter(|it| it.weight != 1.0) {
            self.check_role(weight.role())?;
        }
        self.change_policy(RegistryOperation::UpdateWeights(Weights { weights }))
    }

    /// Returns the priorities that are in effect, by role.
    pub(crate) fn priorities(&self) -> BTreeMap<String, i32> {
        if self.config.has_priorities { self.policy.priorities() } else { BTreeMap::new() }
    }

    /// Returns whether `role` has a higher priority than `other`, where their paths part.
    pub(crate) fn outranks(&self, role: &str, other: &str) -> bool {
        let n_common = lineage(role).zip(lineage(other)).take_while(|(one, other)| one == other).count();
        let priorities = self.priorities();
        let priority =
            |role| lineage(role).nth(n_common).and_then(|it| priorities.get(it)).copied().unwrap_or(0);
        priority(role) > priority(other)
    }

    /// Rescinds all offers if a framework has a role whose place in the order has changed.
    fn reoffer_if_used(&mut self, has_changed: impl Fn(&str) -> bool) {
        if self.frameworks.registered().values().any(|it| it.roles().iter().any(|role| has_changed(role))) {
            let offers: Vec<_> = self.offers.keys().cloned().collect();
            offers.iter().for_each(|offer| self.rescind_offer(offer));
        }
    }

    /// Copies each machine's maintenance window to its agents.
    fn apply_schedule(&mut self) {
        let changed = |agent: &crate::cluster::records::agent::Agent| {
            let planned =
                self.machine_of_agent(&agent.info, &agent.pid).and_then(|machine| machine.unavailability);
            (agent.unavailability != planned).then(|| (agent.id.clone(), planned))
        };
        let changed: Vec<(AgentId, _)> =
            self.agents.registered().values().filter_map(|agent| changed(agent)).collect();
        for (id, planned) in changed {
            self.set_unavailability(&id, planned);
        }
    }
}
