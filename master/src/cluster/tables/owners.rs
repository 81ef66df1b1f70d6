//! The principals that own frameworks.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::v1::FrameworkId;
use mesos_registry::{FrameworkOwner, Registry};

use crate::cluster::records::framework::{Connection, Subscription};
use crate::stored_services::stored_scheduler;

/// An owner record limit was reached.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TooManyFrameworks {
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
    /// The frameworks that owned services in the store when this master took over.
    with_specs: BTreeSet<FrameworkId>,
}

impl Owners {
    pub(crate) fn recover(registry: &Registry) -> Owners {
        let stored = registry.owners().map(|it| (it.id.clone(), it.clone())).collect();
        let schedulers = registry.stores().filter_map(|(_, store)| stored_scheduler(store));
        Owners { stored, with_specs: schedulers.collect(), ..Owners::default() }
    }

    /// Returns true if the framework is expected to subscribe even if it has no running task.
    pub(crate) fn has_specs(&self, id: &FrameworkId) -> bool {
        self.with_specs.contains(id)
    }

    pub(crate) fn get(&self, id: &FrameworkId) -> Option<&FrameworkOwner> {
        self.stored.get(id)
    }

    /// Returns true if the framework's owner is stored or being stored.
    pub(crate) fn has(&self, id: &FrameworkId) -> bool {
        self.stored.contains_key(id) || self.is_pending(id)
    }

    /// Returns true if a subscription of the framework waits for the registry.
    pub(crate) fn is_pending(&self, id: &FrameworkId) -> bool {
        self.pending.values().any(|(pending, _)| pending == id)
    }

    /// Holds a subscription while the registry stores its owner. Returns the ticket for [`finish`](Self::finish).
    pub(crate) fn begin(&mut self, id: FrameworkId, subscription: Subscription) -> u64 {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.pending.insert(ticket, (id, subscription));
        ticket
    }

    /// Records the owner that the registry has stored, if any. Returns the subscription, unless it was cancelled.
    pub(crate) fn finish(&mut self, ticket: u64, stored: Option<FrameworkOwner>) -> Option<Subscription> {
        if let Some(owner) = stored {
            self.stored.entry(owner.id.clone()).or_insert(owner);
        }
        self.pending.remove(&ticket).map(|(_, subscription)| subscription)
    }

    /// Forgets a framework. Returns whether the registry has its owner.
    pub(crate) fn remove(&mut self, id: &FrameworkId) -> bool {
        self.with_specs.remove(id);
        self.stored.remove(id).is_some()
    }

    pub(crate) fn is_waiting(&self, connection: &Connection) -> bool {
        self.pending.values().any(|(_, it)| it.connection == *connection)
    }

    /// Drops the subscription of a connection that was closed.
    pub(crate) fn cancel(&mut self, connection: &Connection) {
        self.pending.retain(|_, (_, it)| it.connection != *connection);
    }

    /// Picks a record to evict if storing another for `principal` would exceed a limit: the oldest record
    /// whose framework has not returned since a failover. Nothing else removes such records.
    pub(crate) fn to_evict(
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_a_limit_the_oldest_unused_record_of_the_same_principal_is_evicted() {
        let all = [("b1", "bob", 1), ("a1", "alice", 4), ("a2", "alice", 3), ("a3", "alice", 2)];
        let all = all.map(|(id, name, since)| FrameworkOwner {
            account_version: None,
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
