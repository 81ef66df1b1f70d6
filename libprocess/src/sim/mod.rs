//! The simulation host: runs many nodes on one thread, in virtual time, from a seed.
//!
//! Nothing runs concurrently. In each step, a seeded generator picks one process that has events, and the process
//! handles one of them. If no process has events, the clock jumps to the next timer. The network delays, loses and
//! duplicates messages, and links can be cut or flap. Nodes can crash or stop, and can have inexact clocks and slow
//! disks. Every event is logged: the same seed gives the same log, byte for byte.

mod arena;
mod connections;
mod flapping;
mod log;
mod machine;
mod network;
mod requests;
mod transport;
mod world;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::context::Context;
use crate::future::Future;
use crate::http::{HeaderMap, Method, Response};
use crate::message::Message;
use crate::node::SpawnError;
use crate::process::Process;
use crate::time::Time;
use crate::upid::{Address, Id, Pid, Upid};

pub use machine::Clock;
pub use network::Network;
use world::World;

/// The seed of a simulation. It decides everything that is random.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seed(pub u64);

impl Seed {
    /// The seed in `LIBPROCESS_SEED`, to replay a run, or a random one. Prints it to stderr.
    #[allow(clippy::disallowed_methods)]
    pub fn from_env() -> Seed {
        let given = std::env::var("LIBPROCESS_SEED").ok().and_then(|text| text.parse().ok());
        let seed = Seed(given.unwrap_or_else(rand::random));
        eprintln!("simulation seed: {} (replay with LIBPROCESS_SEED={})", seed.0, seed.0);
        seed
    }
}

/// A node of a simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SimNode(usize);

/// The condition of [`Simulation::run_until`] did not become true in time.
#[derive(Debug, thiserror::Error)]
#[error("the simulation with seed {seed} did not reach its condition within {limit:?} of virtual time")]
pub struct NotReached {
    seed: u64,
    limit: Duration,
}

/// A simulation of any number of nodes on one thread.
///
/// ```
/// use libprocess::sim::{Seed, Simulation};
///
/// let mut sim = Simulation::new(Seed(7));
/// let node = sim.node("10.0.0.1:5050".parse().unwrap());
/// assert_eq!(sim.address(node).port(), 5050);
/// ```
pub struct Simulation {
    world: Arc<World>,
    seed: Seed,
}

impl Simulation {
    /// A simulation without nodes. Time begins at the same instant in every run.
    pub fn new(seed: Seed) -> Simulation {
        Simulation { world: World::new(seed.0), seed }
    }

    /// The seed of this run.
    pub fn seed(&self) -> Seed {
        self.seed
    }

    /// Adds a node. No other node may have its address.
    pub fn node(&mut self, address: Address) -> SimNode {
        SimNode(self.world.add_node(address, None))
    }

    /// Like [`node`](Self::node). The process `delegate` gets HTTP requests whose path names no process.
    pub fn node_with_delegate(&mut self, address: Address, delegate: &str) -> SimNode {
        SimNode(self.world.add_node(address, Some(delegate.to_owned())))
    }

    /// The address of a node.
    pub fn address(&self, node: SimNode) -> Address {
        self.world.address(node.0)
    }

    /// Starts a process on a running node.
    pub fn spawn<P: Process>(
        &mut self,
        node: SimNode,
        id: impl Into<Id>,
        process: P,
    ) -> Result<Pid<P>, SpawnError> {
        match self.world.inner(node.0) {
            Some(inner) => inner.spawn(id.into().checked()?, process),
            None => Err(SpawnError::ShuttingDown),
        }
    }

    /// The node at this address.
    pub fn node_at(&self, address: Address) -> Option<SimNode> {
        self.world.node_at(address).map(SimNode)
    }

    /// The process with this id on a node.
    pub fn find(&self, node: SimNode, id: &str) -> Option<Upid> {
        self.world.inner(node.0)?.find(id)
    }

    /// Sends a message to a process of this node. Its sender is [anonymous](Upid::anonymous).
    pub fn send(&mut self, node: SimNode, to: impl AsRef<Upid>, message: impl Message) {
        if let Some(inner) = self.world.inner(node.0) {
            inner.send(&Upid::anonymous(), to.as_ref(), message);
        }
    }

    /// Ends a process before its next event.
    pub fn terminate(&mut self, upid: impl AsRef<Upid>) {
        let upid = upid.as_ref();
        if let Some(inner) = self.world.node_at(upid.address()).and_then(|node| self.world.inner(node)) {
            inner.terminate(upid, true);
        }
    }

    /// Calls [`Process::exited`] on `to` as if `from` had ended. Links do not change. False if `to` does not exist.
    pub fn inject_exited(&mut self, from: impl AsRef<Upid>, to: impl AsRef<Upid>) -> bool {
        let (from, to) = (from.as_ref(), to.as_ref());
        let node = self.world.node_at(to.address()).and_then(|node| self.world.inner(node));
        node.is_some_and(|node| node.inject_exited(from, to))
    }

    /// Reads or changes a process without an event. `None` if it has ended.
    pub fn with<P: Process, R>(&mut self, pid: &Pid<P>, f: impl FnOnce(&mut P) -> R) -> Option<R> {
        self.world.with(pid.upid(), f)
    }

    /// Runs `f` on a process, as one event.
    pub fn dispatch<P: Process, R: Send + 'static>(
        &mut self,
        pid: &Pid<P>,
        f: impl FnOnce(&mut P, &mut Context<P>) -> R + Send + 'static,
    ) -> Future<R> {
        pid.dispatch(f)
    }

    /// Sends an HTTP request to a node, like a client outside the simulation. `path` may have a query. The future is
    /// abandoned if the node is down, or crashes before it answers.
    pub fn request(
        &mut self,
        node: SimNode,
        method: Method,
        path: &str,
        body: impl Into<Bytes>,
    ) -> Future<Response> {
        self.request_with(node, method, path, HeaderMap::new(), body)
    }

    /// Like [`request`](Self::request), with headers.
    pub fn request_with(
        &mut self,
        node: SimNode,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: impl Into<Bytes>,
    ) -> Future<Response> {
        self.world.request(node.0, method, path, headers, body.into())
    }

    /// The network between the nodes.
    pub fn network(&mut self) -> Network<'_> {
        Network::new(&self.world)
    }

    /// Crashes a node. Its processes end without `finalize`, and their pending work is lost.
    pub fn crash(&mut self, node: SimNode) {
        self.world.crash(node.0);
    }

    /// Starts a crashed node again at its old address, without processes.
    pub fn restart(&mut self, node: SimNode) {
        self.world.restart(node.0);
    }

    /// Stops a node as SIGSTOP stops a process: it handles no events and no timer fires. Messages still arrive and
    /// wait, and its clock runs on. Its connections stay open, and it is
    /// [unresponsive](Process::unresponsive) for other nodes after 4 s. New connections to it time out.
    pub fn stop(&mut self, node: SimNode) {
        self.world.stop(node.0);
    }

    /// Continues a stopped node, as SIGCONT does. Everything that waited is handled now, in order. Does nothing to
    /// other nodes.
    pub fn resume(&mut self, node: SimNode) {
        self.world.resume(node.0);
    }

    /// Whether a node is stopped.
    pub fn is_stopped(&self, node: SimNode) -> bool {
        self.world.state.lock().is_stopped(node.0)
    }

    /// Changes a node's clock: its time and its speed. The clock keeps them when the node crashes.
    pub fn clock(&mut self, node: SimNode) -> Clock<'_> {
        Clock::new(&self.world, node)
    }

    /// The time on a node's clock.
    pub fn now_at(&self, node: SimNode) -> Time {
        self.world.clock(node.0)
    }

    /// Sets how long blocking work ([`Context::blocking`]) such as disk access takes on a node. Each time is drawn
    /// from this range, by the world's clock. The default is 50 µs to 2 ms.
    pub fn blocking_takes(&mut self, node: SimNode, range: Range<Duration>) {
        self.world.set_blocking(node.0, range);
    }

    /// Whether a node is running, not crashed.
    pub fn is_up(&self, node: SimNode) -> bool {
        self.world.inner(node.0).is_some()
    }

    /// The virtual time, by the world's clock.
    pub fn now(&self) -> Time {
        self.world.now()
    }

    /// Runs for this much virtual time.
    pub fn run_for(&mut self, span: Duration) {
        let end = self.now() + span;
        while self.world.step(end) {}
    }

    /// Runs until no process has events. Timers that are not due still wait.
    pub fn settle(&mut self) {
        self.run_for(Duration::ZERO);
    }

    /// Runs until `reached` returns true. Calls it before every step.
    pub fn run_until(
        &mut self,
        limit: Duration,
        mut reached: impl FnMut(&mut Simulation) -> bool,
    ) -> Result<(), NotReached> {
        let end = self.now() + limit;
        loop {
            if reached(self) {
                return Ok(());
            }
            if !self.world.step(end) {
                return Err(NotReached { seed: self.seed.0, limit });
            }
        }
    }

    /// The log so far, one line per event.
    pub fn log(&self) -> String {
        self.world.log_text()
    }

    /// A digest of the log. It does not need the log's text.
    pub fn digest(&self) -> u64 {
        self.world.log_digest()
    }

    /// Stops the log, digest included, to save time in long runs.
    pub fn log_nothing(&mut self) {
        self.world.turn_log_off();
    }

    /// Stops keeping the log's text, to save memory in long runs.
    pub fn keep_no_log(&mut self) {
        self.world.keep_no_log();
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the simulation that failed had seed {}", self.seed.0);
        }
        // The world refers to its nodes, and they to the world.
        self.world.break_cycles();
    }
}
