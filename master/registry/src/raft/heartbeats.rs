//! Derives the leader lease from the heartbeats that a quorum has acknowledged. See section 6.4.1 of the Raft
//! dissertation (Ongaro, 2014).
//!
//! Each heartbeat asks for a short or a long lease. A crashed leader is replaced sooner after a short lease, and a long lease
//! outlasts slow acknowledgements. The leader asks for short leases unless it was recently close to losing one.

use std::collections::VecDeque;
use std::time::Duration;

use libprocess::Time;

use super::{ELECTION_TICKS, LEASE, SHORT_LEASE, SHORT_PROMISE_TICKS};

/// If the last acknowledged heartbeat is older than this when the next one is due, the leader switches to long leases.
const LATE: Duration = Duration::from_millis(175);
/// How long the leader then keeps asking for long leases.
const LONG_LEASES_FOR: Duration = Duration::from_secs(30);
/// Follows the sequence number in the context of a heartbeat with a short lease.
const SHORT: u8 = 1;

/// Returns for how many ticks a member that acknowledges a heartbeat with this context must not vote.
pub(super) fn promised_ticks(context: &[u8]) -> usize {
    match context {
        [] | [_, _, _, _, _, _, _, _, SHORT] => SHORT_PROMISE_TICKS,
        _ => ELECTION_TICKS,
    }
}

/// The heartbeats of one term.
#[derive(Default)]
pub(super) struct Heartbeats {
    /// 0 before the first term.
    pub(super) term: u64,
    unanswered: VecDeque<Heartbeat>,
    n_sent: u64,
    /// When the last acknowledged heartbeat was sent, or the first heartbeat if none was acknowledged.
    last_answered: Option<Time>,
    long_leases_until: Time,
    lease_until: Option<Time>,
    /// Whether a leadership transfer was started. From then on, members may vote at any time in this term
    /// despite their promise to this leader, so the lease is never renewed in this term.
    transfer_started: bool,
}

struct Heartbeat {
    number: u64,
    sent: Time,
    lease: Duration,
}

impl Heartbeats {
    pub(super) fn new(term: u64) -> Heartbeats {
        Heartbeats { term, ..Heartbeats::default() }
    }

    /// Records a heartbeat sent at `now`. Returns the context that its acknowledgements will carry, or `None`
    /// if the lease can no longer be extended.
    pub(super) fn send(&mut self, now: Time) -> Option<Vec<u8>> {
        if self.transfer_started {
            return None;
        }
        if now - *self.last_answered.get_or_insert(now) > LATE {
            self.long_leases_until = now + LONG_LEASES_FOR;
        }
        let is_short = now >= self.long_leases_until;
        let lease = if is_short { SHORT_LEASE } else { LEASE };
        self.n_sent += 1;
        self.unanswered.push_back(Heartbeat { number: self.n_sent, sent: now, lease });
        Some(self.n_sent.to_be_bytes().into_iter().chain(is_short.then_some(SHORT)).collect())
    }

    /// Extends the lease, because a quorum has acknowledged the heartbeat with context `mark` itself. The
    /// acknowledgement of a later heartbeat does not count, because that heartbeat may have asked for a shorter lease.
    pub(super) fn answered(&mut self, mark: &[u8]) {
        let Some(answered) = mark.first_chunk().copied().map(u64::from_be_bytes) else { return };
        while let Some(&Heartbeat { number, sent, lease }) = self.unanswered.front()
            && number <= answered
        {
            self.unanswered.pop_front();
            if number == answered {
                self.last_answered = Some(sent);
                self.lease_until = self.lease_until.max(Some(sent + lease));
            }
        }
    }

    pub(super) fn start_transfer(&mut self) {
        self.transfer_started = true;
    }

    /// Whether a leadership transfer was started in `term`. Until the first entry of a new term is applied,
    /// `self` may still belong to an earlier term.
    pub(super) fn transfer_was_started(&self, term: u64) -> bool {
        self.transfer_started && self.term == term
    }

    pub(super) fn lease_until(&self) -> Option<Time> {
        self.lease_until.filter(|_| !self.transfer_started)
    }
}
