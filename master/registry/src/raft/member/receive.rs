//! Handles Raft messages from other members.

use libprocess::Time;
use raft::CAMPAIGN_TRANSFER;
use raft::eraftpb::{Message, MessageType};

use super::Member;
use crate::raft::heartbeats::promised_ticks;
use crate::raft::validate::is_valid;
use crate::raft::{ELECTION_TICKS, TICK};

impl Member {
    /// Processes a message from another member's [`Output::messages`](super::Output::messages). Invalid
    /// messages are ignored, so no peer can crash this member.
    pub(crate) fn receive(&mut self, message: Message, now: Time) {
        let (from, own) = (message.from, self.id());
        if message.to != own || from == own || from == 0 || !is_valid(&message, &self.node.raft) {
            return;
        }
        self.now = now;
        let mut from_leader = false;
        match message.get_msg_type() {
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                // The leader lease relies on followers not voting within the minimum election timeout (Raft
                // dissertation, section 4.2.3). raft-rs forgets this promise after a restart or on seeing a
                // higher term, so it is enforced here. A leadership transfer is exempt, because the leader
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
        if from_leader {
            self.ticks_since_leader = 0;
            self.promised_ticks = self.promised_ticks.max(promised_ticks(&message.context));
            // The last messages of a crashed leader can arrive just after the news that its connection has closed.
            self.disconnected_leader.take_if(|(_, at)| now - *at > TICK);
        }
        if let Err(error) = self.node.step(message) {
            tracing::debug!(%error, from, "ignored a Raft message");
        }
        self.randomize_election_timeout();
    }
}
