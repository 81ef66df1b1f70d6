//! Executor driver: the half of a framework that runs tasks on an agent.

mod calls;
mod environment;
mod handle;
mod process;
mod unacknowledged;

pub use calls::{ExecutorCalls, InvalidUpdate};
pub use environment::{EnvironmentError, ExecutorEnvironment};
pub use handle::{ExecutorDriver, ExecutorError};
use mesos_api::v1::{AgentInfo, ExecutorInfo, FrameworkInfo, KillPolicy, TaskId, TaskInfo, TaskStatus};
pub use process::ExecutorProcess;

/// A framework's executor. Runs the tasks it gets, and reports their states through [`ExecutorCalls`].
///
/// One actor calls all methods, one at a time. They must not block: see [`ExecutorCalls::blocking`] for long work. By
/// default all methods but the first do nothing.
///
/// # Examples
///
/// An executor that computes each task on another thread:
///
/// ```no_run
/// use mesos_api::v1::{TaskInfo, TaskState};
/// use mesos_driver::{Executor, ExecutorCalls, ExecutorDriver};
///
/// struct Sum;
///
/// impl Executor for Sum {
///     fn launch_task(&mut self, calls: &mut ExecutorCalls<'_, Self>, task: TaskInfo) {
///         let id = task.task_id;
///         calls.report(id.clone(), TaskState::TaskRunning, None).expect("a valid state");
///         calls.blocking(
///             || (1..=1_000_000_u64).sum::<u64>(),
///             move |_, sum, calls| {
///                 calls.report(id, TaskState::TaskFinished, Some(sum.to_string())).expect("a valid state");
///             },
///         );
///     }
/// }
///
/// ExecutorDriver::run(Sum)?;
/// # Ok::<(), mesos_driver::ExecutorError>(())
/// ```
pub trait Executor: Sized + Send + 'static {
    /// Whether the executor depends on the arguments of [`registered`](Self::registered). If it does, the driver shuts it
    /// down when the agent exits before confirming the registration. If it does not, and the framework checkpoints, the
    /// driver waits for the next agent, so [`reregistered`](Self::reregistered) may be called without `registered`.
    const NEEDS_REGISTRATION_INFO: bool = true;

    /// Runs a task. Report its status with [`ExecutorCalls::send_status_update`]; the last update must be
    /// terminal.
    fn launch_task(&mut self, calls: &mut ExecutorCalls<'_, Self>, task: TaskInfo);

    /// Runs a task group. Report the states of each task as for [`launch_task`](Self::launch_task). By default, task groups
    /// are ignored with a warning.
    fn launch_task_group(&mut self, calls: &mut ExecutorCalls<'_, Self>, tasks: Vec<TaskInfo>) {
        tracing::warn!("ignoring a task group: this executor does not implement `launch_task_group`");
        for task in tasks {
            calls.link.unacknowledged.forget_task(&task.task_id);
        }
    }

    /// Called once, before the driver registers with the agent. Call [`ExecutorCalls::install`] here.
    fn initialize(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        let _ = calls;
    }

    /// Called when the agent has registered this executor.
    fn registered(
        &mut self,
        calls: &mut ExecutorCalls<'_, Self>,
        executor: &ExecutorInfo,
        framework: &FrameworkInfo,
        agent: &AgentInfo,
    ) {
        let _ = (calls, executor, framework, agent);
    }

    /// Called when the agent has reregistered this executor after a restart or a lost connection.
    fn reregistered(&mut self, calls: &mut ExecutorCalls<'_, Self>, agent: &AgentInfo) {
        let _ = (calls, agent);
    }

    /// Called when the connection to the agent is lost. The driver reconnects if the agent is still running,
    /// and waits for it to restart if the framework checkpoints. Otherwise [`shutdown`](Self::shutdown)
    /// follows.
    fn disconnected(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        let _ = calls;
    }

    /// The driver has given up on the agent: it has exited and the framework does not checkpoint, or it did not reconnect in
    /// time. Called at most once. [`shutdown`](Self::shutdown) follows, unless it was called before.
    fn agent_lost(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        let _ = calls;
    }

    /// Kills a task. The executor must still send the task's terminal update.
    fn kill_task(&mut self, calls: &mut ExecutorCalls<'_, Self>, task: &TaskId) {
        let _ = (calls, task);
    }

    /// Kills a task. `policy` is the kill policy of the request, which overrides the task's own. By default, calls
    /// [`kill_task`](Self::kill_task).
    fn kill_task_with_policy(
        &mut self,
        calls: &mut ExecutorCalls<'_, Self>,
        task: &TaskId,
        policy: Option<KillPolicy>,
    ) {
        let _ = policy;
        self.kill_task(calls, task);
    }

    /// The agent has acknowledged a status update. Called once per update. After the acknowledgement of its last update, the
    /// executor can exit without losing that update.
    fn update_acknowledged(&mut self, calls: &mut ExecutorCalls<'_, Self>, status: &TaskStatus) {
        let _ = (calls, status);
    }

    /// Called with a message from the framework's scheduler.
    fn framework_message(&mut self, calls: &mut ExecutorCalls<'_, Self>, data: &[u8]) {
        let _ = (calls, data);
    }

    /// Shuts down the executor. The driver stops when this returns, unless it calls [`ExecutorCalls::defer_stop`].
    /// The agent kills all remaining processes after the shutdown grace period.
    fn shutdown(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        let _ = calls;
    }
}
