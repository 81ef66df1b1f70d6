//! Receives status updates from agents, and sends their acknowledgements, in batches. See [`mesos_api::batches`].

use std::collections::{BTreeMap, BTreeSet};

use libprocess::{Context, Upid};
use mesos_api::batches;
use mesos_api::internal::{
    AcknowledgementBatchMessage, StatusUpdateAcknowledgementMessage, StatusUpdateBatchMessage,
};

use super::Master;
use super::handlers::guarded;
use super::send::send_agent;
use crate::cluster::Cluster;
use crate::cluster::effect::AgentMessage;

/// The acknowledgements that wait for the end of the master's mailbox.
#[derive(Default)]
pub(super) struct Acknowledgements {
    /// The connected agents that have sent a batch since they registered. Apache's agents never do.
    accepted_by: BTreeSet<Upid>,
    pending: BTreeMap<Upid, Vec<StatusUpdateAcknowledgementMessage>>,
}

impl Acknowledgements {
    /// Call it when another agent may have taken this address.
    pub(super) fn forget(&mut self, agent: &Upid) {
        self.accepted_by.remove(agent);
    }
}

impl Master {
    pub(super) fn status_updates(
        &mut self,
        from: &Upid,
        batch: StatusUpdateBatchMessage,
        ctx: &mut Context<Self>,
    ) {
        if self.cluster.agents.at(from).is_some() {
            self.acknowledgements.accepted_by.insert(from.clone());
        }
        let apply = |cluster: &mut Cluster, from: &Upid, batch: StatusUpdateBatchMessage| {
            batch.messages.into_iter().for_each(|message| cluster.status_update(from, message));
        };
        guarded(apply)(self, from, batch, ctx);
    }

    /// Sends a message to an agent. An acknowledgement joins those that the events now in the mailbox cause, but no later
    /// message overtakes it.
    pub(super) fn send_in_order(&mut self, to: Upid, message: AgentMessage, ctx: &mut Context<Self>) {
        let Acknowledgements { accepted_by, pending } = &mut self.acknowledgements;
        match message {
            AgentMessage::Acknowledge(message) if accepted_by.contains(&to) => {
                if pending.is_empty() {
                    ctx.pid().call(Self::flush_acknowledgements);
                }
                pending.entry(to).or_default().push(message);
            }
            message => {
                if let Some(earlier) = pending.remove(&to) {
                    send_batched(&to, earlier, ctx);
                }
                if matches!(message, AgentMessage::Registered(_) | AgentMessage::Reregistered(_)) {
                    self.acknowledgements.forget(&to);
                }
                send_agent(&to, message, ctx);
            }
        }
    }

    fn flush_acknowledgements(&mut self, ctx: &mut Context<Self>) {
        for (to, messages) in std::mem::take(&mut self.acknowledgements.pending) {
            send_batched(&to, messages, ctx);
        }
    }
}

fn send_batched(to: &Upid, messages: Vec<StatusUpdateAcknowledgementMessage>, ctx: &mut Context<Master>) {
    batches::send(to, messages, |messages| AcknowledgementBatchMessage { messages }, ctx);
}
