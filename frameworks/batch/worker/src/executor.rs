//! The worker's actor: exchanges messages with the queue, and reports the state of its task.

use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use mesos_api::try_eprintln;
use mesos_api::v1::{AgentInfo, KillPolicy, TaskId, TaskInfo, TaskState, TaskStatus};
use mesos_batch_api::protocol::{Launch, Report, ToWorker, check_version, with_version};
use mesos_batch_shipping::batch::Batch;
use mesos_batch_shipping::protocol::{Frame, Reply};
use mesos_driver::{Executor, ExecutorCalls};

use crate::attempts::{Cause, GRACE, STUCK};
use crate::clock::now;
use crate::error::WorkerError;
use crate::event::Event;
use crate::runner::{self, Shared};
use crate::watchdog::Watchdog;
use crate::{processes, steps};

/// The interval at which unanswered reports are repeated.
const TICK: Duration = Duration::from_secs(1);
const HEARTBEAT: Duration = Duration::from_secs(5);
/// How long changes are collected into one report.
const REPORT_DELAY: Duration = Duration::from_millis(50);
/// The part of the agent's shutdown grace period that is kept for the last report.
const SHUTDOWN_MARGIN: Duration = Duration::from_secs(1);

type Calls<'a> = ExecutorCalls<'a, Worker>;

#[derive(Default)]
pub(crate) struct Worker {
    /// `None` before the launch and after the terminal status update.
    task: Option<Task>,
    is_agent_lost: bool,
}

struct Task {
    id: TaskId,
    shared: Arc<Shared>,
    watchdog: Watchdog,
    /// Set once the runner is ready.
    steps: Option<Arc<steps::Server>>,
    last_heartbeat: Duration,
    is_report_scheduled: bool,
    was_stuck: bool,
    /// The number of the runner's unanswered request for shipped files, and where its reply goes.
    transfer: Option<(u64, SyncSender<Vec<Reply>>)>,
    /// See [`Report::unusable`].
    unusable: Option<String>,
    /// The terminal status to send when the runner has stopped.
    closing: Option<(TaskState, &'static str)>,
}

impl Executor for Worker {
    const NEEDS_REGISTRATION_INFO: bool = false;

    fn launch_task(&mut self, calls: &mut Calls<'_>, info: TaskInfo) {
        if let Some(task) = &self.task {
            if task.id != info.task_id {
                send_status(
                    calls,
                    info.task_id,
                    TaskState::TaskFailed,
                    "a batch worker runs only one task",
                    None,
                );
            }
            return;
        }
        match Task::start(calls, &info) {
            Ok(task) => {
                self.task = Some(task);
                send_status(calls, info.task_id, TaskState::TaskRunning, "", None);
                calls.after(TICK, Self::tick);
            }
            Err(error) => send_status(calls, info.task_id, TaskState::TaskFailed, &error.to_string(), None),
        }
    }

    fn framework_message(&mut self, calls: &mut Calls<'_>, data: &[u8]) {
        let data = match check_version(data) {
            Ok(data) => data,
            // The queue kills this worker at its next report.
            Err(error) => return try_eprintln!("ignoring a message: {error}"),
        };
        let one_reply =
            || Frame::decode(data).map(|Frame { number, body }| Batch { number, items: vec![body] });
        if let (Some(Batch { number, items }), Some(task)) =
            (Batch::decode(data).or_else(one_reply), &mut self.task)
        {
            if let Some((_, runner)) = task.transfer.take_if(|(expected, _)| *expected == number) {
                // If the runner has just timed out, it repeats the request.
                let _ = runner.try_send(items);
            }
            return;
        }
        match (serde_json::from_slice(data), &mut self.task) {
            (Ok(message), Some(task)) => task.receive(calls, message),
            (Ok(_), None) => {}
            (Err(error), _) => try_eprintln!("ignoring an invalid message from the queue: {error}"),
        }
    }

    fn reregistered(&mut self, calls: &mut Calls<'_>, _: &AgentInfo) {
        if let Some(task) = &mut self.task {
            task.report(calls, true);
        } else if !calls.has_unacknowledged_updates() {
            // The previous agent died before sending the task, and the new agent has dropped it.
            calls.stop();
        }
    }

    fn kill_task_with_policy(&mut self, calls: &mut Calls<'_>, id: &TaskId, policy: Option<KillPolicy>) {
        let nanos = policy.and_then(|policy| u64::try_from(policy.grace_period?.nanoseconds).ok());
        if self.task.as_ref().is_some_and(|task| task.id == *id) {
            self.kill(calls, "the worker was killed", nanos.map_or(GRACE, Duration::from_nanos));
        }
    }

    fn agent_lost(&mut self, _: &mut Calls<'_>) {
        self.is_agent_lost = true;
    }

    fn shutdown(&mut self, calls: &mut Calls<'_>) {
        if self.task.is_some() {
            let period = calls.environment().shutdown_grace_period;
            calls.defer_stop_connected();
            calls.after(period, |_, calls| calls.stop());
            self.kill(
                calls,
                "the agent has shut the worker down",
                period.saturating_sub(SHUTDOWN_MARGIN).min(GRACE),
            );
        }
    }

    fn update_acknowledged(&mut self, calls: &mut Calls<'_>, _: &TaskStatus) {
        if self.task.is_none() && !calls.has_unacknowledged_updates() {
            calls.stop();
        }
    }
}

impl Worker {
    fn handle(&mut self, event: Event, calls: &mut Calls<'_>) {
        let Some(task) = &mut self.task else { return };
        match event {
            Event::Ready(steps) => {
                task.steps = Some(steps);
                task.report(calls, false);
            }
            Event::Changed | Event::Step(_, steps::Event::Changed) => task.report_soon(calls),
            Event::Step(sequence, steps::Event::Released(exit)) => task.end(sequence, Cause::Exited(exit)),
            Event::Step(sequence, steps::Event::Abandoned) => task.end(sequence, Cause::Abandoned),
            Event::Transfer { number, message, reply } => {
                // A worker that has to exit does not wait for a queue that is silent.
                if task.transfer.take().is_none() || task.closing.is_none() {
                    task.transfer = Some((number, reply));
                    calls.send_framework_message(with_version(&message));
                }
            }
            Event::Failed(error) if error.rules_out_node() => {
                task.unusable = Some(error.to_string());
                self.finish(calls, TaskState::TaskFailed, &error.to_string());
            }
            Event::Failed(error) => self.finish(calls, TaskState::TaskFailed, &error.to_string()),
            Event::Stopped if task.closing.is_some_and(|(state, _)| state == TaskState::TaskFinished) => {
                let (state, message) = task.shared.attempts.lock().task_status();
                self.finish(calls, state, &message);
            }
            Event::Stopped => {
                let (state, message) =
                    task.closing.unwrap_or((TaskState::TaskFailed, "the worker has panicked"));
                self.finish(calls, state, message);
            }
        }
    }

    fn tick(&mut self, calls: &mut Calls<'_>) {
        let Some(task) = &mut self.task else { return };
        task.watchdog.reset();
        task.watchdog.track_process_groups();
        if task.check_stuck() {
            task.shared.attempts.lock().give_up(now());
            return self.finish(calls, TaskState::TaskKilled, STUCK);
        }
        task.heartbeat(calls);
        calls.after(TICK, Self::tick);
    }

    fn kill(&mut self, calls: &mut Calls<'_>, message: &'static str, grace: Duration) {
        match &mut self.task {
            Some(task) if task.steps.is_some() => task.close(TaskState::TaskKilled, message, grace),
            _ => self.finish(calls, TaskState::TaskKilled, message),
        }
    }

    /// Sends the terminal status. It carries the last report, because status updates are delivered reliably.
    fn finish(&mut self, calls: &mut Calls<'_>, state: TaskState, message: &str) {
        let Some(task) = self.task.take() else { return };
        task.shared.attempts.lock().close(Duration::ZERO, now());
        processes::kill_all();
        let report = task.take_report(true);
        let data = serde_json::to_vec(&report).ok().map(|it| with_version(&it));
        send_status(calls, task.id, state, message, data);
        if self.is_agent_lost {
            calls.stop();
        }
    }
}

impl Task {
    fn start(calls: &mut Calls<'_>, info: &TaskInfo) -> Result<Task, WorkerError> {
        let launch: Launch =
            serde_json::from_slice(Launch::body(info.data())?).map_err(WorkerError::Launch)?;
        let ip = calls.context().upid().address().ip();
        let mut watchdog = Watchdog::new().map_err(WorkerError::system("create a timer"))?;
        watchdog.reset();
        Ok(Task {
            id: info.task_id.clone(),
            watchdog,
            shared: runner::start(launch, ip, calls.defer(Worker::handle))?,
            steps: None,
            last_heartbeat: now(),
            is_report_scheduled: false,
            was_stuck: false,
            transfer: None,
            unusable: None,
            closing: None,
        })
    }

    fn receive(&mut self, calls: &mut Calls<'_>, mut message: ToWorker) {
        let exits = message.exits;
        self.steps.iter().for_each(|steps| steps.set_clients(std::mem::take(&mut message.clients)));
        let needs_reply = self.shared.attempts.lock().receive(message, now());
        if exits {
            self.close(TaskState::TaskFinished, "", Duration::ZERO);
        }
        self.shared.wake_runner();
        if needs_reply {
            self.report_soon(calls);
        }
    }

    fn end(&self, sequence: u64, cause: Cause) {
        let mut attempts = self.shared.attempts.lock();
        if attempts.runs(sequence) {
            attempts.end(cause, Duration::ZERO, now());
            self.shared.wake_runner();
        }
    }

    fn close(&mut self, state: TaskState, message: &'static str, grace: Duration) {
        self.closing.get_or_insert((state, message));
        self.shared.attempts.lock().close(grace, now());
        self.shared.wake_runner();
    }

    /// Returns whether the attempt was stuck at two ticks in a row. After one tick, the whole machine may have been stalled.
    fn check_stuck(&mut self) -> bool {
        self.shared.attempts.lock().enforce_time_limit(now());
        let is_overdue = self.shared.attempts.lock().is_stuck(now());
        // The agent could do no more about a dying process, and its pending write must not land after the job's end.
        std::mem::replace(&mut self.was_stuck, is_overdue && !processes::are_all_dying()) && self.was_stuck
    }

    fn heartbeat(&mut self, calls: &mut Calls<'_>) {
        if now() >= self.last_heartbeat + HEARTBEAT || self.shared.attempts.lock().awaits_queue() {
            self.last_heartbeat = now();
            self.report(calls, true);
        }
    }

    fn report_soon(&mut self, calls: &mut Calls<'_>) {
        if self.shared.attempts.lock().is_report_urgent() {
            self.report(calls, false);
        } else if !std::mem::replace(&mut self.is_report_scheduled, true) {
            calls.after(REPORT_DELAY, |worker, calls| {
                if let Some(task) = &mut worker.task {
                    task.is_report_scheduled = false;
                    task.report(calls, false);
                }
            });
        }
    }

    fn report(&self, calls: &mut Calls<'_>, repeats: bool) {
        match serde_json::to_vec(&self.take_report(repeats)) {
            Ok(data) => calls.send_framework_message(with_version(&data)),
            Err(error) => try_eprintln!("cannot encode a report: {error}"),
        }
    }

    fn take_report(&self, repeats: bool) -> Report {
        let mut report = self.shared.take_report(repeats);
        report.image_digest = std::env::var(mesos_api::built_in::DIGEST_VARIABLE).ok();
        report.unusable.clone_from(&self.unusable);
        if let Some(steps) = &self.steps {
            (report.endpoint, report.clients) = (Some(steps.endpoint()), steps.take_used_keys());
            report.running.iter_mut().for_each(|running| running.steps = steps.rows());
        }
        report
    }
}

fn send_status(
    calls: &mut Calls<'_>,
    task_id: TaskId,
    state: TaskState,
    message: &str,
    data: Option<Vec<u8>>,
) {
    let message = (!message.is_empty()).then(|| message.to_owned());
    let status = TaskStatus { task_id, state: state as i32, message, data, ..TaskStatus::default() };
    if let Err(error) = calls.send_status_update(status) {
        try_eprintln!("cannot send a status update: {error}");
    }
}
