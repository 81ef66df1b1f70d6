//! The bounded queue of reregistering agents. When it is full, an agent is told how long to wait before
//! retrying.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use libprocess::{Time, Upid};

use crate::actor::admission::Bounds;
use crate::cluster::tables::reregistering::Load;

/// Initial estimate of the processing time per agent.
const INITIAL_TIME_PER_AGENT: Duration = Duration::from_micros(100);

/// Bounds on the retry delay sent to an agent.
const RETRY_DELAY: std::ops::RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(30);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PushResult {
    Queued,
    /// The queue is full. The agent should retry after this delay.
    Full(Duration),
}

/// An undecoded reregistration message and its arrival time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct QueuedMessage {
    pub body: Bytes,
    pub arrived: Time,
}

/// A FIFO queue with at most one entry per agent, which holds the agent's latest message.
#[derive(Debug)]
pub(crate) struct Queue {
    bounds: Bounds,
    order: VecDeque<Upid>,
    /// `None` if the agent retried with a larger message that did not fit. It then keeps only its position.
    sent: HashMap<Upid, Option<QueuedMessage>>,
    n_bytes: usize,
    /// Moving average of the processing time per agent.
    time_per_agent: Duration,
    /// The time and size of the last batch, if the queue has been non-empty since.
    last_taken: Option<(Time, u32)>,
    /// The latest retry time assigned to an agent.
    last_retry_at: Time,
    /// When all rejected agents will have retried.
    retries_expected_until: Time,
}

impl Queue {
    pub(crate) fn new(bounds: Bounds) -> Self {
        Queue {
            bounds,
            order: VecDeque::new(),
            sent: HashMap::new(),
            n_bytes: 0,
            time_per_agent: INITIAL_TIME_PER_AGENT,
            last_taken: None,
            last_retry_at: Time::EPOCH,
            retries_expected_until: Time::EPOCH,
        }
    }

    /// Queues an agent's message. `in_flight` is the load that was dequeued but not handled yet; it counts
    /// toward the limits.
    pub(crate) fn push(&mut self, agent: &Upid, body: Bytes, in_flight: Load, now: Time) -> PushResult {
        let full = !self.has_room(agent, body.len(), in_flight);
        let place = self.sent.get_mut(agent);
        let waits = place.is_some();
        // A retry replaces the earlier message.
        let before = place.and_then(Option::take);
        self.n_bytes -= before.map_or(0, |before| before.body.len());
        if full {
            let n_others = self.order.len() + in_flight.n_agents - usize::from(waits);
            return PushResult::Full(self.assign_retry_delay(n_others, now));
        }
        self.n_bytes += body.len();
        if self.sent.insert(agent.clone(), Some(QueuedMessage { body, arrived: now })).is_none() {
            self.order.push_back(agent.clone());
        }
        PushResult::Queued
    }

    /// Returns true if a message of `n_bytes` fits in place of the agent's earlier one. It always fits if no
    /// other agent is waiting.
    pub(crate) fn has_room(&self, agent: &Upid, n_bytes: usize, in_flight: Load) -> bool {
        let place = self.sent.get(agent);
        let n_others = self.order.len() + in_flight.n_agents - usize::from(place.is_some());
        let before = place.and_then(Option::as_ref).map_or(0, |before| before.body.len());
        let fits = self.n_bytes - before + in_flight.n_bytes + n_bytes <= self.bounds.reregistering_bytes;
        n_others == 0 || fits && (place.is_some() || n_others < self.bounds.reregistering_agents)
    }

    /// Assigns a retry delay to a rejected agent. The agent retries once half of the queue is processed, so
    /// that the queue never runs empty, and after every agent rejected earlier.
    fn assign_retry_delay(&mut self, n_before: usize, now: Time) -> Duration {
        let half = self.time_per_agent * u32::try_from(n_before / 2).unwrap_or(u32::MAX);
        self.last_retry_at = self.last_retry_at.max(now + half) + self.time_per_agent;
        let delay = (self.last_retry_at - now).clamp(*RETRY_DELAY.start(), *RETRY_DELAY.end());
        // Doubled, because agents add jitter.
        self.retries_expected_until = self.retries_expected_until.max(now + delay * 2);
        delay
    }

    /// Returns whether an agent is queued, or was rejected and may not have retried yet.
    pub(crate) fn has_backlog(&self, now: Time) -> bool {
        !self.order.is_empty() || now < self.retries_expected_until
    }

    /// Dequeues up to `at_most` agents.
    pub(crate) fn take(&mut self, at_most: usize, now: Time) -> Vec<(Upid, QueuedMessage)> {
        if let Some((before, n)) = self.last_taken.take() {
            // Exponential moving average over about 16 batches, with a cap on the effect of one slow batch.
            let took = ((now - before) / n).min(self.time_per_agent * 10);
            self.time_per_agent = (self.time_per_agent * 15 + took) / 16;
        }
        let n = self.order.len().min(at_most);
        let taken: Vec<_> = self
            .order
            .drain(..n)
            .filter_map(|agent| {
                let sent = self.sent.remove(&agent).flatten()?;
                Some((agent, sent))
            })
            .collect();
        self.n_bytes -= taken.iter().map(|(_, sent)| sent.body.len()).sum::<usize>();
        if self.order.is_empty() {
            // Release the memory used by the burst. The next burst is measured afresh.
            (self.order, self.sent) = Default::default();
        } else {
            self.last_taken = u32::try_from(taken.len()).ok().filter(|n| *n > 0).map(|n| (now, n));
        }
        taken
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.order.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_AGENTS: usize = 64 << 10;
    const MAX_BYTES: usize = 1 << 20;

    fn queue() -> Queue {
        Queue::new(Bounds {
            reregistering_agents: MAX_AGENTS,
            reregistering_bytes: MAX_BYTES,
            ..Bounds::default()
        })
    }

    const NONE: Load = Load { n_agents: 0, n_bytes: 0 };

    fn in_flight(n_agents: usize, n_bytes: usize) -> Load {
        Load { n_agents, n_bytes }
    }

    fn agent(n: usize) -> Upid {
        Upid::new(format!("slave({n})"), "10.0.0.1:5051".parse().unwrap())
    }

    fn at(ms: u64) -> Time {
        Time::EPOCH + Duration::from_secs(1) + Duration::from_millis(ms)
    }

    fn sent(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    fn take(queue: &mut Queue, at_most: usize, now: Time) -> Vec<(Upid, Bytes)> {
        queue.take(at_most, now).into_iter().map(|(agent, sent)| (agent, sent.body)).collect()
    }

    #[test]
    fn the_backlog_lasts_until_rejected_agents_have_had_time_to_retry() {
        let mut queue = Queue::new(Bounds { reregistering_agents: 1, ..Bounds::default() });
        let now = Time::EPOCH;
        assert!(!queue.has_backlog(now));
        for port in [1, 2] {
            let agent = Upid::new("agent", ([127, 0, 0, 1], port).into());
            queue.push(&agent, Bytes::new(), Load::default(), now);
            assert!(queue.has_backlog(now));
        }
        assert_eq!(queue.take(2, now).len(), 1);
        assert!(queue.has_backlog(now + *RETRY_DELAY.start()));
        assert!(!queue.has_backlog(now + *RETRY_DELAY.end()));
    }

    #[test]
    fn each_agent_is_taken_once_in_order_with_its_last_message() {
        let mut queue = queue();
        for (n, text) in [(1, "one"), (2, "two"), (3, "three"), (1, "one again")] {
            assert_eq!(queue.push(&agent(n), sent(text), NONE, at(0)), PushResult::Queued);
        }
        assert_eq!((queue.len(), queue.n_bytes), (3, 17));
        assert_eq!(take(&mut queue, 2, at(1)), [(agent(1), sent("one again")), (agent(2), sent("two"))]);
        assert_eq!(take(&mut queue, 2, at(1)), [(agent(3), sent("three"))]);
        assert_eq!((take(&mut queue, 2, at(2)), queue.is_empty(), queue.n_bytes), (vec![], true, 0));
        assert_eq!(queue.push(&agent(2), sent("two"), NONE, at(3)), PushResult::Queued);
        assert_eq!(take(&mut queue, 2, at(3)), [(agent(2), sent("two"))]);
    }

    fn full() -> Queue {
        let mut queue = queue();
        for n in 0..MAX_AGENTS {
            assert_eq!(queue.push(&agent(n), sent("x"), NONE, at(0)), PushResult::Queued);
        }
        queue
    }

    #[test]
    fn full_queue_staggers_retry_delays() {
        let mut queue = full();
        let PushResult::Full(first) = queue.push(&agent(MAX_AGENTS), sent("x"), NONE, at(0)) else {
            panic!()
        };
        let PushResult::Full(second) = queue.push(&agent(MAX_AGENTS + 1), sent("x"), NONE, at(0)) else {
            panic!()
        };
        assert_eq!(first, INITIAL_TIME_PER_AGENT * (MAX_AGENTS as u32 / 2 + 1));
        assert_eq!(second, first + INITIAL_TIME_PER_AGENT);
        // An agent that is already queued keeps its position.
        assert_eq!(queue.push(&agent(7), sent("y"), NONE, at(0)), PushResult::Queued);
        queue.take(1, at(1));
        assert_eq!(queue.push(&agent(MAX_AGENTS + 2), sent("x"), NONE, at(1)), PushResult::Queued);
    }

    #[test]
    fn in_flight_agents_count_but_one_always_fits() {
        let mut queue = queue();
        assert!(matches!(
            queue.push(&agent(1), sent("x"), in_flight(MAX_AGENTS, 0), at(0)),
            PushResult::Full(_)
        ));
        assert!(matches!(
            queue.push(&agent(1), sent("x"), in_flight(1, MAX_BYTES), at(0)),
            PushResult::Full(_)
        ));
        assert_eq!(queue.push(&agent(1), sent("x"), in_flight(1, MAX_BYTES - 1), at(0)), PushResult::Queued);
        assert_eq!(queue.take(1, at(0)).len(), 1);
        let large = Bytes::from(vec![0; MAX_BYTES + 1]);
        assert_eq!(queue.push(&agent(1), large, NONE, at(0)), PushResult::Queued);
        assert!(matches!(queue.push(&agent(2), sent("x"), NONE, at(0)), PushResult::Full(_)));
    }

    #[test]
    fn oversized_retry_keeps_its_position() {
        let mut queue = queue();
        let bytes = |n| Bytes::from(vec![0; n]);
        assert_eq!(queue.push(&agent(1), bytes(MAX_BYTES - 9), NONE, at(0)), PushResult::Queued);
        for n in 2..5 {
            assert_eq!(queue.push(&agent(n), sent("old"), NONE, at(0)), PushResult::Queued);
        }
        assert!(matches!(queue.push(&agent(2), sent("longer"), NONE, at(0)), PushResult::Full(_)));
        assert!(matches!(queue.push(&agent(3), sent("longer"), NONE, at(0)), PushResult::Queued));
        assert!(matches!(queue.push(&agent(4), sent("longer"), NONE, at(0)), PushResult::Full(_)));
        assert!(matches!(queue.push(&agent(2), sent("longer"), NONE, at(0)), PushResult::Full(_)));
        assert!(queue.n_bytes <= MAX_BYTES);

        assert_eq!(take(&mut queue, 1, at(1)), [(agent(1), bytes(MAX_BYTES - 9))]);
        // Agent 2 retries before it is dequeued. Agent 4 does not, and loses its position.
        assert_eq!(queue.push(&agent(2), sent("longer"), NONE, at(1)), PushResult::Queued);
        assert_eq!(take(&mut queue, 3, at(2)), [(agent(2), sent("longer")), (agent(3), sent("longer"))]);
        assert_eq!((queue.is_empty(), queue.n_bytes), (true, 0));
        assert_eq!(queue.push(&agent(4), sent("longer"), NONE, at(2)), PushResult::Queued);
        assert_eq!(take(&mut queue, 3, at(2)), [(agent(4), sent("longer"))]);

        // With no other agent in the queue, any message fits.
        for n in 1..3 {
            assert_eq!(queue.push(&agent(1), bytes(n * MAX_BYTES), NONE, at(3)), PushResult::Queued);
        }
    }

    #[test]
    fn retry_delay_follows_measured_processing_time() {
        let mut queue = full();
        for n in 0..100 {
            queue.take(10, at(2 * n));
        }
        assert!((180..=200).contains(&queue.time_per_agent.as_micros()), "{:?}", queue.time_per_agent);
        for n in 0..1000 {
            queue.push(&agent(MAX_AGENTS + n), sent("x"), NONE, at(1000));
        }
        let PushResult::Full(long) = queue.push(&agent(0), sent("x"), NONE, at(1000)) else { panic!() };
        assert!((6000..7000).contains(&long.as_millis()), "{long:?}");
    }
}
