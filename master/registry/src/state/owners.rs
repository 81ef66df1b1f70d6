//! The owners of frameworks. A new leader knows no frameworks until their agents or schedulers return, so without these
//! records any account could subscribe with the id of another account's framework.

use api::v1::FrameworkId;

use super::{Refused, Registry};

/// The principal that a framework belongs to.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FrameworkOwner {
    #[prost(message, required, tag = "1")]
    pub id: FrameworkId,
    /// Absent for a framework that runs inside a master without an account.
    #[prost(string, optional, tag = "2")]
    pub principal: Option<String>,
    /// When the master stored it, in nanoseconds since the Unix epoch.
    #[prost(uint64, tag = "3")]
    pub since: u64,
}

impl Registry {
    pub(crate) fn owners(&self) -> impl Iterator<Item = &FrameworkOwner> {
        self.owners.values()
    }

    /// Idempotent for the same principal.
    pub(super) fn add_owner(&mut self, owner: &FrameworkOwner) -> Result<(), Refused> {
        let stored = self.owners.entry(owner.id.clone()).or_insert_with(|| owner.clone());
        if stored.principal == owner.principal { Ok(()) } else { Err(Refused::OtherOwner) }
    }

    /// The same registry with the owners of a snapshot.
    pub(crate) fn with_owners(self, owners: &[FrameworkOwner]) -> Registry {
        Registry { owners: owners.iter().map(|it| (it.id.clone(), it.clone())).collect(), ..self }
    }
}
