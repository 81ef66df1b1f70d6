//! The executor: counts the points of one batch after another, and sends partial counts to the scheduler.

use std::collections::VecDeque;

use libprocess::Message;
use mesos_api::v1::{TaskId, TaskInfo, TaskState};
use mesos_driver::{Executor, ExecutorCalls};
use serde::{Deserialize, Serialize};

use crate::kernel::count_inside;

/// The points between two checkpoints: about 100 ms of computing.
const POINTS_PER_STEP: u64 = 50_000_000;

/// The work of one task, and its result.
#[derive(Clone, Serialize, Deserialize, Message)]
pub(crate) struct Batch {
    pub(crate) seed: u64,
    /// The points with the numbers `next..end` remain to be counted.
    pub(crate) next: u64,
    pub(crate) end: u64,
    /// The counted points that lie inside the quarter circle.
    pub(crate) inside: u64,
}

impl Batch {
    fn step(self) -> Batch {
        let next = self.end.min(self.next + POINTS_PER_STEP);
        Batch { next, inside: self.inside + count_inside(self.seed, self.next..next), ..self }
    }
}

/// Uses one core: the first task in its queue is running, and the other tasks wait.
#[derive(Default)]
pub(crate) struct PiExecutor {
    tasks: VecDeque<(TaskId, Batch)>,
    is_computing: bool,
}

type Calls<'a> = ExecutorCalls<'a, PiExecutor>;

// `report` fails only for TASK_STAGING.
impl Executor for PiExecutor {
    fn launch_task(&mut self, calls: &mut Calls, task: TaskInfo) {
        match Batch::decode(task.data()) {
            Ok(batch) => {
                _ = calls.report(task.task_id.clone(), TaskState::TaskRunning, None);
                self.tasks.push_back((task.task_id, batch));
                self.compute(calls);
            }
            Err(error) => _ = calls.report(task.task_id, TaskState::TaskFailed, Some(error.to_string())),
        }
    }

    fn kill_task(&mut self, calls: &mut Calls, task: &TaskId) {
        if let Some(index) = self.tasks.iter().position(|(id, _)| id == task) {
            self.tasks.remove(index);
            _ = calls.report(task.clone(), TaskState::TaskKilled, None);
        }
    }
}

impl PiExecutor {
    /// Starts the next step on another thread, because callbacks must not block.
    fn compute(&mut self, calls: &mut Calls) {
        if !self.is_computing
            && let Some((task, batch)) = self.tasks.front().cloned()
        {
            self.is_computing = true;
            calls.blocking(move || (task, batch.step()), Self::computed);
        }
    }

    fn computed(&mut self, (task, batch): (TaskId, Batch), calls: &mut Calls) {
        self.is_computing = false;
        // The task may have been killed meanwhile.
        if self.tasks.front().is_some_and(|(first, _)| *first == task) {
            self.tasks.pop_front();
            if batch.next < batch.end {
                calls.checkpoint_item(&task, &batch);
                self.tasks.push_front((task, batch));
            } else {
                calls.finish_item(task, &batch);
            }
        }
        self.compute(calls);
    }
}
