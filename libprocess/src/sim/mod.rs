//! Deterministic simulation: runs many nodes on one thread, in virtual time, from a seed.
//!
//! Nothing runs concurrently. In each step, a seeded RNG picks one runnable process, which handles one event.
//! If no process is runnable, the clock jumps to the next timer. The network can delay, drop and duplicate
//! messages, and links can be cut or flap. Nodes can crash or stop, and can have clock skew and slow disks.
//! Every event is logged, and the same seed produces the same log, byte for byte.
//!
//! A panic in a process, in its blocking work or in a callback fails the run. [`check`] runs a scenario with many
//! seeds, and reduces a failure to the faults that cause it.

mod arena;
mod check;
mod connections;
mod diagram;
mod disk;
mod faults;
mod flapping;
mod log;
mod machine;
mod network;
#[cfg(feature = "http")]
mod requests;
mod tasks;
mod transport;
mod world;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub use check::{Failure, check, try_check};
pub use faults::Fault;
pub use machine::{Clock, SimMachine};
pub use network::Network;
use rand::RngExt as _;
use world::World;

use crate::actor::addr::Recipient;
use crate::actor::context::Context;
use crate::actor::node::SpawnError;
use crate::actor::process::Process;
use crate::actor::upid::{Id, Pid, Upid};
use crate::base::entropy::os_rng;
use crate::base::panic::take_caught;
use crate::base::time::Time;
use crate::extensions::supervision::{RestartPolicy, Supervised};
use crate::future::{Future, FutureError};
#[cfg(feature = "http")]
use crate::http::{HeaderMap, Method, Response};
use crate::message::{Ask, Message};
use crate::net::Address;
use crate::os::subprocess::Subprocess;

/// The seed that determines all randomness in a simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seed(pub u64);

impl Seed {
    /// Reads the seed from `LIBPROCESS_SEED` to replay a run, or picks a random one. Prints the seed to
    /// stderr.
    ///
    /// # Panics
    ///
    /// Panics if the variable is not a number.
    #[allow(clippy::disallowed_methods)]
    pub fn from_env() -> Seed {
        let seed = Seed::given().unwrap_or_else(|| Seed(os_rng().random()));
        eprintln!("simulation seed: {} (replay with LIBPROCESS_SEED={})", seed.0, seed.0);
        seed
    }

    fn given() -> Option<Seed> {
        let text = std::env::var("LIBPROCESS_SEED").ok().filter(|text| !text.is_empty())?;
        Some(Seed(
            text.parse().unwrap_or_else(|_| panic!("LIBPROCESS_SEED is `{text}`; it must be a number")),
        ))
    }
}

/// A node of a simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SimNode(usize);

/// The condition of [`Simulation::run_until`] did not become true in time.
#[derive(Debug, thiserror::Error)]
#[error("the simulation with seed {seed} did not reach its condition within {limit:?} of virtual time")]
pub struct ConditionTimeout {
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
    expects_panics: bool,
}

impl Simulation {
    /// Creates a simulation with no nodes. Virtual time starts at the same instant in every run.
    ///
    /// # Panics
    ///
    /// Panics inside a tokio runtime, whose real timers and threads the simulated tasks would use.
    pub fn new(seed: Seed) -> Simulation {
        assert!(
            tokio::runtime::Handle::try_current().is_err(),
            "a simulation cannot replay inside a tokio runtime; use `#[test]` instead of `#[tokio::test]`"
        );
        take_caught();
        Simulation { world: World::new(seed.0), seed, expects_panics: false }
    }

    /// Lets the run continue after a panic in a process, as a real node does. Use it to test supervision. By default,
    /// the method that runs the simulation panics too.
    pub fn expect_panics(&mut self) {
        self.expects_panics = true;
    }

    /// Sets the function that stands in for the programs of [`Context::subprocess`]. It takes as long as
    /// [blocking work](Self::blocking_takes).
    pub fn set_subprocesses(
        &mut self,
        run: impl Fn(&Subprocess) -> std::io::Result<std::process::Output> + Send + Sync + 'static,
    ) {
        self.world.state.lock().subprocesses = Some(Arc::new(run));
    }

    fn step(&mut self, end: Time) -> bool {
        let has_stepped = self.world.step(end);
        match take_caught() {
            // tokio has no other way to report that it was used without a runtime.
            Some(panic) if panic.0.contains("Tokio 1.x") => panic!(
                "a simulation cannot replay tokio's timers (`sleep`, `timeout`, `interval`), sockets, files or `spawn`. Use \
                 `ctx.sleep`, `ctx.after` and `ctx.spawn_task`, and replace calls to the outside. tokio said: {panic}"
            ),
            Some(panic) if !self.expects_panics => panic!(
                "a simulated process panicked: {panic}\nIf that is intended, call `Simulation::expect_panics`."
            ),
            _ => {}
        }
        has_stepped
    }

    /// The seed of this run.
    pub fn seed(&self) -> Seed {
        self.seed
    }

    /// Adds a running node.
    ///
    /// # Panics
    ///
    /// Panics if another node has this address.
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

    /// Returns a reference for code that also runs on real nodes, or `None` if the node is down. Do not use the reference
    /// after the node has crashed.
    pub fn reference(&self, node: SimNode) -> Option<crate::NodeRef> {
        self.world.inner(node.0).map(crate::NodeRef)
    }

    /// Returns a handle that starts more nodes on the machine of `node`, also from within a simulated process.
    pub fn machine(&self, node: SimNode) -> SimMachine {
        SimMachine { world: Arc::downgrade(&self.world), host: node.0 }
    }

    /// Spawns a process on a node.
    ///
    /// # Errors
    ///
    /// Fails if the ID is invalid, reserved or in use, or with `ShuttingDown` if the node has crashed.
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

    /// Like [`Node::supervise`](crate::Node::supervise).
    ///
    /// # Errors
    ///
    /// Fails in the same cases as [`spawn`](Self::spawn).
    pub fn supervise<P: Process>(
        &mut self,
        node: SimNode,
        id: impl Into<Id>,
        policy: RestartPolicy,
        create: impl FnMut() -> P + Send + 'static,
    ) -> Result<Supervised, SpawnError> {
        self.world.inner(node.0).ok_or(SpawnError::ShuttingDown)?.supervise(
            None,
            None,
            id.into(),
            policy,
            create,
        )
    }

    /// Sends a request from `node`, and runs the simulation until its reply arrives.
    ///
    /// # Errors
    ///
    /// Fails like [`Context::ask`], or with `Abandoned` if `node` is down.
    pub fn ask<M: Ask>(
        &mut self,
        node: SimNode,
        to: impl Recipient<M>,
        request: M,
        timeout: Duration,
    ) -> Result<M::Reply, FutureError> {
        let reply =
            self.world.inner(node.0).ok_or(FutureError::Abandoned)?.ask("", to.recipient(), request, timeout);
        self.wait(reply, timeout)
    }

    /// Runs the simulation until `future` is complete.
    ///
    /// # Errors
    ///
    /// `TimedOut` if `limit` of virtual time passes first, or the future's own error.
    pub fn wait<T: Send + 'static>(&mut self, future: Future<T>, limit: Duration) -> Result<T, FutureError> {
        let state = future.discarder();
        self.run_until(limit, |_| !state.is_pending()).map_err(|_| FutureError::TimedOut(limit))?;
        future.wait(Duration::ZERO)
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
    pub fn send<M: Message>(&mut self, node: SimNode, to: impl Recipient<M>, message: M) {
        if let Some(inner) = self.world.inner(node.0) {
            inner.send(&Upid::anonymous(), to.recipient(), message);
        }
    }

    /// Terminates a process before its next event.
    pub fn terminate(&mut self, upid: impl AsRef<Upid>) {
        let upid = upid.as_ref();
        if let Some(inner) = self.world.node_at(upid.address()).and_then(|node| self.world.inner(node)) {
            inner.terminate(upid);
        }
    }

    /// Calls [`Process::exited`] on `to` as if `from` had exited. Links are unaffected. Returns false if `to`
    /// does not exist.
    pub fn inject_exited(&mut self, from: impl AsRef<Upid>, to: impl AsRef<Upid>) -> bool {
        let (from, to) = (from.as_ref(), to.as_ref());
        let node = self.world.node_at(to.address()).and_then(|node| self.world.inner(node));
        node.is_some_and(|node| node.inject_exited(from, to))
    }

    /// Runs `f` directly on a process's state, without an event. Returns `None` if the process has exited.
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
    #[cfg(feature = "http")]
    pub fn request(
        &mut self,
        node: SimNode,
        method: Method,
        path: &str,
        body: impl Into<bytes::Bytes>,
    ) -> Future<Response> {
        self.request_with(node, method, path, HeaderMap::new(), body)
    }

    /// Like [`request`](Self::request), with headers.
    #[cfg(feature = "http")]
    pub fn request_with(
        &mut self,
        node: SimNode,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: impl Into<bytes::Bytes>,
    ) -> Future<Response> {
        self.world.request(node.0, method, path, headers, body.into())
    }

    /// Returns a handle for injecting network faults.
    pub fn network(&mut self) -> Network<'_> {
        Network::new(&self.world)
    }

    /// Crashes a node. Its processes are dropped without `finalize`, and their pending work is lost. Its disk keeps their
    /// [state](crate::state), and the file that was being written is torn.
    pub fn crash(&mut self, node: SimNode) {
        if self.injects("crash", node) {
            self.world.crash(node.0);
        }
    }

    fn injects(&self, action: &str, node: SimNode) -> bool {
        let address = self.address(node);
        self.world.state.lock().injects(true, format_args!("{action} {address}"))
    }

    /// Restarts a crashed node at the same address, with no processes.
    pub fn restart(&mut self, node: SimNode) {
        self.world.restart(node.0);
    }

    /// Pauses a node, like `SIGSTOP`: it handles no events and fires no timers.
    ///
    /// Incoming messages are queued, and its clock keeps running. Its connections stay open, and other nodes
    /// see it as [unresponsive](Process::unresponsive) after 4 s. New connections to it time out.
    pub fn stop(&mut self, node: SimNode) {
        if self.injects("stop", node) {
            self.world.stop(node.0);
        }
    }

    /// Resumes a stopped node, like `SIGCONT`, and handles the deferred timers and messages in order. Does
    /// nothing if the node is not stopped.
    pub fn resume(&mut self, node: SimNode) {
        self.world.resume(node.0);
    }

    /// Whether a node is stopped.
    pub fn is_stopped(&self, node: SimNode) -> bool {
        self.world.state.lock().is_stopped(node.0)
    }

    /// Returns a handle for changing the offset and rate of a node's clock. The changes survive crashes.
    pub fn clock(&mut self, node: SimNode) -> Clock<'_> {
        Clock::new(&self.world, node)
    }

    /// The time on a node's clock.
    pub fn now_at(&self, node: SimNode) -> Time {
        self.world.clock(node.0)
    }

    /// The time on a node's [wall clock](crate::Context::wall_time).
    pub fn wall_time_at(&self, node: SimNode) -> Time {
        self.world.wall_time(node.0)
    }

    /// Sets the latency of blocking work ([`Context::blocking`]), such as disk I/O, on a node. Each latency
    /// is sampled from `range`, in world time. The default is 50 µs to 2 ms.
    ///
    /// # Panics
    ///
    /// Panics if `range` is empty.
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

    /// Runs the simulation for `span` of virtual time.
    pub fn run_for(&mut self, span: Duration) {
        let end = self.now() + span;
        while self.step(end) {}
    }

    /// Runs until no process has pending events, without advancing time.
    pub fn settle(&mut self) {
        self.run_for(Duration::ZERO);
    }

    /// Runs until `reached` returns true, checking it before every step.
    ///
    /// # Errors
    ///
    /// Fails if `limit` of virtual time passes first.
    pub fn run_until(
        &mut self,
        limit: Duration,
        mut reached: impl FnMut(&mut Simulation) -> bool,
    ) -> Result<(), ConditionTimeout> {
        let end = self.now() + limit;
        loop {
            if reached(self) {
                return Ok(());
            }
            if !self.step(end) {
                return Err(ConditionTimeout { seed: self.seed.0, limit });
            }
        }
    }

    /// The log so far, one line per event.
    pub fn log(&self) -> String {
        self.world.log_text()
    }

    /// Draws the last 200 messages, losses, exits and faults as a
    /// [Mermaid sequence diagram](https://mermaid.js.org/syntax/sequenceDiagram.html), which GitHub and most editors
    /// render. Steps are recorded only while the log's text is kept.
    pub fn sequence_diagram(&self) -> String {
        self.world.state.lock().log.diagram.to_mermaid()
    }

    /// Returns a digest of the log. Works even if the log's text is not kept.
    pub fn digest(&self) -> u64 {
        self.world.log_digest()
    }

    /// Disables the log and its digest, to speed up long runs.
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
