//! Admission control for reregistering agents. Their messages are queued, decoded on worker threads, and
//! applied in batches.
//!
//! After a failover all agents reregister at once. Batching lets the master handle other events in between.

mod bounds;
mod queue;

use std::borrow::Cow;

pub use bounds::Bounds;
use bytes::Bytes;
use libprocess::{Context, Message, Time, Upid, quoted};
use mesos_api::internal::ReregisterSlaveMessage;
use mesos_api::wire::DecodeError;
use mesos_detector::RetryAfter;

use crate::actor::Master;
use crate::actor::admission::queue::{PushResult, Queue, QueuedMessage};
use crate::cluster::reregistration::Reregistration;
use crate::cluster::tables::reregistering::Load;

/// Agents per batch: enough to justify a thread handoff, and about a millisecond of work for the master.
const BATCH_SIZE: usize = 32;

/// Batches in flight: the master handles one while the next is decoded.
const MAX_BATCHES: usize = 2;

/// Reregistrations that were received but not handled yet.
#[derive(Debug)]
pub(crate) struct Admission {
    queue: Queue,
    /// The messages being decoded, in `n_batches` batches.
    decoding: Load,
    n_batches: usize,
}

impl Admission {
    pub(crate) fn new(bounds: Bounds) -> Self {
        Admission { queue: Queue::new(bounds), decoding: Load::default(), n_batches: 0 }
    }

    /// Returns whether agents are waiting for this master: queued, being decoded, or told to retry later.
    pub(crate) fn has_backlog(&self, now: Time) -> bool {
        self.n_batches > 0 || self.queue.has_backlog(now)
    }
}

impl Master {
    /// Queues an undecoded `ReregisterSlaveMessage`.
    pub(crate) fn reregister_agent(&mut self, from: &Upid, body: Bytes, ctx: &mut Context<Self>) {
        if !self.leads {
            return self.count(Cow::Borrowed("master/dropped_messages"), ctx);
        }
        // Reregistrations that wait for the registry still occupy memory, so they count toward the limit.
        let in_flight = self.admission.decoding + self.cluster.agents.reregistering().load();
        if !self.catch_up(ctx) && !self.admission.queue.has_room(from, body.len(), in_flight) {
            // A master that may not act sends no replies. An agent that is already queued keeps its position.
            return self.count(Cow::Borrowed("master/dropped_messages"), ctx);
        }
        match self.admission.queue.push(from, body, in_flight, ctx.now()) {
            PushResult::Queued => self.admit_next(ctx),
            PushResult::Full(after) => {
                self.count(Cow::Borrowed("master/slave_reregistrations_put_off"), ctx);
                let after_ms = u64::try_from(after.as_millis()).unwrap_or(u64::MAX);
                // Apache Mesos agents ignore this message and retry with their own backoff.
                ctx.send(from, RetryAfter { after_ms });
            }
        }
    }

    /// Starts decoding the next batches, as soon as this master may act.
    pub(crate) fn admit_next(&mut self, ctx: &mut Context<Self>) {
        if self.admission.queue.is_empty() {
            return;
        }
        if !self.catch_up(ctx) {
            return self.retry(ctx);
        }
        while self.admission.n_batches < MAX_BATCHES && !self.admission.queue.is_empty() {
            let batch = self.admission.queue.take(BATCH_SIZE, ctx.now());
            let n_bytes = batch.iter().map(|(_, sent)| sent.body.len()).sum();
            let load = Load { n_agents: batch.len(), n_bytes };
            self.admission.decoding = self.admission.decoding + load;
            self.admission.n_batches += 1;
            let read = ctx.try_blocking(move || {
                let read =
                    |(from, QueuedMessage { body, arrived })| (from, arrived, Reregistration::read(&body));
                batch.into_iter().map(read).collect::<Vec<_>>()
            });
            ctx.then(read, move |master, result, ctx| {
                master.admission.decoding = master.admission.decoding - load;
                master.admission.n_batches -= 1;
                // Do this first, so that the next batch is decoded in parallel.
                master.admit_next(ctx);
                for (from, arrived, reregistration) in result.into_iter().flatten() {
                    master.admit(&from, arrived, reregistration, ctx);
                }
            });
        }
    }

    fn admit(
        &mut self,
        from: &Upid,
        arrived: Time,
        reregistration: Result<Reregistration, DecodeError>,
        ctx: &mut Context<Self>,
    ) {
        let reregistration = match reregistration {
            Ok(reregistration) => reregistration,
            Err(error) => {
                let message = ReregisterSlaveMessage::name();
                return tracing::error!(message, from = %quoted(&from), %error, "undecodable message dropped");
            }
        };
        let from = from.clone();
        self.act_when_allowed(ctx, move |cluster| {
            cluster.handle_reregistration(&from, arrived, reregistration)
        });
    }
}
