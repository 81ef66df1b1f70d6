//! Teams: top-level roles with their members and Unix users.

use std::collections::BTreeMap;

use super::Directory;

/// What an account may do in a team. Each level includes the levels below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Level {
    /// Sees the team's workloads.
    Viewer = 0,
    /// Runs and changes the team's workloads.
    Member = 1,
    /// Also manages the team's members.
    Admin = 2,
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
}

impl Directory {
    /// Returns the name and record of the team that owns `role`: `eng` owns `eng` and `eng/ml`.
    pub fn team_of_role(&self, role: &str) -> Option<(&String, &Team)> {
        self.teams.get_key_value(role.split('/').next()?)
    }

    /// Returns the level of `account` in `team`, or `None` if it does not belong to the team.
    pub fn level(&self, account: &str, team: &str) -> Option<Level> {
        self.teams.get(team)?.get_members(account)
    }
}
