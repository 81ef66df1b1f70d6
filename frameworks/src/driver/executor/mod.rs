//! Executor driver: the half of a framework that runs tasks on an agent.

mod calls;
mod environment;
mod handle;
mod process;
mod unacknowledged;

pub use calls::{ExecutorCalls, InvalidUpdate};
pub use environment::{EnvironmentError, ExecutorEnvironment};
pub use handle::{ExecutorDriver, ExecutorError};
pub use process::ExecutorProcess;

use api::v1::{AgentInfo, ExecutorInfo, FrameworkInfo, TaskId, TaskInfo};

/// A framework's executor. Runs the tasks it gets, and reports their states through [`ExecutorCalls`].
///
/// One actor calls all methods, one at a time. They must not block: see [`ExecutorCalls::blocking`] for long work. By
/// default all methods but the first do nothing.
pub trait Executor: Sized + Send + 'static {
    /// Runs a task. Report its states with [`ExecutorCalls::send_status_update`]; the last one must be terminal.
    fn launch_task(&mut self, calls: &mut ExecutorCalls<'_, Self>, task: TaskInfo);

    /// The agent has registered this executor.
    fn registered(
        &mut self,
        calls: &mut ExecutorCalls<'_, Self>,
        executor: &ExecutorInfo,
        framework: &FrameworkInfo,
        agent: &AgentInfo,
    ) {
        let _ = (calls, executor, framework, agent);
    }

    /// The agent has reregistered this executor, after a restart or a lost connection.
    fn reregistered(&mut self, calls: &mut ExecutorCalls<'_, Self>, agent: &AgentInfo) {
        let _ = (calls, agent);
    }

    /// The connection to the agent is lost. The driver reconnects if the agent still runs, and waits for it to restart if
    /// the framework checkpoints. Otherwise [`shutdown`](Self::shutdown) follows.
    fn disconnected(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        let _ = calls;
    }

    /// Kills a task. Its last state has to be reported as usual.
    fn kill_task(&mut self, calls: &mut ExecutorCalls<'_, Self>, task: &TaskId) {
        let _ = (calls, task);
    }

    /// A message from the framework's scheduler.
    fn framework_message(&mut self, calls: &mut ExecutorCalls<'_, Self>, data: &[u8]) {
        let _ = (calls, data);
    }

    /// Ends the executor. The driver stops after this method, unless that calls [`ExecutorCalls::stay`]; the agent kills
    /// all remaining processes a few seconds later.
    fn shutdown(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        let _ = calls;
    }
}
