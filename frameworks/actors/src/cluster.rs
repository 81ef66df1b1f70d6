//! The handles that a program uses: `Cluster` and `ActorRef`.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use libprocess::sim::{SimNode, Simulation};
use libprocess::state::StateStore;
use libprocess::{
    Address, Future, FutureError, GroupSync, Node, NodeRef, Pid, Process, Promise, StartError, StopError,
    Upid,
};
use parking_lot::Mutex;
use serde::Serialize;

use crate::emulated::{self, LOOPBACK, SimulatedAgents};
use crate::error::{ActorError, ConnectError, SpawnError};
use crate::finder::Finder;
use crate::key::SharedKey;
use crate::launcher::{Launcher, Placement};
use crate::mesos::{self, ConnectOptions};
use crate::proxy::{FinalResult, Proxy};
use crate::spec::{ActorOptions, TaskSpec};
use crate::types::ActorTypes;

const MAX_NAME_LENGTH: usize = 100;
const LOCAL_STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Places actors on agents. Clones share their state.
///
/// Only the constructors block, so an actor on [the program's node](Self::node) can hold a clone. Actors on agents run until they
/// are stopped or the program exits; dropping the cluster does not stop them.
#[derive(Clone)]
pub struct Cluster {
    node: NodeRef,
    /// `None` in a simulation.
    real_node: Option<Node>,
    store: Arc<dyn StateStore>,
    types: ActorTypes,
    launcher: Arc<dyn Launcher>,
    phase: Arc<Mutex<Phase>>,
}

enum Phase {
    /// Holds the running actors, and one that has failed for good.
    Running(Vec<ActorRef>),
    /// Holds the callers that wait for the result.
    ShuttingDown(Vec<Promise<Result<(), ActorError>>>),
    ShutDown(Result<(), ActorError>),
}

impl Cluster {
    /// [Connects](Self::connect) to the masters in `MESOS_MASTER`. Without that variable,
    /// runs all actors [in this process](Self::in_process).
    ///
    /// # Errors
    ///
    /// Fails if a variable is invalid, and in the same cases as `connect`.
    pub fn from_env(types: ActorTypes) -> Result<Cluster, ConnectError> {
        let types = types.run_if_executor();
        let Some(masters) = std::env::var_os("MESOS_MASTER") else { return Cluster::in_process(types) };
        Cluster::connect(types, ConnectOptions::new(&masters.to_string_lossy())?)
    }

    /// Registers this program as a framework. Each actor then runs as a task, in a process of its own.
    ///
    /// If another copy of the program begins to use the saved state, all actors of this copy end with [`ActorError::Replaced`].
    ///
    /// # Errors
    ///
    /// [`ConnectError::NoMaster`] if no master has answered within the options' timeout, [`ConnectError::Refused`] if the master
    /// rejects the account or the role, and other variants if this machine cannot be set up.
    pub fn connect(types: ActorTypes, options: ConnectOptions) -> Result<Cluster, ConnectError> {
        // An executor that got this far would otherwise launch executors of its own.
        let types = types.run_if_executor();
        let (node, launcher, replaced) = mesos::connect(options, &types)?;
        let cluster = Cluster::new(node.reference(), Some(node), types, Arc::new(launcher))?;
        let this_copy = cluster.clone();
        replaced.on_complete(move |replaced| {
            if replaced.is_ok() {
                this_copy.abort(ActorError::Replaced);
            }
        });
        Ok(cluster)
    }

    /// Runs all actors in this process, without containers. As on a cluster, each actor has its own node, and messages travel over
    /// TLS. [Saved state](libprocess::state) is kept in `./PROGRAM.state`, where `PROGRAM` is the name of the executable.
    ///
    /// # Errors
    ///
    /// Fails if the threads of libprocess cannot be started, or no port on the loopback interface can be bound.
    pub fn in_process(types: ActorTypes) -> Result<Cluster, ConnectError> {
        Cluster::in_process_with_state(types, format!("{}.state", mesos::program_name()))
    }

    /// Like [`in_process`](Self::in_process), with the saved state in `directory`, which is created and locked on first use.
    /// The actors of a second copy of the program fail to load their state.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as `in_process`.
    pub fn in_process_with_state(
        types: ActorTypes,
        directory: impl Into<PathBuf>,
    ) -> Result<Cluster, ConnectError> {
        let (types, key) = (types.run_if_executor(), SharedKey::generate().map_err(ConnectError::Key)?);
        // Each actor takes a few sockets.
        libprocess::open_files::raise_limit();
        let directory = directory.into();
        let node = key.node().listen(LOOPBACK).state_dir(&directory).start()?;
        crate::directory::lock_on_first_use(&node.reference(), directory)?;
        let agents = emulated::start(&node.reference(), types.clone())?;
        agents.add_this_process(key);
        Cluster::new(node.reference(), Some(node), types, Arc::new(agents))
    }

    /// Runs the program on the simulated node `node`, and its actors on the machines that are added to the returned agents.
    /// The disk of `node` stands in for the masters' store.
    ///
    /// # Errors
    ///
    /// Fails if the node is down, or already has a cluster or a [`GroupSync`].
    pub fn simulated(
        types: ActorTypes,
        sim: &Simulation,
        node: SimNode,
    ) -> Result<(Cluster, SimulatedAgents), ConnectError> {
        let node = sim.reference(node).ok_or(libprocess::SpawnError::ShuttingDown)?;
        let agents = emulated::start(&node, types.clone())?;
        Ok((Cluster::new(node, None, types, Arc::new(agents.clone()))?, agents))
    }

    fn new(
        node: NodeRef,
        real_node: Option<Node>,
        types: ActorTypes,
        launcher: Arc<dyn Launcher>,
    ) -> Result<Cluster, ConnectError> {
        node.spawn(Finder::ID, Finder::of_run(node.address()))?;
        node.spawn(GroupSync::ID, GroupSync::hub())?;
        // Each constructor gives its node a store.
        let store = node.state_store().ok_or(libprocess::SpawnError::ShuttingDown)?;
        let phase = Arc::new(Mutex::new(Phase::Running(Vec::new())));
        Ok(Cluster { node, real_node, store, types, launcher, phase })
    }

    /// Serves the HTTP routes of the program's local and placed actors on `host:port`, as `/NAME/ROUTE`, and returns the bound
    /// address. The port has no TLS or authentication. It accepts no messages, and has no built-in endpoint but `/health`.
    ///
    /// A simulation opens no port. Send requests to the program's node with `Simulation::request`.
    ///
    /// # Errors
    ///
    /// Fails if the address cannot be resolved or bound.
    pub fn serve_http(&self, address: &str) -> Result<Address, StartError> {
        self.real_node.as_ref().map_or(Ok(self.node.address()), |node| node.serve_routes(address))
    }

    /// Returns the program's node. Use it to `send` to and `ask` the actors, and to spawn local actors that talk to them.
    pub fn node(&self) -> &NodeRef {
        &self.node
    }

    /// Returns the PID that the actor `name` has, or will have once it is spawned.
    pub fn pid(&self, name: &str) -> Upid {
        Upid::new(name, self.node.address())
    }

    /// Runs `actor` on an agent that has the resources in `options`, and returns at once.
    ///
    /// The actor waits for as long as no agent has room. Meanwhile, and during a restart, up to 256 MiB of messages are buffered.
    /// Every instance starts as a copy of `actor`.
    ///
    /// # Errors
    ///
    /// Fails if the type is not registered, the name is invalid or in use, the options are invalid, or the actor cannot be
    /// encoded. Later failures are reported to pending `ask`s, and by [`ActorRef::exited`].
    pub fn spawn<P: Process + Serialize>(
        &self,
        name: &str,
        actor: P,
        options: impl Into<ActorOptions>,
    ) -> Result<ActorRef, SpawnError> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if !(1..=MAX_NAME_LENGTH).contains(&name.len())
            || !name.chars().all(is_allowed)
            || name.starts_with('.')
        {
            return Err(SpawnError::Name(name.to_owned()));
        }
        let options = options.into();
        let spec = TaskSpec::new(&options)?;
        self.launcher.check(&spec)?;
        let (start, result) = (self.types.encode(name, &actor, &options)?, Arc::<FinalResult>::default());
        let proxy =
            Proxy::new(self.launcher.clone(), self.store.clone(), start, spec, &options, result.clone());

        let Phase::Running(actors) = &mut *self.phase.lock() else {
            return Err(libprocess::SpawnError::ShuttingDown.into());
        };
        let actor =
            ActorRef { proxy: self.node.spawn(name, proxy)?, result, stop_timeout: options.stop_timeout };
        let mut has_failure = false;
        actors.retain(|actor| match actor.result.get() {
            Some(result) => result.is_err() && !std::mem::replace(&mut has_failure, true),
            None => true,
        });
        actors.push(actor.clone());
        Ok(actor)
    }

    /// [Lets open HTTP requests finish](Node::drain_http), [stops](ActorRef::stop) the placed
    /// and the local actors one by one, the newest first, and then removes the framework.
    /// If no master leads, the framework is removed after its failover timeout. Every call gets the same result.
    ///
    /// An actor refuses messages once its stop has begun, so spawn a receiver before its senders. Requests get the longest
    /// `stop_timeout` of any actor, and at least 10 s. A local actor gets 10 s, and must
    /// not wait for this future, because its own stop would wait for that.
    ///
    /// The result is an error if a request or an actor does not finish cleanly, if a message other than an `ask` finds its receiver already stopped, or if any actor had failed for good before.
    /// `Ok` does not prove that every message between actors has arrived: an overflow or a crash loses messages at any time.
    pub fn shutdown(&self) -> Future<Result<(), ActorError>> {
        let (promise, future) = Promise::new();
        let mut phase = self.phase.lock();
        match &mut *phase {
            Phase::ShutDown(result) => promise.set(result.clone()),
            Phase::ShuttingDown(waiting) => waiting.push(promise),
            Phase::Running(actors) => {
                let actors = std::mem::take(actors);
                *phase = Phase::ShuttingDown(vec![promise]);
                drop(phase);
                self.stop_all(actors);
            }
        }
        future
    }

    /// [Shuts down](Self::shutdown) when the program gets SIGTERM or SIGINT, or when an actor that has been spawned so far fails for
    /// good. From now on, these signals no longer end the program. A simulation gets no signals.
    pub fn shutdown_on_signal(&self) -> Future<Result<(), ActorError>> {
        let mut causes = Vec::from_iter(self.real_node.as_ref().map(Node::termination_signal));
        if let Phase::Running(actors) = &*self.phase.lock() {
            let on_failure = |exit: Result<(), ActorError>| match exit {
                Ok(()) => Future::failed(FutureError::Abandoned),
                Err(_) => Future::ready(()),
            };
            causes.extend(actors.iter().map(|actor| actor.exited().map(on_failure).flatten()));
        }
        let cluster = self.clone();
        Future::select(causes).outcome().map(move |_| cluster.shutdown()).flatten()
    }

    /// Ends the placed and the local actors at once, and closes the program's ports.
    fn abort(&self, error: ActorError) {
        tracing::error!("ending all actors: {error}");
        let mut phase = self.phase.lock();
        let Phase::Running(actors) = &*phase else {
            drop(phase);
            // The shutdown that is under way reports what it could not stop.
            return self.node.shutdown().on_complete(drop);
        };
        for actor in actors {
            _ = actor.result.set(Err(error.clone()));
        }
        *phase = Phase::ShuttingDown(Vec::new());
        drop(phase);
        self.finish_after(self.node.shutdown().outcome().map(|_| Err(error)));
    }

    fn stop_all(&self, actors: Vec<ActorRef>) {
        let node = self.node.clone();
        // The library's own processes are older than the hub, and are needed until the end.
        let spawned = node.roots().into_iter().rev().take_while(|upid| upid.id() != GroupSync::ID);
        let n_dropped_before = node.n_dropped_messages();
        let timeout = actors.iter().map(|actor| actor.stop_timeout).fold(LOCAL_STOP_TIMEOUT, Duration::max);
        let served = self.real_node.as_ref().map(|node| node.drain_http(timeout));
        let mut stopped =
            served.unwrap_or(Future::ready(())).outcome().map(|it| it.map_err(ActorError::Node));
        for upid in spawned {
            let (placed, node) = (actors.iter().rfind(|actor| *actor.upid() == upid).cloned(), node.clone());
            stopped = after(stopped, move || match placed {
                Some(actor) => actor.stop(),
                None => stop_local(&node, &upid),
            });
        }
        // An actor may have failed before the shutdown.
        for actor in actors {
            stopped = after(stopped, move || actor.stop());
        }
        // Every message to a stable name or to a local actor passes this node, ahead of the news of its sender's exit.
        let stopped = after(stopped, move || {
            let dropped = match node.n_dropped_messages() - n_dropped_before {
                0 => Ok(()),
                n => Err(ActorError::MessagesDropped(n)),
            };
            let closed = node.shutdown_gracefully(LOCAL_STOP_TIMEOUT).outcome();
            closed.map(|closed| dropped.and(closed.map_err(ActorError::Node)))
        });
        self.finish_after(stopped);
    }

    /// Removes the framework, and answers the callers of [`shutdown`](Self::shutdown).
    fn finish_after(&self, stopped: Stopped) {
        let (launcher, phase) = (self.launcher.clone(), self.phase.clone());
        after(stopped, move || launcher.shutdown().outcome().map(|_| Ok(()))).on_complete(move |result| {
            let result = result.unwrap_or(Err(ActorError::Stopped));
            let before = std::mem::replace(&mut *phase.lock(), Phase::ShutDown(result.clone()));
            if let Phase::ShuttingDown(waiting) = before {
                waiting.into_iter().for_each(|promise| promise.set(result.clone()));
            }
        });
    }
}

type Stopped = Future<Result<(), ActorError>>;

/// Runs `next` after `earlier`, and keeps the first error.
fn after(earlier: Stopped, next: impl FnOnce() -> Stopped + Send + 'static) -> Stopped {
    earlier.map(|earlier| next().map(|result| earlier.and(result))).flatten()
}

fn stop_local(node: &NodeRef, upid: &Upid) -> Stopped {
    let actor = upid.id().to_owned();
    node.stop(upid, LOCAL_STOP_TIMEOUT).outcome().map(|stopped| match stopped {
        Ok(()) | Err(FutureError::Stop(StopError::NotRunning)) => Ok(()),
        Err(FutureError::Stop(error)) => Err(ActorError::StopFailed { actor, error }),
        Err(error) => Err(ActorError::Node(error)),
    })
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("address", &self.node.address()).finish_non_exhaustive()
    }
}

/// An actor on the cluster. Send to it, `ask` it and link to it like a [`Upid`].
///
/// When an instance fails, its queued messages are lost, pending `ask`s fail and links fire, as for a supervised local actor.
#[derive(Clone, Debug)]
pub struct ActorRef {
    proxy: Pid<Proxy>,
    result: Arc<FinalResult>,
    stop_timeout: Duration,
}

impl ActorRef {
    /// Returns the actor's stable PID, which can be part of a message or of another actor's state.
    pub fn upid(&self) -> &Upid {
        self.proxy.upid()
    }

    /// Resolves when an instance has been spawned, or with the reason why none will be. Its `initialize` may still be running.
    pub fn ready(&self) -> Future<Result<Placement, ActorError>> {
        let result = self.result.clone();
        let error = move |_| result.get().cloned().and_then(Result::err).unwrap_or(ActorError::Stopped);
        self.proxy.dispatch(Proxy::ready).flatten().outcome().map(|ready| ready.map_err(error))
    }

    /// Resolves when the actor has exited and will not be restarted. Its name is then free. `Ok` stands for a normal exit.
    pub fn exited(&self) -> Future<Result<(), ActorError>> {
        let result = self.result.clone();
        self.proxy.exited().map(move |()| result.get().cloned().unwrap_or(Err(ActorError::Stopped)))
    }

    /// [Stops](libprocess::Context::stop) the actor after its queued messages and their work. An actor that is still waiting to start, and has no
    /// messages, never starts. If it is waiting because it has failed, the stop reports that failure. Resolves like [`exited`](Self::exited), at most 3 s after
    /// the actor's `stop_timeout`.
    ///
    /// `Ok` means that the last instance has finished them, or had terminated itself. Earlier instances may have lost messages, so use
    /// `ask` to know that a message was handled.
    pub fn stop(&self) -> Future<Result<(), ActorError>> {
        self.proxy.call(Proxy::stop);
        self.exited()
    }
}

impl AsRef<Upid> for ActorRef {
    fn as_ref(&self) -> &Upid {
        self.upid()
    }
}
