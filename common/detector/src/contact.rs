//! The connection to one master, and its last answer.

use std::net::SocketAddr;
use std::time::Duration;

use libprocess::{Time, Upid};
use rand::Rng;

use crate::search::Step;
use crate::{CONTENDER, HostPort, Leader};

/// The first wait before a lost link is tried again. It doubles with each failure.
pub(crate) const RETRY_MIN: Duration = Duration::from_millis(100);
/// The longest wait: a master that returns is found within this time.
pub(crate) const RETRY_MAX: Duration = Duration::from_secs(5);
/// How long the first answer may take. After that a lone master is taken for one of Apache's, which does not answer.
pub(crate) const FIRST_ANSWER: Duration = Duration::from_millis(500);

/// A known master.
pub(crate) struct Contact {
    pub(crate) host: HostPort,
    pub(crate) phase: Phase,
    /// Failed attempts in a row.
    pub(crate) failures: u32,
    /// Whether it was lost or silent after its last answer.
    pub(crate) missed: bool,
    /// The address that the contender gave itself, if it could not be reached there.
    pub(crate) unreachable: Option<Upid>,
    pub(crate) answer: Option<Answer>,
}

/// The state of the connection.
pub(crate) enum Phase {
    Resolving,
    /// Lost, or not found: the time of the next attempt.
    Waiting(Time),
    Linked {
        /// The contender, by the address at which it is reached.
        target: Upid,
        /// The contender, by the address that it gives itself; `None` before its first answer.
        own: Option<Upid>,
        ask_at: Time,
        unanswered: u32,
    },
}

/// The last answer of a master.
pub(crate) struct Answer {
    pub(crate) term: u64,
    pub(crate) leader: Option<Leader>,
    pub(crate) spread: Duration,
    pub(crate) masters: Vec<HostPort>,
    /// Larger for later answers.
    pub(crate) number: u64,
}

impl Contact {
    /// A master to connect to at once.
    pub(crate) fn new(host: HostPort, now: Time) -> Contact {
        let phase = Phase::Waiting(now);
        Contact { host, phase, failures: 0, missed: false, unreachable: None, answer: None }
    }

    /// Connects to the master at this address, and asks it.
    pub(crate) fn link(&mut self, address: SocketAddr, now: Time) -> Step {
        let target = Upid::new(CONTENDER, address);
        let ask_at = now + FIRST_ANSWER;
        self.phase = Phase::Linked { target: target.clone(), own: None, ask_at, unanswered: 1 };
        Step::Ask(target)
    }

    /// After a failure: forgets the answer, and waits before the next attempt.
    pub(crate) fn wait(&mut self, now: Time, rng: &mut impl Rng) {
        if let Phase::Linked { target, own: Some(own), unanswered, .. } = &self.phase {
            // The address that failed is tried again when the other one has failed too.
            self.unreachable = (target == own && *unanswered > 0).then(|| own.clone());
        }
        let wait = doubled(RETRY_MIN, self.failures, RETRY_MAX);
        self.failures = self.failures.saturating_add(1);
        self.answer = None;
        self.missed = true;
        self.phase = Phase::Waiting(now + wait.mul_f64(rng.random_range(0.5..=1.0)));
    }
}

/// `first`, doubled `times` times, but at most `most`.
pub(crate) fn doubled(first: Duration, times: u32, most: Duration) -> Duration {
    first.saturating_mul(2u32.saturating_pow(times.min(31))).min(most)
}
