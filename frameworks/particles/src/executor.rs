//! The executor: tallies one part of the file after another, and sends partial tallies to the scheduler.

use std::collections::VecDeque;
use std::ops::Range;

use libprocess::Message;
use mesos_api::try_eprintln;
use mesos_api::v1::{TaskId, TaskInfo, TaskState};
use mesos_driver::{Executor, ExecutorCalls};
use serde::{Deserialize, Serialize};

use crate::chunk;
use crate::input::Input;
use crate::tally::Tally;

/// The bytes between two checkpoints: about 100 ms of computing.
const BYTES_PER_STEP: u64 = 16 << 20;

/// The work of one task, and its result: `tally` covers the lines that start in the bytes `range.start..next`.
#[derive(Clone, Serialize, Deserialize, Message)]
pub(crate) struct Part {
    pub(crate) range: Range<u64>,
    pub(crate) next: u64,
    pub(crate) tally: Tally,
    /// `None` once the executor can read no further.
    pub(crate) source: Option<Source>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Source {
    File(Input),
    /// The offset of the first line, and all lines of the range.
    Lines(u64, #[serde(with = "serde_bytes")] Vec<u8>),
}

impl Part {
    pub(crate) fn new(range: Range<u64>, source: Source) -> Part {
        Part { next: range.start, range, tally: Tally::default(), source: Some(source) }
    }

    pub(crate) fn step(mut self) -> Part {
        let next = self.range.end.min(self.next + BYTES_PER_STEP);
        match self.source.take() {
            Some(Source::Lines(first, lines)) => {
                (self.tally, self.next) = (chunk::tally_data(&lines, first), self.range.end)
            }
            Some(Source::File(input)) => {
                match input.open().and_then(|file| chunk::tally(file, self.next..next)) {
                    Ok(tally) => {
                        self.tally.append(&tally);
                        (self.next, self.source) =
                            (next, (next < self.range.end).then_some(Source::File(input)));
                    }
                    Err(error) => {
                        try_eprintln!("cannot read the input here, so the scheduler has to send it: {error}")
                    }
                }
            }
            None => {}
        }
        self
    }
}

/// Uses one core: the first task in its queue is running, and the other tasks wait.
#[derive(Default)]
pub(crate) struct ParticlesExecutor {
    tasks: VecDeque<(TaskId, Part)>,
    is_computing: bool,
}

type Calls<'a> = ExecutorCalls<'a, ParticlesExecutor>;

// `report` fails only for TASK_STAGING.
impl Executor for ParticlesExecutor {
    fn launch_task(&mut self, calls: &mut Calls, task: TaskInfo) {
        match Part::decode(task.data()) {
            Ok(part) => {
                _ = calls.report(task.task_id.clone(), TaskState::TaskRunning, None);
                self.tasks.push_back((task.task_id, part));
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

impl ParticlesExecutor {
    /// Starts the next step on another thread, because callbacks must not block.
    fn compute(&mut self, calls: &mut Calls) {
        if !self.is_computing
            && let Some((task, part)) = self.tasks.front().cloned()
        {
            self.is_computing = true;
            calls.blocking(move || (task, part.step()), Self::computed);
        }
    }

    fn computed(&mut self, (task, part): (TaskId, Part), calls: &mut Calls) {
        self.is_computing = false;
        // The task may have been killed meanwhile.
        if self.tasks.front().is_some_and(|(first, _)| *first == task) {
            self.tasks.pop_front();
            if part.source.is_some() {
                calls.checkpoint_item(&task, &part);
                self.tasks.push_front((task, part));
            } else {
                calls.finish_item(task, &part);
            }
        }
        self.compute(calls);
    }
}
