//! The scheduler shared by the compute frameworks. It launches a job's tasks and collects their results.

use std::ops::Range;
use std::time::Duration;

use libprocess::Promise;
use mesos_api::v1::{
    AgentId, ExecutorId, ExecutorInfo, FrameworkId, MasterInfo, Offer, Resource, TaskId, TaskInfo, TaskState,
    TaskStatus, task_status,
};
use mesos_driver::run::{ExecutorCommand, NoMaster, ProgressCounters, ProgressObserver};
use mesos_driver::{OfferRemainder, ReconciliationSchedule, Scheduler, SchedulerCalls, refuse_for};

use super::plan::{Launch, Plan, RunningTask, TASK_CPUS, TASK_MEM, UsableOffer};
use super::run::{Finished, WorkError};
use super::{Job, TaskOutput};
use crate::ledger::{Entry, Ledger};

/// The run fails after this many task or executor failures with no result in between.
const FAILURES_MAX: u32 = 20;
/// Maximum bytes of input sent with a task.
const PAYLOAD_MAX: u64 = 512 * 1024;
/// Maximum number of prefetched inputs.
const PAYLOADS_READY_MAX: usize = 8;
/// Interval between task reconciliations, the only way to detect a lost message.
const RECONCILIATION_INTERVAL: Duration = Duration::from_secs(15);
/// Offer filter duration for declined resources. Reviving offers clears it.
const OFFER_FILTER: Duration = Duration::from_secs(5);

pub(super) struct WorkScheduler<J: Job> {
    job: J,
    executor: ExecutorCommand,
    plan: Plan,
    ledger: Ledger<J::Result>,
    progress: Box<dyn ProgressObserver>,
    done: Option<Promise<Result<Finished<J>, WorkError>>>,
    tasks_finished: u64,
    tasks_failed: u64,
    failures_in_a_row: u32,
    n_fetching: usize,
}

/// Whether to revive offers for resources that were just declined.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Revive {
    /// A task has terminated, so an executor may have capacity.
    Yes,
    No,
}

type Calls<'a, J> = SchedulerCalls<'a, WorkScheduler<J>>;

impl<J: Job> WorkScheduler<J> {
    pub(super) fn new(
        job: J,
        ranges: Vec<Range<u64>>,
        executor: ExecutorCommand,
        progress: Box<dyn ProgressObserver>,
        done: Promise<Result<Finished<J>, WorkError>>,
    ) -> WorkScheduler<J> {
        WorkScheduler {
            plan: Plan::new(job.name(), job.tasks_at_once(), ranges),
            ledger: Ledger::new(job.length()),
            job,
            executor,
            progress,
            done: Some(done),
            tasks_finished: 0,
            tasks_failed: 0,
            failures_in_a_row: 0,
            n_fetching: 0,
        }
    }
}

impl<J: Job> Scheduler for WorkScheduler<J> {
    const RECONCILIATION: Option<ReconciliationSchedule> =
        Some(ReconciliationSchedule::every(RECONCILIATION_INTERVAL));

    fn registered(&mut self, calls: &mut Calls<'_, J>, id: &FrameworkId, _: &MasterInfo) {
        self.progress.note(&format!("registered as {id}"));
        self.finish_if_complete(calls);
    }

    fn reregistered(&mut self, calls: &mut Calls<'_, J>, _: &MasterInfo) {
        self.progress.note("reregistered with the master");
        self.want_offers(Revive::No, calls);
    }

    fn disconnected(&mut self, _: &mut Calls<'_, J>) {
        self.progress.note("lost the connection to the master; waiting for a leader");
    }

    fn no_master(&mut self, calls: &mut Calls<'_, J>, why: &str, since_start: Duration) {
        match NoMaster::after_timeout(why, since_start, calls.framework_id()) {
            Some(no_master) => self.complete(Err(no_master.into())),
            None => self.progress.note(&format!("{why}; retrying")),
        }
    }

    fn reconcile(&mut self, calls: &mut Calls<'_, J>) {
        let running = self.plan.running().iter();
        calls.reconcile_tasks(running.map(|(task, it)| (task.clone(), Some(it.agent.clone()))).collect());
    }

    fn resource_offers(&mut self, calls: &mut Calls<'_, J>, offers: Vec<Offer>) {
        let answers = self.plan.assign(offers.iter().map(usable).collect());
        let mut declined = Vec::new();
        for (offer, launches) in answers {
            if launches.is_empty() {
                declined.push(offer.id);
                continue;
            }
            let tasks = launches.into_iter().map(|launch| self.task(&offer.agent, launch)).collect();
            calls.launch(vec![offer.id], tasks, Some(refuse_for(OFFER_FILTER)));
        }
        if !declined.is_empty() {
            calls.decline(declined, Some(refuse_for(OFFER_FILTER)));
        }
        // Do not revive, or the declined offers would come back immediately.
        self.want_offers(Revive::No, calls);
        self.report_progress();
    }

    fn status_update(&mut self, calls: &mut Calls<'_, J>, status: TaskStatus) {
        match status.state() {
            TaskState::TaskFinished => self.task_finished(&status, calls),
            TaskState::TaskStaging
            | TaskState::TaskStarting
            | TaskState::TaskRunning
            | TaskState::TaskKilling => return,
            _ => self.task_failed(&status, calls),
        }
        self.proceed(Revive::Yes, calls);
    }

    fn framework_message(
        &mut self,
        calls: &mut Calls<'_, J>,
        executor: &ExecutorId,
        _: &AgentId,
        data: &[u8],
    ) {
        match self.job.read_answer(data) {
            Ok(TaskOutput::Result(range, result)) => {
                self.ledger.insert(range, result);
            }
            Ok(TaskOutput::NoInput) => {}
            Err(reason) => tracing::warn!(%executor, %reason, "ignoring an invalid partial result"),
        }
        self.proceed(Revive::No, calls);
    }

    fn agent_lost(&mut self, calls: &mut Calls<'_, J>, agent: &AgentId) {
        self.progress.note(&format!("agent {agent} is lost"));
        for running in self.plan.agent_lost(agent) {
            self.tasks_failed += 1;
            self.plan.requeue(self.ledger.missing(running.range));
        }
        self.proceed(Revive::No, calls);
    }

    fn executor_lost(&mut self, calls: &mut Calls<'_, J>, executor: &ExecutorId, agent: &AgentId, _: i32) {
        if self.plan.executor_lost(agent, executor) {
            self.progress.note(&format!("executor {executor} is lost"));
        }
        self.proceed(Revive::No, calls);
    }

    fn error(&mut self, _: &mut Calls<'_, J>, message: &str) {
        self.complete(Err(WorkError::Refused(message.to_owned())));
    }
}

impl<J: Job> WorkScheduler<J> {
    fn task(&self, agent: &AgentId, launch: Launch) -> TaskInfo {
        let (cpus, mem) = launch.executor_size;
        let executor = ExecutorInfo {
            executor_id: launch.executor,
            name: Some(self.job.name().to_owned()),
            source: Some(self.job.name().to_owned()),
            command: Some(self.executor.to_command_info()),
            resources: scalars(cpus, mem),
            ..Default::default()
        };
        TaskInfo {
            name: launch.task.to_string(),
            task_id: launch.task,
            agent_id: agent.clone(),
            resources: scalars(TASK_CPUS, TASK_MEM),
            executor: Some(executor),
            data: Some(self.job.task_data(&launch.piece.range, launch.piece.payload)),
            ..Default::default()
        }
    }

    fn task_finished(&mut self, status: &TaskStatus, calls: &mut Calls<'_, J>) {
        let running = self.plan.remove_task(&status.task_id);
        match self.job.read_answer(status.data()) {
            // Accept results even from a task presumed lost. The ledger counts each unit once.
            Ok(TaskOutput::Result(range, result)) => {
                if self.ledger.insert(range, result) == Entry::Counted {
                    self.failures_in_a_row = 0;
                }
            }
            Ok(TaskOutput::NoInput) => {}
            Err(reason) => self.failed(&status.task_id, &reason.to_string(), calls),
        }
        if let Some(running) = running {
            self.tasks_finished += 1;
            self.plan.requeue(self.ledger.missing(running.range));
        }
    }

    fn task_failed(&mut self, status: &TaskStatus, calls: &mut Calls<'_, J>) {
        // Ignore a duplicate update, or a task already presumed lost.
        let Some(RunningTask { range, agent, executor }) = self.plan.remove_task(&status.task_id) else {
            return;
        };
        self.plan.requeue(self.ledger.missing(range));
        if status.source() == task_status::Source::Executor
            && let Ok(TaskOutput::NoInput) = self.job.read_answer(status.data())
        {
            self.progress.note(&format!("agent {agent} cannot read the input; sending it with the tasks"));
            self.plan.needs_payload(&agent);
            return;
        }
        let why = match status.message() {
            "" => status.reason().as_str_name(),
            message => message,
        };
        let why = format!("{}: {why}", status.state().as_str_name());
        // When an executor terminates, all its tasks fail. Count that as one failure.
        let is_new_failure =
            status.source() == task_status::Source::Executor || self.plan.executor_lost(&agent, &executor);
        match is_new_failure {
            true => self.failed(&status.task_id, &why, calls),
            false => self.tasks_failed += 1,
        }
    }

    fn failed(&mut self, task: &TaskId, why: &str, calls: &mut Calls<'_, J>) {
        self.tasks_failed += 1;
        self.failures_in_a_row += 1;
        self.progress.note(&format!("running {task} again: {why}"));
        if self.failures_in_a_row >= FAILURES_MAX {
            self.complete(Err(WorkError::Failing { n: self.failures_in_a_row, last: why.to_owned() }));
            calls.stop(false);
        }
    }

    /// Runs after each event: reports progress, finishes a complete run, and revives or suppresses offers.
    fn proceed(&mut self, revive: Revive, calls: &mut Calls<'_, J>) {
        self.report_progress();
        self.finish_if_complete(calls);
        self.want_offers(revive, calls);
    }

    fn finish_if_complete(&mut self, calls: &mut Calls<'_, J>) {
        if self.ledger.is_complete() && self.done.is_some() {
            let ledger = std::mem::replace(&mut self.ledger, Ledger::new(0));
            self.complete(Ok(Finished { ledger, tasks_failed: self.tasks_failed }));
            calls.stop(false);
        }
    }

    fn complete(&mut self, result: Result<Finished<J>, WorkError>) {
        if let Some(done) = self.done.take() {
            done.set(result);
        }
    }

    fn want_offers(&mut self, revive: Revive, calls: &mut Calls<'_, J>) {
        if self.done.is_none() {
            return;
        }
        self.fetch(calls);
        let wants = self.plan.wants_offers();
        if wants && revive == Revive::Yes && self.plan.is_running_low() {
            calls.revive(vec![]);
        } else if wants || self.n_fetching == 0 {
            calls.set_wants_offers(wants);
        }
    }

    fn fetch(&mut self, calls: &mut Calls<'_, J>) {
        while let Some(range) = self.plan.next_to_fetch(PAYLOAD_MAX, self.n_fetching, PAYLOADS_READY_MAX) {
            let Some(fetch) = self.job.fetch(range.clone()) else {
                self.plan.requeue(vec![range]);
                return;
            };
            self.n_fetching += 1;
            calls.blocking(fetch, move |scheduler, payload, calls| {
                scheduler.n_fetching -= 1;
                match payload {
                    Ok(payload) => {
                        scheduler.plan.fetched(range, payload);
                        calls.revive(vec![]);
                    }
                    Err(error) => {
                        scheduler.complete(Err(WorkError::Input(error)));
                        calls.stop(false);
                    }
                }
            });
        }
    }

    fn report_progress(&mut self) {
        if self.done.is_some() {
            self.progress.changed(&ProgressCounters {
                done: self.ledger.covered(),
                total: self.ledger.length(),
                executors: self.plan.n_executors(),
                tasks_running: self.plan.running().len(),
                tasks_finished: self.tasks_finished,
                tasks_failed: self.tasks_failed,
            });
        }
    }
}

/// Tasks of this framework use neither reserved nor revocable resources.
fn usable(offer: &Offer) -> UsableOffer {
    let resources = OfferRemainder::new(offer).resources().unreserved();
    UsableOffer {
        id: offer.id.clone(),
        agent: offer.agent_id.clone(),
        cpus: resources.cpus().thousandths(),
        mem: resources.mem().thousandths() / 1000,
    }
}

fn scalars(cpus_thousandths: u64, mem_megabytes: u64) -> Vec<Resource> {
    let scalar = |name: &str, value: f64| Resource {
        name: name.to_owned(),
        r#type: mesos_api::v1::value::Type::Scalar as i32,
        scalar: Some(mesos_api::v1::value::Scalar { value }),
        ..Default::default()
    };
    vec![scalar("cpus", cpus_thousandths as f64 / 1000.0), scalar("mem", mem_megabytes as f64)]
}
