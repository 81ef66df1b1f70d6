//! Validates quota requests against cluster capacity and current usage.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::resources::{Quantities, Resources};
use mesos_api::v1::Resource;
use mesos_api::v1::quota::QuotaConfig;
use mesos_api::v1::value::Scalar;
use mesos_registry::{Quotas, RegistryOperation};

use crate::cluster::{Cluster, OperatorError};

/// The resources that a quota may name before any agent has them.
const STANDARD_RESOURCES: [&str; 4] = ["cpus", "mem", "disk", "gpus"];

impl Cluster {
    /// Sets quotas. Unless `force` is set, the roles and resources must exist, the guarantees must fit the cluster's
    /// capacity, and no role may already exceed its new limits.
    pub(crate) fn update_quota(
        &mut self,
        configs: Vec<QuotaConfig>,
        force: bool,
    ) -> Result<(), OperatorError> {
        let kind = RegistryOperation::UpdateQuota(Quotas { configs });
        if !force {
            self.check_quota(&kind)?;
        }
        self.change_policy(kind)
    }

    fn check_quota(&self, kind: &RegistryOperation) -> Result<(), OperatorError> {
        let refused = |why: String| OperatorError::Refused(why);
        let RegistryOperation::UpdateQuota(Quotas { configs }) = kind else { return Ok(()) };
        let mut planned = self.policy.clone();
        planned.apply(&kind.clone().into()).map_err(|error| refused(error.to_string()))?;
        let quotas = planned.quotas().map_err(|error| refused(error.to_string()))?;
        let mut guaranteed = Quantities::new();
        quotas.values().for_each(|quota| guaranteed += &quota.guarantees);
        let mut capacity = Quantities::new();
        for agent in self.agents.registered().values() {
            capacity += &agent.total.clone().non_revocable().scalar_quantities();
        }
        for config in configs {
            self.check_names(config, &capacity)?;
        }
        let adds = configs.iter().any(|config| !config.guarantees.is_empty());
        if adds && !capacity.contains(&guaranteed) {
            return Err(OperatorError::ExceedsCapacity {
                guaranteed: guaranteed.to_string(),
                capacity: capacity.to_string(),
            });
        }
        for config in configs {
            let Some(quota) = quotas.get(&config.role) else { continue };
            let consumed = self.consumed(&config.role);
            if !quota.limits.allow(&consumed) {
                return Err(OperatorError::ExceedsLimits {
                    role: config.role.clone(),
                    consumed: consumed.to_string(),
                    limits: quota.limits.to_string(),
                });
            }
        }
        Ok(())
    }

    /// Refuses a misspelled role or resource, whose limit would limit nothing. What the role's quota has already may stay.
    fn check_names(&self, config: &QuotaConfig, capacity: &Quantities) -> Result<(), OperatorError> {
        let old = self.quota_of(&config.role);
        let mut known = BTreeSet::from(STANDARD_RESOURCES.map(str::to_owned));
        known.extend(capacity.iter().map(|(name, _)| name.to_string()));
        if let Some(old) = &old {
            known.extend(old.guarantees.iter().chain(old.limits.iter()).map(|(name, _)| name.to_string()));
        }
        for name in config.guarantees.keys().chain(config.limits.keys()) {
            if !known.contains(name) {
                return Err(OperatorError::UnknownResource(name.clone()));
            }
        }
        let is_empty = config.guarantees.is_empty() && config.limits.is_empty();
        if is_empty { Ok(()) } else { self.check_role(&config.role) }
    }

    /// Refuses a role that is no team's, is not in use, and has no quota. Without teams, every role exists, as in Apache Mesos.
    pub(super) fn check_role(&self, role: &str) -> Result<(), OperatorError> {
        let Some(directory) = self.directory() else { return Ok(()) };
        let mut subscribed = self.frameworks.registered().values().flat_map(|framework| framework.roles());
        let is_known = directory.team_of_role(role).is_some()
            || self.quota_of(role).is_some()
            || subscribed.any(|other| is_within(&other, role))
            || !self.consumed(role).is_empty();
        if is_known { Ok(()) } else { Err(OperatorError::UnknownRole(role.to_owned())) }
    }

    /// Returns a role's quota consumption: the resources used by or reserved for the role and its
    /// descendants.
    pub(super) fn consumed(&self, role: &str) -> Quantities {
        let is_below = |other: &str| is_within(other, role);
        let mut consumed = Quantities::new();
        for framework in self.frameworks.registered().values() {
            for (_, used) in
                framework.used.values().flat_map(Resources::allocations).filter(|(it, _)| is_below(it))
            {
                consumed += &used.unreserved().non_revocable().scalar_quantities();
            }
        }
        let reserved = self.agents.registered().values().flat_map(|agent| agent.total.reservations());
        for (_, reserved) in reserved.filter(|(it, _)| is_below(it)) {
            consumed += &reserved.scalar_quantities();
        }
        consumed
    }

    /// Sets the quota of a role that has none. The guarantee is also the limit.
    pub(crate) fn set_quota(
        &mut self,
        role: String,
        guarantee: &[Resource],
        force: bool,
    ) -> Result<(), OperatorError> {
        let refused =
            |why: &str| Err(OperatorError::Refused(format!("Failed to set quota of role '{role}': {why}")));
        if self.quota_of(&role).is_some() {
            return refused("it has quota already; remove it first, or use UPDATE_QUOTA");
        }
        if guarantee.is_empty() {
            return refused("'guarantee' must not be empty");
        }
        let mut amounts = BTreeMap::new();
        for resource in guarantee {
            let plain =
                resource.disk.is_none() && resource.revocable.is_none() && resource.reservations.is_empty();
            let Some(scalar) = resource.scalar.filter(|_| plain) else {
                return refused("'guarantee' may only have plain amounts, such as cpus");
            };
            if amounts.insert(resource.name.clone(), Scalar { value: scalar.value }).is_some() {
                return refused("'guarantee' has the same resource twice");
            }
        }
        let config = QuotaConfig { role, guarantees: amounts.clone(), limits: amounts };
        self.update_quota(vec![config], force)
    }

    pub(crate) fn remove_quota(&mut self, role: String) -> Result<(), OperatorError> {
        if self.quota_of(&role).is_none() {
            return Err(OperatorError::Refused(format!("Role '{role}' has no quota set")));
        }
        self.update_quota(vec![QuotaConfig { role, ..QuotaConfig::default() }], true)
    }

    pub(super) fn quota_of(&self, role: &str) -> Option<mesos_allocator::Quota> {
        self.policy.quotas().ok()?.remove(role)
    }
}

/// Returns true if `role` is `ancestor` or one of its descendants.
fn is_within(role: &str, ancestor: &str) -> bool {
    role.strip_prefix(ancestor).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
