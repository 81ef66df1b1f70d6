//! Teams: top-level roles with their members and Unix users.

mod change;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use self::change::is_allocated_uid;
pub use self::change::{TeamChange, TeamError, check_name};
use super::Directory;
use super::nodes::NodeRole;

/// The principals of the built-in schedulers. No account or team may have these names.
pub const SCHEDULERS: [&str; 2] = ["services", mesos_api::built_in::BATCH_PRINCIPAL];

/// What an account may do in a team. Each level includes the levels below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, prost::Enumeration)]
#[cfg_attr(feature = "server", derive(clap::ValueEnum))]
#[serde(rename_all = "lowercase")]
#[repr(i32)]
pub enum Level {
    /// Sees the team's workloads.
    Viewer = 0,
    /// Runs and changes the team's workloads.
    Member = 1,
    /// Also manages the team's members.
    Admin = 2,
}

impl std::fmt::Display for Level {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Level::Viewer => "viewer",
            Level::Member => "member",
            Level::Admin => "admin",
        })
    }
}

/// A team. It owns everything in its role and the roles below it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Team {
    /// The [`Level`] of each account in the team.
    #[prost(btree_map = "string, enumeration(Level)", tag = "1")]
    pub members: BTreeMap<String, i32>,
    /// The Unix users, by name or UID, that the team's tasks may run as. The first is the default.
    #[prost(string, repeated, tag = "2")]
    pub users: Vec<String>,
    /// The privileges that a cluster admin has granted, such as `host-path=/data`.
    #[prost(string, repeated, tag = "3")]
    pub privileges: Vec<String>,
    /// Selects the team's [`TeamIds`](mesos_api::team_ids::TeamIds).
    #[prost(uint32, tag = "4")]
    pub number: u32,
    /// The account of each UID that is allocated to a member. See [`Team::job_user`].
    /// The account is empty for a former member, whose tasks the team can still see.
    #[prost(btree_map = "string, string", tag = "5")]
    pub member_uids: BTreeMap<String, String>,
}

impl Team {
    /// Returns all Unix users of the team: its [`users`](Team::users), and the UIDs of its members.
    pub fn all_users(&self) -> impl Iterator<Item = &String> {
        self.users.iter().chain(self.member_uids.keys())
    }

    /// Returns whether `user` is among [`Team::all_users`].
    pub fn has_user(&self, user: &str) -> bool {
        self.member_uids.contains_key(user) || self.users.iter().any(|it| it == user)
    }

    /// Returns the UID that is allocated to a member.
    pub(crate) fn uid_of(&self, account: &str) -> Option<&String> {
        self.member_uids.iter().find(|(_, it)| *it == account).map(|(uid, _)| uid)
    }

    /// Returns who runs the batch jobs of an account without a personal user: its own UID, unless the team was created with an
    /// existing user. Such a team depends on that user, for its files on NFS or because the agents are not root.
    pub fn job_user(&self, account: &str) -> Option<&String> {
        let default = self.users.first()?;
        self.uid_of(account).filter(|_| is_allocated_uid(default)).or(Some(default))
    }

    /// Returns whether the account was a member.
    pub(super) fn remove_member(&mut self, account: &str) -> bool {
        self.member_uids.values_mut().filter(|it| *it == account).for_each(String::clear);
        self.members.remove(account).is_some()
    }
}

/// A team as `GET /teams` lists it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TeamRow {
    /// Also the team's top-level role.
    pub name: String,
    /// The client's own level. `None` for a cluster admin who is not in the team.
    pub level: Option<Level>,
    /// Whether it is the client's [default team](Directory::default_team).
    pub is_default: bool,
    /// The level of each account in the team.
    pub members: BTreeMap<String, Level>,
    /// See [`Team::users`].
    pub users: Vec<String>,
    /// See [`Team::privileges`].
    pub privileges: Vec<String>,
    /// The host's user and group IDs to which the team's images map theirs.
    pub image_ids: Option<std::ops::RangeInclusive<u32>>,
}

impl Directory {
    /// Returns true if `user` is a Unix user of `team` that is named like an account, and is not the team's default user.
    /// A removed account counts, so that its files do not pass to its former teammates.
    pub fn is_personal_user(&self, team: &Team, user: &str) -> bool {
        let is_account = self.accounts.contains_key(user) || self.removed_accounts.contains_key(user);
        is_account && team.users.iter().skip(1).any(|it| it == user)
    }

    /// Returns the account that alone may run as `user` in `team`, because that is its personal user or its allocated UID.
    pub fn owner_of_user<'a>(&self, team: &'a Team, user: &'a str) -> Option<&'a str> {
        team.member_uids.get(user).map(String::as_str).or(self.is_personal_user(team, user).then_some(user))
    }

    /// Returns true if `principal` is an admin account, or a master that has not been removed.
    pub fn is_cluster_admin(&self, principal: &str) -> bool {
        match NodeRole::of(principal) {
            Some(NodeRole::Master) => !self.nodes.get(principal).is_some_and(|node| node.revoked),
            Some(NodeRole::Agent) => false,
            None => self.accounts.get(principal).is_some_and(|account| account.admin),
        }
    }

    /// Returns the name and record of the team that owns `role`: `eng` owns `eng` and `eng/ml`.
    pub fn team_of_role(&self, role: &str) -> Option<(&String, &Team)> {
        self.teams.get_key_value(role.split('/').next()?)
    }

    /// Returns the level of `account` in `team`, or `None` if it does not belong to the team.
    pub fn level(&self, account: &str, team: &str) -> Option<Level> {
        self.teams.get(team)?.get_members(account)
    }
}

pub(crate) fn is_root(user: &str) -> bool {
    matches!(user, "root" | "0")
}
