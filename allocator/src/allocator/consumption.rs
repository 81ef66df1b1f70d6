//! Tracks each role's quota consumption.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use mesos_api::resources::Resources;
use mesos_api::roles::top_level;

use crate::Allocator;
use crate::amounts::{Amounts, plain_amounts};
use crate::quota::{Quota, QuotaLedger};
use crate::tables::bits::BitSet;
use crate::tables::keys::{AgentKey, ClientKey, QuotaKey, RoleKey};

impl Allocator {
    /// Returns the roles with active frameworks whose unsatisfied guarantee exceeds the free resources. Empty
    /// while allocation is suspended.
    pub fn starved_roles(&self) -> Vec<String> {
        let starved = self.ledger.iter().map(|(_, account)| account).filter(|account| {
            !self.is_suspended()
                && account.unsatisfied().iter().any(|(name, missing)| missing > self.ledger.free.get(name))
                && self.clients_under(&account.role).iter().any(|client| self.active.contains(client))
        });
        starved.map(|account| account.role.to_string()).collect()
    }

    /// Adds to the role's quota consumption, if it has a quota.
    pub(crate) fn consume(&mut self, role: RoleKey, plain: &Amounts) {
        if let Some(key) = self.roles[role.0].quota {
            self.ledger.change(key, |consumed| consumed.add(plain));
            self.park_if_exhausted(key);
        }
    }

    /// Subtracts from the role's quota consumption.
    pub(crate) fn unconsume(&mut self, role: RoleKey, plain: &Amounts) {
        if let Some(key) = self.roles[role.0].quota {
            self.ledger.change(key, |consumed| consumed.subtract(plain));
            self.note_less_consumed(key);
        }
    }

    /// Recomputes the agent's free resources for quota after its available resources changed.
    pub(crate) fn refresh_free(&mut self, agent: AgentKey) {
        self.open.insert(agent.0);
        if self.ledger.is_empty() {
            return;
        }
        let state = &mut self.agents[agent.0];
        let free = plain_amounts(&state.available, &self.pool);
        if free != state.free {
            self.ledger.free.subtract(&state.free);
            self.ledger.free.add(&free);
            state.free = free;
        }
    }

    /// Subtracts a removed agent's free resources.
    pub(crate) fn forget_free(&mut self, free: &Amounts) {
        self.ledger.free.subtract(free);
    }

    /// Updates the reservation sums after an agent's resources changed. Converting disk to a volume has no
    /// effect.
    pub(crate) fn change_reservations(&mut self, before: &Resources, after: &Resources) {
        let (before, after) = (self.reserved_by_role(before), self.reserved_by_role(after));
        let none = Amounts::default();
        let roles: BTreeSet<&Arc<str>> = before.keys().chain(after.keys()).collect();
        for role in roles {
            let (less, more) = (before.get(role).unwrap_or(&none), after.get(role).unwrap_or(&none));
            if less != more {
                self.change_reserved(role, less, more);
            }
        }
    }

    fn reserved_by_role(&mut self, resources: &Resources) -> BTreeMap<Arc<str>, Amounts> {
        let reserved = resources.reservations().into_iter();
        let amounts = reserved.map(|(role, reserved)| (role.into(), self.amounts(&reserved)));
        amounts.filter(|(_, amounts)| !amounts.is_empty()).collect()
    }

    fn change_reserved(&mut self, role: &Arc<str>, less: &Amounts, more: &Amounts) {
        let reserved = self.reservations.entry(role.clone()).or_default();
        let was_empty = reserved.is_empty();
        reserved.add(more);
        reserved.subtract(less);
        let is_empty = reserved.is_empty();
        self.roles_version += u64::from(was_empty != is_empty);
        if is_empty {
            self.reservations.remove(role);
        }
        if let Some(key) = self.ledger.key(top_level(role)) {
            self.ledger.change(key, |consumed| {
                consumed.add(more);
                consumed.subtract(less);
            });
            self.note_less_consumed(key);
            self.park_if_exhausted(key);
        }
    }

    /// Records that a role may be offered more than at the last visit. Parked frameworks are woken by the
    /// next cycle rather than here, because many tasks may terminate before then.
    fn note_less_consumed(&mut self, key: QuotaKey) {
        self.ledger.accounts[key.0].grew = true;
        // A role that drops below its guarantee may be offered held-back resources.
        self.ledger.grew |= self.ledger.unsatisfied.contains(key.0);
    }

    /// Sets the quota of a top-level role. The caller has validated it.
    pub(crate) fn set_quota(&mut self, role: &str, quota: Quota) {
        self.forget_unused_names();
        let first = self.ledger.is_empty();
        let consumed = self.consumed(role);
        self.ledger.set(role, quota, consumed, &mut self.pool);
        self.roles_version += 1;
        let key = self.ledger.key(role);
        for below in self.roles_under(role) {
            self.roles[below.0].quota = key;
        }
        if let Some(key) = key {
            self.ledger.accounts[key.0].exhausted = self.is_exhausted(key);
        } else if self.ledger.is_empty() {
            self.ledger = QuotaLedger::default();
        }
        self.clients_under(role).iter().for_each(|client| self.update_activity(ClientKey(client)));
        self.quota_changed = true;
        if first {
            let agents: Vec<AgentKey> = self.agents.iter().map(|(key, _)| AgentKey(key)).collect();
            for agent in agents {
                self.agents[agent.0].free = Amounts::default();
                self.refresh_free(agent);
            }
        }
    }

    /// Computes the quota consumption of a top-level role and its descendants. See [`crate::quota`].
    pub(crate) fn consumed(&self, top: &str) -> Amounts {
        let mut consumed = Amounts::default();
        for role in self.roles_under(top) {
            consumed.add(&self.roles[role.0].held);
        }
        self.reservations_under(top).for_each(|reserved| consumed.add(reserved));
        consumed
    }

    /// Returns the reservations of a role and of each descendant.
    pub(crate) fn reservations_under(&self, top: &str) -> impl Iterator<Item = &Amounts> {
        under(&self.reservations, top).map(|(_, reserved)| reserved)
    }

    /// Returns the role and its descendants, omitting roles without frameworks.
    pub(crate) fn roles_under(&self, top: &str) -> Vec<RoleKey> {
        under(&self.role_keys, top).map(|(_, key)| *key).collect()
    }

    /// Returns the clients of a role and its descendants.
    pub(crate) fn clients_under(&self, top: &str) -> BitSet {
        let mut clients = BitSet::default();
        for role in self.roles_under(top) {
            self.roles[role.0].sorter.clients().for_each(|client| clients.insert(client.0));
        }
        clients
    }

    /// Parks a role's frameworks if its limits are exhausted.
    fn park_if_exhausted(&mut self, key: QuotaKey) {
        if !self.ledger.accounts[key.0].exhausted && self.is_exhausted(key) {
            self.set_exhausted(key, true);
        }
    }

    /// Unparks a role's frameworks if its limits are no longer exhausted.
    pub(crate) fn wake_unless_exhausted(&mut self, key: QuotaKey) {
        if self.ledger.accounts[key.0].exhausted && !self.is_exhausted(key) {
            self.set_exhausted(key, false);
        }
    }

    fn set_exhausted(&mut self, key: QuotaKey, exhausted: bool) {
        let account = &mut self.ledger.accounts[key.0];
        account.exhausted = exhausted;
        let role = account.role.clone();
        self.clients_under(&role).iter().for_each(|client| self.update_activity(ClientKey(client)));
    }

    /// Returns true if a role's limits leave less than the minimum amounts of an offer.
    pub(crate) fn is_exhausted(&self, key: QuotaKey) -> bool {
        let account = &self.ledger.accounts[key.0];
        account.is_limited()
            && self.minimums.are_unsatisfiable(|name| account.limit_left(name))
            && under(&self.reservations, &account.role).next().is_none()
    }
}

/// Returns the entries of a role and its descendants.
fn under<'m, V>(map: &'m BTreeMap<Arc<str>, V>, top: &str) -> impl Iterator<Item = (&'m Arc<str>, &'m V)> {
    // `0` is the byte after `/`, so this range holds all paths below `top`.
    let (from, to) = (format!("{top}/"), format!("{top}0"));
    let below = map.range::<str, _>((Bound::Included(from.as_str()), Bound::Excluded(to.as_str())));
    map.get_key_value(top).into_iter().chain(below)
}
