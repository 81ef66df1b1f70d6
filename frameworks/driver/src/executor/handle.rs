//! The handle with which a program starts and stops an executor's driver.

use std::time::Duration;

use libprocess::{Future, Node, Pid, SpawnError, StartError, Upid};

use super::process::ExecutorProcess;
use super::{EnvironmentError, Executor, ExecutorCalls, ExecutorEnvironment};
use crate::driver::Outcome;
use crate::driver::outcome::Ending;

/// A running executor. It goes on running when the handle is dropped; see [`stop`](Self::stop).
pub struct ExecutorDriver<E: Executor> {
    node: Node,
    pid: Pid<ExecutorProcess<E>>,
    ending: Ending,
}

/// Why an executor did not start.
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
    /// Runs `executor` until the agent shuts it down. For programs that an agent has started.
    pub fn run(executor: E) -> Result<Outcome, ExecutorError> {
        let environment = ExecutorEnvironment::of_this_program()?;
        let node = environment.start_node()?;
        let outcome = ExecutorDriver::start(&node, executor, environment)?.join();
        // Sends the last messages to the agent.
        let _ = node.shutdown().wait(Duration::from_secs(1));
        Ok(outcome)
    }

    /// Starts an executor on `node`, which the agent must be able to reach.
    pub fn start(
        node: &Node,
        executor: E,
        environment: ExecutorEnvironment,
    ) -> Result<ExecutorDriver<E>, SpawnError> {
        let (process, outcome) = ExecutorProcess::new(executor, environment);
        let pid = node.spawn(libprocess::Id::prefix("executor"), process)?;
        Ok(ExecutorDriver { node: node.clone(), pid, ending: Ending::of(outcome) })
    }

    /// The process of the driver.
    pub fn upid(&self) -> &Upid {
        self.pid.upid()
    }

    /// Runs `f` on the driver's actor, to make calls from outside.
    pub fn with<R: Send + 'static>(
        &self,
        f: impl FnOnce(&mut E, &mut ExecutorCalls<'_, E>) -> R + Send + 'static,
    ) -> Future<R> {
        self.pid.dispatch(|process, ctx| process.with(ctx, f))
    }

    /// Ends the driver.
    pub fn stop(&self) {
        self.pid.call(|process, ctx| process.stop(ctx));
    }

    /// Ends all calls of the executor.
    pub fn abort(&self) {
        self.pid.call(|process, _| process.abort(None));
    }

    /// Blocks until the driver is stopped, aborted or shut down. Only the first caller gets the outcome.
    pub fn join(&self) -> Outcome {
        self.ending.wait()
    }

    /// [`join`](Self::join) with a timeout; `None` if the driver still runs then.
    pub fn join_for(&self, timeout: Duration) -> Option<Outcome> {
        self.ending.wait_for(timeout)
    }

    /// Completes when the driver's process has ended and the executor is dropped.
    pub fn gone(&self) -> Future<()> {
        self.node.wait(&self.pid)
    }
}
