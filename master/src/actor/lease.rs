//! Leader lease enforcement: the master handles events only while it holds the lease.
//!
//! A master may act while it is the leader, has recovered the registry, and holds the lease. No other master
//! can be elected before the lease expires. The lease is checked immediately before every event, so a process
//! that was paused finds its lease expired and does nothing until a quorum renews it. Messages sent earlier
//! may still arrive, but agents and drivers ignore every master except the one they registered with.
//!
//! A master without the lease may still be the leader, if its peers are merely slow to respond. Events are
//! deferred in the meantime:
//!
//! | Event | Handling while the master may not act |
//! | --- | --- |
//! | message | queued in order, up to 10,000; the rest are dropped and their senders retry |
//! | agent reregistration | stays in the bounded `admission` queue |
//! | scheduler call | waits, up to 1,000; the rest get 503, as do all other requests |
//! | one-shot event: broken link, timer, registry or allocator reply | queued in order, and handled before any new event |
//!
//! If leadership is lost, the deferred events are dropped with this process.

use std::collections::VecDeque;
use std::time::Duration;

use libprocess::http::{Answer, Request, Response};
use libprocess::{Context, Promise, Time};
use mesos_registry::Lease;

use crate::actor::Master;
use crate::cluster::ChangeFeed;
use crate::cluster::Cluster;
use crate::cluster::effect::Timeout;

/// How long a reregistration timeout is extended at a time while agents wait for admission.
const BACKLOG_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often a master with deferred events rechecks the lease.
const RETRY: Duration = Duration::from_millis(20);

/// How often the clock is sampled to detect periods in which the master could not act.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum capacity of the effects buffer that is reused for the next event.
const MAX_EFFECTS_CAPACITY: usize = 256;

/// Maximum number of deferred messages. A lease lapses for under a second unless leadership is lost, and registry
/// recovery takes about as long.
const MAX_DEFERRED_MESSAGES: usize = 10_000;

/// Maximum number of deferred calls.
const MAX_DEFERRED_CALLS: usize = 1_000;

type DeferredEvent = Box<dyn FnOnce(&mut Cluster) + Send>;

/// The leader lease, the events deferred without it, and the time spent unable to act.
pub(crate) struct LeaseGate {
    lease: Lease,
    /// Deferred events, in arrival order.
    deferred: VecDeque<DeferredEvent>,
    /// Number of deferred HTTP calls.
    n_calls: usize,
    retrying: bool,
    /// When the clock was last sampled.
    last_clock_check: Time,
    /// Total time in which this master was serving but could not act.
    lost: Duration,
}

impl LeaseGate {
    pub(crate) fn new(lease: Lease) -> Self {
        let (deferred, last_clock_check) = (VecDeque::new(), Time::EPOCH);
        LeaseGate { lease, deferred, n_calls: 0, retrying: false, last_clock_check, lost: Duration::ZERO }
    }
}

impl LeaseGate {
    /// Accepts only a lease of `term` from now on.
    pub(crate) fn set_term(&mut self, term: u64) {
        self.lease = self.lease.clone().in_term(term);
    }
}

impl Master {
    /// Returns true if this master may act now. Handles any deferred events first.
    pub(crate) fn catch_up(&mut self, ctx: &mut Context<Self>) -> bool {
        loop {
            if !self.serves() || !self.gate.lease.holds(ctx.now()) {
                return false;
            }
            match self.gate.deferred.pop_front() {
                Some(deferred) => self.handle(ctx, deferred),
                None => return true,
            }
        }
    }

    pub(crate) fn holds_lease(&self, now: Time) -> bool {
        self.gate.lease.holds(now)
    }

    /// Returns true if events are waiting for the lease.
    pub fn is_behind(&self) -> bool {
        !self.gate.deferred.is_empty()
    }

    /// Handles an event and executes its effects. Returns `None` if this master may not act.
    pub(crate) fn act<R>(
        &mut self,
        ctx: &mut Context<Self>,
        event: impl FnOnce(&mut Cluster) -> R,
    ) -> Option<R> {
        self.catch_up(ctx).then(|| self.handle(ctx, event))
    }

    /// Handles an event that is never redelivered, deferring it until this master may act.
    pub(crate) fn act_when_allowed(
        &mut self,
        ctx: &mut Context<Self>,
        event: impl FnOnce(&mut Cluster) + Send + 'static,
    ) {
        if self.catch_up(ctx) {
            self.handle(ctx, event);
        } else if self.leads {
            self.gate.deferred.push_back(Box::new(event));
            self.retry(ctx);
        }
    }

    /// Handles an event ahead of all deferred events, as soon as this master may act.
    pub(crate) fn act_before_others(
        &mut self,
        ctx: &mut Context<Self>,
        event: impl FnOnce(&mut Cluster) + Send + 'static,
    ) {
        self.gate.deferred.push_front(Box::new(event));
        self.resume(ctx);
    }

    /// Handles deferred events and admits queued agents, as soon as this master may act.
    fn resume(&mut self, ctx: &mut Context<Self>) {
        if self.catch_up(ctx) {
            self.admit_next(ctx);
        } else {
            self.retry(ctx);
        }
    }

    /// Handles a message, deferring it until this master may act. Returns false if the message was dropped,
    /// because the queue is full or this master is not the leader.
    pub(crate) fn act_on_message(
        &mut self,
        ctx: &mut Context<Self>,
        event: impl FnOnce(&mut Cluster) + Send + 'static,
    ) -> bool {
        let acts = self.catch_up(ctx);
        if !acts && (!self.leads || self.gate.deferred.len() >= MAX_DEFERRED_MESSAGES) {
            return false;
        }
        self.act_when_allowed(ctx, event);
        true
    }

    /// Defers a call until this master may act or has lost leadership. Many clients do not retry, so a short
    /// lapse of the lease must not fail their calls.
    pub(crate) fn answer_when_allowed(
        &mut self,
        request: Request,
        ctx: &mut Context<Self>,
        answer: fn(&mut Master, Request, &mut Context<Master>) -> Response,
    ) -> Answer {
        if self.catch_up(ctx) || !self.leads || self.gate.n_calls >= MAX_DEFERRED_CALLS {
            return answer(self, request, ctx).into();
        }
        self.gate.n_calls += 1;
        let (promise, future) = Promise::new();
        self.answer_later(request, promise, ctx, answer);
        future.into()
    }

    fn answer_later(
        &mut self,
        request: Request,
        promise: Promise<Response>,
        ctx: &mut Context<Self>,
        answer: fn(&mut Master, Request, &mut Context<Master>) -> Response,
    ) {
        ctx.delay(RETRY, move |master, ctx| {
            if master.leads && !master.catch_up(ctx) {
                return master.answer_later(request, promise, ctx, answer);
            }
            master.gate.n_calls -= 1;
            promise.set(answer(master, request, ctx));
        });
    }

    /// Schedules another lease check, if this master is still the leader.
    pub(crate) fn retry(&mut self, ctx: &mut Context<Self>) {
        if self.gate.retrying || !self.leads {
            return;
        }
        self.gate.retrying = true;
        ctx.delay(RETRY, |master, ctx| {
            master.gate.retrying = false;
            master.resume(ctx);
        });
    }

    fn handle<R>(&mut self, ctx: &mut Context<Self>, event: impl FnOnce(&mut Cluster) -> R) -> R {
        self.version += 1;
        self.cluster.change_feed = if self.subscribed.n > 0 || tracing::enabled!(tracing::Level::DEBUG) {
            ChangeFeed::All
        } else if self.subscriptions.is_empty() {
            ChangeFeed::Off
        } else {
            ChangeFeed::WithoutRecoveredTasks
        };
        let result = event(self.cluster.set_clocks(ctx.now(), ctx.wall_time()));
        let mut effects = std::mem::take(&mut self.effects);
        loop {
            self.cluster.swap_effects(&mut effects);
            if effects.is_empty() {
                break;
            }
            for effect in effects.drain(..) {
                self.perform(effect, ctx);
            }
        }
        self.flush_allocator_calls();
        if effects.capacity() <= MAX_EFFECTS_CAPACITY {
            self.effects = effects;
        }
        if let Some(why) = self.cluster.fatal.take() {
            self.fail(why, ctx);
        } else {
            self.send_snapshots();
        }
        result
    }

    /// Accumulates the time in which this master could not act because it was paused, overloaded, or without
    /// the lease.
    pub(crate) fn measure_lost_time(&mut self, ctx: &mut Context<Self>) {
        let now = ctx.now();
        let passed = now - self.gate.last_clock_check;
        self.gate.last_clock_check = now;
        if !self.serves() {
            return;
        }
        if passed > 2 * CLOCK_CHECK_INTERVAL {
            self.gate.lost += passed - CLOCK_CHECK_INTERVAL;
        } else if !self.gate.lease.holds(now) {
            self.gate.lost += passed;
        }
    }

    /// Periodically updates the lost time and the uptime gauge.
    pub(crate) fn watch_time(&mut self, ctx: &mut Context<Self>) {
        self.measure_lost_time(ctx);
        if self.catch_up(ctx) {
            self.send_snapshots();
        }
        ctx.metrics().gauge("master/uptime_secs").set((ctx.now() - self.started).as_secs_f64());
        ctx.delay(CLOCK_CHECK_INTERVAL, Self::watch_time);
    }

    /// Starts a timer that is extended by any time in which this master could not act. Otherwise agents and
    /// frameworks that tried to reregister during that time would be removed.
    pub(crate) fn start_timer(&mut self, after: Duration, timeout: Timeout, ctx: &mut Context<Self>) {
        let before = self.gate.lost;
        ctx.delay(after, move |master, ctx| {
            master.measure_lost_time(ctx);
            let lost = master.gate.lost - before;
            if lost > Duration::ZERO {
                return master.start_timer(lost, timeout, ctx);
            }
            // An agent that waits for admission is not missing.
            let awaits_agents = matches!(timeout, Timeout::Recovery | Timeout::AgentReregistration { .. });
            if awaits_agents && master.admission.has_backlog(ctx.now()) {
                return master.start_timer(BACKLOG_CHECK_INTERVAL, timeout, ctx);
            }
            master.act_when_allowed(ctx, move |cluster| timed_out(cluster, timeout));
        });
    }
}

fn timed_out(cluster: &mut Cluster, timeout: Timeout) {
    match timeout {
        Timeout::FrameworkFailover { id, subscription } => cluster.failover_timed_out(&id, subscription),
        Timeout::UnresponsiveDriver { id, since } => cluster.unresponsive_driver_timed_out(&id, since),
        Timeout::Offer(id) => cluster.offer_timed_out(&id),
        Timeout::AgentReregistration { id, connection } => {
            cluster.agent_reregistration_timed_out(&id, connection);
        }
        Timeout::MoreOffers { id, n_unanswered } => cluster.send_offers(&id, n_unanswered),
        Timeout::MoreStates(id) => cluster.send_states(&id),
        Timeout::Grace(framework_id, task_id) => cluster.grace_timed_out(&framework_id, task_id),
        Timeout::Recovery => cluster.recovery_timed_out(),
        Timeout::Removal => cluster.removal_permitted(),
        Timeout::Confirmation(operation) => cluster.confirmation_timed_out(&operation),
    }
}
