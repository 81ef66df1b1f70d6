//! The handles that a program uses: `Cluster` and `ActorRef`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use libprocess::sim::{SimNode, Simulation};
use libprocess::{Future, GroupSync, Node, NodeRef, Pid, Process, Promise, RestartPolicy, Upid};
use mesos_api::resources::Resources;
use parking_lot::Mutex;
use serde::Serialize;

use crate::emulated::{self, SimulatedAgents};
use crate::error::{ActorError, ConnectError, SpawnError};
use crate::launcher::{Launcher, Placement};
use crate::mesos::{self, ConnectOptions};
use crate::proxy::{FinalResult, Proxy};
use crate::types::ActorTypes;

const MAX_NAME_LENGTH: usize = 100;

/// Places actors on agents. Clones share their state.
///
/// Only the constructors block, so an actor on [the program's node](Self::node) can hold a clone. Actors on agents run until they
/// are stopped or the program exits; dropping the cluster does not stop them.
#[derive(Clone)]
pub struct Cluster {
    node: NodeRef,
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

/// How to run an actor. A string converts to the default options with those resources.
#[derive(Clone, Debug)]
pub struct ActorOptions {
    /// The resources of the actor's container, such as `cpus:0.5;mem:64;gpus:1`. `cpus` is in cores, and `mem` in megabytes.
    pub resources: String,
    /// Applies when the actor exits or its process dies. The loss of an agent does not count against the limit.
    pub restart: RestartPolicy,
    /// How long [`ActorRef::stop`] waits before it kills the actor. In one process, a running handler cannot be killed, so
    /// the actor exits when that handler returns. The default is 10 s.
    pub stop_timeout: Duration,
    /// An instance is replaced if its process has not acknowledged a message for this long, because it is stopped or cut off from the
    /// program. A slow handler does not cause that. The default is 90 s.
    pub unreachable_timeout: Duration,
}

impl<T: AsRef<str>> From<T> for ActorOptions {
    fn from(resources: T) -> ActorOptions {
        let resources = resources.as_ref().to_owned();
        ActorOptions {
            resources,
            restart: RestartPolicy::default(),
            stop_timeout: Duration::from_secs(10),
            unreachable_timeout: Duration::from_secs(90),
        }
    }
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
    /// # Errors
    ///
    /// [`ConnectError::NoMaster`] if no master has answered within the options' timeout, [`ConnectError::Refused`] if the master
    /// rejects the account or the role, and other variants if this machine cannot be set up.
    pub fn connect(types: ActorTypes, options: ConnectOptions) -> Result<Cluster, ConnectError> {
        // An executor that got this far would otherwise launch executors of its own.
        let types = types.run_if_executor();
        let (node, launcher) = mesos::connect(options)?;
        Cluster::new(node.reference(), types, Arc::new(launcher))
    }

    /// Runs all actors in this process, without resource limits. Their state and the messages to them are still encoded.
    ///
    /// # Errors
    ///
    /// Fails if the threads of libprocess cannot be started.
    pub fn in_process(types: ActorTypes) -> Result<Cluster, ConnectError> {
        let (types, node) = (types.run_if_executor(), Node::local()?.reference());
        let agents = emulated::start(&node, types.clone())?;
        agents.add_node(node.clone(), None)?;
        Cluster::new(node, types, Arc::new(agents))
    }

    /// Runs the program on the simulated node `node`, and its actors on the nodes that are added to the returned agents.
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
        Ok((Cluster::new(node, types, Arc::new(agents.clone()))?, agents))
    }

    fn new(node: NodeRef, types: ActorTypes, launcher: Arc<dyn Launcher>) -> Result<Cluster, ConnectError> {
        node.spawn(GroupSync::ID, GroupSync::hub())?;
        Ok(Cluster { node, types, launcher, phase: Arc::new(Mutex::new(Phase::Running(Vec::new()))) })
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
    /// Fails if the type is not registered, the name is invalid or in use, the resources are invalid, or the actor cannot be
    /// encoded. Later failures are reported to pending `ask`s, and by [`ActorRef::exited`].
    pub fn spawn<P: Process + Serialize>(
        &self,
        name: &str,
        actor: P,
        options: impl Into<ActorOptions>,
    ) -> Result<ActorRef, SpawnError> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if !(1..=MAX_NAME_LENGTH).contains(&name.len()) || !name.chars().all(is_allowed) {
            return Err(SpawnError::Name(name.to_owned()));
        }
        let options = options.into();
        let resources = Resources::parse(&options.resources, "*")?;
        if resources.cpus().is_zero() || resources.mem().is_zero() {
            return Err(SpawnError::MissingResources(options.resources));
        }
        let (start, result) = (self.types.encode(name, &actor)?, Arc::<FinalResult>::default());
        let proxy = Proxy::new(self.launcher.clone(), start, resources, &options, result.clone());

        let Phase::Running(actors) = &mut *self.phase.lock() else {
            return Err(libprocess::SpawnError::ShuttingDown.into());
        };
        let actor = ActorRef { proxy: self.node.spawn(name, proxy)?, result };
        let mut has_failure = false;
        actors.retain(|actor| match actor.result.get() {
            Some(result) => result.is_err() && !std::mem::replace(&mut has_failure, true),
            None => true,
        });
        actors.push(actor.clone());
        Ok(actor)
    }

    /// [Stops](ActorRef::stop) all running actors, and then removes the framework. If no master leads, the framework is removed
    /// after its failover timeout. Every call gets the same result.
    ///
    /// The result is an error if an actor does not stop cleanly, or if any actor had failed for good before.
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
                self.stop_all(&actors);
            }
        }
        future
    }

    fn stop_all(&self, actors: &[ActorRef]) {
        let (launcher, phase) = (self.launcher.clone(), self.phase.clone());
        let stopped = Future::all(actors.iter().map(ActorRef::stop));
        let released = stopped.map(move |results| launcher.shutdown().outcome().map(|_| results)).flatten();
        released.settled(move |results| {
            let result = results.map_or(Err(ActorError::Stopped), |results| results.into_iter().collect());
            let before = std::mem::replace(&mut *phase.lock(), Phase::ShutDown(result.clone()));
            if let Phase::ShuttingDown(waiting) = before {
                waiting.into_iter().for_each(|promise| promise.set(result.clone()));
            }
        });
    }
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

    /// Terminates the actor after it has handled the messages that were queued before. An actor that is still waiting to start, and has no
    /// messages, never starts. Resolves like [`exited`](Self::exited).
    ///
    /// `Ok` means that the last instance has exited normally. It is not a receipt: earlier instances may have lost messages, and so may
    /// an actor that terminates itself. Use `ask` to know that a message was handled.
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
