//! The job array executor: runs the array tasks assigned to it, and resends their results until the scheduler
//! has stored them.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::time::Duration;

use mesos_api::v1::{TaskId, TaskInfo, TaskState};
use mesos_driver::{Executor, ExecutorCalls};
use prost::Message;

use super::messages::{ArrayTaskResult, Program, Report, WorkerCommand};
use super::runner::Runner;

/// Interval between periodic reports, which recover from lost messages.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// Backpressure limit: with more bytes of unacknowledged output than this, no further array tasks start.
const UNACKNOWLEDGED_BYTES_MAX: usize = 32 << 20;

/// Runs the array tasks assigned to one Mesos task.
#[derive(Default)]
pub(super) struct Worker {
    /// `None` while a batch is running, and before the Mesos task is launched.
    runner: Option<Runner>,
    queue: VecDeque<u64>,
    /// Number of array tasks in the running batch.
    n_taken: usize,
    /// All indices accepted so far, for deduplication.
    accepted: HashSet<u64>,
    unstored: BTreeMap<u64, ArrayTaskResult>,
    /// Indices whose results were already unacknowledged at the previous heartbeat.
    overdue: HashSet<u64>,
}

type Calls<'a> = ExecutorCalls<'a, Worker>;

impl Executor for Worker {
    fn launch_task(&mut self, calls: &mut Calls<'_>, task: TaskInfo) {
        let program = Program::decode(task.data()).ok().filter(|program| !program.command.is_empty());
        let (state, why) = match program {
            Some(program) => {
                match Runner::new(program) {
                    Ok(runner) => self.runner = Some(runner),
                    Err(error) => return refuse(calls, error.to_string()),
                }
                calls.after(HEARTBEAT, Self::heartbeat);
                (TaskState::TaskRunning, None)
            }
            None => (TaskState::TaskFailed, Some("it has no command".to_owned())),
        };
        report(calls, task.task_id, state, why);
    }

    fn kill_task(&mut self, calls: &mut Calls<'_>, task: &TaskId) {
        // The agent kills the running array task along with this process.
        report(calls, task.clone(), TaskState::TaskKilled, None);
        calls.after(Duration::from_millis(100), |_, calls| calls.stop());
    }

    fn framework_message(&mut self, calls: &mut Calls<'_>, data: &[u8]) {
        let Ok(command) = WorkerCommand::decode(data) else {
            return tracing::warn!("ignoring an invalid message");
        };
        for index in command.stored {
            self.unstored.remove(&index);
        }
        let accepted = &mut self.accepted;
        self.queue.extend(command.indices.into_iter().filter(|index| accepted.insert(*index)));
        if command.n_to_return > 0 {
            let n_kept =
                self.queue.len().saturating_sub(usize::try_from(command.n_to_return).unwrap_or(usize::MAX));
            let returned: Vec<u64> = self.queue.split_off(n_kept).into();
            returned.iter().for_each(|index| _ = self.accepted.remove(index));
            send(calls, &Report { returned, ..Report::default() });
        }
        self.run(calls);
    }
}

impl Worker {
    fn run(&mut self, calls: &mut Calls<'_>) {
        let unstored: usize = self.unstored.values().map(ArrayTaskResult::size).sum();
        if self.queue.is_empty() || unstored > UNACKNOWLEDGED_BYTES_MAX {
            return;
        }
        let Some(mut runner) = self.runner.take() else { return };
        // Take only half, so that the scheduler can recall the rest.
        let mut indices = self.queue.drain(..self.queue.len().div_ceil(2)).collect::<VecDeque<u64>>();
        self.n_taken = indices.len();
        let run = move || {
            let results = runner.run(&mut indices);
            (runner, results, indices)
        };
        calls.blocking(run, |worker, (runner, results, left), calls| {
            worker.runner = Some(runner);
            worker.n_taken = 0;
            left.into_iter().rev().for_each(|index| worker.queue.push_front(index));
            send(calls, &Report { results: results.clone(), ..Report::default() });
            worker.unstored.extend(results.into_iter().map(|result| (result.index, result)));
            worker.run(calls);
        });
    }

    /// Resends overdue results and reports how many array tasks are left.
    fn heartbeat(&mut self, calls: &mut Calls<'_>) {
        let results =
            self.unstored.values().filter(|result| self.overdue.contains(&result.index)).cloned().collect();
        self.overdue = self.unstored.keys().copied().collect();
        let n_left = Some((self.queue.len() + self.n_taken + self.unstored.len()) as u64);
        send(calls, &Report { results, n_left, ..Report::default() });
        calls.after(HEARTBEAT, Self::heartbeat);
    }
}

/// Reports an unusable working directory, repeatedly until the scheduler kills the task.
fn refuse(calls: &mut Calls<'_>, why: String) {
    send(calls, &Report { wrong_directory: Some(why.clone()), ..Report::default() });
    calls.after(HEARTBEAT, move |_, calls| refuse(calls, why));
}

fn send(calls: &mut Calls<'_>, report: &Report) {
    calls.send_framework_message(report.encode_to_vec());
}

fn report(calls: &mut Calls<'_>, task: TaskId, state: TaskState, why: Option<String>) {
    if let Err(error) = calls.report(task, state, why) {
        tracing::error!(%error, "a status update was not sent");
    }
}
