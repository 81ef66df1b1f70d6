//! Records which principal owns each framework. A new leader knows no frameworks until their agents or
//! schedulers reregister, so without these records any principal could subscribe with the ID of another
//! principal's framework.

use mesos_api::v1::FrameworkId;

use super::{Refused, Registry};

/// The principal that a framework belongs to.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FrameworkOwner {
    /// The framework that the principal owns.
    #[prost(message, required, tag = "1")]
    pub id: FrameworkId,
    /// `None` for a framework that runs inside a master without a principal.
    #[prost(string, optional, tag = "2")]
    pub principal: Option<String>,
    /// When the master stored the record, in nanoseconds since the Unix epoch.
    #[prost(uint64, tag = "3")]
    pub since: u64,
    /// The version of the principal's account, if it has one. A later account of that name does not get the framework.
    #[prost(uint64, optional, tag = "4")]
    pub account_version: Option<u64>,
}

impl Registry {
    /// The recorded owner of each framework.
    pub fn owners(&self) -> impl Iterator<Item = &FrameworkOwner> {
        self.owners.values()
    }

    /// Idempotent for the same principal.
    pub(super) fn add_owner(&mut self, owner: &FrameworkOwner) -> Result<(), Refused> {
        let stored = self.owners.entry(owner.id.clone()).or_insert_with(|| owner.clone());
        if stored.principal == owner.principal { Ok(()) } else { Err(Refused::OtherOwner) }
    }

    /// Restores the framework owners from a snapshot.
    pub fn with_owners(self, owners: &[FrameworkOwner]) -> Registry {
        Registry { owners: owners.iter().map(|it| (it.id.clone(), it.clone())).collect(), ..self }
    }
}
