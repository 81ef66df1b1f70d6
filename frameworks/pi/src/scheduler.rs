//! The scheduler: launches a task for each batch of points, and collects the counts.

use std::iter::zip;
use std::time::Duration;

use libprocess::Promise;
use mesos_api::v1::{AgentId, ExecutorId, FrameworkId, MasterInfo, Offer, TaskStatus};
use mesos_driver::run::{NoMaster, ProgressObserver, RunError};
use mesos_driver::{QueueEvent, ReconciliationSchedule, Scheduler, SchedulerCalls, TaskQueue};

use crate::Options;
use crate::executor::Batch;

/// The points in the queue of one executor: about two seconds of computing.
const POINTS_PER_EXECUTOR: u64 = 1_000_000_000;

/// The counted batches, and the number of tasks that were retried.
type RunResult = Result<(Vec<Batch>, u64), RunError>;
type Calls<'a> = SchedulerCalls<'a, PiScheduler>;

pub(crate) struct PiScheduler {
    queue: TaskQueue<Batch>,
    finished: Vec<Batch>,
    n_batches: u64,
    batch_size: u64,
    progress: Box<dyn ProgressObserver>,
    result: Option<Promise<RunResult>>,
}

impl Scheduler for PiScheduler {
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
            Ok(Some(QueueEvent::Finished(batch))) => self.finished.push(batch),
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

impl PiScheduler {
    pub(crate) fn new(
        options: Options,
        progress: Box<dyn ProgressObserver>,
        result: Promise<RunResult>,
    ) -> Self {
        let (n_batches, batch_size) = (options.tasks, options.points_per_task);
        let depth = (POINTS_PER_EXECUTOR / batch_size).min(100) as usize;
        let mut queue = TaskQueue::new("pi", options.executor, depth);
        for n in 0..n_batches {
            queue.push(Batch {
                seed: options.seed,
                next: n * batch_size,
                end: (n + 1) * batch_size,
                inside: 0,
            });
        }
        PiScheduler { queue, finished: Vec::new(), n_batches, batch_size, progress, result: Some(result) }
    }

    /// Runs after each event: reports progress, suppresses offers while no batch waits, and finishes a complete run.
    fn proceed(&mut self, calls: &mut Calls) {
        let n_finished = self.finished.len() as u64;
        let partial: u64 = self.queue.running_items().map(|batch| batch.next % self.batch_size).sum();
        let counters =
            self.queue.progress(n_finished * self.batch_size + partial, self.n_batches * self.batch_size);
        self.progress.changed(&counters);
        calls.set_wants_offers(self.queue.n_waiting() > 0);
        if n_finished == self.n_batches {
            self.finish(Ok((self.finished.clone(), counters.tasks_failed)), calls);
        }
    }

    fn finish(&mut self, result: RunResult, calls: &mut Calls) {
        if let Some(promise) = self.result.take() {
            promise.set(result);
            calls.stop(false);
        }
    }
}
