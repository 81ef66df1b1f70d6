//! Receives the messages of other members.

use libprocess::Time;
use raft::CAMPAIGN_TRANSFER;
use raft::eraftpb::{Message, MessageType};

use super::Member;
use crate::registry::raft::ELECTION_TICKS;
use crate::registry::raft::validate::is_valid;

impl Member {
    /// Takes a message from another member's [`Output::messages`](super::Output::messages). An invalid message is
    /// ignored: no message can end this member.
    pub(crate) fn receive(&mut self, message: Message, now: Time) {
        let (from, own) = (message.from, self.id());
        if message.to != own || from == own || from == 0 || !is_valid(&message, &self.node.raft) {
            return;
        }
        self.now = now;
        let mut from_leader = false;
        match message.get_msg_type() {
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                // The lease of a leader relies on this promise. Raft forgets it after a restart, and when it hears of a
                // higher term. The promise does not bind when the leader itself offered its lead to the candidate: it
                // gave up its lease first.
                let is_promised =
                    self.ticks_since_leader < ELECTION_TICKS && message.context != CAMPAIGN_TRANSFER;
                if is_promised || self.divergence.is_some() {
                    return;
                }
            }
            MessageType::MsgHeartbeat | MessageType::MsgAppend | MessageType::MsgSnapshot => {
                from_leader = message.term >= self.term();
                if from_leader && !self.log_agrees_with(&message) {
                    return;
                }
            }
            _ => {}
        }
        if let Err(error) = self.node.step(message) {
            tracing::debug!(%error, from, "ignored a Raft message");
        }
        if from_leader {
            self.ticks_since_leader = 0;
        }
        self.randomize_election_timeout();
    }
}
