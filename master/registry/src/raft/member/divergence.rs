//! Detects that a leader's log contradicts this member's log: this member's disk lost acknowledged entries, or two
//! groups have met. Until the logs agree the member gives no vote, because its vote could elect a leader that lacks
//! those entries.

use raft::eraftpb::{Entry, Message, MessageType};

use super::Member;

/// A message of a leader that contradicted this member's log.
pub(super) struct Divergence {
    /// The logs have to agree up to this entry again.
    index: u64,
    /// The term of the message.
    term: u64,
    why: String,
}

impl Member {
    /// Why this member takes no part in elections.
    pub(crate) fn divergence(&self) -> Option<&str> {
        self.divergence.as_ref().map(|divergence| divergence.why.as_str())
    }

    /// Compares the leader's message with this member's log, and records a contradiction.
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

    /// The leader knows that this member had an entry, and this member does not have it.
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

    /// The first entry that is committed here and different at the leader.
    fn different_entry(&self, append: &Message) -> Option<(u64, String)> {
        let log = &self.node.raft.raft_log;
        let mut committed = append.entries.iter().take_while(|entry| entry.index <= log.committed);
        // Entries that a snapshot has replaced cannot be compared.
        let differs =
            |entry: &&Entry| entry.index >= log.first_index() && !log.match_term(entry.index, entry.term);
        let index = committed.find(differs)?.index;
        let leader = self.describe(append.from);
        let why = format!(
            "master {leader} has another entry {index} than the one that this master knows to be committed: they may \
             belong to different groups"
        );
        Some((index, why))
    }

    fn ends_divergence(&self, message: &Message) -> bool {
        let Some(divergence) = &self.divergence else { return false };
        match message.get_msg_type() {
            // The leader knows that this member has the entry. Or the earlier heartbeat was wrong: what a leader knows
            // never shrinks within a term.
            MessageType::MsgHeartbeat => {
                message.commit >= divergence.index
                    || (divergence.index > self.last_index() && divergence.term == message.term)
            }
            // Two logs that share an entry share all entries before it.
            MessageType::MsgAppend => {
                let log = &self.node.raft.raft_log;
                message.index >= divergence.index && log.match_term(message.index, message.log_term)
            }
            _ => true,
        }
    }
}
