//! Persists a framework's owner in the registry before its subscription is confirmed.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::v1::{FrameworkId, FrameworkInfo};
use mesos_registry::{FrameworkOwner, Refused, Registry, RegistryOperation};

use super::Subscription;
use crate::cluster::Cluster;
use crate::cluster::effect::{Connection, Continuation};
use crate::stored_services::stored_scheduler;

/// Maximum number of stored owner records.
const OWNERS_MAX: usize = 100_000;
/// Maximum number of owner records per principal, so that one account cannot displace another's records.
const PER_PRINCIPAL_MAX: usize = 10_000;

/// An owner record limit was reached.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TooManyFrameworks {
    #[error("A principal may have {0} frameworks; tear down some of them")]
    OfPrincipal(usize),
    #[error("A cluster may have {0} frameworks; tear down some of them")]
    InCluster(usize),
}

/// The master's copy of the stored owners, and the subscriptions that wait for the registry.
#[derive(Debug, Default)]
pub(crate) struct Owners {
    stored: BTreeMap<FrameworkId, FrameworkOwner>,
    pending: BTreeMap<u64, (FrameworkId, Subscription)>,
    next_ticket: u64,
    /// The frameworks that owned apps in the store when this master took over.
    with_definitions: BTreeSet<FrameworkId>,
}

impl Owners {
    pub(crate) fn recover(registry: &Registry) -> Owners {
        let stored = registry.owners().map(|it| (it.id.clone(), it.clone())).collect();
        let schedulers = registry.stores().filter_map(|(_, store)| stored_scheduler(store));
        Owners { stored, with_definitions: schedulers.collect(), ..Owners::default() }
    }

    /// Returns true if the framework is expected to subscribe even if it has no running task.
    pub(crate) fn has_definitions(&self, id: &FrameworkId) -> bool {
        self.with_definitions.contains(id)
    }

    pub(super) fn get(&self, id: &FrameworkId) -> Option<&FrameworkOwner> {
        self.stored.get(id)
    }

    /// Returns true if the framework's owner is stored or being stored.
    pub(super) fn has(&self, id: &FrameworkId) -> bool {
        self.stored.contains_key(id) || self.pending.values().any(|(pending, _)| pending == id)
    }

    pub(super) fn is_waiting(&self, connection: &Connection) -> bool {
        self.pending.values().any(|(_, it)| it.connection == *connection)
    }

    /// Drops the subscription of a connection that was closed.
    pub(super) fn cancel(&mut self, connection: &Connection) {
        self.pending.retain(|_, (_, it)| it.connection != *connection);
    }

    /// Picks a record to evict if storing another for `principal` would exceed a limit: the oldest record
    /// whose framework has not returned since a failover. Nothing else removes such records.
    fn to_evict(
        &self,
        principal: Option<&str>,
        [per_principal, in_cluster]: [usize; 2],
        is_known: impl Fn(&FrameworkId) -> bool,
    ) -> Result<Option<FrameworkId>, TooManyFrameworks> {
        let total = self.stored.len() + self.pending.len();
        if total < per_principal {
            return Ok(None);
        }
        let own = || self.stored.values().filter(|it| it.principal.as_deref() == principal);
        let pending = self.pending.values().filter(|(_, it)| it.info.principal.as_deref() == principal);
        let oldest = |all: &mut dyn Iterator<Item = &FrameworkOwner>| {
            all.filter(|it| !is_known(&it.id)).min_by_key(|it| it.since).map(|it| it.id.clone())
        };
        if own().count() + pending.count() >= per_principal {
            oldest(&mut own()).map(Some).ok_or(TooManyFrameworks::OfPrincipal(per_principal))
        } else if total >= in_cluster {
            oldest(&mut self.stored.values()).map(Some).ok_or(TooManyFrameworks::InCluster(in_cluster))
        } else {
            Ok(None)
        }
    }
}

impl Cluster {
    /// Returns true if the framework's owner must be stored first. If drivers need not authenticate, anyone
    /// can claim to have no principal, so storing that would protect nothing.
    pub(super) fn needs_owner(&self, id: &FrameworkId, info: &FrameworkInfo) -> bool {
        (info.principal.is_some() || self.config.authenticate_drivers) && self.owners.get(id).is_none()
    }

    /// Asks the registry to store the owner. The subscription continues in [`Cluster::owner_stored`].
    pub(super) fn store_owner(&mut self, id: FrameworkId, subscription: Subscription) {
        let principal = subscription.info.principal.clone();
        let is_known = |id: &FrameworkId| self.frameworks.get(id).is_some();
        match self.owners.to_evict(principal.as_deref(), [PER_PRINCIPAL_MAX, OWNERS_MAX], is_known) {
            Ok(None) => {}
            Ok(Some(evicted)) => self.remove_owner(&evicted),
            Err(full) => return self.refuse(subscription.connection, full.to_string()),
        }
        let owner = FrameworkOwner { id: id.clone(), principal, since: self.wall_time.as_nanos() };
        let ticket = self.owners.next_ticket;
        self.owners.next_ticket += 1;
        self.owners.pending.insert(ticket, (id, subscription));
        self.write_registry(
            RegistryOperation::AddOwner(owner.clone()),
            Continuation::OwnerStored { ticket, owner },
        );
    }

    /// Continues a subscription after the registry has stored or rejected its owner.
    pub(crate) fn owner_stored(&mut self, ticket: u64, owner: FrameworkOwner, result: Result<(), Refused>) {
        let id = owner.id.clone();
        let pending = self.owners.pending.remove(&ticket).map(|(_, subscription)| subscription);
        if result.is_ok() {
            self.owners.stored.entry(id.clone()).or_insert(owner);
        }
        match (pending, result) {
            (Some(subscription), Ok(())) => self.resume_subscription(id.clone(), subscription),
            (Some(subscription), Err(refused)) => self.refuse(subscription.connection, refused.to_string()),
            (None, _) => {}
        }
        // If the scheduler disconnected or was rejected in the meantime, no framework removal will ever
        // delete the record.
        let is_awaited = self.owners.pending.values().any(|(pending, _)| *pending == id);
        if self.frameworks.get(&id).is_none() && !is_awaited {
            self.remove_owner(&id);
        }
    }

    pub(super) fn remove_owner(&mut self, id: &FrameworkId) {
        self.owners.with_definitions.remove(id);
        if self.owners.stored.remove(id).is_some() {
            self.write_registry(RegistryOperation::RemoveOwner(id.clone()), Continuation::OwnerRemoved);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_a_limit_the_oldest_unused_record_of_the_same_principal_is_evicted() {
        let all = [("b1", "bob", 1), ("a1", "alice", 4), ("a2", "alice", 3), ("a3", "alice", 2)];
        let all = all.map(|(id, name, since)| FrameworkOwner {
            id: id.into(),
            principal: Some(name.into()),
            since,
        });
        let owners = Owners::recover(&Registry::default().with_owners(&all));
        let evicted = |name, limits, known: &[&str]| {
            let evicted = owners.to_evict(Some(name), limits, |id| known.contains(&id.as_str()));
            evicted.map(|id| id.map(|id| id.value))
        };
        assert_eq!(evicted("bob", [3, 9], &[]), Ok(None));
        assert_eq!(evicted("alice", [3, 9], &["a3"]), Ok(Some("a2".into())));
        assert_eq!(evicted("alice", [3, 9], &["a1", "a2", "a3"]), Err(TooManyFrameworks::OfPrincipal(3)));
        assert_eq!(evicted("carol", [3, 4], &[]), Ok(Some("b1".into())));
        assert_eq!(evicted("carol", [3, 4], &["a1", "a2", "a3", "b1"]), Err(TooManyFrameworks::InCluster(4)));
    }
}
