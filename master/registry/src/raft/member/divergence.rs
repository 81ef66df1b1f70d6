//! Detects a leader's log that contradicts this member's log, which means that this member's disk lost
//! acknowledged entries or that two groups got mixed. Until the logs agree, the member does not vote, because
//! its vote could elect a leader that lacks those entries.

use raft::eraftpb::{Entry, Message, MessageType};

use super::Member;

/// A contradiction between a leader's message and this member's log.
pub(super) struct Divergence {
    /// The index up to which the logs must agree again.
    index: u64,
    /// The term of the message.
    term: u64,
    why: String,
}

impl Member {
    /// Why this member abstains from elections, if it does.
    pub(crate) fn divergence(&self) -> Option<&str> {
        self.divergence.as_ref().map(|divergence| divergence.why.as_str())
    }

    /// Checks a leader's message against the local log, and records or clears a divergence.
    pub(super) fn log_agrees_with(&mut self, message: &Message) -> bool {
        let contradiction = match message.get_msg_type() {
            MessageType::MsgHeartbeat => self.lost_entry(message),
            MessageType::MsgAppend => self.different_entry(message),
            _ => None,
        };
        if let Some((index, why)) = contradiction {
            self.divergence = Some(Divergence { index, term: message.term, why });
            return false;
        }
        if self.ends_divergence(message) {
            self.divergence = None;
        }
        true
    }

    /// Detects a heartbeat whose commit index is beyond the local log. The leader only sends an index that
    /// this member has acknowledged.
    fn lost_entry(&self, heartbeat: &Message) -> Option<(u64, String)> {
        let (known, last) = (heartbeat.commit, self.last_index());
        (known > last).then(|| {
            let leader = self.describe(heartbeat.from);
            let why = format!(
                "master {leader} has seen entry {known} in this master's log, but the log ends at entry {last}: this \
                 master's disk may have lost acknowledged entries"
            );
            (known, why)
        })
    }

    /// Finds the first locally committed entry that differs from the leader's.
    fn different_entry(&self, append: &Message) -> Option<(u64, String)> {
        let log = &self.node.raft.raft_log;
        let mut committed = append.entries.iter().take_while(|entry| entry.index <= log.committed);
        // Compacted entries cannot be compared.
        let differs =
            |entry: &&Entry| entry.index >= log.first_index() && !log.match_term(entry.index, entry.term);
        let index = committed.find(differs)?.index;
        let leader = self.describe(append.from);
        let why = format!(
            "master {leader} has an entry {index} that differs from this master's committed entry: they may \
             belong to different groups"
        );
        Some((index, why))
    }

    fn ends_divergence(&self, message: &Message) -> bool {
        let Some(divergence) = &self.divergence else { return false };
        match message.get_msg_type() {
            // Either the leader has confirmed that this member has the entry, or the earlier heartbeat was
            // bogus: a leader's match index never decreases within a term.
            MessageType::MsgHeartbeat => {
                message.commit >= divergence.index
                    || (divergence.index > self.last_index() && divergence.term == message.term)
            }
            // Log Matching Property: two logs that share an entry share all earlier entries (Raft paper,
            // section 5.3).
            MessageType::MsgAppend => {
                let log = &self.node.raft.raft_log;
                message.index >= divergence.index && log.match_term(message.index, message.log_term)
            }
            _ => true,
        }
    }
}
