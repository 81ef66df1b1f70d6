//! The replicated state machine: the registry, and the members of the group.

use std::collections::BTreeMap;

use api::internal::Registry as RegistryProto;
use bytes::Bytes;
use prost::Message as _;

use crate::registry::state::{Batch, FrameworkOwner, Kind, Refused, Registry};

/// The outcome of each operation of a batch, in order.
pub(crate) type Outcomes = Vec<Result<(), Refused>>;

/// The members of a group. Also part of a log entry that adds or moves members.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Members {
    /// The number of the group, drawn when it was founded; 0 while there is no group.
    #[prost(uint64, tag = "1")]
    pub(crate) group: u64,
    /// By number: the address of the member's master, as `host:port`.
    #[prost(btree_map = "uint64, string", tag = "2")]
    pub(crate) by_id: BTreeMap<u64, String>,
}

/// A state machine as bytes. Clones share them: they may be a hundred megabytes.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Image {
    /// The registry in the format of Mesos.
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) registry: Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) master_term: u64,
    #[prost(message, required, tag = "3")]
    pub(crate) members: Members,
    /// The entries of frameworks.
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) store: Bytes,
    #[prost(message, repeated, tag = "5")]
    pub(crate) owners: Vec<FrameworkOwner>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct StateMachine {
    pub(crate) registry: Registry,
    /// The term of the leader that [`Registry::master`] names; 0 when there was none yet.
    pub(crate) master_term: u64,
    pub(crate) members: Members,
}

impl StateMachine {
    /// Applies the batch of a log entry of `term`. The same batches produce the same state machine.
    pub(super) fn apply(&mut self, batch: &Batch, term: u64) -> Outcomes {
        let apply = |operation| {
            self.registry.apply(operation)?;
            if matches!(operation.kind, Some(Kind::Recover(_))) {
                self.master_term = term;
            }
            Ok(())
        };
        batch.operations.iter().map(apply).collect()
    }

    /// Adds or moves the members in `changed`; then removes all for which `stays` is false.
    pub(super) fn change_members(&mut self, changed: Members, stays: impl Fn(u64) -> bool) {
        self.members.by_id.extend(changed.by_id);
        self.members.by_id.retain(|id, _| stays(*id));
    }

    pub(super) fn to_image(&self) -> Image {
        Image {
            registry: self.registry.to_proto().encode_to_vec().into(),
            master_term: self.master_term,
            members: self.members.clone(),
            store: self.registry.encoded_store().into(),
            owners: self.registry.owners().cloned().collect(),
        }
    }

    /// The error says what is wrong with the image.
    pub(super) fn from_image(image: &Image) -> Result<StateMachine, String> {
        let registry = RegistryProto::decode(&*image.registry)
            .map_err(|error| format!("the registry in the snapshot cannot be read ({error})"))?;
        let registry = Registry::from_proto(registry)
            .map_err(|error| format!("the registry in the snapshot is invalid: {error}"))?;
        let registry = registry
            .with_owners(&image.owners)
            .with_store(&image.store)
            .map_err(|error| format!("the entries in the snapshot cannot be read ({error})"))?;
        Ok(StateMachine { registry, master_term: image.master_term, members: image.members.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_has_the_owners_of_frameworks() {
        let mut state = StateMachine::default();
        let owner = FrameworkOwner { id: "f".into(), principal: Some("bob".into()), since: 1 };
        state.registry.apply(&Kind::AddOwner(owner).into()).unwrap();
        let image = Image::decode(&*state.to_image().encode_to_vec()).unwrap();
        assert_eq!(StateMachine::from_image(&image).unwrap().registry.owners().count(), 1);
    }
}
