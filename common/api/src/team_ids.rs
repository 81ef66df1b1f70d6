//! The subordinate user and group IDs of a team. See subuid(5) and user_namespaces(7). Not part of Apache Mesos.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::internal::AllocatedIds;

/// The host IDs to which a team's images map their users and groups. They are the same on all agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TeamIds {
    first: u32,
}

impl TeamIds {
    /// The number of IDs in a range.
    pub const COUNT: u32 = 1 << 16;
    /// The number of ranges. They lie above the default of `SUB_UID_MAX` in login.defs(5), and below the UIDs of teams.
    pub const RANGES: u32 = 12_288;
    const LOWEST: u32 = 1 << 30;
    /// All ranges, and the UIDs above them that are allocated to teams and their members.
    pub const ALL_ALLOCATED: RangeInclusive<u32> = Self::LOWEST..=(1 << 31) - 1;

    /// Returns the range of the `n`th team, or `None` from [`TeamIds::RANGES`] on.
    pub fn nth(n: u32) -> Option<TeamIds> {
        (n < Self::RANGES).then(|| TeamIds { first: Self::LOWEST + n * Self::COUNT })
    }

    /// Returns the host ID of root.
    pub fn root(self) -> u32 {
        self.first
    }

    /// Returns all host IDs.
    pub fn on_host(self) -> RangeInclusive<u32> {
        self.first..=self.first + (Self::COUNT - 1)
    }

    /// Returns the host ID of an ID in an image. One from [`TeamIds::COUNT`] on becomes `nobody`.
    pub fn shift(self, id: u32) -> u32 {
        self.first + if id < Self::COUNT { id } else { 65_534 }
    }
}

impl AllocatedIds {
    /// Returns the higher of each count.
    pub fn union(self, other: AllocatedIds) -> AllocatedIds {
        AllocatedIds { n_teams: self.n_teams.max(other.n_teams), n_uids: self.n_uids.max(other.n_uids) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_id_leaves_its_range() {
        let [first, second, last] = [0, 1, TeamIds::RANGES - 1].map(|n| TeamIds::nth(n).unwrap());
        assert_eq!(first.on_host().end() + 1, second.root());
        assert!([0, 65_535, 65_536, u32::MAX].iter().all(|id| first.on_host().contains(&first.shift(*id))));
        assert!(*last.on_host().end() < 1_900_000_000);
        assert_eq!(TeamIds::nth(TeamIds::RANGES), None);
    }
}
