//! The format of a backup file: a header line, the state machine as protobuf, and the SHA-256 of both.

use std::sync::Arc;

use mesos_auth::directory::Directory;
use mesos_detector::Lineage;
use prost::Message as _;
use sha2::{Digest, Sha256};

use crate::raft::{Image, StateMachine};
use crate::state::Registry;

const HEADER: &[u8] = b"mesos registry backup 1\n";

/// Why bytes are not a usable backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The header is missing.
    #[error("it is not a file of `mesos admin masters backup`")]
    UnknownFormat,
    /// The checksum does not match.
    #[error("its checksum is wrong, so it is truncated or corrupt")]
    Checksum,
    /// The checksum matches, but the contents cannot be decoded.
    #[error(transparent)]
    Contents(Box<dyn std::error::Error + Send + Sync>),
}

#[derive(prost::Message)]
struct Contents {
    #[prost(uint64, tag = "1")]
    taken_at_ms: u64,
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(uint64, tag = "3")]
    term: u64,
    #[prost(message, required, tag = "4")]
    image: Image,
}

/// The replicated state at one log index. It includes the secrets in the specs of services and jobs.
pub struct Backup {
    /// The leader's wall clock, in milliseconds since the Unix epoch.
    pub taken_at_ms: u64,
    /// The last log entry that the backup includes. Orders the backups of one lineage.
    pub index: u64,
    pub(crate) term: u64,
    pub(crate) state: Arc<StateMachine>,
}

impl Backup {
    /// The registry as of [`index`](Self::index).
    pub fn registry(&self) -> &Registry {
        &self.state.registry
    }

    /// The accounts, teams and nodes in the backup.
    pub fn directory(&self) -> Arc<Directory> {
        self.state.registry.directory.clone()
    }

    /// The lineage of the masters that took the backup.
    pub fn lineage(&self) -> Lineage {
        self.state.lineage()
    }

    /// Returns the contents of the file. This may take seconds, so do not call it in a handler.
    pub fn encode(&self) -> Vec<u8> {
        let &Backup { taken_at_ms, index, term, .. } = self;
        let contents = Contents { taken_at_ms, index, term, image: self.state.to_image() }.encode_to_vec();
        let checksum = Sha256::new().chain_update(HEADER).chain_update(&contents).finalize();
        [HEADER, &contents[..], &checksum[..]].concat()
    }

    /// Verifies and decodes the contents of a file.
    ///
    /// # Errors
    ///
    /// See [`BackupError`].
    pub fn decode(bytes: &[u8]) -> Result<Backup, BackupError> {
        let rest = bytes.strip_prefix(HEADER).ok_or(BackupError::UnknownFormat)?;
        let (contents, checksum) = rest.split_last_chunk::<32>().ok_or(BackupError::Checksum)?;
        if Sha256::new().chain_update(HEADER).chain_update(contents).finalize()[..] != checksum[..] {
            return Err(BackupError::Checksum);
        }
        let Contents { taken_at_ms, index, term, image } =
            Contents::decode(contents).map_err(|error| BackupError::Contents(error.into()))?;
        let state = StateMachine::from_image(&image).map_err(|error| BackupError::Contents(error.into()))?;
        Ok(Backup { taken_at_ms, index, term, state: Arc::new(state) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_truncation_or_changed_byte_is_detected() {
        let mut state = StateMachine::default();
        state.registry.begin_restore(Some(3), 1).unwrap();
        state.ancestry = state.descendant(8);
        let backup = Backup { taken_at_ms: 5, index: 6, term: 7, state: Arc::new(state) };
        let bytes = backup.encode();
        assert_eq!(Backup::decode(&bytes).unwrap().state, backup.state);
        for n in 0..bytes.len() {
            assert!(Backup::decode(&bytes[..n]).is_err(), "truncated at {n}");
            let mut changed = bytes.clone();
            changed[n] ^= 1;
            assert!(Backup::decode(&changed).is_err(), "changed at {n}");
        }
    }
}
