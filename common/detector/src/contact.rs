//! The connection to one master, and its last response.

use std::net::SocketAddr;
use std::time::Duration;

use libprocess::{Backoff, Time, Upid};
use rand::Rng;

use crate::search::SearchAction;
use crate::{CONTENDER, HostPort, Leader, Lineage};

/// Initial reconnect backoff. Doubles with each failure.
pub(crate) const RETRY_MIN: Duration = Duration::from_millis(100);
/// Maximum reconnect backoff, which bounds how long it takes to find a restarted master.
pub(crate) const RETRY_MAX: Duration = Duration::from_secs(5);
/// Timeout for the first response. After it, a single configured master is assumed to be an Apache Mesos
/// master, which never responds to `WatchLeader`.
pub(crate) const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// A known master.
pub(crate) struct Contact {
    pub(crate) host: HostPort,
    pub(crate) phase: Phase,
    /// Number of consecutive failed attempts.
    pub(crate) failures: u32,
    /// Whether the master has been disconnected or unresponsive since its last response.
    pub(crate) missed: bool,
    /// The contender's advertised address, if it turned out to be unreachable.
    pub(crate) unreachable: Option<Upid>,
    pub(crate) answer: Option<LeaderReport>,
}

/// The state of the connection.
pub(crate) enum Phase {
    Resolving,
    /// Disconnected or unresolved. Holds the time of the next attempt.
    Waiting(Time),
    Linked {
        /// The contender, at the address used to reach it.
        target: Upid,
        /// The contender, at its advertised address. `None` before its first response.
        own: Option<Upid>,
        ask_at: Time,
        unanswered: u32,
    },
}

/// A master's last `LeaderIs` response.
pub(crate) struct LeaderReport {
    pub(crate) lineage: Option<Lineage>,
    pub(crate) term: u64,
    pub(crate) leader: Option<Leader>,
    pub(crate) spread: Duration,
    pub(crate) masters: Vec<HostPort>,
    /// Arrival sequence number; later responses have higher numbers.
    pub(crate) number: u64,
}

impl Contact {
    /// Creates a contact whose first connection attempt is due immediately.
    pub(crate) fn new(host: HostPort, now: Time) -> Contact {
        let phase = Phase::Waiting(now);
        Contact { host, phase, failures: 0, missed: false, unreachable: None, answer: None }
    }

    /// Enters the linked phase, and returns the step that queries the master at `address`.
    pub(crate) fn link(&mut self, address: SocketAddr, now: Time) -> SearchAction {
        let target = Upid::new(CONTENDER, address);
        let ask_at = now + FIRST_RESPONSE_TIMEOUT;
        self.phase = Phase::Linked { target: target.clone(), own: None, ask_at, unanswered: 1 };
        SearchAction::Query(target)
    }

    /// Discards the last response after a failure, and schedules a retry with jittered exponential backoff.
    pub(crate) fn wait(&mut self, now: Time, rng: &mut impl Rng) {
        if let Phase::Linked { target, own: Some(own), unanswered, .. } = &self.phase {
            // The advertised address is retried once the original address has failed too.
            self.unreachable = (target == own && *unanswered > 0).then(|| own.clone());
        }
        let wait = Backoff::new(RETRY_MIN, RETRY_MAX).after(self.failures).next_equal_jitter(rng);
        self.failures = self.failures.saturating_add(1);
        self.answer = None;
        self.missed = true;
        self.phase = Phase::Waiting(now + wait);
    }
}
