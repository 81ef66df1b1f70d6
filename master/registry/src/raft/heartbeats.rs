//! Derives the leader lease from the heartbeats that a quorum has acknowledged. See section 6.4.1 of the Raft
//! dissertation (Ongaro, 2014).

use std::collections::VecDeque;

use libprocess::Time;

use super::LEASE;

/// The heartbeats of one term.
#[derive(Default)]
pub(super) struct Heartbeats {
    /// 0 before the first term.
    pub(super) term: u64,
    /// The sequence number and send time of each unacknowledged heartbeat.
    unanswered: VecDeque<(u64, Time)>,
    n_sent: u64,
    lease_until: Option<Time>,
    /// Whether a leadership transfer was started. From then on, members may vote at any time in this term
    /// despite their promise to this leader, so the lease is never renewed in this term.
    transfer_started: bool,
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
        self.n_sent += 1;
        self.unanswered.push_back((self.n_sent, now));
        Some(self.n_sent.to_be_bytes().to_vec())
    }

    /// Extends the lease, because a quorum has acknowledged the heartbeat with context `mark`.
    pub(super) fn answered(&mut self, mark: &[u8]) {
        let Ok(answered) = mark.try_into().map(u64::from_be_bytes) else { return };
        while let Some(&(number, sent)) = self.unanswered.front()
            && number <= answered
        {
            self.unanswered.pop_front();
            if number == answered {
                self.lease_until = Some(sent + LEASE);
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
