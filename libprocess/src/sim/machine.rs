//! The machine of a simulated node: its clock, its files, the latency of blocking work, and whether it is stopped.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use rand::RngExt as _;

use super::SimNode;
use super::world::{State, World};
use crate::base::clock::{self, Stalls};
use crate::base::time::Time;
use crate::node::NodeRef;

type Thunk = Box<dyn FnOnce() + Send>;

/// The rate of an exact clock. Rates are integers in parts per billion, so that runs replay exactly.
const UNIT_RATE: u128 = 1_000_000_000;

/// The state of a node's machine, which survives crashes.
pub(super) struct Machine {
    /// When the clock was last changed, by the world's clock.
    since: Time,
    /// The clock's reading at `since`.
    reading: Time,
    /// The clock's rate relative to the world's clock, in parts per billion.
    rate: u128,
    /// The highest reading so far. A clock that was set back stands still until it reaches this time again.
    last_reading: Time,
    /// How far the wall clock is ahead of the monotonic clock, in nanoseconds.
    wall_offset: i128,
    /// How long blocking work takes.
    blocking: Range<Duration>,
    stopped: Option<Stopped>,
    stalls: Stalls,
    pub(super) files: BTreeMap<String, Vec<u8>>,
    pub(super) locks: BTreeMap<String, Arc<tokio::sync::Mutex<()>>>,
}

/// The work deferred until a stopped node resumes.
pub(super) struct Stopped {
    /// When it was stopped, by the world's clock.
    since: Time,
    /// Processes that have events.
    runnable: Vec<u64>,
    /// Timers and messages that became due, in order.
    held: Vec<Thunk>,
}

impl Machine {
    pub(super) fn new(now: Time) -> Machine {
        let blocking = Duration::from_micros(50)..Duration::from_micros(2_000);
        let stalls = Stalls::default();
        Machine {
            since: now,
            reading: now,
            rate: UNIT_RATE,
            last_reading: now,
            wall_offset: 0,
            blocking,
            stopped: None,
            stalls,
            files: BTreeMap::new(),
            locks: BTreeMap::new(),
        }
    }

    fn clock(&self, now: Time) -> Time {
        let passed = u128::from(now.as_nanos().saturating_sub(self.since.as_nanos()));
        let passed = u64::try_from(passed * self.rate / UNIT_RATE).unwrap_or(u64::MAX);
        self.reading + Duration::from_nanos(passed)
    }

    fn read(&mut self, now: Time) -> Time {
        self.last_reading = self.last_reading.max(self.clock(now));
        self.last_reading
    }

    /// Converts a duration on the node's clock to world time, rounding up.
    fn world_duration(&self, span: Duration) -> Duration {
        if self.rate == UNIT_RATE {
            return span;
        }
        let nanos = (span.as_nanos().min(u128::from(u64::MAX)) * UNIT_RATE).div_ceil(self.rate) + 1;
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// A handle with which simulated code starts more nodes on one machine. See [`Simulation::machine`](super::Simulation::machine).
#[derive(Clone)]
pub struct SimMachine {
    pub(super) world: Weak<World>,
    pub(super) host: usize,
}

impl SimMachine {
    /// Starts a node on an unused port. It shares the machine's clock, disk and network faults, and is stopped and crashed with
    /// it, but is not restarted. Returns `None` if the machine is down.
    pub fn start_node(&self) -> Option<NodeRef> {
        self.world.upgrade()?.add_guest(self.host).map(NodeRef)
    }
}

/// Changes a node's clock, which [`Context::now`](crate::Context::now) and timers use. It does not change the world's
/// clock, which [`Simulation::now`](super::Simulation::now) shows.
pub struct Clock<'a> {
    world: &'a Arc<World>,
    node: usize,
}

impl<'a> Clock<'a> {
    pub(super) fn new(world: &'a Arc<World>, node: SimNode) -> Clock<'a> {
        Clock { world, node: world.state.lock().network.host(node.0) }
    }

    /// Sets the clock's rate relative to the world's clock: 1.01 runs one percent fast. Pending timers are
    /// unaffected.
    ///
    /// # Panics
    ///
    /// Panics if `rate` is not between 0.001 and 1000.
    pub fn rate(&mut self, rate: f64) -> &mut Self {
        assert!((0.001..=1000.0).contains(&rate), "a clock cannot run at the rate {rate}");
        self.change(|machine, clock| {
            machine.reading = clock;
            machine.rate = (rate * UNIT_RATE as f64) as u128;
        })
    }

    /// Steps the clock forward. Pending timers are unaffected.
    pub fn forward(&mut self, by: Duration) -> &mut Self {
        self.change(|machine, clock| machine.reading = clock + by)
    }

    /// Steps the clock back. The wall clock follows, and the monotonic clock stands still until the clock
    /// catches up.
    pub fn back(&mut self, by: Duration) -> &mut Self {
        let nanos = u64::try_from(by.as_nanos()).unwrap_or(u64::MAX);
        self.change(|machine, clock| {
            machine.reading = Time::from_nanos(clock.as_nanos().saturating_sub(nanos));
        })
    }

    /// Sets the [wall clock](crate::Context::wall_time), as `date --set` or NTP does. The monotonic clock and
    /// timers are unaffected.
    pub fn set_wall_time(&mut self, time: Time) -> &mut Self {
        let mut state = self.world.state.lock();
        let now = state.now();
        let node = &mut state.nodes[self.node];
        node.machine.wall_offset =
            i128::from(time.as_nanos()) - i128::from(node.machine.clock(now).as_nanos());
        let address = node.address;
        state.log.note(now, format_args!("wall clock of {address} set to {time:?}"));
        self
    }

    fn change(&mut self, f: impl FnOnce(&mut Machine, Time)) -> &mut Self {
        let mut state = self.world.state.lock();
        let now = state.now();
        let node = &mut state.nodes[self.node];
        let clock = node.machine.clock(now);
        node.machine.since = now;
        f(&mut node.machine, clock);
        let (address, rate) = (node.address, node.machine.rate as f64 / UNIT_RATE as f64);
        let says = node.machine.clock(now);
        state.log.note(now, format_args!("clock of {address} says {says:?} and runs at {rate}"));
        self
    }
}

impl State {
    pub(super) fn machine(&mut self, node: usize) -> &mut Machine {
        &mut self.nodes[self.network.host(node)].machine
    }

    pub(super) fn is_stopped(&self, node: usize) -> bool {
        self.nodes[self.network.host(node)].machine.stopped.is_some()
    }

    /// The processes of this node that have events.
    pub(super) fn runnable_of(&mut self, node: usize) -> &mut Vec<u64> {
        match &mut self.nodes[self.network.host(node)].machine.stopped {
            Some(stopped) => &mut stopped.runnable,
            None => &mut self.runnable,
        }
    }

    /// Samples a latency for blocking work.
    fn blocking_takes(&mut self, node: usize) -> Duration {
        let range = &self.machine(node).blocking;
        let nanos = range.start.as_nanos() as u64..range.end.as_nanos() as u64;
        Duration::from_nanos(self.rng.random_range(nanos))
    }
}

impl World {
    /// The time on a node's clock.
    pub(super) fn clock(&self, node: usize) -> Time {
        let mut state = self.state.lock();
        let now = state.now();
        state.machine(node).read(now)
    }

    pub(super) fn wall_time(&self, node: usize) -> Time {
        let state = self.state.lock();
        let machine = &state.nodes[state.network.host(node)].machine;
        let nanos = i128::from(machine.clock(state.now()).as_nanos()) + machine.wall_offset;
        Time::from_nanos(u64::try_from(nanos.max(0)).unwrap_or(u64::MAX))
    }

    pub(super) fn stalls(&self, node: usize) -> Stalls {
        self.state.lock().machine(node).stalls
    }

    /// Converts a duration on a node's clock to world time.
    pub(super) fn world_duration(&self, node: usize, span: Duration) -> Duration {
        self.state.lock().machine(node).world_duration(span)
    }

    pub(super) fn set_blocking(&self, node: usize, range: Range<Duration>) {
        assert!(range.start < range.end, "an empty range of durations: {range:?}");
        self.state.lock().machine(node).blocking = range;
    }

    /// Runs `thunk` on a node immediately, or when it resumes if it is stopped. Drops `thunk` if the node has
    /// crashed.
    pub(super) fn on_node(&self, node: usize, incarnation: u64, thunk: Thunk) {
        let mut state = self.state.lock();
        let it = &state.nodes[node];
        if it.incarnation != incarnation || it.inner.is_none() {
            // Release the lock first, because dropping the closure may use the world.
            drop(state);
            return;
        }
        match &mut state.machine(node).stopped {
            Some(stopped) => stopped.held.push(thunk),
            None => {
                drop(state);
                clock::run(thunk);
            }
        }
    }

    pub(super) fn stop(&self, node: usize) {
        let mut state = self.state.lock();
        let node = state.network.host(node);
        if state.nodes[node].inner.is_none() || state.is_stopped(node) {
            return;
        }
        let all = std::mem::take(&mut state.runnable);
        let (here, elsewhere) = all
            .into_iter()
            .partition(|key| state.node_of(*key).is_some_and(|it| state.network.host(it) == node));
        state.runnable = elsewhere;
        let (now, address) = (state.now(), state.nodes[node].address);
        state.nodes[node].machine.stopped = Some(Stopped { since: now, runnable: here, held: Vec::new() });
        state.log.note(now, format_args!("node {address} stopped"));
    }

    pub(super) fn resume(&self, node: usize) {
        let held = {
            let mut state = self.state.lock();
            let node = state.network.host(node);
            let Some(stopped) = state.nodes[node].machine.stopped.take() else { return };
            state.runnable.extend(stopped.runnable);
            let (now, address) = (state.now(), state.nodes[node].address);
            let machine = &mut state.nodes[node].machine;
            let reading = machine.read(now);
            machine.stalls.record(now - stopped.since, reading);
            state.log.note(now, format_args!("node {address} resumed"));
            stopped.held
        };
        held.into_iter().for_each(clock::run);
    }

    /// Removes the deferred work of a crashed node. Drop it only after unlocking the world.
    #[must_use]
    pub(super) fn forget_stopped(state: &mut State, node: usize) -> Option<Stopped> {
        state.nodes[node].machine.stopped.take()
    }

    /// Runs blocking work after a random time. If the node crashes first, the work is never done.
    pub(super) fn blocking(self: &Arc<Self>, node: usize, incarnation: u64, work: Thunk) {
        let takes = self.state.lock().blocking_takes(node);
        let world = Arc::downgrade(self);
        let done = move || {
            if let Some(world) = world.upgrade() {
                world.on_node(node, incarnation, work);
            }
        };
        self.schedule(takes, Box::new(done));
    }
}
