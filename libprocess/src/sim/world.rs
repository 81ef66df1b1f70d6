//! The whole state of a simulation, and the step that advances it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng};

use super::arena::{SimArena, SimEnvironment};
use super::connections::Links;
use super::disk::SimDisk;
use super::faults::Faults;
use super::log::Log;
use super::machine::Machine;
use super::network::NetworkState;
use super::transport::SimTransport;
use crate::actor::cell::{Cell, Flow};
use crate::actor::context::Rng;
use crate::actor::event::Event;
use crate::actor::hosting::QueueReader;
use crate::actor::node::NodeInner;
use crate::actor::process::Process;
use crate::actor::undeliverable::Header;
use crate::actor::upid::Upid;
use crate::base::clock::{self, Owner, Timer, TimerTable};
use crate::base::panic::{catch_panic, discard};
use crate::base::reason::ExitReason;
use crate::base::time::Time;
use crate::net::Address;
use crate::os::subprocess::Subprocess;
use crate::state::FileStore;

/// The start time of every simulation, fixed so that logs are comparable.
pub(super) const START_TIME: Time = Time::from_nanos(1_700_000_000_000_000_000);

const FIRST_EPHEMERAL_PORT: u16 = 32768;

/// Maximum events without time advancing. Reaching it indicates a livelock.
const STEPS_AT_ONE_INSTANT: u64 = 10_000_000;

pub(super) struct World {
    seed: u64,
    pub(super) state: Mutex<State>,
    pub(super) timers: Arc<Mutex<TimerTable>>,
}

pub(super) struct State {
    now: Time,
    steps_here: u64,
    pub(super) rng: Rng,
    pub(super) nodes: Vec<NodeState>,
    processes: BTreeMap<u64, Slot>,
    next_key: u64,
    pub(super) runnable: Vec<u64>,
    pub(super) network: NetworkState,
    pub(super) links: Links,
    pub(super) log: Log,
    /// Set while `check` runs the simulation.
    pub(super) faults: Option<Faults>,
    pub(super) subprocesses: Option<Arc<FakeSubprocess>>,
}

pub(super) type FakeSubprocess = dyn Fn(&Subprocess) -> std::io::Result<std::process::Output> + Send + Sync;

pub(super) struct NodeState {
    pub(super) address: Address,
    delegate: Option<String>,
    /// The number of times the node has started.
    pub(super) incarnation: u64,
    /// `None` while it is down.
    pub(super) inner: Option<Arc<NodeInner>>,
    /// Used only if this node is its own [host](NetworkState::host).
    pub(super) machine: Machine,
}

struct Slot {
    node: usize,
    upid: Option<Upid>,
    queue: VecDeque<Event>,
    cell: Option<Cell>,
    initialized: bool,
    runnable: bool,
}

impl World {
    pub(super) fn new(seed: u64) -> Arc<World> {
        Arc::new(World {
            seed,
            state: Mutex::new(State {
                now: START_TIME,
                steps_here: 0,
                rng: Rng::seed_from_u64(seed),
                nodes: Vec::new(),
                processes: BTreeMap::new(),
                next_key: 1,
                runnable: Vec::new(),
                network: NetworkState::default(),
                links: Links::default(),
                log: Log::new(),
                faults: None,
                subprocesses: None,
            }),
            timers: Arc::default(),
        })
    }

    pub(super) fn add_node(self: &Arc<Self>, address: Address, delegate: Option<String>) -> usize {
        let index = {
            let mut state = self.state.lock();
            assert!(
                state.nodes.iter().all(|node| node.address != address),
                "two nodes cannot share the address {address}"
            );
            let machine = Machine::new(state.now);
            state.nodes.push(NodeState { address, delegate, incarnation: 0, inner: None, machine });
            state.nodes.len() - 1
        };
        self.restart(index);
        index
    }

    pub(super) fn restart(self: &Arc<Self>, node: usize) {
        let (address, delegate, incarnation) = {
            let mut state = self.state.lock();
            let node = &mut state.nodes[node];
            if node.inner.is_some() {
                return;
            }
            node.incarnation += 1;
            (node.address, node.delegate.clone(), node.incarnation)
        };
        let world = Arc::downgrade(self);
        let environment = Arc::new(SimEnvironment { world: world.clone(), node, incarnation });
        let arena = Arc::new(SimArena { world: world.clone(), node });
        let inner = NodeInner::new(address, delegate, environment.clone(), vec![arena]);
        let disk = SimDisk { world: world.clone(), node, environment: environment.clone() };
        inner.set_state_store(Arc::new(FileStore { disk: Arc::new(disk), environment }));
        inner.set_transport(Arc::new(SimTransport {
            world,
            node,
            incarnation,
            unhandled: Default::default(),
        }));
        let mut state = self.state.lock();
        state.nodes[node].inner = Some(inner);
        let now = state.now;
        state.log.note(now, format_args!("node {address} up, life {incarnation}"));
    }

    /// Starts another node on the machine of `host`, unless that is down.
    pub(super) fn add_guest(self: &Arc<Self>, host: usize) -> Option<Arc<NodeInner>> {
        let (address, guest) = {
            let mut state = self.state.lock();
            state.nodes[host].inner.as_ref()?;
            let ip = state.nodes[host].address.ip();
            let mut addresses = (FIRST_EPHEMERAL_PORT..=u16::MAX).map(|port| Address::new(ip, port));
            let used: BTreeSet<Address> = state.nodes.iter().map(|node| node.address).collect();
            let (address, guest) = (addresses.find(|address| !used.contains(address))?, state.nodes.len());
            let host = state.network.host(host);
            state.network.hosts.insert(guest, host);
            (address, guest)
        };
        self.add_node(address, None);
        self.inner(guest)
    }

    /// Crashes a node, and its guests.
    pub(super) fn crash(self: &Arc<Self>, node: usize) {
        let nodes = self.state.lock().network.with_guests(node);
        nodes.into_iter().rev().for_each(|node| self.take_down(node, "crashed"));
    }

    pub(super) fn take_down(self: &Arc<Self>, node: usize, how: &str) {
        let mut gone = Vec::new();
        let (inner, stopped) = {
            let mut state = self.state.lock();
            let Some(inner) = state.nodes[node].inner.take() else { return };
            let stopped = World::forget_stopped(&mut state, node);
            state.nodes[node].machine.locks.clear();
            let keys: Vec<u64> =
                state.processes.iter().filter(|(_, slot)| slot.node == node).map(|(key, _)| *key).collect();
            for key in keys {
                gone.extend(state.processes.remove(&key));
            }
            let alive = &state.processes;
            let runnable = state.runnable.iter().copied().filter(|key| alive.contains_key(key)).collect();
            state.runnable = runnable;
            let (now, address) = (state.now, state.nodes[node].address);
            state.log.note(now, format_args!("node {address} {how}"));
            for slot in &mut gone {
                let Some(to) = &slot.upid else { continue };
                slot.queue = slot.queue.drain(..).map(|event| to.open(event)).collect();
                for (from, name) in slot.queue.iter().filter_map(Event::message) {
                    state.log.lost(now, Header { from, to, name }, "the receiver's node has crashed");
                }
            }
            (inner, stopped)
        };
        for slot in &gone {
            if let Some(upid) = &slot.upid {
                upid.mark_exited();
            }
        }
        // Dropped without the lock, because abandoned promises may post events.
        drop((gone, stopped));
        drop(inner);
        self.peer_lost(node);
    }

    /// Breaks the reference cycles between the world, its nodes and their processes.
    pub(super) fn break_cycles(&self) {
        let (nodes, stopped, processes) = {
            let mut state = self.state.lock();
            state.runnable.clear();
            let nodes: Vec<_> = state.nodes.iter_mut().filter_map(|node| node.inner.take()).collect();
            let all = 0..state.nodes.len();
            let stopped: Vec<_> = all.map(|node| World::forget_stopped(&mut state, node)).collect();
            (nodes, stopped, std::mem::take(&mut state.processes))
        };
        for slot in processes.values() {
            if let Some(upid) = &slot.upid {
                upid.mark_exited();
            }
        }
        let timers = self.timers.lock().take();
        drop(timers);
        drop(stopped);
        drop(processes);
        drop(nodes);
    }

    pub(super) fn inner(&self, node: usize) -> Option<Arc<NodeInner>> {
        self.state.lock().nodes[node].inner.clone()
    }

    /// Returns a node's incarnation number, or `None` while it is down.
    pub(super) fn incarnation(&self, node: usize) -> Option<u64> {
        let state = self.state.lock();
        state.nodes[node].inner.as_ref().map(|_| state.nodes[node].incarnation)
    }

    pub(super) fn address(&self, node: usize) -> Address {
        self.state.lock().nodes[node].address
    }

    pub(super) fn node_at(&self, address: Address) -> Option<usize> {
        self.state.lock().node_at(address)
    }

    pub(super) fn now(&self) -> Time {
        self.state.lock().now
    }

    pub(super) fn log_text(&self) -> String {
        self.state.lock().log.text()
    }

    pub(super) fn log_digest(&self) -> u64 {
        self.state.lock().log.digest()
    }

    pub(super) fn keep_no_log(&self) {
        self.state.lock().log.keep_no_text();
    }

    pub(super) fn turn_log_off(&self) {
        self.state.lock().log.turn_off();
    }

    pub(super) fn reserve(&self, node: usize) -> u64 {
        let mut state = self.state.lock();
        let key = state.next_key;
        state.next_key += 1;
        let queue = VecDeque::new();
        let slot = Slot { node, upid: None, queue, cell: None, initialized: false, runnable: false };
        state.processes.insert(key, slot);
        key
    }

    pub(super) fn adopt(&self, key: u64, cell: Cell) {
        let mut state = self.state.lock();
        if let Some(slot) = state.processes.get_mut(&key) {
            slot.upid = Some(cell.upid().clone());
            slot.cell = Some(cell);
            state.make_runnable(key);
        }
    }

    pub(super) fn post(&self, key: u64, event: Event) {
        let mut state = self.state.lock();
        match state.processes.get_mut(&key) {
            Some(slot) => {
                slot.queue.push_back(event);
                state.make_runnable(key);
            }
            None => {
                drop(state);
                discard(event);
            }
        }
    }

    pub(super) fn read_queue(&self, key: u64, read: QueueReader) -> Box<dyn FnOnce()> {
        let state = self.state.lock();
        read(&mut state.processes.get(&key).into_iter().flat_map(|slot| &slot.queue))
    }

    pub(super) fn schedule(&self, after: Duration, thunk: Box<dyn FnOnce() + Send>) -> Timer {
        self.schedule_for(None, after, thunk)
    }

    pub(super) fn schedule_for(
        &self,
        owner: Option<Owner>,
        after: Duration,
        thunk: Box<dyn FnOnce() + Send>,
    ) -> Timer {
        let due = self.now() + after;
        let key = self.timers.lock().insert(due, owner, thunk);
        Timer::new(&self.timers, key)
    }

    /// Derives a process's RNG seed from only the run's seed, the node's incarnation and the PID, so that
    /// processes do not affect each other's random numbers.
    pub(super) fn process_seed(&self, incarnation: u64, upid: &Upid) -> u64 {
        let mut hash = self.seed ^ incarnation.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        for byte in upid.to_string().bytes() {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
        hash
    }

    pub(super) fn is_alive(&self, node: usize, incarnation: u64) -> bool {
        let state = self.state.lock();
        state.nodes[node].incarnation == incarnation && state.nodes[node].inner.is_some()
    }

    pub(super) fn with<P: Process, R>(&self, upid: &Upid, f: impl FnOnce(&mut P) -> R) -> Option<R> {
        let key = upid.local()?.key;
        let mut cell = self.state.lock().processes.get_mut(&key)?.cell.take()?;
        let result = cell.process().and_then(|process| process.downcast_mut::<P>()).map(f);
        let mut state = self.state.lock();
        if let Some(slot) = state.processes.get_mut(&key) {
            slot.cell = Some(cell);
            if !slot.queue.is_empty() {
                // `f` has posted events to the process while its cell was taken out.
                state.make_runnable(key);
            }
        }
        result
    }

    /// Handles one event, or advances to the next timer and fires it. Returns false if nothing remains to do
    /// before `end`.
    pub(super) fn step(&self, end: Time) -> bool {
        if self.serve_one() {
            return true;
        }
        let thunk = {
            let mut timers = self.timers.lock();
            match timers.next_due().filter(|due| *due <= end) {
                Some(due) => {
                    let mut state = self.state.lock();
                    if due > state.now {
                        state.now = due;
                        state.steps_here = 0;
                    }
                    timers.pop_due(due)
                }
                None => None,
            }
        };
        match thunk {
            Some(thunk) => {
                clock::run(thunk);
                true
            }
            None => {
                let mut state = self.state.lock();
                state.now = state.now.max(end);
                state.steps_here = 0;
                false
            }
        }
    }

    fn serve_one(&self) -> bool {
        let (key, mut cell, event, upid) = {
            let mut state = self.state.lock();
            if state.runnable.is_empty() {
                return false;
            }
            state.steps_here += 1;
            assert!(
                state.steps_here < STEPS_AT_ONE_INSTANT,
                "the processes of this simulation (seed {}) keep each other busy without time passing",
                self.seed
            );
            let n_runnable = state.runnable.len();
            let pick = state.rng.random_range(0..n_runnable);
            let key = state.runnable.swap_remove(pick);
            let now = state.now;
            let State { processes, log, .. } = &mut *state;
            let Some(slot) = processes.get_mut(&key) else { return true };
            slot.runnable = false;
            let Some(mut cell) = slot.cell.take() else { return true };
            let upid = cell.upid().clone();
            let event = match slot.initialized {
                // The queue is left as it is, so that its messages are reported as undeliverable.
                true if upid.is_terminating() => Some(Event::Terminate),
                true => {
                    let admitted = cell.next_event(&mut slot.queue).and_then(|event| cell.admit(event));
                    let Some(event) = admitted else {
                        let has_more = cell.has_backlog() || !slot.queue.is_empty();
                        slot.cell = Some(cell);
                        if has_more {
                            state.make_runnable(key);
                        }
                        return true;
                    };
                    Some(upid.open(event))
                }
                false => None,
            };
            match &event {
                Some(event) => log.event(now, &upid, event),
                None => log.write(now, format_args!("{upid} initialize")),
            }
            slot.initialized = true;
            (key, cell, event, upid)
        };
        let outcome = catch_panic(|| match event {
            // Initialize even if the process is already terminating, because it will be finalized too.
            None => cell.initialize(),
            Some(event) => cell.serve(event),
        });
        match outcome {
            Ok(Flow::Continue) => {
                let mut state = self.state.lock();
                match state.processes.get_mut(&key) {
                    Some(slot) => {
                        let has_more = cell.has_backlog() || !slot.queue.is_empty();
                        slot.cell = Some(cell);
                        if has_more {
                            state.make_runnable(key);
                        }
                    }
                    None => {
                        drop(state);
                        drop(cell);
                    }
                }
            }
            Ok(Flow::Terminate) => {
                let reason = cell.finalize();
                self.clean_up_process(key, cell, &upid, reason);
            }
            Err(panic) => self.clean_up_process(key, cell, &upid, panic.into()),
        }
        true
    }

    fn clean_up_process(&self, key: u64, cell: Cell, upid: &Upid, reason: ExitReason) {
        let slot = {
            let mut state = self.state.lock();
            let now = state.now;
            state.log.exit(now, upid, &reason);
            state.processes.remove(&key)
        };
        cell.clean_up(&mut slot.into_iter().flat_map(|slot| slot.queue), reason);
    }
}

impl State {
    pub(super) fn now(&self) -> Time {
        self.now
    }

    pub(super) fn note(&mut self, what: std::fmt::Arguments<'_>) {
        self.log.note(self.now, what);
    }

    fn make_runnable(&mut self, key: u64) {
        if let Some(slot) = self.processes.get_mut(&key)
            && !slot.runnable
            && slot.cell.is_some()
        {
            slot.runnable = true;
            let node = slot.node;
            self.runnable_of(node).push(key);
        }
    }

    /// The node of a process.
    pub(super) fn node_of(&self, key: u64) -> Option<usize> {
        self.processes.get(&key).map(|slot| slot.node)
    }

    pub(super) fn node_at(&self, address: Address) -> Option<usize> {
        self.nodes.iter().position(|node| node.address == address)
    }
}
