//! The executor shared by the compute frameworks. It runs its tasks sequentially.

use std::collections::VecDeque;

use mesos_api::v1::{TaskId, TaskInfo, TaskState, TaskStatus};
use mesos_driver::{Executor, ExecutorCalls, ExecutorDriver, ExecutorError, Outcome};

/// A task that computes in steps.
pub trait Work: Sized + Send + 'static {
    /// Why task data is invalid. Its message is sent in the `TASK_FAILED` update.
    type Error: std::error::Error;

    /// Decodes a task from the data that the scheduler sent.
    ///
    /// # Errors
    ///
    /// Returns a human-readable message if the data is not a valid task.
    fn begin(data: &[u8]) -> Result<Self, Self::Error>;

    /// Computes for about 100 ms.
    fn step(&mut self) -> Step;
}

/// The result of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The task continues. Holds its cumulative result so far.
    Partial(Vec<u8>),
    /// The task has finished. Holds its final result.
    Done(Vec<u8>),
    /// The task has failed. Holds a human-readable message and optional data for the scheduler.
    Failed(String, Option<Vec<u8>>),
}

/// Runs an executor for tasks of type `W` until the agent shuts it down. Call this only in a process that an
/// agent launched as an executor.
///
/// # Errors
///
/// Fails if the executor environment is missing or invalid, or the driver cannot start.
pub fn run_executor<W: Work>() -> Result<Outcome, ExecutorError> {
    ExecutorDriver::run(WorkExecutor::<W>::default())
}

/// Runs one task at a time and queues the rest.
pub(crate) struct WorkExecutor<W> {
    queue: VecDeque<TaskInfo>,
    current: Option<Current>,
    work: std::marker::PhantomData<fn() -> W>,
}

struct Current {
    task: TaskId,
    /// Whether to kill the task after the current step.
    killed: bool,
}

impl<W> Default for WorkExecutor<W> {
    fn default() -> Self {
        WorkExecutor { queue: VecDeque::new(), current: None, work: std::marker::PhantomData }
    }
}

type Calls<'a, W> = ExecutorCalls<'a, WorkExecutor<W>>;

impl<W: Work> Executor for WorkExecutor<W> {
    fn launch_task(&mut self, calls: &mut Calls<'_, W>, task: TaskInfo) {
        self.queue.push_back(task);
        self.begin_next(calls);
    }

    fn kill_task(&mut self, calls: &mut Calls<'_, W>, task: &TaskId) {
        if let Some(current) = self.current.as_mut().filter(|current| current.task == *task) {
            current.killed = true;
        } else if let Some(index) = self.queue.iter().position(|queued| queued.task_id == *task) {
            self.queue.remove(index);
            report(calls, task.clone(), TaskState::TaskKilled, None, None);
        }
    }

    fn shutdown(&mut self, _: &mut Calls<'_, W>) {
        // The current step is killed when the process exits.
        self.queue.clear();
    }
}

impl<W: Work> WorkExecutor<W> {
    fn begin_next(&mut self, calls: &mut Calls<'_, W>) {
        while self.current.is_none() {
            let Some(task) = self.queue.pop_front() else { return };
            match W::begin(task.data()) {
                Ok(work) => {
                    report(calls, task.task_id.clone(), TaskState::TaskRunning, None, None);
                    self.current = Some(Current { task: task.task_id, killed: false });
                    self.step(work, calls);
                }
                Err(reason) => {
                    report(calls, task.task_id, TaskState::TaskFailed, Some(reason.to_string()), None)
                }
            }
        }
    }

    fn step(&mut self, mut work: W, calls: &mut Calls<'_, W>) {
        let compute = move || {
            let step = work.step();
            (work, step)
        };
        calls.blocking(compute, |executor, (work, step), calls| executor.stepped(work, step, calls));
    }

    fn stepped(&mut self, work: W, step: Step, calls: &mut Calls<'_, W>) {
        let Some(current) = self.current.take() else { return };
        let (state, message, data) = match step {
            Step::Partial(data) => {
                calls.send_framework_message(data);
                if !current.killed {
                    self.current = Some(current);
                    self.step(work, calls);
                    return;
                }
                (TaskState::TaskKilled, None, None)
            }
            Step::Done(data) => (TaskState::TaskFinished, None, Some(data)),
            Step::Failed(reason, data) => (TaskState::TaskFailed, Some(reason), data),
        };
        report(calls, current.task, state, message, data);
        self.begin_next(calls);
    }
}

fn report<W: Work>(
    calls: &mut Calls<'_, W>,
    task_id: TaskId,
    state: TaskState,
    message: Option<String>,
    data: Option<Vec<u8>>,
) {
    let status = TaskStatus { task_id, state: state as i32, message, data, ..Default::default() };
    if let Err(error) = calls.send_status_update(status) {
        tracing::error!(%error, "a status update was not sent");
    }
}
