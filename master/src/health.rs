//! Agent health checks. One process pings all agents. Each ping also tells the agent whether the master
//! considers it connected.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use libprocess::{Context, Deferred, Process, Time, Upid};
use mesos_api::internal::{PingSlaveMessage, PongSlaveMessage};
use mesos_api::v1::AgentId;
use rand::RngExt as _;

/// A change in an agent's health.
pub(crate) enum Health {
    /// The agent missed too many consecutive pings.
    Silent(AgentId),
    /// The agent responds again.
    Answered(AgentId),
}

/// Maximum number of pings sent before the process yields to its other events.
const PING_BATCH_SIZE: usize = 64;

/// Maximum jitter added to pings after a stall, as a fraction of the interval. Must be below 0.5, because a
/// check that is half an interval late is ignored.
const MAX_JITTER: f64 = 0.4;

/// Pings the agents of one master.
pub(crate) struct Observer {
    on_change: Deferred<Health>,
    interval: Duration,
    max_timeouts: u32,
    /// Never iterated: hash map order differs between runs, and simulations must be reproducible from a seed.
    agents: HashMap<AgentId, ObservedAgent>,
    by_pid: HashMap<Upid, AgentId>,
    /// The next ping of each agent, ordered by time. A single timer serves all agents.
    due: BTreeMap<(Time, u64), AgentId>,
    n_due: u64,
    /// When the timer fires.
    timer_deadline: Option<Time>,
}

struct ObservedAgent {
    pid: Upid,
    connected: bool,
    timeouts: u32,
    ponged: bool,
    /// The agent has been reported to the master as silent.
    reported: bool,
    pinged: Option<Time>,
    /// Its key in `Observer::due`.
    due: (Time, u64),
}

impl Observer {
    pub(crate) fn new(on_change: Deferred<Health>, interval: Duration, max_timeouts: u32) -> Self {
        Observer {
            on_change,
            interval,
            max_timeouts,
            agents: HashMap::new(),
            by_pid: HashMap::new(),
            due: BTreeMap::new(),
            n_due: 0,
            timer_deadline: None,
        }
    }

    /// Starts pinging an agent.
    pub(crate) fn watch(&mut self, id: AgentId, pid: Upid, ctx: &mut Context<Self>) {
        self.forget(&id);
        // All agents register at once after a failover. A random offset spreads out their pings.
        let first = ctx.now() + self.interval.mul_f64(ctx.rng().random());
        let due = self.schedule(&id, first);
        self.by_pid.insert(pid.clone(), id.clone());
        let agent = ObservedAgent {
            pid,
            connected: true,
            timeouts: 0,
            ponged: true,
            reported: false,
            pinged: None,
            due,
        };
        self.agents.insert(id, agent);
        self.start_timer(ctx);
    }

    /// Records that the agent is connected at `pid`, or disconnected if `None`.
    pub(crate) fn set_connection(&mut self, id: &AgentId, pid: Option<Upid>) {
        let Some(agent) = self.agents.get_mut(id) else { return };
        agent.connected = pid.is_some();
        let Some(pid) = pid else { return };
        agent.timeouts = 0;
        let old = std::mem::replace(&mut agent.pid, pid.clone());
        if old != pid {
            self.remove_address(&old, id);
            self.by_pid.insert(pid, id.clone());
        }
    }

    /// Stops pinging an agent. A silent agent gets a last ping, which makes it reregister as soon as it resumes.
    /// Otherwise it would wait for its own ping timeout, while its tasks run beside their replacements.
    pub(crate) fn unwatch(&mut self, id: &AgentId, ctx: &mut Context<Self>) {
        if let Some(agent) = self.agents.get(id).filter(|agent| agent.reported) {
            ctx.send(&agent.pid, PingSlaveMessage { connected: false });
        }
        self.forget(id);
    }

    fn forget(&mut self, id: &AgentId) {
        if let Some(agent) = self.agents.remove(id) {
            self.due.remove(&agent.due);
            self.remove_address(&agent.pid, id);
        }
    }

    fn remove_address(&mut self, pid: &Upid, id: &AgentId) {
        if self.by_pid.get(pid) == Some(id) {
            self.by_pid.remove(pid);
        }
    }

    fn schedule(&mut self, id: &AgentId, at: Time) -> (Time, u64) {
        self.n_due += 1;
        let due = (at, self.n_due);
        self.due.insert(due, id.clone());
        due
    }

    /// Starts the timer for the next ping, unless an earlier timer is pending.
    fn start_timer(&mut self, ctx: &mut Context<Self>) {
        let Some(&(next, _)) = self.due.first_key_value().map(|(due, _)| due) else { return };
        if self.timer_deadline.is_some_and(|at| at <= next) {
            return;
        }
        self.timer_deadline = Some(next);
        ctx.delay(next - ctx.now(), move |observer, ctx| {
            // An earlier timer may have replaced this one.
            if observer.timer_deadline == Some(next) {
                observer.timer_deadline = None;
                observer.ping_due(ctx);
            }
        });
    }

    fn ping_due(&mut self, ctx: &mut Context<Self>) {
        let now = ctx.now();
        for _ in 0..PING_BATCH_SIZE {
            let Some(first) = self.due.first_entry().filter(|first| first.key().0 <= now) else { break };
            let ((at, _), id) = first.remove_entry();
            let next = self.next_after(at, now, ctx);
            let due = self.schedule(&id, next);
            let Some(agent) = self.agents.get_mut(&id) else { continue };
            agent.due = due;
            if agent.is_silent(now, self.interval, self.max_timeouts) {
                self.on_change.call(Health::Silent(id.clone()));
            }
            agent.ping(now, ctx);
        }
        self.start_timer(ctx);
    }

    /// Returns the time of an agent's next ping. After a stall many agents are due at once, so jitter is
    /// added.
    fn next_after(&self, at: Time, now: Time, ctx: &mut Context<Self>) -> Time {
        if now - at <= self.interval / 10 {
            at + self.interval
        } else {
            now + self.interval + self.interval.mul_f64(MAX_JITTER * ctx.rng().random::<f64>())
        }
    }

    fn pong(&mut self, from: &Upid, _: PongSlaveMessage, _: &mut Context<Self>) {
        let Some(id) = self.by_pid.get(from) else { return };
        let Some(agent) = self.agents.get_mut(id) else { return };
        agent.ponged = true;
        agent.timeouts = 0;
        if std::mem::take(&mut agent.reported) {
            // The agent may still be queued to be marked unreachable.
            self.on_change.call(Health::Answered(id.clone()));
        }
    }
}

impl ObservedAgent {
    /// Counts a missed ping, and returns true if too many were missed in a row.
    fn is_silent(&mut self, now: Time, interval: Duration, max_timeouts: u32) -> bool {
        let Some(pinged) = self.pinged else { return false };
        // If this check is late, the pong may still be in this process's mailbox.
        if self.ponged || now - pinged > interval + interval / 2 {
            return false;
        }
        self.timeouts += 1;
        // Report again after every missed ping, because the master may not have held the lease before.
        self.reported |= self.timeouts >= max_timeouts;
        self.timeouts >= max_timeouts
    }

    fn ping(&mut self, now: Time, ctx: &mut Context<Observer>) {
        self.ponged = false;
        self.pinged = Some(now);
        ctx.send(&self.pid, PingSlaveMessage { connected: self.connected });
    }
}

impl Process for Observer {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.open_to(&[libprocess::Peer::Member], |ctx| ctx.install_from(Self::pong));
    }
}
