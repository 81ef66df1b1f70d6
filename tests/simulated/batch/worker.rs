//! A worker with the real executor driver and the real state machine. Its processes only sleep.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use mesos_api::Timestamp;
use mesos_api::v1::{TaskId, TaskInfo, TaskState, TaskStatus};
use mesos_batch_api::protocol::{Launch, Outcome, Report, ToWorker, check_version, with_version};
use mesos_batch_api::{Command, Exit, JobId};
use mesos_batch_worker::attempts::{Attempts, Cause};
use mesos_driver::{Executor, ExecutorCalls};
use parking_lot::Mutex;

use crate::containers::Tasks;

const TICK: Duration = Duration::from_millis(500);
const TICKS_PER_HEARTBEAT: u32 = 4;

type Calls<'a> = ExecutorCalls<'a, Worker>;

/// What one node has really done for one attempt.
#[derive(Clone, Debug)]
pub struct Run {
    pub job: JobId,
    pub index: Option<u32>,
    /// The task IDs of all workers of the gang.
    pub gang: Vec<String>,
    pub host: String,
    pub cpus: f64,
    /// Until the processes last ran, in seconds of virtual time.
    pub period: Range<f64>,
    /// Whether the main process has exited on its own.
    pub has_completed: bool,
}

pub struct Worker {
    tasks: Arc<Mutex<Tasks>>,
    /// `None` before the launch and after the terminal status update.
    task_id: Option<TaskId>,
    launch: Launch,
    attempts: Attempts,
    /// The current attempt's index in [`Tasks::runs`].
    run: Option<usize>,
}

fn clock(calls: &Calls<'_>) -> Duration {
    Duration::from_secs_f64(calls.now().as_secs_f64())
}

impl Worker {
    pub fn new(tasks: Arc<Mutex<Tasks>>) -> Worker {
        Worker { tasks, task_id: None, launch: Launch::default(), attempts: Attempts::default(), run: None }
    }

    /// The command is `sleep SECONDS`. The other nodes of a gang run until they are terminated.
    fn run_secs(&self) -> f64 {
        match &self.launch.program.command {
            Command::Argv(argv) if self.launch.node_index == 0 => argv[1].parse().unwrap(),
            _ => f64::INFINITY,
        }
    }

    /// Lets the current attempt run until now. Returns whether it has ended.
    fn supervise(&mut self, now: Duration) -> bool {
        let Some(run) = self.run else { return false };
        let mut tasks = self.tasks.lock();
        let run = &mut tasks.runs[run];
        run.period.end = now.as_secs_f64();
        run.has_completed = run.period.end - run.period.start >= self.run_secs();
        if run.has_completed {
            self.attempts.end(Cause::Exited(Exit::default()), Duration::ZERO, now);
        }
        self.attempts.enforce_time_limit(now);
        if self.attempts.is_ending(now) {
            self.attempts.finish(Outcome::default(), now);
            self.run = None;
        }
        self.run.is_none()
    }

    fn start_next(&mut self, calls: &Calls<'_>) -> Option<usize> {
        let attempt = self.attempts.start_next(clock(calls), Timestamp::of(calls.wall_time()))?;
        let Launch { job, nodes, node_index, .. } = &self.launch;
        let (runs, now) = (&mut self.tasks.lock().runs, clock(calls).as_secs_f64());
        runs.push(Run {
            job: job.id,
            index: attempt.index,
            gang: nodes.iter().map(|it| it.task_id.clone()).collect(),
            host: nodes[*node_index].host.clone(),
            cpus: nodes[*node_index].cpus,
            period: now..now,
            has_completed: false,
        });
        Some(runs.len() - 1)
    }

    fn advance(&mut self, calls: &mut Calls<'_>, mut has_news: bool) {
        loop {
            has_news |= self.supervise(clock(calls));
            if self.run.is_some() {
                break;
            }
            let Some(run) = self.start_next(calls) else { break };
            self.run = Some(run);
        }
        if has_news {
            calls.send_framework_message(self.report(calls));
        }
    }

    fn report(&mut self, calls: &Calls<'_>) -> Vec<u8> {
        let report = self.attempts.take_report(true, clock(calls));
        with_version(&serde_json::to_vec(&Report { endpoint: Some(Default::default()), ..report }).unwrap())
    }

    fn tick(&mut self, calls: &mut Calls<'_>, n: u32) {
        if self.task_id.is_some() {
            let reports = n.is_multiple_of(TICKS_PER_HEARTBEAT) || self.attempts.awaits_queue();
            self.advance(calls, reports);
            calls.after(TICK, move |worker, calls| worker.tick(calls, n + 1));
        }
    }

    fn exit(&mut self, calls: &mut Calls<'_>, state: TaskState) {
        let Some(task_id) = self.task_id.take() else { return };
        self.attempts.close(Duration::ZERO, clock(calls));
        self.supervise(clock(calls));
        self.tasks.lock().stop(&task_id);
        let data = Some(self.report(calls));
        calls
            .send_status_update(TaskStatus { task_id, state: state.into(), data, ..TaskStatus::default() })
            .unwrap();
    }
}

impl Executor for Worker {
    fn launch_task(&mut self, calls: &mut Calls<'_>, task: TaskInfo) {
        self.tasks.lock().start(&task);
        self.tasks.lock().ready_at.insert(task.task_id.to_string(), clock(calls).as_secs_f64());
        self.launch = serde_json::from_slice(Launch::body(task.data()).unwrap()).unwrap();
        self.attempts = Attempts::new(&self.launch);
        self.task_id = Some(task.task_id.clone());
        calls.report(task.task_id, TaskState::TaskRunning, None).unwrap();
        self.tick(calls, 0);
    }

    fn framework_message(&mut self, calls: &mut Calls<'_>, data: &[u8]) {
        let message: ToWorker = serde_json::from_slice(check_version(data).unwrap()).unwrap();
        if message.exits {
            self.exit(calls, TaskState::TaskFinished);
        } else if self.task_id.is_some() {
            let has_news = self.attempts.receive(message, clock(calls));
            self.advance(calls, has_news);
        }
    }

    fn kill_task(&mut self, calls: &mut Calls<'_>, _: &TaskId) {
        self.exit(calls, TaskState::TaskKilled);
    }

    fn shutdown(&mut self, calls: &mut Calls<'_>) {
        if self.task_id.is_some() {
            calls.defer_stop_connected();
            self.exit(calls, TaskState::TaskKilled);
        }
    }

    fn update_acknowledged(&mut self, calls: &mut Calls<'_>, _: &TaskStatus) {
        if self.task_id.is_none() && !calls.has_unacknowledged_updates() {
            calls.stop();
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.task_id.iter().for_each(|id| self.tasks.lock().stop(id));
    }
}
