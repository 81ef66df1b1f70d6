//! Per-role statistics for metrics and explanations.

use std::collections::BTreeSet;

use mesos_api::resources::Name;
use mesos_api::roles::ancestors;

use crate::amounts::Amounts;
use crate::{Allocator, Quota};

impl Allocator {
    /// Returns the roles in which a framework is subscribed or holds resources.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.role_keys.keys().map(|role| &**role)
    }

    /// Returns every role that has a framework, a quota, a weight or a reservation, and their ancestors.
    pub fn role_tree(&self) -> BTreeSet<&str> {
        let mut tree = BTreeSet::new();
        let reserved = self.reservations.keys().map(|role| &**role);
        let with_quota = self.quotas().map(|(role, _)| role);
        for role in self.roles().chain(reserved).chain(with_quota).chain(self.role_sorter.configured_paths())
        {
            if tree.insert(role) {
                tree.extend(ancestors(role));
            }
        }
        tree
    }

    /// Returns a version that changes whenever [`Allocator::role_tree`], [`Allocator::scalars`] or a quota
    /// changes.
    pub fn roles_version(&self) -> (u64, u64) {
        (self.roles_version, self.pool.names_version())
    }

    /// Returns the names of the scalar resources in the cluster.
    pub fn scalars(&self) -> impl Iterator<Item = &Name> {
        self.pool.names()
    }

    /// Returns all quotas, by role.
    pub fn quotas(&self) -> impl Iterator<Item = (&str, &Quota)> {
        self.ledger.iter().map(|(_, account)| (&*account.role, &account.quota))
    }

    /// Returns the dominant share of a role and its descendants, divided by the role's weight.
    pub fn weighted_share(&self, role: &str) -> Option<f64> {
        self.role_sorter.weighted_share(role, &self.pool)
    }

    /// Returns the number of (framework, agent) pairs with an offer filter in the role, or `None` if the role
    /// has no frameworks.
    pub fn n_refusals(&self, role: &str) -> Option<usize> {
        let role = &self.roles[self.role_keys.get(role)?.0];
        Some(role.sorter.clients().map(|client| self.filters.n_of_client(client)).sum())
    }

    /// Returns the quota consumption of a role and its descendants for one scalar: their reservations plus
    /// the unreserved, non-revocable resources they use. Outstanding offers do not count.
    pub fn consumed_quota(&self, role: &str, name: &Name) -> f64 {
        let used = self.roles_under(role).into_iter().map(|role| &self.roles[role.0].allocated);
        self.in_units(name, used.chain(self.reservations_under(role)))
    }

    /// Returns the amount of a scalar offered to or used by a role and its descendants, whether reserved or
    /// not.
    pub fn held_by_role(&self, role: &str, name: &Name) -> f64 {
        self.in_units(name, self.role_sorter.held_at(role))
    }

    fn in_units<'a>(&self, name: &Name, amounts: impl IntoIterator<Item = &'a Amounts>) -> f64 {
        let Some(id) = self.pool.find(name) else { return 0.0 };
        amounts.into_iter().map(|amounts| amounts.get(id)).sum::<u128>() as f64 / 1000.0
    }
}
