//! `Node`: a handle to a running node, and to its clock.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use super::{NodeBuilder, NodeInner, SpawnError};
use crate::builtin;
use crate::clock::ClockInner;
use crate::event::Event;
use crate::future::{Future, Promise};
use crate::host::runtime::Runtime;
use crate::host::worker;
use crate::http;
use crate::message::Message;
use crate::metrics::Metrics;
use crate::process::Process;
use crate::time::Time;
use crate::upid::{Address, Id, Pid, Upid};

/// A handle to a running node. Dropping the last handle does not end the node; [`shutdown`](Self::shutdown) does.
#[derive(Clone)]
pub struct Node {
    inner: Arc<NodeInner>,
    clock: Arc<ClockInner>,
    runtime: Runtime,
}

impl Node {
    /// Configures a new node.
    pub fn builder() -> NodeBuilder {
        NodeBuilder::default()
    }

    /// A node without a network.
    pub fn local() -> Result<Node, super::StartError> {
        Node::builder().start()
    }

    pub(super) fn new(inner: Arc<NodeInner>, clock: Arc<ClockInner>, runtime: Runtime) -> Node {
        Node { inner, clock, runtime }
    }

    pub(super) fn serve(&self, listener: TcpListener) {
        self.inner.set_serving(http::serve(&self.inner, &self.runtime, listener));
        builtin::start(&self.inner);
    }

    /// The address this node advertises.
    pub fn address(&self) -> Address {
        self.inner.address()
    }

    /// This node's metrics. A metric added here belongs to no process and stays.
    pub fn metrics(&self) -> Metrics {
        Metrics::new(self.inner.metrics().clone(), None)
    }

    /// Asks `guard` from now on who sends each request, and whether it may. Only the first guard of a node counts.
    pub fn set_guard(&self, guard: http::Guard) {
        self.inner.set_guard(guard);
    }

    /// Starts a process.
    pub fn spawn<P: Process>(&self, id: impl Into<Id>, process: P) -> Result<Pid<P>, SpawnError> {
        self.inner.spawn(id.into().checked()?, process)
    }

    /// Starts the processes with the reserved ids `profiler` and `memory-profiler`. The program brings them, because only it
    /// knows its allocator.
    pub fn spawn_profilers(&self, cpu: impl Process, memory: impl Process) -> Result<(), SpawnError> {
        self.inner.spawn("profiler".into(), cpu)?;
        self.inner.spawn("memory-profiler".into(), memory).map(drop)
    }

    /// Starts a process on the worker with this index (modulo the number of workers). Processes on one worker
    /// exchange messages faster.
    pub fn spawn_on<P: Process>(
        &self,
        worker: usize,
        id: impl Into<Id>,
        process: P,
    ) -> Result<Pid<P>, SpawnError> {
        self.inner.spawn_in(worker, id.into().checked()?, process)
    }

    /// Sends a message from outside any process. Its sender is [anonymous](Upid::anonymous).
    pub fn send(&self, to: impl AsRef<Upid>, message: impl Message) {
        self.inner.send(&Upid::anonymous(), to.as_ref(), message);
    }

    /// The process with this id on this node.
    pub fn find(&self, id: &str) -> Option<Upid> {
        self.inner.find(id)
    }

    /// All processes of this node, including the built-in ones.
    pub fn processes(&self) -> Vec<Upid> {
        self.inner.processes()
    }

    /// The wire names of the messages that a process of this node handles, sorted.
    pub fn messages_of(&self, upid: impl AsRef<Upid>) -> Future<Vec<String>> {
        let (promise, future) = Promise::new();
        upid.as_ref().post(Event::Names(promise));
        future
    }

    /// Ends a process before its next event.
    pub fn terminate(&self, upid: impl AsRef<Upid>) {
        self.inner.terminate(upid.as_ref(), true);
    }

    /// Ends a process after the events that are in its queue now.
    pub fn terminate_after_queued(&self, upid: impl AsRef<Upid>) {
        self.inner.terminate(upid.as_ref(), false);
    }

    /// For tests: calls [`Process::exited`] on `to` as if `from` had ended. Links do not change. False if `to` is not
    /// a process of this node.
    pub fn inject_exited(&self, from: impl AsRef<Upid>, to: impl AsRef<Upid>) -> bool {
        self.inner.inject_exited(from.as_ref(), to.as_ref())
    }

    /// Settled when the process has ended.
    pub fn wait(&self, upid: impl AsRef<Upid>) -> Future<()> {
        self.inner.wait(upid.as_ref())
    }

    /// This node's clock.
    pub fn clock(&self) -> ClockHandle {
        ClockHandle { clock: self.clock.clone(), runtime: self.runtime.clone() }
    }

    /// Ends all processes, then the connections.
    pub fn shutdown(&self) -> Future<()> {
        self.clock.stop();
        self.inner.shut_down()
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("address", &self.address()).finish_non_exhaustive()
    }
}

/// Controls a node's clock in tests.
#[derive(Clone)]
pub struct ClockHandle {
    clock: Arc<ClockInner>,
    runtime: Runtime,
}

impl ClockHandle {
    /// The current time.
    pub fn now(&self) -> Time {
        self.clock.now()
    }

    /// Stops the clock. Timers wait for [`advance`](Self::advance).
    pub fn pause(&self) {
        self.clock.pause();
    }

    /// Whether the clock is stopped.
    pub fn is_paused(&self) -> bool {
        self.clock.is_paused()
    }

    /// Moves the time forward and fires the timers that become due, in order.
    pub fn advance(&self, by: Duration) {
        self.clock.advance(by);
    }

    /// Blocks until no process on this node's runtime has an event and no timer is due. Does not wait for
    /// connections, child processes or blocking work. If timers keep the processes busy, pause the clock first.
    ///
    /// # Panics On a thread that runs processes, because it would wait for itself.
    pub fn settle(&self) {
        assert!(
            !worker::is_worker_thread(),
            "`settle` waits for all processes, so a process must not call it"
        );
        let mut before = None;
        loop {
            self.clock.fire();
            let workers = self.runtime.all_workers();
            let idle = workers.iter().all(|worker| worker.is_idle());
            let turns: Vec<u64> = workers.iter().map(|worker| worker.n_turns()).collect();
            // Idle twice without a turn in between: no event was on its way between workers.
            if idle && before.as_ref() == Some(&turns) {
                return;
            }
            before = idle.then_some(turns);
            std::thread::yield_now();
        }
    }

    /// Lets the clock continue from the time it shows.
    pub fn resume(&self) {
        self.clock.resume();
    }
}
