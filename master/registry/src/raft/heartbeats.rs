//! How long the lease of a leader lasts, from the heartbeats that a majority has answered.

use std::collections::VecDeque;

use libprocess::Time;

use super::LEASE;

/// The heartbeats of one term.
#[derive(Default)]
pub(super) struct Heartbeats {
    /// 0 before the first term.
    pub(super) term: u64,
    /// Those without an answer yet: number and time of sending.
    unanswered: VecDeque<(u64, Time)>,
    n_sent: u64,
    lease_until: Option<Time>,
    /// The leader has offered the lead to another member. From then on members may vote in spite of their promise to
    /// this leader, at any time in this term. So the lease never comes back in this term.
    lead_offered: bool,
}

impl Heartbeats {
    pub(super) fn new(term: u64) -> Heartbeats {
        Heartbeats { term, ..Heartbeats::default() }
    }

    /// Records that a heartbeat is sent now. Returns the mark that its answers bear, or `None` when no heartbeat can
    /// extend the lease.
    pub(super) fn send(&mut self, now: Time) -> Option<Vec<u8>> {
        if self.lead_offered {
            return None;
        }
        self.n_sent += 1;
        self.unanswered.push_back((self.n_sent, now));
        Some(self.n_sent.to_be_bytes().to_vec())
    }

    /// A majority has answered the heartbeat with this mark.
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

    pub(super) fn offer_lead(&mut self) {
        self.lead_offered = true;
    }

    /// Whether the lead was offered in this term. Before the first entry of a new term is applied, these heartbeats may
    /// still be those of an earlier term.
    pub(super) fn lead_was_offered(&self, term: u64) -> bool {
        self.lead_offered && self.term == term
    }

    pub(super) fn lease_until(&self) -> Option<Time> {
        self.lease_until.filter(|_| !self.lead_offered)
    }
}
