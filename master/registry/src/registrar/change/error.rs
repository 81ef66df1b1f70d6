//! Why a change of the masters failed.

use super::MEMBERS_MAX;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error(
        "this master does not lead its group{}; ask the leader",
        leader.as_ref().map_or(", and knows no leader".to_owned(), |leader| format!(", {leader} does"))
    )]
    NotLeading {
        /// The registrar of the leader, if it is known.
        leader: Option<String>,
    },
    #[error("another change of the group is under way; try again when it is done")]
    Busy,
    #[error("master {0} is a member of the group already")]
    AlreadyMember(String),
    #[error("master {master} is no member of the group, which is {}", members.join(", "))]
    NotMember { master: String, members: Vec<String> },
    #[error(
        "master {0} does not answer; start it with the masters of this group in its --masters, then try again"
    )]
    NoAnswer(String),
    /// The new master has not heard of this group from a master in its own list.
    #[error(
        "master {0} runs, but none of the masters in its --masters belongs to this group; start it with the masters of this group in its --masters, then try again"
    )]
    NotPromised(String),
    #[error(
        "master {0} belongs to another group; stop it, remove its directory, start it again, then try again"
    )]
    OtherGroup(String),
    #[error("a group has at most {MEMBERS_MAX} masters")]
    TooMany,
    #[error(
        "master {0} gets the log, but has not caught up, so it has no vote yet; check that master, then try again, or remove it"
    )]
    Behind(String),
    #[error("master {0} is the only one in its group; without it there is no registry")]
    Last(String),
    #[error(
        "without master {master}, only {answering} of {left} masters would answer, which is no majority; start the others first"
    )]
    NoMajority { master: String, answering: usize, left: usize },
    #[error("master {0} cannot lead now: it has no vote, does not answer, or is far behind")]
    CannotLead(String),
    #[error("master {0} did not become leader in time; check who leads, then try again")]
    NotTaken(String),
    /// No majority has confirmed the change in time.
    #[error(
        "the change is not complete, because a majority of the masters does not answer; it may still take effect"
    )]
    Unsettled,
    #[error("the registry is out of service: {0}")]
    Failed(String),
}
