//! The format of a backup file: a header line, the state machine as protobuf, and the SHA-256 of both.

use std::sync::Arc;

use mesos_auth::directory::Directory;
use mesos_detector::Lineage;
use prost::Message as _;
use sha2::{Digest, Sha256};

use crate::raft::{Image, StateMachine};
use crate::state::Registry;

/// The header line, up to the version.
const MAGIC: &str = "mesos registry backup ";
/// The version of the backup file. The state machine in it has its own version. [`Backup::decode`] is the place for a migration.
const VERSION: u32 = 1;
/// The version of release 1.0.0, which every later release reads.
const OLDEST_VERSION: u32 = 1;

/// Why bytes are not a usable backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The header is missing.
    #[error("it is not a file of `mesos admin masters backup`")]
    UnknownFormat,
    /// A later release has written the file, in this version of the format.
    #[error(
        "it has format version {0}, but this build reads {OLDEST_VERSION} to {VERSION}; use the release that wrote it"
    )]
    Version(u32),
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
        let header = format!("{MAGIC}{VERSION}\n");
        let checksum = Sha256::new().chain_update(&header).chain_update(&contents).finalize();
        [header.as_bytes(), &contents[..], &checksum[..]].concat()
    }

    /// Verifies and decodes the contents of a file.
    ///
    /// # Errors
    ///
    /// See [`BackupError`].
    pub fn decode(bytes: &[u8]) -> Result<Backup, BackupError> {
        let header = bytes.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
        let version = version_in(header).ok_or(BackupError::UnknownFormat)?;
        if !(OLDEST_VERSION..=VERSION).contains(&version) {
            return Err(BackupError::Version(version));
        }
        let rest = &bytes[header.len()..];
        let (contents, checksum) = rest.split_last_chunk::<32>().ok_or(BackupError::Checksum)?;
        if Sha256::new().chain_update(header).chain_update(contents).finalize()[..] != checksum[..] {
            return Err(BackupError::Checksum);
        }
        let Contents { taken_at_ms, index, term, image } =
            Contents::decode(contents).map_err(|error| BackupError::Contents(error.into()))?;
        let state = StateMachine::from_image(&image).map_err(|error| BackupError::Contents(error.into()))?;
        Ok(Backup { taken_at_ms, index, term, state: Arc::new(state) })
    }
}

fn version_in(header: &[u8]) -> Option<u32> {
    str::from_utf8(header).ok()?.strip_prefix(MAGIC)?.strip_suffix('\n')?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_version_is_refused_by_name() {
        let newer = VERSION + 1;
        let decoded = Backup::decode(format!("{MAGIC}{newer}\n").as_bytes());
        assert!(matches!(decoded, Err(BackupError::Version(version)) if version == newer));
    }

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
