//! The keys of the daemons of a managed cluster, and their rotation.
//!
//! 1. The masters share a CA and a list of cluster keys. Agents hold nothing that a master's disk reveals.
//! 2. The leader rotates: it replaces the CA by its successor, and appends a cluster key.
//! 3. A master that sees a new CA at a peer fetches both, by proving that it has the key of a master that was
//!    listed when this rotation began. Once every master has them, nobody can fetch them any more.
//! 4. A node trusts one CA. When that changes, it closes the connections that the old one authenticated.
//! 5. An agent that cannot register, and sees a new CA at the masters, renews its certificate.
//! 6. Once every master has the new keys, the leader encrypts all secrets with the new cluster key.
//! 7. Old cluster keys stay in the list, because old backups need them.
//!
//! A master uses a new key only after it is on its disk. `master/src/identity/rotation.rs` has the leader's
//! part of a rotation, and `cli/src/keys/` each node's.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use parking_lot::{Mutex, RwLock};

use crate::authority::{Anchor, Authority, CertificateError};
use crate::directory::nodes::KeyFiles;
use crate::directory::{Directory, SharedDirectory};
use crate::token::Key;

const KEY_BYTES: usize = 32;
/// The first line of `authority.key`. That file is written last, so it says which keys count.
const GENERATION: &str = "Generation: ";

/// Why the masters' keys cannot be loaded or replaced.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum KeyError {
    #[error("`authority.key` is damaged: {0}")]
    Authority(#[from] CertificateError),
    #[error(
        "`token.key` is damaged: it has {0} bytes, but needs {KEY_BYTES} and as many for each rotation; copy it from another master"
    )]
    Length(usize),
    #[error("could not store the new keys: {0}")]
    Store(#[from] io::Error),
    #[error("{0}")]
    Load(io::Error),
    #[error("its stored keys are not the keys that it uses")]
    Changed,
}

/// The secrets that the masters share.
#[derive(Debug)]
pub struct ClusterKeys {
    /// Signs certificates and grants.
    pub authority: Authority,
    /// The first cluster key.
    pub(crate) first: Key,
    /// One more for each rotation.
    later: Vec<Key>,
}

impl ClusterKeys {
    /// Returns the keys of a new cluster.
    pub fn new(authority: Authority) -> ClusterKeys {
        ClusterKeys { authority, first: Key::random(), later: Vec::new() }
    }

    /// Loads the keys. Their CA issues certificates that are valid for `lifetime`.
    ///
    /// # Errors
    ///
    /// `Authority` or `Length`.
    pub fn parse(files: &KeyFiles, lifetime: Duration) -> Result<ClusterKeys, KeyError> {
        let ([first, later @ ..], []) = files.token_key.as_chunks::<KEY_BYTES>() else {
            return Err(KeyError::Length(files.token_key.len()));
        };
        let authority = Authority::from_bundle(&files.authority_key, lifetime)?;
        let generation =
            files.authority_key.lines().next().and_then(|it| it.strip_prefix(GENERATION)?.parse().ok());
        let later = later.get(..generation.unwrap_or(0)).ok_or(KeyError::Length(files.token_key.len()))?;
        Ok(ClusterKeys {
            authority,
            first: Key::new(*first),
            later: later.iter().copied().map(Key::new).collect(),
        })
    }

    /// The inverse of [`parse`](Self::parse).
    pub fn files(&self) -> KeyFiles {
        let token_key = self.newest_first().rev().flat_map(Key::as_bytes).copied().collect();
        KeyFiles {
            authority_key: format!("{GENERATION}{}\n{}", self.generation(), self.authority.bundle()),
            token_key,
        }
    }

    /// Returns the keys after a rotation at `now`, in seconds since the Unix epoch. Their generation is above `after`,
    /// which a directory remembers even if the keys were lost.
    ///
    /// # Errors
    ///
    /// `Authority` if the OS provides no random numbers.
    pub fn rotated(&self, after: u32, now: u64) -> Result<ClusterKeys, KeyError> {
        let kept = (1..=after.max(self.generation())).map(|generation| self.key(generation).clone());
        let later = kept.chain([Key::random()]).collect();
        Ok(ClusterKeys { authority: self.authority.successor(now)?, first: self.first.clone(), later })
    }

    /// Returns a hash that is equal for equal keys, and reveals nothing of them.
    pub fn fingerprint(&self) -> String {
        let ca = self.authority.anchor().fingerprint().to_owned();
        self.newest_first().fold(ca, |hash, key| key.for_purpose("fingerprint").tag(&hash))
    }

    /// The number of the newest cluster key. It counts the rotations.
    pub fn generation(&self) -> u32 {
        self.later.len() as u32
    }

    /// Returns the cluster key of a generation, or the newest one if that was lost.
    pub(crate) fn key(&self, generation: u32) -> &Key {
        self.later.iter().take(generation as usize).next_back().unwrap_or(&self.first)
    }

    pub(crate) fn newest_first(&self) -> impl DoubleEndedIterator<Item = &Key> {
        self.later.iter().rev().chain([&self.first])
    }
}

/// Where a master keeps its keys.
pub trait KeyStore: Send + 'static {
    /// Replaces the stored keys, and fsyncs them.
    ///
    /// # Errors
    ///
    /// Any I/O error.
    fn store(&mut self, files: &KeyFiles) -> io::Result<()>;

    /// Reads the keys as a starting master would. `None` if they are only in memory.
    ///
    /// # Errors
    ///
    /// Whatever would keep a master from starting.
    fn load(&self) -> io::Result<Option<ClusterKeys>> {
        Ok(None)
    }

    /// Replaces the [copy](crate::directory::restore) of the directory, and fsyncs it.
    ///
    /// # Errors
    ///
    /// Any I/O error.
    fn store_copy(&mut self, _directory: &Directory) -> io::Result<()> {
        Ok(())
    }
}

impl<F: FnMut(&KeyFiles) -> io::Result<()> + Send + 'static> KeyStore for F {
    fn store(&mut self, files: &KeyFiles) -> io::Result<()> {
        self(files)
    }
}

/// A master's current [`ClusterKeys`], readable from any thread.
#[derive(Clone)]
pub struct Keyring {
    /// The keys, and whether every master was last seen with them.
    current: Arc<RwLock<(Arc<ClusterKeys>, bool)>>,
    store: Arc<Mutex<dyn KeyStore>>,
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keyring").field("generation", &self.get().generation()).finish()
    }
}

impl Keyring {
    /// `store` has `keys`.
    pub fn new(keys: ClusterKeys, store: impl KeyStore) -> Keyring {
        Keyring {
            current: Arc::new(RwLock::new((Arc::new(keys), false))),
            store: Arc::new(Mutex::new(store)),
        }
    }

    /// Returns the current keys.
    pub fn get(&self) -> Arc<ClusterKeys> {
        self.current.read().0.clone()
    }

    /// Stores `keys` and then uses them, unless the current keys are at least as new. Blocks.
    ///
    /// # Errors
    ///
    /// `Store`.
    pub fn advance(&self, keys: ClusterKeys) -> Result<(), KeyError> {
        let mut store = self.store.lock();
        if keys.generation() > self.get().generation() {
            store.store(&keys.files())?;
            *self.current.write() = (Arc::new(keys), false);
        }
        Ok(())
    }

    /// Stores a copy of the committed directory with the keys. Blocks.
    ///
    /// # Errors
    ///
    /// Any I/O error.
    pub fn store_copy(&self, directory: &SharedDirectory) -> io::Result<()> {
        // Read under the lock, so that no thread replaces a newer copy.
        let mut store = self.store.lock();
        let committed = directory.committed();
        // Until its first patch, a restored directory lacks the revocations of the old copy.
        if committed.version == 0 || committed.is_restored { Ok(()) } else { store.store_copy(&committed) }
    }

    /// Checks that a restart would come back with the current keys. Blocks.
    ///
    /// # Errors
    ///
    /// `Load` or `Changed`.
    pub fn check_store(&self) -> Result<(), KeyError> {
        let store = self.store.lock();
        match store.load().map_err(KeyError::Load)? {
            Some(stored) if stored.fingerprint() != self.get().fingerprint() => Err(KeyError::Changed),
            _ => Ok(()),
        }
    }

    /// Records whether every master of the Raft group has answered with the CA of `keys`.
    pub fn set_shared(&self, keys: &Arc<ClusterKeys>, is_shared: bool) {
        let mut current = self.current.write();
        current.1 = is_shared && Arc::ptr_eq(&current.0, keys);
    }

    /// Returns the current keys, if every master has them.
    pub fn shared(&self) -> Option<Arc<ClusterKeys>> {
        let (keys, is_shared) = &*self.current.read();
        is_shared.then(|| keys.clone())
    }
}

/// An agent's keys. Clones share the CA.
#[derive(Clone, Debug)]
pub struct AgentKeys {
    /// Signs the tokens of executors.
    pub executors: Key,
    authority: Arc<RwLock<Arc<Anchor>>>,
}

impl AgentKeys {
    /// `private_key` is the content of `node.key`.
    pub fn new(private_key: &str, authority: Anchor) -> AgentKeys {
        let executors = Key::new(private_key).for_purpose("executors");
        AgentKeys { executors, authority: Arc::new(RwLock::new(Arc::new(authority))) }
    }

    /// Returns the CA whose grants the agent accepts.
    pub fn authority(&self) -> Arc<Anchor> {
        self.authority.read().clone()
    }

    /// Replaces the CA.
    pub fn trust(&self, authority: Anchor) {
        *self.authority.write() = Arc::new(authority);
    }
}

/// The keys of one daemon.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub enum DaemonKeys {
    Master(Keyring),
    Agent(AgentKeys),
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn keys() -> ClusterKeys {
        ClusterKeys::new(Authority::generate(0, Duration::from_secs(60)).unwrap())
    }

    #[test]
    fn a_truncated_file_is_not_a_key() {
        let mut files = keys().rotated(0, 0).unwrap().files();
        assert_eq!(ClusterKeys::parse(&files, Duration::ZERO).unwrap().files().token_key, files.token_key);
        for length in [48, 32, 16, 0] {
            files.token_key.truncate(length);
            assert!(matches!(ClusterKeys::parse(&files, Duration::ZERO), Err(KeyError::Length(_))));
        }
    }

    #[test]
    fn keys_are_used_only_after_they_are_stored_and_never_go_back() {
        let mut is_full = true;
        let store = move |_: &KeyFiles| {
            if std::mem::take(&mut is_full) { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        };
        let keyring = Keyring::new(keys(), store);
        let old = keyring.get();
        assert!(keyring.advance(old.rotated(0, 0).unwrap()).is_err());
        assert_eq!(keyring.get().generation(), 0);
        keyring.advance(old.rotated(0, 0).unwrap()).unwrap();
        keyring.advance(keys()).unwrap();
        keyring.set_shared(&old, true);
        assert_eq!((keyring.get().generation(), keyring.shared().is_some()), (1, false));
    }

    #[test]
    fn a_rotation_that_has_written_only_one_file_has_not_happened() {
        let old = keys();
        let token_key = old.rotated(3, 0).unwrap().files().token_key;
        assert_eq!(token_key.len(), 5 * KEY_BYTES);
        let torn = ClusterKeys::parse(&KeyFiles { token_key, ..old.files() }, Duration::ZERO).unwrap();
        assert_eq!(torn.files().token_key, old.files().token_key);
    }
}
