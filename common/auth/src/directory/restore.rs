//! Keeps a restore from granting access that was revoked after its backup.
//!
//! Each master stores a copy of the directory with its keys, which a restore needs anyway. A restored directory grants only what
//! both the backup and that copy grant. It gains nothing from the copy, because the restore may be meant to undo an intrusion.

use super::Directory;
use super::teams::Team;

impl Directory {
    /// Returns the copy that a master stores with its keys. It lacks the secrets, which those keys would decrypt.
    pub fn without_secrets(&self) -> Directory {
        Directory { secrets: Default::default(), ..self.clone() }
    }

    /// Returns this directory without the access that `copies` have revoked. It continues after their versions and IDs.
    pub(super) fn restricted_to(&self, copies: &[Directory]) -> Directory {
        let mut new = self.clone();
        for copy in copies {
            new = new.with_removals_of(copy);
            new.version = new.version.max(copy.version);
            new.n_teams_added = new.n_teams_added.max(copy.n_teams_added);
            new.n_uids_allocated = new.n_uids_allocated.max(copy.n_uids_allocated);
            for (name, last_version) in &copy.removed_accounts {
                // An account with a higher version has reused the name.
                if self.accounts.get(name).is_none_or(|it| it.version <= *last_version) {
                    new.delete_account(name);
                }
            }
            if copy.descends_from(self) {
                new.intersect(copy);
            }
        }
        new
    }

    /// Returns whether `copy` is newer, and has removed a node that this directory would admit.
    pub(super) fn lacks_removals_of(&self, copy: &Directory) -> bool {
        copy.version > self.version
            && copy.nodes.iter().any(|(name, node)| node.revoked && !self.is_node_revoked(name))
    }

    pub(super) fn with_removals_of(&self, copy: &Directory) -> Directory {
        let mut new = self.clone();
        let revoked = copy.nodes.iter().filter(|(_, node)| node.revoked);
        new.nodes.extend(revoked.map(|(name, node)| (name.clone(), node.clone())));
        new
    }

    /// Returns whether this directory has had all records of `backup`, so that it lacks only those that were revoked. It has not if
    /// it was restored from an even older backup.
    fn descends_from(&self, backup: &Directory) -> bool {
        let has_same_history = self.restored_as == backup.restored_as;
        (has_same_history && self.version > backup.version) || self.restored_from >= backup.version
    }

    /// Withdraws the access that `later` lacks.
    fn intersect(&mut self, later: &Directory) {
        let mut replaced = Vec::new();
        for (name, account) in &mut self.accounts {
            let Some(current) = later.accounts.get(name).filter(|it| it.version == account.version) else {
                replaced.push(name.clone());
                continue;
            };
            if account.password_hash != current.password_hash {
                account.password_hash = None;
            }
        }
        replaced.iter().for_each(|name| self.delete_account(name));
        self.tokens.retain(|id, _| later.tokens.contains_key(id));
        self.join_tokens.retain(|id, _| later.join_tokens.contains_key(id));
        for (name, team) in &mut self.teams {
            match later.teams.get(name).filter(|it| it.number == team.number) {
                Some(current) => team.intersect(current),
                // The team stays without members, because the backup has its services and secrets.
                None => team.intersect(&Team::default()),
            }
        }
    }
}

impl Team {
    fn intersect(&mut self, later: &Team) {
        for (account, level) in self.members.clone() {
            match later.members.get(&account) {
                Some(current) => _ = self.members.insert(account, level.min(*current)),
                None => _ = self.remove_member(&account),
            }
        }
        self.privileges.retain(|it| later.privileges.contains(it));
        // The first user is the team's own, and no grant.
        let own = self.users.first().cloned();
        self.users.retain(|it| Some(it) == own.as_ref() || later.users.contains(it));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::SharedDirectory;
    use super::super::accounts::{AccountRecord, TokenKind, TokenRecord};
    use super::super::nodes::NodeRecord;
    use super::super::teams::{Level, TeamChange};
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
        let backup = Directory { is_restored: true, ..directory.clone() };
        edit(&mut directory, |it| {
            it.remove_account("removed").unwrap();
            it.remove_account("reused").unwrap();
            it.release_name("reused");
            add(it, "reused");
            add(it, "intruder");
            it.revoke_token("robbed");
            it.set_password("robbed", "new".to_owned(), None).unwrap();
            it.nodes.insert("agent:stolen".to_owned(), NodeRecord { revoked: true, ..NodeRecord::default() });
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

    #[test]
    fn a_restored_directory_grants_only_what_the_backup_and_the_copy_both_grant() {
        let (backup, later) = history();
        let shared = SharedDirectory::with_copies(vec![later.without_secrets()]);
        shared.set(Arc::new(backup.clone()));
        let restored = shared.get();
        assert!(restored.accounts.keys().eq(["demoted", "left", "robbed", "stays"]));
        assert!(restored.tokens.keys().eq(["demoted", "left", "stays"]));
        assert_eq!(["stays", "robbed"].map(|it| restored.password_hash(it)), [Some("old"), None]);
        let levels = ["stays", "demoted", "left"].map(|it| restored.level(it, "eng"));
        assert_eq!(levels, [Some(Level::Member), Some(Level::Viewer), None]);
        assert!(restored.teams["eng"].privileges.is_empty() && restored.is_node_revoked("agent:stolen"));
        assert_eq!(restored.n_uids_allocated, later.n_uids_allocated);

        // Once that is stored, the copy has no say: it would revoke whatever is added later.
        let mut stored = backup.clone();
        stored.apply(&shared.committed().diff(&restored).unwrap()).unwrap();
        assert_eq!((stored.version, stored.is_restored), (later.version + 1, false));
        assert_eq!(stored.diff(&restored), None);
        edit(&mut stored, |it| add(it, "new"));
        shared.set(Arc::new(stored));
        assert!(shared.get().accounts.contains_key("new"));
    }

    #[test]
    fn a_revocation_outlasts_the_restore_of_a_wrong_backup() {
        let (wrong, mut later) = history();
        let right = Directory { is_restored: true, ..later.clone() };
        edit(&mut later, |it| it.revoke_token("stays"));
        let mut after_wrong = wrong.clone();
        after_wrong.apply(&wrong.diff(&wrong.restricted_to(&[later.clone()])).unwrap()).unwrap();
        let restored = right.restricted_to(&[after_wrong, later]);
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
        let new_backup = Directory { is_restored: true, ..new_backup };
        let mut after_wrong_restore = old_backup.clone();
        for name in ["a", "b", "c"] {
            edit(&mut after_wrong_restore, |it| add(it, name));
        }
        for copy in [old_backup, after_wrong_restore] {
            let restored = new_backup.restricted_to(&[copy]);
            assert_eq!((&restored.accounts, &restored.tokens), (&new_backup.accounts, &new_backup.tokens));
            assert_eq!(restored.teams, new_backup.teams);
        }
    }
}
