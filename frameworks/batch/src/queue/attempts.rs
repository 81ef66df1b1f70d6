//! Follows attempts through reports and status updates, and decides what becomes of their tasks.
//!
//! An attempt is *concluded* once every worker of its slot has an outcome for it. The queue makes up the outcomes of a
//! worker that has terminated, or whose agent is lost.
//!
//! No worker of a gang gets the attempt before all are ready.

use mesos_api::Timestamp;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{TaskState, TaskStatus};
use mesos_batch_api::protocol::{Outcome, Report, check_version};
use mesos_batch_api::{Exit, IndexSet, JobId, JobRow, Shipment, State, Usage};

use super::preemption::was_cut_short;
use super::record::Record;
use super::slot::{Slot, SlotId, Stop};
use super::tasks::one;
use super::{Effect, Queue, validate};

/// From this many crashes of its worker on, a crash counts as a failure of the task. It probably kills its parent.
const CRASHES_MAX: u32 = 3;
/// A job fails after its workers have failed to start this many times in a row.
const FAILED_LAUNCHES_MAX: u32 = 3;
/// How long a job stays off the nodes where it could not start. A broken node is always idle, so a mere preference for
/// other nodes would let it fail the whole queue.
const AVOID_SECS: u64 = 600;
/// The backoff before a retry doubles from 1 s up to this.
const RETRY_BACKOFF_MAX_SECS: u64 = 60;
/// A healthy worker reports at least every 5 s.
pub(super) const SILENT_TICKS_MAX: u64 = 30;
/// How long a worker may be silent before the start barrier, without and with an image to pull.
const LAUNCH_TICKS_MAX: u64 = 300;
const PULL_TICKS_MAX: u64 = 3600;

/// Why a worker did not become ready.
#[derive(Clone, Copy, PartialEq)]
enum LaunchFailure {
    /// The job is not at fault: for example, the offer was rescinded.
    Transient,
    /// Either the job or the node is at fault: for example, the image could not be pulled.
    Failed,
    /// The job cannot run on this node.
    Unusable,
    /// The master refused the task.
    Invalid,
}

impl Queue {
    /// Handles a worker's report. The caller vouches for the sender's IDs, but not for the content.
    pub fn report(&mut self, task_id: &str, agent_id: &str, report: Report, now: Timestamp) {
        match self.live_worker(task_id, Some(agent_id)) {
            Some((id, n)) => {
                self.accept_report(id, n, report, now);
                self.pass_barrier(id, now);
            }
            None => self.kill_orphan(task_id, agent_id, now),
        }
    }

    /// Kills a worker that has another version of the protocol. Its last status update then gives the attempt that reason.
    pub fn refuse_worker(&mut self, task_id: &str, agent_id: &str, now: Timestamp) {
        match self.live_worker(task_id, Some(agent_id)) {
            Some(_) => {
                self.effects.push(Effect::Kill { task_id: task_id.to_owned(), agent_id: agent_id.to_owned() })
            }
            None => self.kill_orphan(task_id, agent_id, now),
        }
    }

    /// Handles a status update, and kills the task if it is alive although the queue has no use for it.
    pub fn status(&mut self, status: &TaskStatus, now: Timestamp) {
        use TaskState::*;
        let (task_id, agent_id) = (status.task_id.as_str(), status.agent_id.as_ref().map(|id| id.as_str()));
        let is_alive = matches!(status.state(), TaskStaging | TaskStarting | TaskRunning | TaskKilling);
        self.track_lost(status);
        let Some((id, n)) = self.live_worker(task_id, agent_id) else {
            // The master would answer the kill of any other task with the same update, in an endless loop.
            if is_alive && let Some(agent_id) = agent_id {
                self.kill_orphan(task_id, agent_id, now);
            }
            return;
        };
        if status.reason() == Reason::ContainerPreempted {
            self.preempt(id, status, now);
        }
        if is_alive {
            return;
        }
        if status.state() == TaskUnreachable {
            self.store_lost(id, n);
        }
        // These updates come from the master, and have no last report.
        if matches!(status.state(), TaskUnreachable | TaskUnknown | TaskLost | TaskGoneByOperator)
            || status.reason() == Reason::AgentRemoved
        {
            self.node_lost(id, n, now);
        } else {
            self.terminated(id, n, status, now);
        }
    }

    pub(super) fn live_worker(&self, task_id: &str, agent_id: Option<&str>) -> Option<(SlotId, usize)> {
        let (id, n) = *self.workers.get(task_id)?;
        let worker = self.slots.get(&id)?.workers.get(n)?;
        (!worker.is_gone && agent_id.is_none_or(|it| it == worker.node.agent_id)).then_some((id, n))
    }

    /// Returns the job of a worker that is live on this agent.
    pub fn job_of_worker(&self, task_id: &str, agent_id: &str) -> Option<&mesos_batch_api::Job> {
        let (slot, _) = self.live_worker(task_id, Some(agent_id))?;
        self.job(self.slots.get(&slot)?.job)
    }

    fn kill_orphan(&mut self, task_id: &str, agent_id: &str, now: Timestamp) {
        if self.live_worker(task_id, None).is_none() {
            self.extend_fence(task_id, agent_id, now);
            self.effects.push(Effect::Kill { task_id: task_id.to_owned(), agent_id: agent_id.to_owned() });
        }
    }

    fn accept_report(&mut self, id: SlotId, n: usize, mut report: Report, now: Timestamp) {
        validate::trim_report(&mut report);
        let digest = report.image_digest.take();
        if let Some(message) = digest.as_deref().and_then(|digest| self.describe_moved_tag(id, digest)) {
            return self.refuse_image(id, n, &message, now);
        }
        let has_right_image = self.pin_image(id, digest);
        let Some(slot) = self.slots.get_mut(&id) else { return };
        if !has_right_image {
            // Without its report, the slot does not pass the start barrier. The next launch names the digest.
            return self.effects.push(slot.workers[n].kill());
        }
        let (mut outcomes, unusable) = (std::mem::take(&mut report.outcomes), report.unusable.take());
        slot.clients.keep_alive(&std::mem::take(&mut report.clients.keys));
        let worker = &mut slot.workers[n];
        (worker.n_silent_ticks, worker.needs_message) = (0, true);
        worker.unacknowledged.extend(outcomes.iter().map(|outcome| outcome.sequence));
        if worker.report.as_ref().is_none_or(|old| old.endpoint != report.endpoint) {
            self.changed.insert(slot.job);
        }
        if worker.report.as_ref().is_none_or(|old| old.clock_ms <= report.clock_ms) {
            worker.report = Some(report);
        }
        let delivered = slot.live_workers().map(|it| it.report.as_ref().map_or(0, |it| it.last_signal)).min();
        slot.signals.retain(|signal| Some(signal.id) > delivered);
        self.stale_slots.insert(id);
        match unusable {
            Some(message) if !slot.has_passed_barrier => {
                self.launch_failed(id, n, LaunchFailure::Unusable, &message, now)
            }
            // A new leader does not know that the attempt was never sent.
            Some(_) => self.effects.push(slot.workers[n].kill()),
            None => {
                outcomes.retain(|it| {
                    slot.has_passed_barrier && (it.state.is_terminal() || it.state == State::Pending)
                });
                outcomes.into_iter().for_each(|outcome| self.accept_outcome(id, n, outcome, now));
            }
        }
    }

    /// Returns why the slot's job must not run this image, because it continues the results or saves of another.
    fn describe_moved_tag(&self, id: SlotId, digest: &str) -> Option<String> {
        let job = self.job(self.slots.get(&id)?.job).filter(|job| job.image_digest.is_none())?;
        let expected =
            job.spec.shipment.as_ref()?.expected_image.as_ref().filter(|expected| *expected != digest)?;
        let name = self.program(job.id)?.image?;
        let message = format!(
            "the image {name} has changed from {expected} to {digest} since the earlier tasks ran; submit again with --keep or --start-over"
        );
        Some(validate::shorten(&message, validate::TEXT_MAX))
    }

    /// Ends all tasks of a job, none of which has started.
    fn refuse_image(&mut self, id: SlotId, n: usize, message: &str, now: Timestamp) {
        let Some(slot) = self.slots.get(&id) else { return };
        let job = slot.job;
        self.effects.push(slot.workers[n].kill());
        self.stop_attempts(job, Stop::Recalled, now, |_, _| true);
        self.fail_pending(job, message, now);
    }

    /// Stores the first digest that a worker of the slot's job reports. Returns false for any other, which a tag may have on another node.
    fn pin_image(&mut self, id: SlotId, digest: Option<String>) -> bool {
        let record = self.slots.get(&id).and_then(|slot| self.jobs.get_mut(&slot.job));
        let (Some(record), Some(digest)) = (record, digest) else { return true };
        if let Some(pinned) = &record.job.image_digest {
            return *pinned == digest;
        }
        record.job.image_digest = Some(digest);
        let job = record.job.id;
        self.touch(job);
        true
    }

    /// Passes the start barrier once all workers are ready.
    fn pass_barrier(&mut self, id: SlotId, now: Timestamp) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        if slot.has_passed_barrier || slot.attempts.is_empty() || slot.endpoints().is_none() {
            return;
        }
        let Some(record) = self.jobs.get_mut(&slot.job) else { return };
        (slot.has_passed_barrier, slot.busy_since) = (true, now);
        if record.job.spec.runs_in_copy() {
            slot.download_secs = now.secs_since(slot.launched_at);
        }
        slot.notify();
        record.backoff.n_failed_launches = 0;
        self.dirty.slots.extend(record.stores_barrier().then_some(id));
        self.stale.insert(slot.job);
        self.announce_slot(id, now);
    }

    fn terminated(&mut self, id: SlotId, n: usize, status: &TaskStatus, now: Timestamp) {
        let data = check_version(status.data());
        if let Ok(data) = data
            && let Ok(mut last_report) = serde_json::from_slice::<Report>(data)
            && let Some(slot) = self.slots.get(&id)
        {
            // A worker that is shutting down takes no further attempts.
            let unreceived = slot
                .attempts
                .keys()
                .filter(|it| **it > last_report.received && status.state() == TaskState::TaskKilled);
            last_report
                .outcomes
                .extend(unreceived.map(|&sequence| Outcome { sequence, ..Outcome::default() }));
            self.accept_report(id, n, last_report, now);
        }
        let is_overdue = self.is_overdue(id, now);
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let (state, code, signal) = match (status.state(), status.reason()) {
            (_, Reason::ContainerLimitationMemory) => (State::OutOfMemory, 0, nix::libc::SIGKILL),
            (_, Reason::ContainerLimitation | Reason::ContainerLimitationDisk) => {
                (State::Failed, 0, nix::libc::SIGKILL)
            }
            (TaskState::TaskKilled, _) if is_overdue && slot.workers[n].n_silent_ticks > SILENT_TICKS_MAX => {
                (State::Timeout, 0, nix::libc::SIGKILL)
            }
            _ => (State::NodeFail, 0, 0),
        };
        let failure = match status.state() {
            TaskState::TaskError => LaunchFailure::Invalid,
            // Its GPU has broken, which is no fault of the job.
            TaskState::TaskFailed if status.reason() == Reason::ResourcesUnknown => LaunchFailure::Transient,
            TaskState::TaskFailed => LaunchFailure::Failed,
            // The agent drops a task whose user it does not have.
            TaskState::TaskDropped if status.reason() == Reason::ExecutorTerminated => LaunchFailure::Failed,
            _ => LaunchFailure::Transient,
        };
        slot.has_crashed |= failure != LaunchFailure::Transient;
        let message = match status.message() {
            "" => status.state().as_str_name(),
            // The other lines are the cgroup's memory.stat.
            text if state == State::OutOfMemory => text.lines().next().unwrap_or(text),
            text => text,
        };
        let message = match data {
            Ok(_) => validate::shorten(message, validate::TEXT_MAX),
            Err(other_version) => other_version.to_string(),
        };
        self.worker_gone(
            id,
            n,
            Outcome { state, message, exit: Exit { code, signal }, ..Outcome::default() },
            failure,
            now,
        );
    }

    /// Kills the workers that are silent beyond the time limit. All other workers enforce the limit themselves.
    pub(super) fn enforce_time_limit(&mut self, id: SlotId, now: Timestamp) {
        let is_overdue = self.is_overdue(id, now);
        let Some(slot) = self.slots.get_mut(&id) else { return };
        for worker in slot.workers.iter_mut().filter(|worker| !worker.is_gone) {
            worker.n_silent_ticks += 1;
            if is_overdue && worker.n_silent_ticks > SILENT_TICKS_MAX {
                self.effects.push(worker.kill());
            }
        }
    }

    /// Kills the workers whose launch was lost or hangs, which would hold the other nodes of their gang forever.
    pub(super) fn enforce_launch_timeout(&mut self, id: SlotId) {
        let Some(slot) = self.slots.get(&id).filter(|slot| !slot.has_passed_barrier) else { return };
        for worker in slot.live_workers().filter(|worker| worker.n_silent_ticks > LAUNCH_TICKS_MAX) {
            if worker.n_silent_ticks > PULL_TICKS_MAX
                || self.program(slot.job).is_none_or(|it| it.image.is_none())
            {
                self.effects.push(worker.kill());
            }
        }
    }

    fn is_overdue(&self, id: SlotId, now: Timestamp) -> bool {
        self.slots.get(&id).filter(|slot| slot.has_passed_barrier).is_some_and(|slot| {
            let limit = self.job(slot.job).and_then(|job| job.spec.time_limit_secs);
            limit.is_some_and(|secs| now.secs_since(slot.busy_since) > secs)
        })
    }

    fn node_lost(&mut self, id: SlotId, n: usize, now: Timestamp) {
        let Some(slot) = self.slots.get(&id) else { return };
        let message = format!("the agent on {} is unreachable", slot.workers[n].node.host);
        let outcome = Outcome { state: State::NodeFail, message, ..Outcome::default() };
        self.worker_gone(id, n, outcome, LaunchFailure::Transient, now);
    }

    /// Gives `outcome` to the attempt that the worker was running, and returns its other attempts.
    fn worker_gone(
        &mut self,
        id: SlotId,
        n: usize,
        mut outcome: Outcome,
        failure: LaunchFailure,
        now: Timestamp,
    ) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        (slot.workers[n].is_gone, slot.is_reusable) = (true, false);
        self.stale_slots.insert(id);
        let Some(&first) = slot.attempts.keys().next() else { return };
        self.dirty.slots.insert(id);
        if !slot.has_passed_barrier {
            return self.launch_failed(id, n, failure, &outcome.message, now);
        }
        if slot.has_crashed
            && slot.attempts.len() > 1
            && let Some(record) = self.jobs.get_mut(&slot.job)
        {
            // Reports lag behind tiny tasks, so any of them may be at fault.
            record.backoff.last_suspect =
                record.backoff.last_suspect.max(slot.attempts.values().max().copied());
            (outcome.state, slot.has_crashed) = (State::NodeFail, false);
            let why = format!("{} (one of several array tasks was at fault)", outcome.message);
            outcome.message = validate::shorten(&why, validate::TEXT_MAX);
        }
        (outcome.sequence, outcome.started_at) = (first, slot.busy_since);
        outcome.elapsed_ms = now.0.saturating_sub(slot.busy_since.0);
        outcome.steps = slot.running(first).map(|running| running.steps.clone()).unwrap_or_default();
        for step in outcome.steps.iter_mut().filter(|step| !step.state.is_terminal()) {
            (step.state, step.ended_at) = (outcome.state, Some(now));
        }
        let unstarted =
            slot.attempts.keys().skip(1).map(|&sequence| Outcome { sequence, ..Outcome::default() });
        for outcome in std::iter::once(outcome).chain(unstarted).collect::<Vec<_>>() {
            self.accept_outcome(id, n, outcome, now);
        }
    }

    /// Returns the task of a slot that has not passed the start barrier, and decides how the job continues.
    fn launch_failed(&mut self, id: SlotId, n: usize, failure: LaunchFailure, cause: &str, now: Timestamp) {
        let Some(slot) = self.slots.get(&id).filter(|slot| !slot.attempts.is_empty()) else { return };
        let (job, host) = (slot.job, slot.workers[n].node.host.clone());
        self.conclude(id, slot.last_sequence, now);
        let message = format!("cannot start on {host}: {cause}");
        if self.back_off_launches(job, host, failure, now) {
            if let Some(record) = self.jobs.get_mut(&job) {
                record.backoff.message.clone_from(&message);
            }
        } else {
            self.fail_pending(job, &message, now);
        }
    }

    /// Returns false if another launch is pointless.
    fn back_off_launches(
        &mut self,
        job: JobId,
        host: String,
        failure: LaunchFailure,
        now: Timestamp,
    ) -> bool {
        let Some(record) = self.jobs.get_mut(&job) else { return false };
        let runs_elsewhere =
            record.slots.iter().filter_map(|id| self.slots.get(id)).any(|slot| slot.has_passed_barrier);
        if failure != LaunchFailure::Transient {
            record.backoff.avoided.insert(host);
            record.backoff.avoided_until = Some(now.after_secs(AVOID_SECS));
        }
        let has_alternative = match failure {
            // The job may be at fault, so its user must not wait for a node that is down to hear that.
            LaunchFailure::Failed => self.planner.fits_available_nodes(&record.job_to_place().spec, now),
            _ => self.planner.check(&record.job_to_place().spec).is_ok(),
        };
        let backoff = &mut record.backoff;
        if !has_alternative {
            backoff.avoided.clear();
        }
        if failure == LaunchFailure::Unusable && has_alternative {
            return true;
        }
        // The workers of an array fail together, which counts once.
        if backoff.launch_at.replace(now.after_secs(1)).is_none() && failure != LaunchFailure::Transient {
            backoff.n_failed_launches += 1;
        }
        match failure {
            LaunchFailure::Transient => true,
            LaunchFailure::Failed => runs_elsewhere || backoff.n_failed_launches < FAILED_LAUNCHES_MAX,
            LaunchFailure::Unusable | LaunchFailure::Invalid => runs_elsewhere,
        }
    }

    /// Takes attempts from a slot's workers.
    pub(super) fn stop(&mut self, id: SlotId, sequences: &[u64], stop: Stop, now: Timestamp) {
        for &sequence in sequences {
            let Some(slot) = self.slots.get_mut(&id) else { return };
            if slot.stop(sequence, stop, now) {
                self.stale.insert(slot.job);
                if !slot.has_passed_barrier {
                    self.conclude(id, sequence, now);
                }
                self.touch_slot(id);
            }
        }
    }

    fn accept_outcome(&mut self, id: SlotId, n: usize, outcome: Outcome, now: Timestamp) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let (sequence, state) = (outcome.sequence, outcome.state);
        if !slot.attempts.contains_key(&sequence) || slot.workers[n].outcomes.contains_key(&sequence) {
            return;
        }
        slot.workers[n].outcomes.insert(sequence, outcome);
        if slot.workers.iter().all(|worker| worker.outcomes.contains_key(&sequence)) {
            return self.conclude(id, sequence, now);
        }
        if !slot.is_terminating() {
            let stop = if n == 0 && state != State::NodeFail { Stop::Finished } else { Stop::NodeFail(n) };
            self.stop(id, &[sequence], stop, now);
        }
        self.touch_slot(id);
    }

    /// Takes an attempt that runs nowhere from its slot, and ends or requeues its task.
    fn conclude(&mut self, id: SlotId, sequence: u64, now: Timestamp) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let Some(record) = self.jobs.get_mut(&slot.job) else { return };
        let shipment = record.job.spec.shipment.as_ref();
        let unreturned = nodes_with_unreturned_files(slot, sequence);
        let Some((index, stop, outcome)) = take_attempt(slot, sequence, shipment, now) else { return };
        let mut row = result_row(JobRow { unreturned, ..record.row(index) }, slot, outcome, now);
        // The user has been told so, even if the attempt has ended before its worker heard of it.
        if let Some(Stop::Cancelled(uid)) = stop {
            (row.state, row.cancelled_by) = (State::Cancelled, uid);
        }
        if row.state == State::Pending {
            record.tasks.pending.insert(index);
        } else if grant_restart(record, index, row.state, stop, slot.has_crashed, now) {
            record.tasks.restarts.increment(&one(index));
            record.tasks.pending.insert(index);
            record.backoff.message.clone_from(&row.message);
            self.history.record_attempt(&record.job, &row);
            record.backoff.requeued = Some(Box::new(JobRow { steps: Vec::new(), ..row }));
        } else {
            record.tasks.end(&one(index), row.state);
            self.history.record(&record.job, row);
        }
        let job = slot.job;
        self.touch_tasks(job, &one(index));
        self.touch_slot(id);
    }
}

fn nodes_with_unreturned_files(slot: &Slot, sequence: u64) -> IndexSet {
    let mut nodes = IndexSet::default();
    for (position, worker) in (0..).zip(&slot.workers) {
        if worker.outcomes.get(&sequence).is_some_and(|outcome| outcome.has_unreturned_files) {
            nodes.insert(position);
        }
    }
    nodes
}

/// Returns the attempt's index, why it was stopped, and its outcome over all nodes.
fn take_attempt(
    slot: &mut Slot,
    sequence: u64,
    shipment: Option<&Shipment>,
    now: Timestamp,
) -> Option<(u32, Option<Stop>, Outcome)> {
    if slot.attempts.keys().next() == Some(&sequence) {
        slot.busy_since = now;
    }
    let (index, stop) = (slot.attempts.remove(&sequence)?, slot.stops.remove(&sequence));
    slot.signals.retain(|signal| signal.sequence != sequence);
    if !slot.is_terminating() && !slot.is_condemned {
        slot.kill_at = None;
    }
    let outcomes = slot.workers.iter_mut().map(|it| it.outcomes.remove(&sequence).unwrap_or_default());
    let outcomes = Vec::from_iter(outcomes);
    let missing = shipment.and_then(|it| missing_output(&it.outputs, &outcomes));
    let is_preempted = stop == Some(Stop::Preempted) && was_cut_short(&outcomes);
    let mut outcome = merge(outcomes, stop, shipment.is_some());
    if is_preempted || outcome.state == State::Preempted {
        (outcome.state, outcome.message) = (State::Preempted, slot.preempted_for.clone());
    }
    if let Some(path) = missing
        && outcome.state == State::Completed
    {
        let why = format!(
            "the command has exited with 0, but has not written its output `{path}` (a file from before the job does not count)"
        );
        (outcome.state, outcome.exit) = (State::Failed, Exit { code: 1, signal: 0 });
        outcome.message = validate::shorten(&why, validate::TEXT_MAX);
        slot.failure = Some(outcome.message.clone());
    }
    match outcome.state {
        State::Pending if stop.is_some() && slot.has_passed_barrier => {}
        // The worker is shutting down, has declined the attempt, or never became ready.
        State::Pending | State::NodeFail => slot.is_reusable = false,
        _ => slot.observe_run_time(outcome.elapsed_ms),
    }
    Some((index, stop, outcome))
}

/// Returns the first of the `declared` outputs that no node has written.
fn missing_output(declared: &[String], outcomes: &[Outcome]) -> Option<String> {
    for (n, pattern) in declared.iter().enumerate() {
        let statuses = Vec::from_iter(outcomes.iter().filter_map(|it| it.outputs.get(n)));
        if !statuses.iter().any(|it| it.is_written) {
            return Some(statuses.first().map_or(pattern, |it| &it.path).clone());
        }
    }
    None
}

/// The main process decides the result, unless another node failed first, or was lost with files that it had to return.
fn merge(outcomes: Vec<Outcome>, stop: Option<Stop>, returns_files: bool) -> Outcome {
    let mut usage = Usage::default();
    outcomes.iter().for_each(|it| usage.add_node(&it.usage));
    let cause = match stop {
        Some(Stop::NodeFail(n)) => outcomes.get(n),
        // The main process can notice the loss of a node before the queue does.
        _ => outcomes.iter().find(|it| matches!(it.state, State::NodeFail | State::OutOfMemory)),
    };
    // For example, a node could not return its files.
    let cause = cause.or_else(|| outcomes.iter().find(|it| it.state == State::Failed));
    let cause = cause.map(|it| (it.state, it.message.clone()));
    let n_archives = outcomes.iter().map(|it| it.n_archives.min(1)).sum();
    // The message of a success names files that were not returned.
    let warning = outcomes.iter().find(|it| it.state == State::Completed && !it.message.is_empty());
    let warning = warning.map(|it| it.message.clone());
    let mut main = Outcome { usage, n_archives, ..outcomes.into_iter().next().unwrap_or_default() };
    if let Some(warning) = warning.filter(|_| main.state == State::Completed) {
        main.message = warning;
    }
    if let Some((state, message)) = cause
        && match (main.state, state) {
            (State::Failed | State::NodeFail, _) | (State::Completed, State::Failed | State::OutOfMemory) => {
                true
            }
            (State::Completed, State::NodeFail) => returns_files,
            _ => false,
        }
    {
        let is_fault_of_job = matches!(state, State::OutOfMemory | State::Failed | State::Timeout);
        (main.state, main.message) = (if is_fault_of_job { state } else { State::NodeFail }, message);
    }
    main
}

fn result_row(row: JobRow, slot: &Slot, outcome: Outcome, now: Timestamp) -> JobRow {
    if outcome.state == State::Pending {
        return JobRow { ended_at: Some(now), ..row };
    }
    let Outcome { state, message, exit, usage, n_archives, steps, started_at, elapsed_ms, .. } = outcome;
    // The worker's clock may be wrong, but the run time is not.
    let ended_at =
        started_at.0.saturating_add(elapsed_ms).max(slot.launched_at.0.saturating_add(elapsed_ms)).min(now.0);
    let (started_at, ended_at) =
        (Some(Timestamp(ended_at.saturating_sub(elapsed_ms))), Some(Timestamp(ended_at)));
    JobRow {
        state,
        message,
        exit,
        usage,
        n_archives,
        steps,
        started_at,
        ended_at,
        nodes: slot.nodes(),
        ..row
    }
}

/// Returns whether a task runs again after an attempt that ended in `state`, and charges that to the task's budgets.
fn grant_restart(
    record: &mut Record,
    index: u32,
    state: State,
    stop: Option<Stop>,
    has_crashed: bool,
    now: Timestamp,
) -> bool {
    let Record { job, tasks, backoff, .. } = record;
    if state == State::NodeFail && has_crashed && stop != Some(Stop::Requeued) {
        tasks.crashes.increment(&one(index));
    }
    match (stop, state) {
        (Some(Stop::Requeued), _) => true,
        (Some(Stop::Cancelled(_)), _) | (_, State::Completed | State::Cancelled) => false,
        (_, State::Preempted) => !job.spec.no_requeue,
        (_, State::NodeFail) if job.spec.no_requeue => false,
        (_, State::NodeFail) if !has_crashed || tasks.crashes.get(index) < CRASHES_MAX => true,
        _ if tasks.failures.get(index) >= job.spec.retries => false,
        _ => {
            let secs = 2_u64.saturating_pow(tasks.failures.get(index)).min(RETRY_BACKOFF_MAX_SECS);
            tasks.failures.increment(&one(index));
            backoff.retry_at.get_or_insert(now.after_secs(secs));
            backoff.retrying.insert(index);
            true
        }
    }
}

#[cfg(test)]
mod tests {
    use mesos_batch_api::protocol::OutputStatus;

    use super::*;

    #[test]
    fn each_output_may_be_from_any_node() {
        let declared = ["a{}", "b{}"].map(str::to_owned);
        let node = |a, b| {
            let outputs = [("a1", a), ("b1", b)]
                .map(|(path, is_written)| OutputStatus { path: path.to_owned(), is_written });
            Outcome { outputs: outputs.into(), ..Outcome::default() }
        };
        assert_eq!(missing_output(&declared, &[node(true, false), node(false, true)]), None);
        assert_eq!(
            missing_output(&declared, &[node(true, false), Outcome::default()]).as_deref(),
            Some("b1")
        );
    }

    #[test]
    fn a_gang_has_not_completed_if_a_node_was_lost_with_its_files() {
        let outcomes =
            [State::Completed, State::NodeFail].map(|state| Outcome { state, ..Outcome::default() });
        let state = |returns_files| merge(outcomes.to_vec(), Some(Stop::Finished), returns_files).state;
        assert_eq!([state(true), state(false)], [State::NodeFail, State::Completed]);
    }
}
