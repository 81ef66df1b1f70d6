//! The replicated state machine: the registry and the group's membership.

use std::collections::BTreeMap;

use bytes::Bytes;
use mesos_api::internal::Registry as RegistryProto;
use mesos_auth::directory::Directory;
use prost::Message as _;

use super::Ancestry;
use crate::state::{Batch, FrameworkOwner, PendingRestore, Refused, Registry, RegistryOperation};

/// The version of all that the masters store, including the schedulers' entries. Logs, backups and new members all begin with a
/// snapshot, so [`StateMachine::from_image`] checks it, and is the place for a migration.
const FORMAT_VERSION: u32 = 2;
/// The version of release 1.0.0, which every later release reads.
const OLDEST_FORMAT_VERSION: u32 = 2;

/// Why a snapshot or a log entry cannot be applied to the state machine.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplayError {
    #[error(
        "the state has format version {found}, but this build reads {OLDEST_FORMAT_VERSION} to {FORMAT_VERSION}; \
         use the release that wrote it"
    )]
    Format { found: u32 },
    #[error("the registry in the snapshot cannot be read ({error})")]
    UndecodableRegistry {
        #[source]
        error: prost::DecodeError,
    },
    #[error("the registry in the snapshot is invalid: {error}")]
    InvalidRegistry {
        #[source]
        error: Refused,
    },
    #[error("the entries in the snapshot cannot be read ({error})")]
    UndecodableStore {
        #[source]
        error: prost::DecodeError,
    },
    #[error("a snapshot cannot be read ({error})")]
    Snapshot {
        #[source]
        error: prost::DecodeError,
    },
    #[error("entry {index} is a v1 configuration change, which masters never write")]
    LegacyConfChange { index: u64 },
    #[error("entry {index} is not a batch of operations ({error})")]
    Batch {
        index: u64,
        #[source]
        error: prost::DecodeError,
    },
    #[error("entry {index} changes the group, but cannot be read ({error})")]
    ConfChange {
        index: u64,
        #[source]
        error: super::decode::DecodeError,
    },
    #[error("entry {index} moves a member, but cannot be read ({error})")]
    AddressChange {
        index: u64,
        #[source]
        error: prost::DecodeError,
    },
}

/// The outcome of each operation of a batch, in order.
pub(crate) type Outcomes = Vec<Result<(), Refused>>;

/// The membership of a group. Also the payload of log entries that add members or change their addresses.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Members {
    /// The group ID, chosen randomly at bootstrap. 0 means no group.
    #[prost(uint64, tag = "1")]
    pub(crate) group: u64,
    /// The `host:port` address of each member, by member ID.
    #[prost(btree_map = "uint64, string", tag = "2")]
    pub(crate) by_id: BTreeMap<u64, String>,
}

/// A serialized state machine. Clones share the bytes, which may reach a hundred megabytes.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Image {
    /// The registry, in the protobuf format of Apache Mesos.
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) registry: Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) master_term: u64,
    #[prost(message, required, tag = "3")]
    pub(crate) members: Members,
    /// The frameworks' key-value store.
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) store: Bytes,
    #[prost(message, repeated, tag = "5")]
    pub(crate) owners: Vec<FrameworkOwner>,
    #[prost(message, required, tag = "6")]
    pub(crate) ancestry: Ancestry,
    #[prost(message, optional, tag = "7")]
    pub(crate) pending_restore: Option<PendingRestore>,
    #[prost(message, optional, boxed, tag = "8")]
    pub(crate) directory: Option<Box<Directory>>,
    #[prost(uint32, tag = "9")]
    pub(crate) format: u32,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct StateMachine {
    pub(crate) registry: Registry,
    /// The term of the leader recorded in [`Registry::master`], or 0 if there has been none.
    pub(crate) master_term: u64,
    pub(crate) members: Members,
    pub(crate) ancestry: Ancestry,
}

impl StateMachine {
    /// Applies the batch of a log entry from `term`. Deterministic.
    pub(super) fn apply(&mut self, batch: &Batch, term: u64) -> Outcomes {
        self.ancestry.secret = batch.secret.or(self.ancestry.secret);
        let apply = |operation| {
            self.registry.apply(operation)?;
            if matches!(operation.kind, Some(RegistryOperation::Recover(_))) {
                self.master_term = term;
            }
            Ok(())
        };
        batch.operations.iter().map(apply).collect()
    }

    /// Inserts or updates the members in `changed`, then removes every member for which `stays` is false.
    pub(super) fn change_members(&mut self, changed: Members, stays: impl Fn(u64) -> bool) {
        self.members.by_id.extend(changed.by_id);
        self.members.by_id.retain(|id, _| stays(*id));
    }

    pub(crate) fn to_image(&self) -> Image {
        Image {
            registry: self.registry.to_proto().encode_to_vec().into(),
            master_term: self.master_term,
            members: self.members.clone(),
            store: self.registry.encoded_store().into(),
            owners: self.registry.owners().cloned().collect(),
            ancestry: self.ancestry.clone(),
            pending_restore: self.registry.pending_restore().cloned(),
            directory: Some(&*self.registry.directory).filter(|it| it.version > 0).cloned().map(Box::new),
            format: FORMAT_VERSION,
        }
    }

    /// Deserializes a state machine. The error describes what is wrong with the image.
    pub(crate) fn from_image(image: &Image) -> Result<StateMachine, ReplayError> {
        let is_known = (OLDEST_FORMAT_VERSION..=FORMAT_VERSION).contains(&image.format);
        // An unused disk has an empty image.
        if !is_known && *image != Image::default() {
            return Err(ReplayError::Format { found: image.format });
        }
        let registry = RegistryProto::decode(&*image.registry)
            .map_err(|error| ReplayError::UndecodableRegistry { error })?;
        let registry =
            Registry::from_proto(registry).map_err(|error| ReplayError::InvalidRegistry { error })?;
        let mut registry = registry
            .with_owners(&image.owners)
            .with_store(&image.store)
            .map_err(|error| ReplayError::UndecodableStore { error })?;
        registry.directory = image.directory.clone().unwrap_or_default().into();
        registry.set_pending_restore(image.pending_restore.clone());
        Ok(StateMachine {
            registry,
            master_term: image.master_term,
            members: image.members.clone(),
            ancestry: image.ancestry.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_format_version_is_refused_by_name() {
        for format in [0, FORMAT_VERSION + 1] {
            let image = Image { format, master_term: 1, ..StateMachine::default().to_image() };
            let error = StateMachine::from_image(&image).unwrap_err().to_string();
            assert!(error.contains(&format!("has format version {format}, but")), "{error}");
        }
    }

    #[test]
    fn a_snapshot_has_the_owners_of_frameworks() {
        let mut state = StateMachine::default();
        let owner =
            FrameworkOwner { id: "f".into(), principal: Some("bob".into()), since: 1, account_version: None };
        state.registry.apply(&RegistryOperation::AddOwner(owner).into()).unwrap();
        let image = Image::decode(&*state.to_image().encode_to_vec()).unwrap();
        assert_eq!(StateMachine::from_image(&image).unwrap().registry.owners().count(), 1);
    }
}
