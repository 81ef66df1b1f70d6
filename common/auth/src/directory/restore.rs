//! Keeps a restore from granting access that was revoked after its backup.
//!
//! 1. Each master stores a *copy* of the directory with its keys, which a restore needs anyway.
//! 2. A restored directory remembers what its backup has granted.
//! 3. A grant of the backup is revoked as soon as any master has a later copy that lacks it, also if that master returns long after
//!    the restore. Whatever was granted since the restore stays, except for the tokens that a revoked password or token may have got.
//! 4. No copy grants anything, because the restore may be meant to undo an intrusion. It only adds what an admin needs to repair the
//!    cluster: the masters to remove, and the IDs that own the files of lost teams.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;

use super::Directory;
use super::nodes::NodeRole;
use super::teams::{Level, Team};

/// The first line of an encoded copy, up to the version.
const COPY_MAGIC: &str = "mesos directory ";
/// The version of an encoded copy. [`Directory::decode_copy`] is the place for a migration.
const COPY_VERSION: u32 = 1;
/// The version of release 1.0.0, which every later release reads.
const OLDEST_COPY_VERSION: u32 = 1;

/// What a directory remembers of its last restore.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Restore {
    /// The backup's accounts, tokens and teams, without what copies have revoked.
    #[prost(message, required, tag = "1")]
    backup: Directory,
    /// The IDs of the teams that were added after the backup. A team has no users here once it has got them back.
    #[prost(btree_map = "string, message", tag = "2")]
    lost_teams: BTreeMap<String, Team>,
}

/// Why a copy cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum InvalidCopy {
    #[error(
        "it has format version {0}, but this build reads {OLDEST_COPY_VERSION} to {COPY_VERSION}; use the release that wrote it"
    )]
    Version(u32),
    #[error("it is damaged")]
    Damaged,
}

/// One piece of access. An account is identified by its name and version, and a team by its name and number, because names can be reused.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Grant {
    Account(String, u64),
    Password { account: String, hash: String },
    Token(String),
    JoinToken(String),
    InTeam(String, u32, TeamGrant),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum TeamGrant {
    /// An account has this level or a higher one.
    Level(String, Level),
    Privilege(String),
    User(String),
}

/// Returns the version and the body of an encoded copy.
fn split_copy(text: &[u8]) -> Option<(u32, &str)> {
    let (version, body) = str::from_utf8(text).ok()?.strip_prefix(COPY_MAGIC)?.split_once('\n')?;
    Some((version.parse().ok()?, body.strip_suffix('\n')?))
}

impl Directory {
    /// Encodes the copy that a master stores with its keys. It lacks the secrets, which those keys would decrypt.
    pub fn encode_copy(&self) -> String {
        let copy = Directory { secrets: BTreeMap::new(), restore: None, ..self.clone() };
        format!("{COPY_MAGIC}{COPY_VERSION}\n{}\n", STANDARD.encode(copy.encode_to_vec()))
    }

    /// Reverses [`encode_copy`](Self::encode_copy).
    ///
    /// # Errors
    ///
    /// See [`InvalidCopy`].
    pub fn decode_copy(text: &[u8]) -> Result<Directory, InvalidCopy> {
        let (version, body) = split_copy(text).ok_or(InvalidCopy::Damaged)?;
        if !(OLDEST_COPY_VERSION..=COPY_VERSION).contains(&version) {
            return Err(InvalidCopy::Version(version));
        }
        let bytes = STANDARD.decode(body).map_err(|_| InvalidCopy::Damaged)?;
        Directory::decode(&*bytes).map_err(|_| InvalidCopy::Damaged)
    }

    /// Marks this directory as read from a backup.
    pub fn begin_restore(&mut self) {
        let mut lost_teams = self.restore.take().map(|it| it.lost_teams).unwrap_or_default();
        lost_teams.retain(|_, team| !team.users.is_empty());
        let backup = Directory { secrets: BTreeMap::new(), nodes: BTreeMap::new(), ..self.clone() };
        self.restore = Some(Box::new(Restore { backup, lost_teams }));
        self.is_restored = true;
        self.skip_ids_after_restore();
    }

    /// Applies what `copy` knows of a history that this directory has lost. Idempotent.
    pub fn merge_copy(&mut self, copy: &Directory) {
        let has_other_history = self.is_restored || copy.restored_as != self.restored_as;
        // With the same history, a newer copy means that the registry was lost, and `mesos init` has run with the same keys.
        if has_other_history || copy.version > self.version {
            self.merge_nodes(copy);
        }
        let Some(mut restore) = self.restore.take_if(|_| has_other_history) else { return };
        self.version = self.version.max(copy.version);
        self.n_teams_added = self.n_teams_added.max(copy.n_teams_added);
        self.n_uids_allocated = self.n_uids_allocated.max(copy.n_uids_allocated);

        let current = self.grants();
        for grant in restore.backup.grants_revoked_by(copy) {
            if current.contains(&grant) {
                let account = restore.backup.account_of_credential(&grant);
                self.tokens
                    .retain(|id, it| Some(&it.account) != account || restore.backup.tokens.contains_key(id));
                self.revoke(&grant);
            }
            restore.backup.revoke(&grant);
        }
        for name in copy.removed_accounts.keys() {
            let is_known =
                |it: &Directory| it.accounts.contains_key(name) || it.removed_accounts.contains_key(name);
            if !is_known(self) && !is_known(&restore.backup) {
                self.delete_account(name);
            }
        }
        if copy.descends_from(&restore.backup) {
            for (name, team) in &copy.teams {
                if !restore.backup.teams.contains_key(name) && !self.teams.contains_key(name) {
                    restore.lost_teams.entry(name.clone()).or_insert_with(|| team.ids());
                }
            }
        }
        self.restore = Some(restore);
    }

    /// Returns the number and the users that the team `name` had before a restore lost it. Only once, because a team must not get the files
    /// of one that was removed.
    pub(super) fn take_lost_team(&mut self, name: &str) -> Option<Team> {
        let lost = self.restore.as_mut()?.lost_teams.get_mut(name)?;
        Some(std::mem::take(lost)).filter(|it| !it.users.is_empty())
    }

    /// A master's key is valid until its record is revoked, so each one has to be listed.
    fn merge_nodes(&mut self, copy: &Directory) {
        for (name, node) in &copy.nodes {
            let is_unlisted = NodeRole::of(name) == Some(NodeRole::Master) && !self.nodes.contains_key(name);
            if is_unlisted || (node.revoked && !self.is_node_revoked(name)) {
                self.nodes.insert(name.clone(), node.clone());
            }
        }
    }

    /// Returns whether this directory has had all records of `backup`, so that it lacks only those that were revoked. It has not if
    /// it was restored from an even older backup.
    fn descends_from(&self, backup: &Directory) -> bool {
        let has_same_history = self.restored_as == backup.restored_as;
        (has_same_history && self.version > backup.version) || self.restored_from >= backup.version
    }

    fn grants_revoked_by(&self, copy: &Directory) -> Vec<Grant> {
        if copy.descends_from(self) {
            return self.grants().difference(&copy.grants()).cloned().collect();
        }
        // An account with a higher version has reused the name.
        let was_removed =
            |name, version| copy.removed_accounts.get(name).is_some_and(|last| version <= *last);
        let removed = self.accounts.iter().filter(|(name, it)| was_removed(*name, it.version));
        removed.map(|(name, it)| Grant::Account(name.clone(), it.version)).collect()
    }

    fn grants(&self) -> BTreeSet<Grant> {
        let mut grants = BTreeSet::new();
        for (name, account) in &self.accounts {
            grants.insert(Grant::Account(name.clone(), account.version));
            grants.extend(
                account.password_hash.clone().map(|hash| Grant::Password { account: name.clone(), hash }),
            );
        }
        grants.extend(self.tokens.keys().cloned().map(Grant::Token));
        grants.extend(self.join_tokens.keys().cloned().map(Grant::JoinToken));
        for (name, team) in &self.teams {
            grants.extend(team.grants().into_iter().map(|it| Grant::InTeam(name.clone(), team.number, it)));
        }
        grants
    }

    fn account_of_credential<'a>(&'a self, grant: &'a Grant) -> Option<&'a String> {
        match grant {
            Grant::Password { account, .. } => Some(account),
            Grant::Token(id) => self.tokens.get(id).map(|it| &it.account),
            _ => None,
        }
    }

    fn revoke(&mut self, grant: &Grant) {
        match grant {
            Grant::Account(name, _) => self.delete_account(name),
            Grant::Password { account, .. } => _ = self.replace_password(account, None),
            Grant::Token(id) => self.revoke_token(id),
            Grant::JoinToken(id) => _ = self.join_tokens.remove(id),
            // A removed team stays without members, because the backup has its services and secrets.
            Grant::InTeam(team, _, grant) => {
                self.teams.get_mut(team).into_iter().for_each(|it| it.revoke(grant))
            }
        }
    }
}

impl Team {
    /// Returns the team with nothing but the IDs that own its files.
    fn ids(&self) -> Team {
        Team {
            number: self.number,
            users: self.users.iter().take(1).cloned().collect(),
            member_uids: self.member_uids.keys().map(|uid| (uid.clone(), String::new())).collect(),
            ..Team::default()
        }
    }

    fn grants(&self) -> Vec<TeamGrant> {
        let mut grants = Vec::from_iter(self.privileges.iter().cloned().map(TeamGrant::Privilege));
        // The first user is the team's own, and no grant.
        grants.extend(self.users.iter().skip(1).cloned().map(TeamGrant::User));
        for account in self.members.keys() {
            let levels = [Level::Viewer, Level::Member, Level::Admin].into_iter();
            let held = levels.filter(|it| Some(*it) <= self.get_members(account));
            grants.extend(held.map(|level| TeamGrant::Level(account.clone(), level)));
        }
        grants
    }

    fn revoke(&mut self, grant: &TeamGrant) {
        match grant {
            TeamGrant::Level(account, Level::Viewer) => _ = self.remove_member(account),
            TeamGrant::Level(account, level) => {
                let below = i32::from(*level) - 1;
                self.members.get_mut(account).into_iter().for_each(|it| *it = below.min(*it));
            }
            TeamGrant::Privilege(privilege) => self.privileges.retain(|it| it != privilege),
            TeamGrant::User(user) => self.users.retain(|it| it != user),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::SharedDirectory;
    use super::super::accounts::{AccountRecord, TokenKind, TokenRecord};
    use super::super::nodes::NodeRecord;
    use super::super::teams::TeamChange;
    use super::*;

    fn edit(directory: &mut Directory, change: impl FnOnce(&mut Directory)) {
        let mut new = directory.clone();
        change(&mut new);
        directory.apply(&directory.diff(&new).unwrap()).unwrap();
    }

    fn add(directory: &mut Directory, name: &str) {
        let record = AccountRecord { password_hash: Some("old".to_owned()), ..AccountRecord::default() };
        directory.add_account(name, record, &[("eng".to_owned(), Level::Member)].into()).unwrap();
        directory.add_token(name, TokenRecord::new(name, TokenKind::Api, 0, 60)).unwrap();
    }

    fn restored(mut backup: Directory) -> Directory {
        backup.begin_restore();
        backup
    }

    fn merged(directory: &Directory, copies: &[&Directory]) -> Directory {
        let mut new = directory.clone();
        copies.iter().for_each(|copy| new.merge_copy(copy));
        new
    }

    /// Returns `directory` as the leader stores it after it has seen `copies`.
    fn stored(directory: &Directory, copies: &[&Directory]) -> Directory {
        let mut new = directory.clone();
        new.apply(&directory.diff(&merged(directory, copies)).unwrap()).unwrap();
        new
    }

    /// Returns a restored backup, and the directory as it was later.
    fn history() -> (Directory, Directory) {
        let mut directory = Directory::default();
        edit(&mut directory, |it| {
            it.change_team("eng", &TeamChange::Add { users: Vec::new() }).unwrap();
            it.change_team("eng", &TeamChange::Allow { privilege: "host-path=/data".to_owned() }).unwrap();
            for name in ["stays", "removed", "reused", "robbed", "left", "demoted"] {
                add(it, name);
            }
        });
        let backup = restored(directory.clone());
        edit(&mut directory, |it| {
            it.remove_account("removed").unwrap();
            it.remove_account("reused").unwrap();
            it.release_name("reused");
            add(it, "reused");
            add(it, "intruder");
            it.revoke_token("robbed");
            it.set_password("robbed", "new".to_owned()).unwrap();
            it.nodes.insert("agent:stolen".to_owned(), NodeRecord { revoked: true, ..NodeRecord::default() });
            it.nodes.insert("master:late".to_owned(), NodeRecord::default());
            it.change_team("late", &TeamChange::Add { users: Vec::new() }).unwrap();
            for change in [
                TeamChange::RemoveMember { account: "left".to_owned() },
                TeamChange::SetMember { account: "demoted".to_owned(), level: Level::Viewer },
                TeamChange::SetMember { account: "stays".to_owned(), level: Level::Admin },
                TeamChange::Disallow { privilege: "host-path=/data".to_owned() },
            ] {
                it.change_team("eng", &change).unwrap();
            }
        });
        (backup, directory)
    }

    #[track_caller]
    fn assert_revocations(restored: &Directory) {
        assert!(restored.accounts.keys().eq(["demoted", "left", "robbed", "stays"]));
        assert!(restored.tokens.keys().eq(["demoted", "left", "stays"]));
        assert_eq!(["stays", "robbed"].map(|it| restored.password_hash(it)), [Some("old"), None]);
        let levels = ["stays", "demoted", "left"].map(|it| restored.level(it, "eng"));
        assert_eq!(levels, [Some(Level::Member), Some(Level::Viewer), None]);
        assert!(restored.teams["eng"].privileges.is_empty() && restored.is_node_revoked("agent:stolen"));
        assert!(restored.masters().map(|(name, _)| name).eq(["master:late"]));
    }

    #[test]
    fn a_restored_directory_grants_only_what_the_backup_and_the_copy_both_grant() {
        let (backup, later) = history();
        let shared = SharedDirectory::with_copies(vec![later.clone()]);
        shared.set(Arc::new(backup.clone()));
        assert_revocations(&shared.get());

        let mut stored = stored(&backup, &[&later]);
        assert_eq!((stored.version, stored.is_restored), (later.version + 1, false));
        assert_revocations(&stored);
        edit(&mut stored, |it| {
            add(it, "new");
            it.change_team(
                "eng",
                &TeamChange::SetMember { account: "left".to_owned(), level: Level::Member },
            )
            .unwrap();
        });
        shared.set(Arc::new(stored.clone()));
        assert_eq!(*shared.get(), stored, "a copy revokes each grant only once");
        assert!(shared.unmerged_copies().is_empty());
    }

    #[test]
    fn the_copy_of_a_master_that_returns_later_revokes_only_what_the_backup_has_granted() {
        let (backup, later) = history();
        let mut leader = stored(&backup, &[]);
        edit(&mut leader, |it| {
            add(it, "new");
            it.add_token("of the thief", TokenRecord::new("robbed", TokenKind::Api, 0, 60)).unwrap();
        });
        let standby = SharedDirectory::with_copies(vec![later]);
        standby.set(Arc::new(leader.clone()));
        let mut leader = stored(&leader, &Vec::from_iter(&standby.unmerged_copies()));
        standby.set(Arc::new(leader.clone()));
        assert!(standby.unmerged_copies().is_empty());
        assert!(leader.tokens.contains_key("new") && leader.level("new", "eng").is_some());
        leader.delete_account("new");
        assert_revocations(&leader);
    }

    #[test]
    fn a_lost_team_gets_its_ids_back_once() {
        let (backup, later) = history();
        let mut directory = stored(&backup, &[&later]);
        assert!(!directory.teams.contains_key("late"));
        let mut add_and_remove = || {
            edit(&mut directory, |it| {
                it.change_team("late", &TeamChange::Add { users: Vec::new() }).unwrap()
            });
            let team = directory.teams["late"].clone();
            edit(&mut directory, |it| it.change_team("late", &TeamChange::Remove).unwrap());
            directory.merge_copy(&later);
            team
        };
        let (first, second) = (add_and_remove(), add_and_remove());
        assert_eq!(first, later.teams["late"]);
        assert!(second.number != first.number && second.users != first.users);
    }

    #[test]
    fn a_revocation_outlasts_the_restore_of_a_wrong_backup() {
        let (wrong, mut later) = history();
        let right = restored(later.clone());
        edit(&mut later, |it| it.revoke_token("stays"));
        let after_wrong = stored(&wrong, &[&later]);
        let restored = merged(&right, &[&after_wrong, &later]);
        assert!(!restored.tokens.contains_key("stays") && restored.tokens.contains_key("intruder"));
    }

    #[test]
    fn a_removed_node_stays_out_of_a_new_registry() {
        let shared = SharedDirectory::with_copies(vec![history().1]);
        shared.set(Arc::new(Directory { version: 1, ..Directory::default() }));
        assert!(shared.get().is_node_revoked("agent:stolen") && shared.get().accounts.is_empty());
    }

    #[test]
    fn a_copy_revokes_nothing_that_it_has_never_had() {
        let (old_backup, new_backup) = history();
        let new_backup = restored(new_backup);
        let mut after_wrong_restore = old_backup.clone();
        for name in ["a", "b", "c"] {
            edit(&mut after_wrong_restore, |it| add(it, name));
        }
        for copy in [old_backup, after_wrong_restore] {
            let restored = merged(&new_backup, &[&copy]);
            assert_eq!((&restored.accounts, &restored.tokens), (&new_backup.accounts, &new_backup.tokens));
            assert_eq!(restored.teams, new_backup.teams);
        }
    }

    #[test]
    fn a_copy_that_is_truncated_or_of_a_newer_version_is_refused() {
        let directory = history().1;
        let text = directory.encode_copy();
        assert_eq!(Directory::decode_copy(text.as_bytes()), Ok(directory));
        assert!((0..text.len()).all(|n| Directory::decode_copy(&text.as_bytes()[..n]).is_err()));
        let newer = text.replacen(&COPY_VERSION.to_string(), &(COPY_VERSION + 1).to_string(), 1);
        assert_eq!(Directory::decode_copy(newer.as_bytes()), Err(InvalidCopy::Version(COPY_VERSION + 1)));
    }
}
