//! The directory of a cluster that `mesos init` created: its accounts, teams, nodes, tokens and secrets.
//!
//! The directory is part of the registry, so its protobuf tags must never change. The leader validates an edit
//! against its own copy and replicates the result as a [`Patch`], so replicas need not agree on validation rules.
//!
//! A copy of the registry authenticates nobody: it holds hashes of passwords and tokens, and public keys.

pub mod accounts;
pub mod nodes;
pub mod restore;
pub mod secrets;
pub mod teams;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;

/// One version of the directory.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Directory {
    /// Increases with each patch.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// Accounts by name.
    #[prost(btree_map = "string, message", tag = "2")]
    pub accounts: BTreeMap<String, accounts::AccountRecord>,
    /// The accounts' tokens and login sessions, by ID.
    #[prost(btree_map = "string, message", tag = "3")]
    pub tokens: BTreeMap<String, accounts::TokenRecord>,
    /// Teams by name, which is also their top-level role.
    #[prost(btree_map = "string, message", tag = "4")]
    pub teams: BTreeMap<String, teams::Team>,
    /// Masters and agents, by the common name of their certificates.
    #[prost(btree_map = "string, message", tag = "5")]
    pub nodes: BTreeMap<String, nodes::NodeRecord>,
    /// Join tokens by ID.
    #[prost(btree_map = "string, message", tag = "6")]
    pub join_tokens: BTreeMap<String, nodes::JoinTokenRecord>,
    /// Encrypted secrets, by `TEAM/NAME`.
    #[prost(btree_map = "string, message", tag = "7")]
    pub secrets: BTreeMap<String, secrets::SecretRecord>,
    /// The number of the cluster key that encrypts the secrets. Every master has that key.
    #[prost(uint32, tag = "8")]
    pub key_generation: u32,
    /// The generation of the last rotation that began with this directory. Its masters may fetch those keys, but no later
    /// ones: a restored backup lists masters that were removed since.
    #[prost(uint32, tag = "9")]
    pub approved_generation: u32,
    /// The names of removed accounts, with the last version that had them. Stored state, jobs and reservations belong to a name.
    #[prost(btree_map = "string, uint64", tag = "10")]
    pub removed_accounts: BTreeMap<String, u64>,
    /// The number of teams that were ever added. A new team must not get the files of a removed one.
    #[prost(uint32, tag = "11")]
    pub n_teams_added: u32,
    /// The number of UIDs that were ever allocated to teams and members, for the same reason.
    #[prost(uint32, tag = "12")]
    pub n_uids_allocated: u32,
    /// Whether it comes from a backup, and has had no patch since.
    #[prost(bool, tag = "13")]
    pub is_restored: bool,
    /// The version of the backup that it was last restored from, or 0.
    #[prost(uint64, tag = "14")]
    pub restored_from: u64,
    /// The first version after that restore, or 0.
    #[prost(uint64, tag = "15")]
    pub restored_as: u64,
    /// `None` if it was never restored.
    #[prost(message, optional, boxed, tag = "16")]
    pub restore: Option<Box<restore::Restore>>,
}

/// The difference between two consecutive versions of the directory.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Patch {
    /// The version that the patch applies to.
    #[prost(uint64, tag = "1")]
    base: u64,
    /// The new and changed records.
    #[prost(message, required, tag = "2")]
    put: Directory,
    /// The keys to remove, with empty records.
    #[prost(message, required, tag = "3")]
    remove: Directory,
}

/// The directory has changed since the patch was computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the directory was changed concurrently; retry")]
pub struct StalePatch;

impl Directory {
    /// Returns whether the node `name` may fetch the keys of `generation`. A copy of a master's disk has its private key too, so
    /// the keys are on offer only while another master may lack them.
    pub fn offers_keys(&self, name: &str, generation: u32) -> bool {
        self.approved_generation == generation
            && self.key_generation < generation
            && self.masters().count() > 1
            && self.masters().any(|(listed, _)| listed == name)
    }

    /// Returns whether a return to `older` could undo a revocation, or a rotation of the keys.
    pub fn has_revoked_since(&self, older: &Directory) -> bool {
        let has_rotated = self.key_generation != older.key_generation;
        let has_revoked_node =
            self.nodes.iter().any(|(name, node)| node.revoked && !older.is_node_revoked(name));
        let has_revoked_token = older.tokens.keys().any(|id| !self.tokens.contains_key(id))
            || older.join_tokens.keys().any(|id| !self.join_tokens.contains_key(id));
        let has_changed_account = older.accounts.iter().any(|(name, it)| self.accounts.get(name) != Some(it));
        let has_changed_team = older.teams.iter().any(|(name, it)| self.teams.get(name) != Some(it));
        has_rotated || has_revoked_node || has_revoked_token || has_changed_account || has_changed_team
    }

    /// Returns the patch that turns this directory into `new`, or `None` if there is nothing to store.
    pub fn diff(&self, new: &Directory) -> Option<Patch> {
        let (mut put, mut remove) = (Directory::default(), Directory::default());
        (put.accounts, remove.accounts) = diff(&self.accounts, &new.accounts);
        (put.removed_accounts, remove.removed_accounts) = diff(&self.removed_accounts, &new.removed_accounts);
        (put.tokens, remove.tokens) = diff(&self.tokens, &new.tokens);
        (put.teams, remove.teams) = diff(&self.teams, &new.teams);
        (put.nodes, remove.nodes) = diff(&self.nodes, &new.nodes);
        (put.join_tokens, remove.join_tokens) = diff(&self.join_tokens, &new.join_tokens);
        (put.secrets, remove.secrets) = diff(&self.secrets, &new.secrets);
        put.key_generation = if new.key_generation > self.key_generation { new.key_generation } else { 0 };
        let approved = new.approved_generation;
        put.approved_generation = if approved > self.approved_generation { approved } else { 0 };
        put.n_teams_added = if new.n_teams_added > self.n_teams_added { new.n_teams_added } else { 0 };
        let n_uids = new.n_uids_allocated;
        put.n_uids_allocated = if n_uids > self.n_uids_allocated { n_uids } else { 0 };
        put.version = if new.version > self.version { new.version } else { 0 };
        put.restore = new.restore.clone().filter(|_| new.restore != self.restore);
        let empty = Directory::default();
        (put != empty || remove != empty || self.is_restored).then_some(Patch {
            base: self.version,
            put,
            remove,
        })
    }

    /// Applies a patch and increments the version.
    ///
    /// # Errors
    ///
    /// Fails, and changes nothing, if the patch was computed for another version.
    pub fn apply(&mut self, Patch { base, put, remove }: &Patch) -> Result<(), StalePatch> {
        if *base != self.version {
            return Err(StalePatch);
        }
        // Without `..`, so that a new field does not compile until it is replicated.
        let Directory {
            version,
            is_restored,
            restored_from,
            restored_as,
            restore,
            key_generation,
            approved_generation,
            n_teams_added,
            n_uids_allocated,
            accounts,
            removed_accounts,
            tokens,
            teams,
            nodes,
            join_tokens,
            secrets,
        } = self;
        *version = put.version.max(*version) + 1;
        if std::mem::take(is_restored) {
            (*restored_from, *restored_as) = (*base, *version);
        }
        *restore = put.restore.clone().or(restore.take());
        *key_generation = put.key_generation.max(*key_generation);
        *approved_generation = put.approved_generation.max(*approved_generation);
        *n_teams_added = put.n_teams_added.max(*n_teams_added);
        *n_uids_allocated = put.n_uids_allocated.max(*n_uids_allocated);
        patch(accounts, &put.accounts, &remove.accounts);
        patch(removed_accounts, &put.removed_accounts, &remove.removed_accounts);
        patch(tokens, &put.tokens, &remove.tokens);
        patch(teams, &put.teams, &remove.teams);
        patch(nodes, &put.nodes, &remove.nodes);
        patch(join_tokens, &put.join_tokens, &remove.join_tokens);
        patch(secrets, &put.secrets, &remove.secrets);
        Ok(())
    }
}

type Table<R> = BTreeMap<String, R>;

/// Returns the records to put and the keys to remove.
fn diff<R: Clone + Default + PartialEq>(old: &Table<R>, new: &Table<R>) -> (Table<R>, Table<R>) {
    let put = new.iter().filter(|(key, record)| old.get(*key) != Some(*record));
    let remove = old.keys().filter(|key| !new.contains_key(*key));
    (
        put.map(|(key, record)| (key.clone(), record.clone())).collect(),
        remove.map(|key| (key.clone(), R::default())).collect(),
    )
}

fn patch<R: Clone>(table: &mut Table<R>, put: &Table<R>, remove: &Table<R>) {
    table.retain(|key, _| !remove.contains_key(key));
    table.extend(put.clone());
}

/// A master's latest committed directory, readable from any thread. Its registrar updates it, on standbys too.
/// It is empty until the registry is open.
#[derive(Clone, Default)]
pub struct SharedDirectory(Arc<RwLock<Latest>>);

#[derive(Default)]
struct Latest {
    committed: Arc<Directory>,
    /// `committed`, without what the copies have revoked.
    effective: Arc<Directory>,
    copies: Vec<Directory>,
}

impl SharedDirectory {
    /// `copies` are what this master has stored with its keys: the last version, and the last one before each [`restore`].
    pub fn with_copies(mut copies: Vec<Directory>) -> SharedDirectory {
        copies.sort_by_key(|it| std::cmp::Reverse(it.version));
        SharedDirectory(Arc::new(RwLock::new(Latest { copies, ..Latest::default() })))
    }

    /// Returns the version that is in effect.
    pub fn get(&self) -> Arc<Directory> {
        self.0.read().effective.clone()
    }

    /// Returns the version in the registry. It differs from [`get`](Self::get) until the leader has merged this master's copies.
    pub fn committed(&self) -> Arc<Directory> {
        self.0.read().committed.clone()
    }

    /// Returns this master's copies if they know more than the registry, and else nothing.
    pub fn unmerged_copies(&self) -> Vec<Directory> {
        let latest = self.0.read();
        if Arc::ptr_eq(&latest.effective, &latest.committed) { Vec::new() } else { latest.copies.clone() }
    }

    /// Publishes a committed version.
    pub fn set(&self, committed: Arc<Directory>) {
        let mut latest = self.0.write();
        if Arc::ptr_eq(&latest.committed, &committed) {
            return;
        }
        let mut merged = Directory::clone(&committed);
        // The version is 0 until the registry is open.
        latest.copies.iter().filter(|_| committed.version > 0).for_each(|copy| merged.merge_copy(copy));
        let is_stored = merged == *committed && !committed.is_restored;
        latest.effective = if is_stored { committed.clone() } else { Arc::new(merged) };
        latest.committed = committed;
    }
}

impl std::fmt::Debug for SharedDirectory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedDirectory").field("version", &self.get().version).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_teams(names: &[&str]) -> Directory {
        let teams = names.iter().map(|name| ((*name).to_owned(), teams::Team::default())).collect();
        Directory { teams, ..Directory::default() }
    }

    #[test]
    fn a_patch_applies_exactly_once() {
        let (mut directory, new) = (with_teams(&["eng", "ops"]), with_teams(&["ml", "ops"]));
        let patch = directory.diff(&new).unwrap();
        assert_eq!(patch.put, with_teams(&["ml"]));
        assert_eq!(directory.apply(&patch), Ok(()));
        assert_eq!(directory.diff(&new), None);
        assert_eq!(directory.apply(&patch), Err(StalePatch));
    }

    #[test]
    fn a_restored_directory_offers_its_masters_no_later_keys() {
        let nodes = ["master:a", "master:stolen"].map(|name| (name.to_owned(), nodes::NodeRecord::default()));
        let backup = Directory { nodes: nodes.into(), ..Directory::default() };
        assert!(!backup.offers_keys("master:stolen", 1));
        let mut rotating = backup.clone();
        rotating
            .apply(&backup.diff(&Directory { approved_generation: 1, ..backup.clone() }).unwrap())
            .unwrap();
        assert!(rotating.offers_keys("master:a", 1));
        assert!(!rotating.offers_keys("master:a", 2) && !rotating.offers_keys("master:b", 1));
        assert!(!Directory { key_generation: 1, ..rotating }.offers_keys("master:a", 1));
    }
}
