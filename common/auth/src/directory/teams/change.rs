//! Validates and applies changes to teams.

use libprocess::quoted;
use mesos_api::internal::AllocatedIds;
use mesos_api::team_ids::TeamIds;
use serde::{Deserialize, Serialize};

use super::{Level, SCHEDULERS, Team, is_root};
use crate::directory::Directory;
use crate::privilege::Privilege;

const TEAMS_MAX: usize = 1000;
const MEMBERS_MAX: usize = 10_000;
/// The maximum number of users and privileges of one team.
const GRANTS_MAX: usize = 256;
const NAME_MAX: usize = 32;

/// Allocated UIDs start above the ranges that systemd and `useradd` give to containers, and below 2^31, which
/// some programs read as negative. See <https://systemd.io/UIDS-GIDS/>.
const FIRST_UID: u64 = 1_900_000_001;
/// The number of UIDs from [`FIRST_UID`] to 2^31.
const UIDS_MAX: u32 = ((1 << 31) - FIRST_UID) as u32;

/// More teams than a cluster is expected to add between two backups. [`TeamIds::RANGES`] allows this for over 40 restores.
const TEAMS_SKIPPED: u32 = 256;
/// More UIDs than a cluster is expected to allocate between two backups.
const UIDS_SKIPPED: u32 = 100_000;

/// The role in which the services scheduler keeps the volumes of services that are in no team.
const ROLE_OF_VOLUMES: &str = "marathon";

/// The body of `POST /teams/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub enum TeamChange {
    /// Creates the team.
    Add {
        /// The team's Unix users. If empty, a UID is allocated.
        #[serde(default)]
        users: Vec<String>,
    },
    /// Removes the team.
    Remove,
    /// Adds an account to the team, or changes its level.
    SetMember {
        /// The caller checks that the account exists, because it may come from a credentials file.
        account: String,
        /// The account's new level.
        level: Level,
    },
    /// Removes an account from the team.
    RemoveMember {
        /// The account's name.
        account: String,
    },
    /// Grants a privilege or another Unix user.
    Allow {
        /// A [`Privilege`], or `user=NAME`.
        privilege: String,
    },
    /// Reverses [`Allow`](Self::Allow). Running tasks are not affected.
    Disallow {
        /// A [`Privilege`], or `user=NAME`.
        privilege: String,
    },
}

impl TeamChange {
    /// Returns whether the team's members can then become root on every agent, which includes the machines of the masters.
    pub fn grants_root(&self) -> bool {
        match self {
            TeamChange::Add { users } => users.iter().any(|it| is_root(it)),
            TeamChange::Allow { privilege } => match privilege.strip_prefix("user=") {
                Some(user) => is_root(user),
                None => privilege.parse().is_ok_and(|it: Privilege| it.amounts_to_root()),
            },
            _ => false,
        }
    }
}

/// Why a [`TeamChange`] is rejected.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum TeamError {
    #[error("`{}` is not a team name; use up to {NAME_MAX} lowercase letters, digits and inner dashes", quoted(.0))]
    InvalidName(String),
    #[error("the name `{0}` is reserved for the built-in schedulers")]
    ReservedName(String),
    #[error("`{}` is neither a Unix user name nor a UID", quoted(.0))]
    InvalidUser(String),
    #[error(transparent)]
    InvalidPrivilege(<Privilege as std::str::FromStr>::Err),
    #[error("team {0} already exists")]
    Exists(String),
    #[error("there is no team `{}`; `mesos admin teams` lists them", quoted(.0))]
    Unknown(String),
    #[error("team {team} does not have `{}`; see `mesos admin teams show {team}`", quoted(item))]
    Lacks { team: String, item: String },
    #[error("the user {user} belongs to team {team}; tasks of one user can read each other's files")]
    SharedUser { user: String, team: String },
    #[error("the UID {0} was allocated to a member for their own jobs")]
    UidOfMember(String),
    #[error("{0} is the team's default user, which owns its sandboxes and volumes, and cannot be removed")]
    DefaultUser(String),
    #[error("team {team} still has {what}; remove them first")]
    InUse { team: String, what: &'static str },
    #[error("the limit of {max} {what} is reached")]
    TooMany { what: &'static str, max: usize },
}

impl Directory {
    /// Applies `change` to the team `name`. The caller authorizes it, and checks that a team to be removed has no
    /// workloads.
    ///
    /// # Errors
    ///
    /// Fails, and changes nothing, if the change is invalid or conflicts with the directory.
    pub fn change_team(&mut self, name: &str, change: &TeamChange) -> Result<(), TeamError> {
        let mut team = match (self.teams.get(name), change) {
            (Some(_), TeamChange::Add { .. }) => return Err(TeamError::Exists(name.to_owned())),
            (Some(team), _) => team.clone(),
            (None, TeamChange::Add { .. }) => Team::default(),
            (None, _) => return Err(TeamError::Unknown(name.to_owned())),
        };
        let lacks = |item: &str| TeamError::Lacks { team: name.to_owned(), item: item.to_owned() };
        match change {
            TeamChange::Add { users } => {
                check_name(name)?;
                check_limit(self.teams.len() + 1, TEAMS_MAX, "teams")?;
                check_limit(users.len(), GRANTS_MAX, "users")?;
                for user in users {
                    self.check_user(name, user)?;
                    insert(&mut team.users, user.clone());
                }
                check_limit(self.n_teams_added as usize + 1, TeamIds::RANGES as usize, "teams ever added")?;
                match self.take_lost_team(name) {
                    Some(lost) => {
                        (team.number, team.member_uids) = (lost.number, lost.member_uids);
                        team.users.extend(
                            lost.users.into_iter().filter(|it| users.is_empty() && is_allocated_uid(it)),
                        );
                    }
                    None => {
                        team.number = self.n_teams_added;
                        self.n_teams_added += 1;
                    }
                }
                if team.users.is_empty() {
                    team.users.push(self.allocate_uid());
                }
            }
            TeamChange::Remove => {
                if self.secrets.keys().any(|key| key.split('/').next() == Some(name)) {
                    return Err(TeamError::InUse { team: name.to_owned(), what: "secrets" });
                }
                self.teams.remove(name);
                for account in self.accounts.values_mut() {
                    account.default_team.take_if(|team| team == name);
                }
                return Ok(());
            }
            TeamChange::SetMember { account, level } => self.set_member(&mut team, account, *level),
            TeamChange::RemoveMember { account } => {
                if !team.remove_member(account) {
                    return Err(lacks(account));
                }
            }
            TeamChange::Allow { privilege } => match privilege.strip_prefix("user=") {
                Some(user) => {
                    self.check_user(name, user)?;
                    insert(&mut team.users, user.to_owned());
                }
                None => insert(&mut team.privileges, canonical(privilege)?),
            },
            TeamChange::Disallow { privilege } => {
                let (list, item) = match privilege.strip_prefix("user=") {
                    // The next user would become the default, and it may be root.
                    Some(user) if team.users.first().is_some_and(|first| first == user) => {
                        return Err(TeamError::DefaultUser(user.to_owned()));
                    }
                    Some(user) => (&mut team.users, user.to_owned()),
                    None => (&mut team.privileges, canonical(privilege)?),
                };
                let at = list.iter().position(|it| *it == item).ok_or_else(|| lacks(privilege))?;
                list.remove(at);
            }
        }
        check_limit(team.members.len(), MEMBERS_MAX, "members")?;
        check_limit(team.member_uids.len(), 2 * MEMBERS_MAX, "members ever added")?;
        check_limit(team.users.len() + team.privileges.len(), GRANTS_MAX, "users and privileges")?;
        self.teams.insert(name.to_owned(), team);
        Ok(())
    }

    /// Skips the UIDs and [`TeamIds`] that may have been allocated since this directory was backed up, because they still own
    /// files on agents that may not report them in time. Skips at most half of those that are left, so that a restore never uses them up.
    pub(in crate::directory) fn skip_ids_after_restore(&mut self) {
        self.n_teams_added += TEAMS_SKIPPED.min(TeamIds::RANGES.saturating_sub(self.n_teams_added) / 2);
        self.n_uids_allocated += UIDS_SKIPPED.min(UIDS_MAX.saturating_sub(self.n_uids_allocated) / 2);
    }

    /// How many [`TeamIds`] and UIDs are used up.
    pub fn allocated_ids(&self) -> AllocatedIds {
        AllocatedIds { n_teams: self.n_teams_added, n_uids: self.n_uids_allocated }
    }

    /// Returns what is used up, given the IDs that the agents have `reported`. A stolen agent cannot claim them all.
    pub fn allocated_ids_with(&self, reported: AllocatedIds) -> AllocatedIds {
        self.allocated_ids().union(AllocatedIds {
            n_teams: reported.n_teams.min(TeamIds::RANGES - TEAMS_MAX as u32),
            n_uids: reported.n_uids.min(UIDS_MAX / 2),
        })
    }

    /// Skips the IDs that the agents have `reported`. They were allocated in a history that a restore has lost.
    pub fn skip_reported_ids(&mut self, reported: AllocatedIds) {
        let AllocatedIds { n_teams, n_uids } = self.allocated_ids_with(reported);
        (self.n_teams_added, self.n_uids_allocated) = (n_teams, n_uids);
    }

    /// A new member gets a UID.
    pub(in crate::directory) fn set_member(&mut self, team: &mut Team, account: &str, level: Level) {
        team.insert_members(account.to_owned(), level);
        if team.uid_of(account).is_none() {
            team.member_uids.insert(self.allocate_uid(), account.to_owned());
        }
    }

    fn team_of_user(&self, user: &str) -> Option<&String> {
        self.teams.iter().find(|(_, team)| team.has_user(user)).map(|(name, _)| name)
    }

    fn allocate_uid(&mut self) -> String {
        loop {
            let uid = (FIRST_UID + u64::from(self.n_uids_allocated)).to_string();
            self.n_uids_allocated += 1;
            if self.team_of_user(&uid).is_none() {
                return uid;
            }
        }
    }

    fn check_user(&self, team: &str, user: &str) -> Result<(), TeamError> {
        // A UID has one spelling, so that users can be compared. To setresuid(2), -1 means "unchanged".
        let is_uid = user.parse::<u32>().is_ok_and(|uid| uid != u32::MAX && uid.to_string() == user);
        let has_valid_start = user.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
        let has_valid_characters = user.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        let is_name = user.len() <= NAME_MAX && has_valid_start && has_valid_characters;
        if !is_uid && !is_name {
            return Err(TeamError::InvalidUser(user.to_owned()));
        }
        if self.teams.values().any(|it| it.member_uids.contains_key(user)) {
            return Err(TeamError::UidOfMember(user.to_owned()));
        }
        // Root can read every user's files anyway.
        match self.team_of_user(user).filter(|owner| *owner != team && !is_root(user)) {
            Some(owner) => Err(TeamError::SharedUser { user: user.to_owned(), team: owner.clone() }),
            None => Ok(()),
        }
    }
}

/// Returns whether `user` is a UID from the range that is allocated to teams and their members.
pub(crate) fn is_allocated_uid(user: &str) -> bool {
    user.parse().is_ok_and(|uid| (FIRST_UID..1 << 31).contains(&uid))
}

/// Validates a team's name, which is also a role, a DNS label, and the first part of service IDs and job names.
///
/// # Errors
///
/// [`TeamError::InvalidName`] or [`TeamError::ReservedName`].
pub fn check_name(name: &str) -> Result<(), TeamError> {
    let is_valid = (1..=NAME_MAX).contains(&name.len())
        && name.trim_matches('-') == name
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    if !is_valid {
        return Err(TeamError::InvalidName(name.to_owned()));
    }
    if SCHEDULERS.contains(&name) || name == ROLE_OF_VOLUMES {
        return Err(TeamError::ReservedName(name.to_owned()));
    }
    Ok(())
}

fn check_limit(count: usize, max: usize, what: &'static str) -> Result<(), TeamError> {
    if count > max { Err(TeamError::TooMany { what, max }) } else { Ok(()) }
}

fn canonical(privilege: &str) -> Result<String, TeamError> {
    privilege.parse::<Privilege>().map(|it| it.to_string()).map_err(TeamError::InvalidPrivilege)
}

fn insert(list: &mut Vec<String>, item: String) {
    if !list.contains(&item) {
        list.push(item);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(users: &[&str]) -> TeamChange {
        TeamChange::Add { users: users.iter().map(|user| (*user).to_owned()).collect() }
    }

    #[test]
    fn a_uid_is_not_reused_after_its_team_is_removed() {
        let mut directory = Directory::default();
        let mut commit = |change| {
            let mut new = directory.clone();
            new.change_team("eng", &change).unwrap();
            let patch = directory.diff(&new).unwrap();
            directory.apply(&patch).unwrap();
            new.teams.remove("eng").map(|team| team.users)
        };
        let first = commit(add(&[]));
        assert_eq!(commit(TeamChange::Remove), None);
        assert_ne!(commit(add(&[])), first);
    }

    #[test]
    fn a_restore_leaves_ids_for_a_new_team() {
        let (n_teams_added, n_uids_allocated) = (TeamIds::RANGES - 1, UIDS_MAX - 1);
        let mut directory = Directory { n_teams_added, n_uids_allocated, ..Directory::default() };
        directory.skip_ids_after_restore();
        directory.change_team("eng", &add(&[])).unwrap();
        assert!(is_allocated_uid(&directory.teams["eng"].users[0]));
    }

    #[test]
    fn a_second_restore_of_one_backup_skips_the_ids_that_the_agents_report() {
        let restore_and_add = |reported| {
            let mut directory = Directory::default();
            directory.skip_ids_after_restore();
            directory.skip_reported_ids(reported);
            directory.change_team("eng", &add(&[])).unwrap();
            (directory.allocated_ids(), directory.teams.remove("eng").unwrap())
        };
        let (reported, first) = restore_and_add(AllocatedIds::default());
        let (_, second) = restore_and_add(reported);
        assert!(second.number != first.number && second.users != first.users);
        let (_, after_a_lie) = restore_and_add(AllocatedIds { n_teams: u32::MAX, n_uids: u32::MAX });
        assert!(is_allocated_uid(&after_a_lie.users[0]));
    }

    #[test]
    fn invalid_changes_are_explained_and_change_nothing() {
        let mut directory = Directory::default();
        directory.change_team("eng", &add(&["1234", "root"])).unwrap();
        directory.change_team("ops", &add(&["ops", "root"])).unwrap();
        directory.secrets.entry("eng/db".to_owned()).or_default();
        let before = directory.clone();
        let allow = |it: &str| TeamChange::Allow { privilege: it.to_owned() };
        let disallow = |it: &str| TeamChange::Disallow { privilege: it.to_owned() };
        for (team, change, expected) in [
            ("eng", add(&[]), "already exists"),
            ("*", add(&[]), "not a team name"),
            ("eng/ml", add(&[]), "not a team name"),
            ("eng.ml", add(&[]), "not a team name"),
            ("marathon", add(&[]), "reserved"),
            ("ml", add(&["1234"]), "belongs to team eng"),
            ("ml", add(&["01234"]), "nor a UID"),
            ("ml", add(&["4294967295"]), "nor a UID"),
            ("ml", TeamChange::Remove, "there is no team"),
            ("eng", TeamChange::Remove, "still has secrets"),
            ("eng", allow("user="), "nor a UID"),
            ("eng", allow("user=ops"), "belongs to team ops"),
            ("eng", allow("everything"), "everything"),
            ("eng", disallow("user=1234"), "default user"),
            ("eng", disallow("host-path=/data"), "does not have"),
        ] {
            let error = directory.change_team(team, &change).unwrap_err().to_string();
            assert!(error.contains(expected), "{team} {change:?}: {error}");
            assert_eq!(directory, before);
        }
    }

    #[test]
    fn no_two_teams_ever_get_the_same_subordinate_ids() {
        let (mut directory, add) = (Directory::default(), TeamChange::Add { users: Vec::new() });
        for (name, change) in [("a", &add), ("b", &add), ("b", &TeamChange::Remove), ("c", &add)] {
            let mut changed = directory.clone();
            changed.change_team(name, change).unwrap();
            directory.apply(&directory.diff(&changed).unwrap()).unwrap();
        }
        assert_eq!(Vec::from_iter(directory.teams.values().map(|it| it.number)), [0, 2]);
    }
}
