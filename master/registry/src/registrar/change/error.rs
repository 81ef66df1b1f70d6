//! Errors of membership changes and leadership transfers.

use super::MEMBERS_MAX;
use crate::RegistryFailure;

/// Why adding a master, removing a master or transferring leadership failed. Masters are named as `host:port`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// Only the leader changes the membership.
    #[error(
        "this master does not lead its group{}; ask the leader",
        leader.as_ref().map_or(", and knows no leader".to_owned(), |leader| format!(", {leader} does"))
    )]
    NotLeading {
        /// The UPID of the leader's registrar, if known.
        leader: Option<String>,
    },
    /// Only one membership change runs at a time.
    #[error("another membership change is in progress; try again when it is done")]
    Busy,
    /// The master to add is already a member.
    #[error("master {0} is a member of the group already")]
    AlreadyMember(String),
    /// The named master is not a member.
    #[error("master {master} is not a member of the group, which is {}", members.join(", "))]
    NotMember {
        /// The master in the request.
        master: String,
        /// The current members.
        members: Vec<String>,
    },
    /// The master to add did not respond.
    #[error(
        "master {0} does not answer; start it with the masters of this group in its --masters, then try again"
    )]
    NoAnswer(String),
    /// The new master has not learned of this group from any master in its own `--masters`.
    #[error(
        "master {0} runs, but none of the masters in its --masters belongs to this group; start it with the masters of this group in its --masters, then try again"
    )]
    NotPromised(String),
    /// The log of the master to add belongs to another Raft group.
    #[error(
        "master {0} belongs to another group; stop it, move its directory away, start it with this group's members in --masters, then try again"
    )]
    OtherGroup(String),
    /// The group already has the maximum number of members.
    #[error("a group has at most {MEMBERS_MAX} masters")]
    TooMany,
    /// The new master joined as a learner, but did not catch up in time to become a voter.
    #[error(
        "master {0} is replicating the log, but has not caught up, so it has no vote yet; check that master, then try again, or remove it"
    )]
    Behind(String),
    /// The only member cannot be removed.
    #[error("master {0} is the only one in its group; without it there is no registry")]
    Last(String),
    /// The remaining members would not have a quorum.
    #[error(
        "without master {master}, only {answering} of {left} masters would answer, which is not a quorum; start the others first"
    )]
    NoMajority {
        /// The master to remove.
        master: String,
        /// How many of the remaining members respond.
        answering: usize,
        /// How many members would remain.
        left: usize,
    },
    /// The target of a leadership transfer is not an up-to-date, reachable voter.
    #[error("master {0} cannot lead now: it has no vote, does not answer, or is far behind")]
    CannotLead(String),
    /// The leadership transfer timed out.
    #[error("master {0} did not become leader in time; check who leads, then try again")]
    NotTaken(String),
    /// No quorum confirmed the change before the timeout.
    #[error(
        "the change is not complete, because no quorum of masters is reachable; it may still take effect"
    )]
    Unsettled,
    /// The registrar has failed permanently.
    #[error("the registry is out of service: {0}")]
    Failed(RegistryFailure),
}
