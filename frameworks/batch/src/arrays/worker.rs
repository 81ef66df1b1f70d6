//! The executor: runs the steps that it gets, and repeats its results until they are stored.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::time::Duration;

use api::v1::{TaskId, TaskInfo, TaskState};
use prost::Message;

use super::messages::{Orders, Program, Report, StepResult};
use super::runner::Runner;
use crate::driver::{Executor, ExecutorCalls};

/// How often a worker tells what it has, in case that a message was lost.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// With so many bytes of output that are not stored it starts no further steps.
const UNSTORED_MAX: usize = 32 << 20;

/// Runs the steps of one task.
#[derive(Default)]
pub(super) struct Worker {
    /// `None` while it runs steps, and before it has a task.
    runner: Option<Runner>,
    queue: VecDeque<u64>,
    /// The steps that the runner has.
    n_taken: usize,
    /// All steps that it has had, so that it runs none twice.
    accepted: HashSet<u64>,
    unstored: BTreeMap<u64, StepResult>,
    /// Those that were there at the last heartbeat, too.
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
        // The agent ends the current step with this process.
        report(calls, task.clone(), TaskState::TaskKilled, None);
        calls.after(Duration::from_millis(100), |_, calls| calls.stop());
    }

    fn framework_message(&mut self, calls: &mut Calls<'_>, data: &[u8]) {
        let Ok(orders) = Orders::decode(data) else { return tracing::warn!("ignoring an invalid message") };
        for step in orders.stored {
            self.unstored.remove(&step);
        }
        let accepted = &mut self.accepted;
        self.queue.extend(orders.steps.into_iter().filter(|step| accepted.insert(*step)));
        if orders.n_to_return > 0 {
            let n_kept =
                self.queue.len().saturating_sub(usize::try_from(orders.n_to_return).unwrap_or(usize::MAX));
            let returned: Vec<u64> = self.queue.split_off(n_kept).into();
            returned.iter().for_each(|step| _ = self.accepted.remove(step));
            send(calls, &Report { returned, ..Report::default() });
        }
        self.run(calls);
    }
}

impl Worker {
    fn run(&mut self, calls: &mut Calls<'_>) {
        let unstored: usize = self.unstored.values().map(StepResult::size).sum();
        if self.queue.is_empty() || unstored > UNSTORED_MAX {
            return;
        }
        let Some(mut runner) = self.runner.take() else { return };
        // A part: the scheduler can take back the rest.
        let mut steps = self.queue.drain(..self.queue.len().div_ceil(2)).collect::<VecDeque<u64>>();
        self.n_taken = steps.len();
        let run = move || {
            let results = runner.run(&mut steps);
            (runner, results, steps)
        };
        calls.blocking(run, |worker, (runner, results, left), calls| {
            worker.runner = Some(runner);
            worker.n_taken = 0;
            left.into_iter().rev().for_each(|step| worker.queue.push_front(step));
            send(calls, &Report { results: results.clone(), ..Report::default() });
            worker.unstored.extend(results.into_iter().map(|result| (result.step, result)));
            worker.run(calls);
        });
    }

    /// Repeats results that should be stored by now, and tells how many steps are left.
    fn heartbeat(&mut self, calls: &mut Calls<'_>) {
        let results =
            self.unstored.values().filter(|result| self.overdue.contains(&result.step)).cloned().collect();
        self.overdue = self.unstored.keys().copied().collect();
        let n_left = Some((self.queue.len() + self.n_taken + self.unstored.len()) as u64);
        send(calls, &Report { results, n_left, ..Report::default() });
        calls.after(HEARTBEAT, Self::heartbeat);
    }
}

/// Tells the scheduler that no step can run here, again and again until it kills the task.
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
