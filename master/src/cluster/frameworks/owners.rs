//! Persists a framework's owner in the registry before its subscription is confirmed.

use mesos_api::v1::{FrameworkId, FrameworkInfo};
use mesos_registry::{FrameworkOwner, Refused, RegistryOperation};

use crate::cluster::Cluster;
use crate::cluster::effect::Continuation;
use crate::cluster::records::framework::Subscription;

/// Maximum number of stored owner records.
const OWNERS_MAX: usize = 100_000;
/// Maximum number of owner records per principal, so that one account cannot displace another's records.
const PER_PRINCIPAL_MAX: usize = 10_000;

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
        let directory = self.permissions_of(&subscription.info).directory();
        let account_version = directory.and_then(|it| it.version_of_account(principal.as_deref()?));
        let owner =
            FrameworkOwner { id: id.clone(), principal, since: self.wall_time.as_nanos(), account_version };
        let ticket = self.owners.begin(id, subscription);
        self.write_registry(
            RegistryOperation::AddOwner(owner.clone()),
            Continuation::OwnerStored { ticket, owner },
        );
    }

    /// Continues a subscription after the registry has stored or rejected its owner.
    pub(crate) fn owner_stored(&mut self, ticket: u64, owner: FrameworkOwner, result: Result<(), Refused>) {
        let id = owner.id.clone();
        let pending = self.owners.finish(ticket, result.is_ok().then_some(owner));
        match (pending, result) {
            (Some(subscription), Ok(())) => self.resume_subscription(id.clone(), subscription),
            (Some(subscription), Err(refused)) => self.refuse(subscription.connection, refused.to_string()),
            (None, _) => {}
        }
        // If the scheduler disconnected or was rejected in the meantime, no framework removal will ever
        // delete the record.
        if self.frameworks.get(&id).is_none() && !self.owners.is_pending(&id) {
            self.remove_owner(&id);
        }
    }

    pub(super) fn remove_owner(&mut self, id: &FrameworkId) {
        if self.owners.remove(id) {
            self.write_registry(RegistryOperation::RemoveOwner(id.clone()), Continuation::OwnerRemoved);
        }
    }
}
