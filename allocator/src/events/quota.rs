//! Quota and weight updates, and recovery after a master failover.

use std::collections::BTreeMap;

use super::{Result, check_role};
use crate::quota::Quota;
use crate::{Allocator, AllocatorError};

impl Allocator {
    /// Sets role weights, including for roles that have no frameworks.
    ///
    /// # Errors
    ///
    /// Returns `InvalidRole` or `InvalidWeight`, in which case no weight is set.
    pub fn update_weights<'a>(&mut self, weights: impl IntoIterator<Item = (&'a str, f64)>) -> Result<()> {
        let weights: Vec<(&str, f64)> = weights.into_iter().collect();
        for &(role, weight) in &weights {
            check_role(role)?;
            if !(weight.is_finite() && weight > 0.0) {
                return Err(AllocatorError::InvalidWeight { role: role.to_owned(), weight });
            }
        }
        self.roles_version += u64::from(!weights.is_empty());
        for (role, weight) in weights {
            self.role_sorter.set_weight(role, weight);
        }
        Ok(())
    }

    /// Sets role priorities, including for roles that have no frameworks. The [`Policy`](crate::Policy) decides what they mean.
    ///
    /// # Errors
    ///
    /// Returns `InvalidRole`, in which case no priority is set.
    pub fn update_priorities(&mut self, priorities: &BTreeMap<String, i32>) -> Result<()> {
        priorities.keys().try_for_each(|role| check_role(role))?;
        self.roles_version += u64::from(!priorities.is_empty());
        priorities.iter().for_each(|(role, priority)| self.role_sorter.set_priority(role, *priority));
        Ok(())
    }

    /// Sets the guarantees and limits of a top-level role, which also cover its descendants. The default
    /// quota removes them.
    ///
    /// # Errors
    ///
    /// Returns `InvalidRole`, `NestedQuota` or `GuaranteeAboveLimit`.
    pub fn update_quota(&mut self, role: &str, quota: Quota) -> Result<()> {
        check_quota(role, &quota)?;
        self.set_quota(role, quota);
        Ok(())
    }

    /// Returns the role's quota, if it has one.
    pub fn quota(&self, role: &str) -> Option<&Quota> {
        self.ledger.key(role).map(|key| &self.ledger.accounts[key.0].quota)
    }

    /// Restores quotas after a master failover. If there are any, allocation is suspended until most of the
    /// `n_agents` previously known agents have reregistered, because the headroom cannot be computed before
    /// then.
    ///
    /// Returns true if allocation is suspended. In that case, call [`Allocator::end_recovery`] after
    /// [`Options::recovery_timeout`](crate::Options::recovery_timeout).
    ///
    /// # Errors
    ///
    /// Returns `InvalidRole`, `NestedQuota` or `GuaranteeAboveLimit`.
    pub fn recover(&mut self, n_agents: usize, quotas: BTreeMap<String, Quota>) -> Result<bool> {
        quotas.iter().try_for_each(|(role, quota)| check_quota(role, quota))?;
        let none = quotas.values().all(Quota::is_default);
        for (role, quota) in quotas {
            self.set_quota(&role, quota);
        }
        if none {
            return Ok(false);
        }
        let expected = (n_agents as f64 * self.options.agent_recovery_factor) as usize;
        self.recovering = Some(expected);
        self.agent_joined();
        Ok(self.recovering.is_some())
    }

    /// Stops waiting for agents after a failover.
    pub fn end_recovery(&mut self) {
        self.recovering = None;
    }

    pub(crate) fn agent_joined(&mut self) {
        if self.recovering.is_some_and(|expected| self.agents.len() >= expected) {
            self.recovering = None;
        }
    }
}

fn check_quota(role: &str, quota: &Quota) -> Result<()> {
    check_role(role)?;
    if role.contains('/') {
        return Err(AllocatorError::NestedQuota(role.to_owned()));
    }
    for (name, guarantee) in quota.guarantees.iter() {
        if let Some(limit) = quota.limits.get(name).filter(|limit| *limit < guarantee) {
            let name = name.to_string();
            return Err(AllocatorError::GuaranteeAboveLimit {
                role: role.to_owned(),
                name,
                guarantee,
                limit,
            });
        }
    }
    Ok(())
}
