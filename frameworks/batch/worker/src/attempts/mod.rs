//! The worker's side of the protocol: which attempt runs, when it gets which signal, and what to report.
//!
//! This module does no I/O. Every `now` is a reading of the worker's monotonic clock.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use mesos_api::Timestamp;
use mesos_api::v1::TaskState;
use mesos_batch_api::protocol::{
    Attempt, Endpoint, Launch, Outcome, Report, RunningAttempt, Termination, ToWorker,
};
use mesos_batch_api::{Exit, Origin, SignalTarget, State, Usage, Warning};

/// The time from SIGTERM to SIGKILL. Slurm's default `KillWait`.
pub(crate) const GRACE: Duration = Duration::from_secs(30);
/// How long after SIGKILL the worker gives up, and leaves the processes to the agent.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// Why it has given up.
pub(crate) const STUCK: &str = "the job is blocked on a file, or has a process that it cannot kill";
/// The other nodes of a gang reach the time limit this much later than the first. Otherwise the death of their ranks could
/// fail the script just before it times out.
const FOLLOWER_DELAY: Duration = Duration::from_secs(1);

/// When a warning is sent whose lead time is the whole time limit or more.
const WARNING_DELAY: Duration = Duration::from_secs(15);

/// Why an attempt ends. The first cause decides its state.
#[derive(Clone, Debug, PartialEq)]
pub enum Cause {
    /// The main process has exited, or the client has released the allocation.
    Exited(Exit),
    /// The main process did not start, or its output cannot be written.
    Error(String),
    Terminated(Termination),
    TimeLimit,
    /// The client of an allocation has disappeared.
    Abandoned,
}

impl Cause {
    fn state(&self) -> State {
        match self {
            Cause::Exited(Exit { code: 0, signal: 0 }) | Cause::Terminated(Termination::Finished) => {
                State::Completed
            }
            Cause::Exited(_) | Cause::Error(_) => State::Failed,
            Cause::Terminated(Termination::NodeFail) => State::NodeFail,
            Cause::Terminated(Termination::Preempted) => State::Preempted,
            Cause::Terminated(_) | Cause::Abandoned => State::Cancelled,
            Cause::TimeLimit => State::Timeout,
        }
    }

    fn message(&self) -> &str {
        match self {
            Cause::Error(message) => message,
            Cause::Abandoned => "the client of the allocation has disconnected",
            _ => "",
        }
    }
}

/// What the runner has to do to the processes of the current attempt.
#[derive(Debug, PartialEq)]
pub(crate) enum Action {
    Signal(i32, SignalTarget),
    /// Refuse further steps, and tell the user why.
    Announce(Cause),
    /// Send SIGTERM and SIGCONT.
    Terminate,
    Kill,
}

struct Running {
    attempt: Attempt,
    started: Duration,
    started_at: Timestamp,
    is_warned: bool,
    ending: Option<Ending>,
    /// When the last process exited.
    exited: Option<Duration>,
    /// The latest sample, in total and by step.
    usage: (Usage, BTreeMap<u32, Usage>),
    actions: Vec<Action>,
}

struct Ending {
    cause: Cause,
    kill_at: Duration,
}

/// The attempts that the queue has sent to this worker.
#[derive(Default)]
pub struct Attempts {
    is_follower: bool,
    warning: Option<Warning>,
    /// Whether the warning tells the command to stop, so that it has not finished whatever its exit status. Slurm's does not.
    is_warning_final: bool,
    /// `None` unless the job is preemptible.
    preemption_grace: Option<Duration>,
    time_limit: Option<Duration>,
    endpoints: Vec<Endpoint>,
    received: u64,
    last_signal: u64,
    waiting: VecDeque<Attempt>,
    running: Option<Running>,
    /// Outcomes that no report has contained yet.
    unreported: Vec<Outcome>,
    /// Reported outcomes that the queue has not acknowledged.
    unstored: BTreeMap<u64, Outcome>,
    /// Signals for attempts that have not started, by sequence number.
    early_signals: BTreeMap<u64, Vec<Action>>,
    /// Whether it returns each attempt at once. The queue then dismisses it, and starts a new worker.
    declines: bool,
    is_closed: bool,
    /// How the worker's task ends, if an attempt has not completed. A failure counts more than a stop.
    setback: Option<(TaskState, String)>,
}

fn setback(outcome: &Outcome) -> Option<(TaskState, String)> {
    let why = match (outcome.state, &outcome.exit) {
        (State::Completed, _) => return None,
        (State::Failed, _) if !outcome.message.is_empty() => format!("the job failed: {}", outcome.message),
        (State::Failed, Exit { code, signal: 0 }) => format!("the job exited with status {code}"),
        (State::Failed, Exit { signal, .. }) => format!("the job was killed by signal {signal}"),
        (State::OutOfMemory, _) => "the job ran out of memory".to_owned(),
        (State::Timeout, _) => "the job reached its time limit".to_owned(),
        _ => return Some((TaskState::TaskKilled, "the job was stopped".to_owned())),
    };
    Some((TaskState::TaskFailed, why))
}

impl Attempts {
    pub fn new(launch: &Launch) -> Attempts {
        Attempts {
            is_follower: launch.node_index > 0,
            warning: launch.program.warning.clone(),
            is_warning_final: launch.job.spec.origin == Origin::Submit,
            preemption_grace: launch.job.spec.grace_secs.map(Duration::from_secs),
            ..Attempts::default()
        }
    }

    /// Applies a message of the queue. Idempotent. Returns whether there is anything new to report.
    pub fn receive(&mut self, message: ToWorker, now: Duration) -> bool {
        let before = (self.received, self.last_signal, self.unreported.len());
        self.set_time_limit(message.time_limit_secs.map(Duration::from_secs), now);
        if !message.endpoints.is_empty() {
            self.endpoints = message.endpoints;
        }
        if let Some(failure) = message.failure.filter(|_| !self.is_follower) {
            self.setback = setback(&Outcome { state: State::Failed, message: failure, ..Outcome::default() });
        }
        for attempt in message.attempts {
            if attempt.sequence == self.received + 1 && !self.is_closed {
                self.received += 1;
                self.waiting.push_back(attempt);
            }
        }
        message.stored.iter().for_each(|sequence| _ = self.unstored.remove(sequence));
        let terminated = message.terminations.iter().map(|(sequence, _)| *sequence);
        let recalled: BTreeSet<u64> = message.recalls.into_iter().chain(terminated).collect();
        let declines = self.declines;
        self.return_waiting(|attempt| declines || recalled.contains(&attempt.sequence));
        for signal in message.signals {
            if signal.id > self.last_signal {
                self.last_signal = signal.id;
                self.signal(signal.sequence, Action::Signal(signal.signal, signal.target));
            }
        }
        for (sequence, termination) in message.terminations {
            if self.runs(sequence) {
                let grace = match termination {
                    Termination::Finished => Duration::ZERO,
                    Termination::Preempted => self.preemption_grace.unwrap_or(GRACE),
                    _ => GRACE,
                };
                self.end(Cause::Terminated(termination), grace, now);
            }
        }
        before != (self.received, self.last_signal, self.unreported.len())
    }

    fn set_time_limit(&mut self, limit: Option<Duration>, now: Duration) {
        if self.time_limit == limit {
            return;
        }
        self.time_limit = limit;
        let is_warning_ahead = self.warning_time().is_none_or(|at| at > now);
        if is_warning_ahead && let Some(running) = &mut self.running {
            running.is_warned = false;
        }
    }

    fn signal(&mut self, sequence: u64, signal: Action) {
        if let Some(running) = self.running.as_mut().filter(|it| it.attempt.sequence == sequence) {
            running.actions.push(signal);
        } else if self.waiting.iter().any(|attempt| attempt.sequence == sequence) {
            self.early_signals.entry(sequence).or_default().push(signal);
        }
    }

    fn return_waiting(&mut self, is_returned: impl Fn(&Attempt) -> bool) {
        for &Attempt { sequence, .. } in self.waiting.iter().filter(|attempt| is_returned(attempt)) {
            self.early_signals.remove(&sequence);
            self.unreported.push(Outcome { sequence, state: State::Pending, ..Outcome::default() });
        }
        self.waiting.retain(|attempt| !is_returned(attempt));
    }

    pub(crate) fn runs(&self, sequence: u64) -> bool {
        self.running.as_ref().is_some_and(|running| running.attempt.sequence == sequence)
    }

    pub(crate) fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// Makes the next attempt current. The previous attempt must be [finished](Self::finish).
    pub fn start_next(&mut self, now: Duration, started_at: Timestamp) -> Option<Attempt> {
        let attempt = self.waiting.pop_front()?;
        self.running = Some(Running {
            attempt: attempt.clone(),
            started: now,
            started_at,
            is_warned: false,
            ending: None,
            exited: None,
            usage: Default::default(),
            actions: self.early_signals.remove(&attempt.sequence).unwrap_or_default(),
        });
        Some(attempt)
    }

    /// Terminates the current attempt. A later call can only shorten the grace period.
    pub fn end(&mut self, cause: Cause, grace: Duration, now: Duration) {
        let kill_at = now + grace;
        let Some(running) = &mut self.running else { return };
        let has_stopped_early =
            running.is_warned && self.is_warning_final && matches!(cause, Cause::Exited(_));
        let cause = if has_stopped_early && running.ending.is_none() { Cause::TimeLimit } else { cause };
        match (&mut running.ending, cause) {
            // A shell dies of SIGTERM at once, while its child may be writing a checkpoint.
            (Some(_), Cause::Exited(_)) => {}
            // The last output is written after the exit.
            (Some(ending), cause @ Cause::Error(_)) if ending.cause.state() == State::Completed => {
                ending.cause = cause
            }
            (Some(ending), _) => ending.kill_at = ending.kill_at.min(kill_at),
            (None, cause) => {
                running.actions.push(Action::Announce(cause.clone()));
                let signal = match &self.warning {
                    Some(warning) if cause == Cause::Terminated(Termination::Preempted) => {
                        Action::Signal(warning.signal, warning.target)
                    }
                    _ => Action::Terminate,
                };
                running.actions.extend((kill_at > now).then_some(signal));
                running.ending = Some(Ending { cause, kill_at });
            }
        }
    }

    /// Returns the waiting attempts, and all that the queue sends from now on. Says whether any was waiting.
    pub(crate) fn decline_further(&mut self) -> bool {
        let has_waiting = !self.waiting.is_empty();
        self.declines = true;
        self.return_waiting(|_| true);
        has_waiting
    }

    /// Terminates the current attempt, returns the others, and takes no more.
    pub fn close(&mut self, grace: Duration, now: Duration) {
        self.is_closed = true;
        self.return_waiting(|_| true);
        self.end(Cause::Terminated(Termination::NodeFail), grace, now);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed
    }

    fn limit_time(&self) -> Option<Duration> {
        let running = self.running.as_ref().filter(|running| running.ending.is_none())?;
        Some(running.started.saturating_add(self.time_limit?))
    }

    fn warning_time(&self) -> Option<Duration> {
        Some(self.limit_time()?.saturating_sub(Duration::from_secs(self.warning.as_ref()?.before_secs)))
    }

    fn ending(&self) -> Option<&Ending> {
        self.running.as_ref()?.ending.as_ref()
    }

    /// Sends the warning, or terminates the current attempt, if its time has come.
    pub fn enforce_time_limit(&mut self, now: Duration) {
        let Some(limit) = self.limit_time() else { return };
        if let (Some(at), Some(warning), Some(running)) =
            (self.warning_time(), &self.warning, &mut self.running)
        {
            // A warning that is due from the start would kill the program before it has installed its handler.
            let earliest = running.started + WARNING_DELAY.min((limit - running.started) / 2);
            let at = if at <= running.started { earliest } else { at };
            if now >= at && !running.is_warned {
                running.is_warned = true;
                running.actions.push(Action::Signal(warning.signal, warning.target));
            }
        }
        if now >= limit.saturating_add(FOLLOWER_DELAY * u32::from(self.is_follower)) {
            self.end(Cause::TimeLimit, GRACE, now);
        }
    }

    fn is_being_killed(&self, now: Duration) -> bool {
        self.ending().is_some_and(|ending| now >= ending.kill_at)
    }

    /// Returns the actions that are due. [`Action::Kill`] repeats until the attempt is finished.
    pub(crate) fn take_actions(&mut self, now: Duration) -> Vec<Action> {
        self.enforce_time_limit(now);
        let mut actions = self.running.as_mut().map(|it| std::mem::take(&mut it.actions)).unwrap_or_default();
        actions.extend(self.is_being_killed(now).then_some(Action::Kill));
        actions
    }

    /// Returns whether the current attempt is over once it has no processes. After the time limit, the other nodes of a gang
    /// wait for the first, whose outcome is the job's.
    pub fn is_ending(&self, now: Duration) -> bool {
        let awaits_first_node = |it: &Ending| self.is_follower && it.cause == Cause::TimeLimit;
        self.is_being_killed(now) || self.ending().is_some_and(|it| !awaits_first_node(it))
    }

    /// Records that the current attempt has no processes left.
    pub(crate) fn mark_exited(&mut self, now: Duration) {
        self.running.iter_mut().for_each(|running| running.exited = Some(now));
    }

    /// Returns whether a process has survived SIGKILL, or the runner is blocked.
    pub(crate) fn is_stuck(&self, now: Duration) -> bool {
        self.running.as_ref().is_some_and(|running| running.exited.is_none())
            && self.ending().is_some_and(|ending| now >= ending.kill_at + KILL_TIMEOUT)
    }

    /// Finishes a stuck attempt. It has not succeeded, because a process is left or its files are not saved.
    pub(crate) fn give_up(&mut self, now: Duration) {
        self.end(Cause::Error(STUCK.to_owned()), Duration::ZERO, now);
        self.finish(Outcome::default(), now);
    }

    /// Records the outcome of the current attempt. `measured` has its exit, usage and steps, and may say that it ran out of memory.
    pub fn finish(&mut self, measured: Outcome, now: Duration) {
        let Some(running) = self.running.take() else { return };
        let cause =
            running.ending.map_or_else(|| Cause::Exited(measured.exit.clone()), |ending| ending.cause);
        let state = match (measured.state, cause.state()) {
            // As in Slurm, even if the script has ignored the death of its program.
            (State::OutOfMemory, State::Completed | State::Failed) => State::OutOfMemory,
            (_, state) => state,
        };
        self.unreported.push(Outcome {
            sequence: running.attempt.sequence,
            state,
            message: if measured.message.is_empty() { cause.message().to_owned() } else { measured.message },
            started_at: running.started_at,
            elapsed_ms: running.exited.unwrap_or(now).saturating_sub(running.started).as_millis() as u64,
            exit: match cause {
                _ if state == State::OutOfMemory => Exit { code: 0, signal: nix::libc::SIGKILL },
                Cause::Exited(exit) => exit,
                Cause::Error(_) => Exit { code: 1, signal: 0 },
                _ => measured.exit,
            },
            ..measured
        });
        if !self.is_follower
            && let Some(setback) = self.unreported.last().and_then(setback)
            && (setback.0 == TaskState::TaskFailed || self.setback.is_none())
        {
            self.setback = Some(setback);
        }
    }

    /// Returns how the worker's task ends when the queue dismisses it, for hooks and for the list of tasks.
    pub(crate) fn task_status(&self) -> (TaskState, String) {
        self.setback.clone().unwrap_or((TaskState::TaskFinished, String::new()))
    }

    /// Returns whether the current attempt is ending with a success.
    pub(crate) fn has_succeeded(&self) -> bool {
        let ending = self.running.as_ref().and_then(|it| it.ending.as_ref());
        ending.is_some_and(|it| it.cause.state() == State::Completed)
    }

    /// Returns whether the worker would run out of attempts if it delayed the report.
    pub(crate) fn is_report_urgent(&self) -> bool {
        self.unreported.len() > self.waiting.len()
    }

    /// Returns whether the worker waits for the queue, and so has to repeat its report.
    pub fn awaits_queue(&self) -> bool {
        self.running.is_none() || !self.unstored.is_empty()
    }

    /// Records a sample of the current attempt, for the next report. A step keeps its peak memory.
    pub fn set_usage(&mut self, total: Usage, mut of_steps: BTreeMap<u32, Usage>) {
        let Some(running) = &mut self.running else { return };
        for (step, usage) in &mut of_steps {
            usage.peak_memory_kib =
                usage.peak_memory_kib.max(running.usage.1.get(step).map_or(0, |it| it.peak_memory_kib));
        }
        running.usage = (total, of_steps);
    }

    /// Returns the peak memory of a step in the samples so far.
    pub(crate) fn peak_memory_kib(&self, step: u32) -> u64 {
        self.running
            .as_ref()
            .and_then(|running| running.usage.1.get(&step))
            .map_or(0, |usage| usage.peak_memory_kib)
    }

    /// Returns a report with the new outcomes, or with all unacknowledged outcomes if `repeats` is set.
    pub fn take_report(&mut self, repeats: bool, now: Duration) -> Report {
        let new = std::mem::take(&mut self.unreported);
        self.unstored.extend(new.iter().map(|outcome| (outcome.sequence, outcome.clone())));
        Report {
            clock_ms: now.as_millis() as u64,
            received: self.received,
            last_signal: self.last_signal,
            running: self.running.as_ref().map(|running| RunningAttempt {
                sequence: running.attempt.sequence,
                started_at: running.started_at,
                usage: running.usage.0.clone(),
                step_usage: running.usage.1.clone(),
                ..RunningAttempt::default()
            }),
            outcomes: if repeats { self.unstored.values().cloned().collect() } else { new },
            ..Report::default()
        }
    }
}
