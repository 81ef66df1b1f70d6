//! The handle for starting and stopping an executor driver.

use std::time::Duration;

use libprocess::{Future, Node, Pid, Runtime, SpawnError, StartError, Upid};

use super::process::ExecutorProcess;
use super::{EnvironmentError, Executor, ExecutorCalls, ExecutorEnvironment};
use crate::Outcome;
use crate::command::delete_shipped_copy;
use crate::outcome::{OutcomeReceiver, actor_terminated};

/// A handle to a running executor driver. Dropping it does not stop the driver; see [`stop`](Self::stop).
pub struct ExecutorDriver<E: Executor> {
    node: Node,
    pid: Pid<ExecutorProcess<E>>,
    ending: OutcomeReceiver,
}

/// An error starting an executor.
#[derive(Debug, thiserror::Error)]
pub enum ExecutorError {
    /// See [`EnvironmentError`].
    #[error(transparent)]
    Environment(#[from] EnvironmentError),
    /// See [`StartError`].
    #[error("could not start a node that the agent can reach")]
    Node(#[from] StartError),
    /// See [`SpawnError`].
    #[error(transparent)]
    Spawn(#[from] SpawnError),
}

impl<E: Executor> ExecutorDriver<E> {
    /// Runs `executor` until the agent shuts it down. Call this only in a process that an agent launched as
    /// an executor.
    ///
    /// # Errors
    ///
    /// Fails if the executor environment is missing or invalid, or the node or driver cannot start.
    pub fn run(executor: E) -> Result<Outcome, ExecutorError> {
        let environment = ExecutorEnvironment::from_env()?;
        let node = environment.start_node()?;
        let outcome = ExecutorDriver::start(&node, executor, environment)?.join();
        delete_shipped_copy();
        // Flush the last messages to the agent.
        let _ = node.shutdown().wait(Duration::from_secs(1));
        Ok(outcome)
    }

    /// Like [`run`](Self::run), but starts no worker threads, which saves memory and startup time.
    ///
    /// Returns as soon as the driver stops, without flushing messages. Wait for [`Executor::update_acknowledged`] before
    /// calling [`ExecutorCalls::stop`].
    ///
    /// # Errors
    /// [`ExecutorError::Node`] if the address cannot be bound, [`ExecutorError::Spawn`] if the actor cannot start.
    pub fn run_on_this_thread(
        executor: E,
        environment: ExecutorEnvironment,
    ) -> Result<Outcome, ExecutorError> {
        let builder = environment.node_builder()?;
        let outcome = Runtime::on_this_thread(|runtime| {
            let node = builder.runtime(runtime).start()?;
            let (process, outcome) = ExecutorProcess::new(executor, environment);
            node.spawn(libprocess::Id::prefix("executor"), process)?;
            Ok::<_, ExecutorError>(outcome)
        })?;
        delete_shipped_copy();
        Ok(outcome.unwrap_or_else(|_| actor_terminated()))
    }

    /// Starts an executor on `node`, which the agent must be able to reach.
    ///
    /// # Errors
    ///
    /// Returns `SpawnError` if the node cannot spawn the driver.
    pub fn start(
        node: &Node,
        executor: E,
        environment: ExecutorEnvironment,
    ) -> Result<ExecutorDriver<E>, SpawnError> {
        let (process, outcome) = ExecutorProcess::new(executor, environment);
        let pid = node.spawn(libprocess::Id::prefix("executor"), process)?;
        Ok(ExecutorDriver { node: node.clone(), pid, ending: OutcomeReceiver::of(outcome) })
    }

    /// Returns the driver's libprocess address.
    pub fn upid(&self) -> &Upid {
        self.pid.upid()
    }

    /// Runs `f` on the driver's actor. Use this to make calls from outside a callback.
    pub fn with<R: Send + 'static>(
        &self,
        f: impl FnOnce(&mut E, &mut ExecutorCalls<'_, E>) -> R + Send + 'static,
    ) -> Future<R> {
        self.pid.dispatch(|process, ctx| process.with(ctx, f))
    }

    /// Stops the driver.
    pub fn stop(&self) {
        self.pid.call(|process, ctx| process.stop(ctx));
    }

    /// Aborts the driver. No further callbacks are invoked.
    pub fn abort(&self) {
        self.pid.call(|process, _| process.abort(None));
    }

    /// Blocks until the driver is stopped, aborted or shut down. Only the first caller gets the outcome.
    pub fn join(&self) -> Outcome {
        self.ending.wait()
    }

    /// Like [`join`](Self::join), but returns `None` if the driver is still running after `timeout`.
    pub fn join_timeout(&self, timeout: Duration) -> Option<Outcome> {
        self.ending.wait_for(timeout)
    }

    /// Returns a future that resolves once the driver's actor has terminated and the executor is dropped.
    pub fn terminated(&self) -> Future<()> {
        self.node.wait(&self.pid)
    }
}
