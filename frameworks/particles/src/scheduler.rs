//! The scheduler: launches a task for each part of the file, and sends the lines to agents that cannot read the file.

use std::iter::zip;
use std::ops::Range;
use std::time::Duration;

use libprocess::Promise;
use mesos_api::v1::{AgentId, ExecutorId, FrameworkId, MasterInfo, Offer, TaskStatus};
use mesos_driver::run::{ExecutorCommand, NoMaster, ProgressObserver, RunError};
use mesos_driver::{QueueEvent, ReconciliationSchedule, Scheduler, SchedulerCalls, TaskQueue};

use crate::chunk::{read_lines, split};
use crate::executor::{Part, Source};
use crate::input::Input;

/// The bytes in the queue of one executor: about two seconds of computing.
const BYTES_PER_EXECUTOR: u64 = 256 << 20;
/// The most bytes that are sent with a task, and the most tasks that wait with such bytes in memory.
const MAX_SENT_BYTES: u64 = 512 << 10;
const MAX_WAITING: usize = 8;

/// The tallied parts, and the number of tasks that were retried.
type RunResult = Result<(Vec<Part>, u64), RunError>;
type Calls<'a> = SchedulerCalls<'a, ParticlesScheduler>;

pub(crate) struct ParticlesScheduler {
    input: Input,
    queue: TaskQueue<Part>,
    finished: Vec<Part>,
    n_bytes_finished: u64,
    /// The ranges that executors could not read.
    unread: Vec<Range<u64>>,
    is_reading: bool,
    progress: Box<dyn ProgressObserver>,
    result: Option<Promise<RunResult>>,
}

impl Scheduler for ParticlesScheduler {
    const LAUNCH_BACKOFF: bool = true;
    const RECONCILIATION: Option<ReconciliationSchedule> =
        Some(ReconciliationSchedule::every(Duration::from_secs(15)));

    fn registered(&mut self, _: &mut Calls, id: &FrameworkId, _: &MasterInfo) {
        self.progress.note(&format!("registered as {id}"));
    }

    fn resource_offers(&mut self, calls: &mut Calls, offers: Vec<Offer>) {
        match self.queue.assign(&offers) {
            // A launch declines the resources that its tasks do not use.
            Ok(tasks) => {
                zip(offers, tasks).for_each(|(offer, tasks)| calls.launch(vec![offer.id], tasks, None))
            }
            Err(error) => self.finish(Err(error.into()), calls),
        }
        self.proceed(calls);
    }

    fn status_update(&mut self, calls: &mut Calls, status: TaskStatus) {
        match self.queue.update(&status) {
            Ok(Some(QueueEvent::Finished(part))) => self.collect(part),
            Ok(Some(QueueEvent::Retrying(why))) => self.progress.note(&why),
            Ok(None) => {}
            Err(error) => return self.finish(Err(error.into()), calls),
        }
        // Otherwise the master would offer declined resources again only after 5 s.
        if status.state().is_terminal() && self.queue.is_running_low() {
            calls.revive(Vec::new());
        }
        self.proceed(calls);
    }

    fn framework_message(&mut self, calls: &mut Calls, _: &ExecutorId, _: &AgentId, data: &[u8]) {
        self.queue.checkpoint(data);
        self.proceed(calls);
    }

    fn agent_lost(&mut self, calls: &mut Calls, agent: &AgentId) {
        self.progress.note(&format!("agent {agent} is lost"));
        self.queue.agent_lost(agent);
        self.proceed(calls);
    }

    /// A launch can be lost on its way, for example in a master failover. Only reconciliation reveals that.
    fn reconcile(&mut self, calls: &mut Calls) {
        calls.reconcile_tasks(self.queue.running_tasks());
        if let Some(why) = self.queue.explain_wait() {
            self.progress.note(&why);
        }
    }

    fn disconnected(&mut self, _: &mut Calls) {
        self.progress.note("lost the connection to the master; waiting for a leader");
    }

    fn reregistered(&mut self, _: &mut Calls, _: &MasterInfo) {
        self.progress.note("reregistered with the master");
    }

    fn no_master(&mut self, calls: &mut Calls, why: &str, since_start: Duration) {
        match NoMaster::after_timeout(why, since_start, calls.framework_id()) {
            Some(no_master) => self.finish(Err(no_master.into()), calls),
            None => self.progress.note(&format!("{why}; retrying")),
        }
    }

    fn error(&mut self, calls: &mut Calls, message: &str) {
        self.finish(Err(RunError::Refused(message.to_owned())), calls);
    }
}

impl ParticlesScheduler {
    /// `n_parts` must be between 1 and the length of the input.
    pub(crate) fn new(
        input: Input,
        n_parts: u64,
        executor: ExecutorCommand,
        progress: Box<dyn ProgressObserver>,
        result: Promise<RunResult>,
    ) -> Self {
        let depth = (BYTES_PER_EXECUTOR / (input.length / n_parts)).min(100) as usize;
        let mut queue = TaskQueue::new("particles", executor, depth);
        split(input.length, n_parts)
            .for_each(|range| queue.push(Part::new(range, Source::File(input.clone()))));
        let (finished, unread, result) = (Vec::new(), Vec::new(), Some(result));
        Self { input, queue, finished, n_bytes_finished: 0, unread, is_reading: false, progress, result }
    }

    fn collect(&mut self, part: Part) {
        if part.next < part.range.end {
            if self.finished.iter().all(|earlier| earlier.next == earlier.range.end) {
                self.progress.note("an agent cannot read the input; sending it with the tasks");
            }
            self.unread.push(part.next..part.range.end);
        }
        self.n_bytes_finished += part.next - part.range.start;
        self.finished.push(part);
    }

    /// Runs after each event: reports progress, suppresses offers while no part waits, and finishes a complete run.
    fn proceed(&mut self, calls: &mut Calls) {
        let partial: u64 = self.queue.running_items().map(|part| part.next - part.range.start).sum();
        let counters = self.queue.progress(self.n_bytes_finished + partial, self.input.length);
        self.progress.changed(&counters);
        calls.set_wants_offers(self.queue.n_waiting() > 0);
        if self.n_bytes_finished == self.input.length {
            let parts = std::mem::take(&mut self.finished);
            self.finish(Ok((parts, counters.tasks_failed)), calls);
        } else if !self.is_reading && self.queue.n_waiting() < MAX_WAITING {
            self.read_unread(calls);
        }
    }

    /// Reads the beginning of an unread range on another thread, and queues a part that carries its lines.
    fn read_unread(&mut self, calls: &mut Calls) {
        let Some(Range { start, end }) = self.unread.pop() else { return };
        let (middle, input) = (end.min(start + MAX_SENT_BYTES), self.input.clone());
        self.unread.extend((middle < end).then_some(middle..end));
        self.is_reading = true;
        let read = move || read_lines(input.open()?, start..middle);
        calls.blocking(read, move |this, read, calls| match read {
            Ok((first, lines)) => {
                this.is_reading = false;
                this.queue.push(Part::new(start..middle, Source::Lines(first, lines)));
                calls.revive(Vec::new());
                this.proceed(calls);
            }
            Err(error) => this.finish(Err(RunError::Input(error)), calls),
        });
    }

    fn finish(&mut self, result: RunResult, calls: &mut Calls) {
        if let Some(promise) = self.result.take() {
            promise.set(result);
            calls.stop(false);
        }
    }
}
