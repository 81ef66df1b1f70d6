//! Events of quota and weights, and the wait for agents after a failover.

use std::collections::BTreeMap;

use super::{Result, check_role};
use crate::quota::Quota;
use crate::{Allocator, AllocatorError};

impl Allocator {
    /// Sets weights of roles, also of roles without frameworks. If one weight is invalid, none is set.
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

    /// Sets the guarantees and limits of a top-level role. They count for all roles below it too. The default quota
    /// removes them.
    pub fn update_quota(&mut self, role: &str, quota: Quota) -> Result<()> {
        check_quota(role, &quota)?;
        self.set_quota(role, quota);
        Ok(())
    }

    /// The quota of a role, if it has one.
    pub fn quota(&self, role: &str) -> Option<&Quota> {
        self.ledger.key(role).map(|key| &self.ledger.accounts[key.0].quota)
    }

    /// After a failover: sets quotas. If there are any, offers wait until most of the `n_agents` known before are back:
    /// until then it is unknown what has to be held back for guarantees.
    ///
    /// Returns whether offers wait. If so, call [`Allocator::end_recovery`] after
    /// [`Options::recovery_timeout`](crate::Options::recovery_timeout).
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
