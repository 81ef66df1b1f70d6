//! The gate before every event: a master acts only while it holds the lease.
//!
//! A master may act while it leads, has read the registry, and holds the lease: until the lease ends no other master can have
//! been elected. Every event passes this gate, which checks the lease right before it. A process that was stopped for a while
//! finds that its lease has ended, and does nothing until a majority has answered it again. Messages that it sent before may
//! still arrive; agents and drivers ignore all masters but the one they registered with.
//!
//! A master without the lease may still lead: the others have only not answered yet. What happens then is held:
//!
//! | event | while the master may not act |
//! | --- | --- |
//! | a message | held in order, up to 1,000; more are dropped, and their senders repeat them |
//! | an agent that reregisters | stays in the queue of `admission`, which is bounded |
//! | a call of a scheduler | waits, up to 1,000; more are answered 503, as are all other requests |
//! | an event that is told once: a broken link, a timer, an answer of the registry or the allocator | held in order, and handled before all others |
//!
//! If the lead is lost, all of it ends with this process.

use std::collections::VecDeque;
use std::time::Duration;

use libprocess::http::{Answer, Request, Response};
use libprocess::{Context, Promise, Time};

use crate::actor::Master;
use crate::cluster::Cluster;
use crate::cluster::effect::Timeout;
use crate::registry::Lease;

/// How often a master with held events checks whether it may act again.
const RETRY: Duration = Duration::from_millis(20);

/// How often the clock is read, to notice time in which this master could not act.
const LOOK: Duration = Duration::from_secs(1);

/// The largest capacity of the list of effects that is kept for the next event.
const EFFECTS_KEPT: usize = 256;

/// How many messages, and how many calls, are held. The lease lapses for less than a second, or the lead is lost; reading the
/// registry takes about as long.
const MAX_HELD: usize = 1_000;

type Held = Box<dyn FnOnce(&mut Cluster) + Send>;

/// The lease, the events that are held, and the time in which the master could not act.
pub(crate) struct LeaseGate {
    lease: Lease,
    /// In the order in which they happened.
    held: VecDeque<Held>,
    /// Calls that wait for their answer.
    n_calls: usize,
    retrying: bool,
    /// When the clock was read last.
    looked: Time,
    /// The time in which this master served but could not act.
    lost: Duration,
}

impl LeaseGate {
    pub(crate) fn new(lease: Lease) -> Self {
        let (held, looked) = (VecDeque::new(), Time::EPOCH);
        LeaseGate { lease, held, n_calls: 0, retrying: false, looked, lost: Duration::ZERO }
    }
}

impl LeaseGate {
    /// Accepts only the lease of that term from now on.
    pub(crate) fn set_term(&mut self, term: u64) {
        self.lease = self.lease.clone().in_term(term);
    }
}

impl Master {
    /// Whether this master may act now. Handles the events that are held first.
    pub(crate) fn may_act(&mut self, ctx: &mut Context<Self>) -> bool {
        loop {
            if !self.serves() || !self.gate.lease.holds(ctx.now()) {
                return false;
            }
            match self.gate.held.pop_front() {
                Some(held) => self.handle(ctx, held),
                None => return true,
            }
        }
    }

    /// Whether this master holds the lease at that time.
    pub(crate) fn holds_lease(&self, now: Time) -> bool {
        self.gate.lease.holds(now)
    }

    /// Whether events are held.
    pub fn is_behind(&self) -> bool {
        !self.gate.held.is_empty()
    }

    /// Handles an event and carries out its effects. `None` if this master may not act.
    pub(crate) fn act<R>(
        &mut self,
        ctx: &mut Context<Self>,
        event: impl FnOnce(&mut Cluster) -> R,
    ) -> Option<R> {
        self.may_act(ctx).then(|| self.handle(ctx, event))
    }

    /// Handles an event that is told only once: now, or as soon as this master may act.
    pub(crate) fn act_when_allowed(
        &mut self,
        ctx: &mut Context<Self>,
        event: impl FnOnce(&mut Cluster) + Send + 'static,
    ) {
        if self.may_act(ctx) {
            self.handle(ctx, event);
        } else if self.leads {
            self.gate.held.push_back(Box::new(event));
            self.retry(ctx);
        }
    }

    /// Handles an event before all that are held, as soon as this master may act.
    pub(crate) fn act_before_others(
        &mut self,
        ctx: &mut Context<Self>,
        event: impl FnOnce(&mut Cluster) + Send + 'static,
    ) {
        self.gate.held.push_front(Box::new(event));
        self.resume(ctx);
    }

    /// Handles the events that are held and admits agents, now or as soon as this master may act.
    fn resume(&mut self, ctx: &mut Context<Self>) {
        if self.may_act(ctx) {
            self.admit_next(ctx);
        } else {
            self.retry(ctx);
        }
    }

    /// Handles a message, now or as soon as this master may act. `false` if too many are held, and this one is dropped.
    pub(crate) fn act_on_message(
        &mut self,
        ctx: &mut Context<Self>,
        event: impl FnOnce(&mut Cluster) + Send + 'static,
    ) -> bool {
        let acts = self.may_act(ctx);
        if !acts && (!self.leads || self.gate.held.len() >= MAX_HELD) {
            return false;
        }
        self.act_when_allowed(ctx, event);
        true
    }

    /// Answers a call as soon as this master may act, or has lost the lead. Many clients give up after one refusal, so a short
    /// lapse of the lease must not refuse them.
    pub(crate) fn answer_when_allowed(
        &mut self,
        request: Request,
        ctx: &mut Context<Self>,
        answer: fn(&mut Master, Request, &mut Context<Master>) -> Response,
    ) -> Answer {
        if self.may_act(ctx) || !self.leads || self.gate.n_calls >= MAX_HELD {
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
            if master.leads && !master.may_act(ctx) {
                return master.answer_later(request, promise, ctx, answer);
            }
            master.gate.n_calls -= 1;
            promise.set(answer(master, request, ctx));
        });
    }

    /// Tries again in a moment, as long as this master leads.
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
        let is_watched = self.events_until.is_some_and(|until| ctx.now() < until);
        self.cluster.has_subscribers =
            is_watched || self.subscribed.n > 0 || tracing::enabled!(tracing::Level::DEBUG);
        let result = event(self.cluster.at(ctx.now()));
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
        self.tell_allocator();
        if effects.capacity() <= EFFECTS_KEPT {
            self.effects = effects;
        }
        if let Some(why) = self.cluster.fatal.take() {
            self.fail(why, ctx);
        }
        result
    }

    /// Adds up the time in which this master could not act: it was stopped, overloaded, or without the lease.
    pub(crate) fn measure_lost_time(&mut self, ctx: &mut Context<Self>) {
        let now = ctx.now();
        let passed = now - self.gate.looked;
        self.gate.looked = now;
        if !self.serves() {
            return;
        }
        if passed > 2 * LOOK {
            self.gate.lost += passed - LOOK;
        } else if !self.gate.lease.holds(now) {
            self.gate.lost += passed;
        }
    }

    /// Measures the lost time at intervals.
    pub(crate) fn watch_time(&mut self, ctx: &mut Context<Self>) {
        self.measure_lost_time(ctx);
        ctx.metrics().gauge("master/uptime_secs").set((ctx.now() - self.started).as_secs_f64());
        ctx.delay(LOOK, Self::watch_time);
    }

    /// Starts a timer. It runs longer by the time in which this master could not act: agents and frameworks that tried to
    /// reregister meanwhile must not be removed for that.
    pub(crate) fn start_timer(&mut self, after: Duration, timeout: Timeout, ctx: &mut Context<Self>) {
        let before = self.gate.lost;
        ctx.delay(after, move |master, ctx| {
            master.measure_lost_time(ctx);
            let lost = master.gate.lost - before;
            if lost > Duration::ZERO {
                return master.start_timer(lost, timeout, ctx);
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
        Timeout::Recovery => cluster.recovery_timed_out(),
        Timeout::Removal => cluster.removal_permitted(),
        Timeout::Confirmation(operation) => cluster.confirmation_timed_out(&operation),
    }
}
