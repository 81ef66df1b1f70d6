//! The job array scheduler: launches workers on offers and assigns array tasks to them. A result counts once
//! it is written to disk.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use libprocess::Promise;
use mesos_api::resources::Resources;
use mesos_api::v1::{
    AgentId, ContainerInfo, ExecutorId, ExecutorInfo, FrameworkId, MasterInfo, Offer, TaskId, TaskInfo,
    TaskState, TaskStatus, container_info,
};
use mesos_driver::run::{NoMaster, ProgressCounters, ProgressObserver};
use mesos_driver::{OfferRemainder, ReconciliationSchedule, Scheduler, SchedulerCalls, refuse_for};
use prost::Message;

use super::messages::{ArrayTaskResult, Marker, Program, Report, WorkerCommand};
use super::plan::Plan;
use super::results::Results;
use super::{ArrayError, ArrayIndices, Options, Summary};

/// Minimum resources per array task, of which the executor takes [`EXECUTOR_RESOURCES`].
pub(super) const RESOURCES_MIN: &str = "cpus:0.02;mem:32";
/// The executor's share of an array task's resources. The worker's Mesos task gets the rest.
const EXECUTOR_RESOURCES: &str = "cpus:0.01;mem:16";
/// Offer filter duration for declined resources.
const OFFER_FILTER: Duration = Duration::from_secs(5);
/// Offer filter duration for an agent that lacks the working directory.
const EXCLUDED_OFFER_FILTER: Duration = Duration::from_secs(3600);
/// Interval between task reconciliations.
const RECONCILIATION_INTERVAL: Duration = Duration::from_secs(15);
/// The run fails after this many workers have died with no result in between.
const FAILURES_MAX: u32 = 20;

type Done = Promise<Result<Summary, ArrayError>>;
/// A result, and the worker and host that it comes from.
type Received = (TaskId, String, ArrayTaskResult);

pub(super) struct ArrayScheduler {
    options: Options,
    plan: Plan,
    marker: Option<Marker>,
    /// Agents that lack the working directory.
    excluded: BTreeSet<AgentId>,
    n_indices: u64,
    /// `None` while a write is in progress.
    results: Option<Results>,
    unwritten: Vec<Received>,
    n_written: u64,
    n_failed: u64,
    failures_in_a_row: u32,
    progress: Box<dyn ProgressObserver>,
    done: Option<Done>,
    indices: ArrayIndices,
}

type Calls<'a> = SchedulerCalls<'a, ArrayScheduler>;

impl Scheduler for ArrayScheduler {
    const LAUNCH_BACKOFF: bool = true;
    const RECONCILIATION: Option<ReconciliationSchedule> =
        Some(ReconciliationSchedule::every(RECONCILIATION_INTERVAL));

    fn registered(&mut self, calls: &mut Calls<'_>, _: &FrameworkId, _: &MasterInfo) {
        self.proceed(calls);
    }

    fn reregistered(&mut self, calls: &mut Calls<'_>, _: &MasterInfo) {
        self.progress.note("reregistered with the master");
        self.proceed(calls);
    }

    fn disconnected(&mut self, _: &mut Calls<'_>) {
        self.progress.note("lost the connection to the master; reconnecting");
    }

    fn no_master(&mut self, calls: &mut Calls<'_>, why: &str, since_start: Duration) {
        match NoMaster::after_timeout(why, since_start, calls.framework_id()) {
            Some(no_master) => self.complete(Err(no_master.into())),
            None => self.progress.note(&format!("{why}; retrying")),
        }
    }

    fn reconcile(&mut self, calls: &mut Calls<'_>) {
        let workers = self.plan.workers().iter();
        calls.reconcile_tasks(workers.map(|(id, worker)| (id.clone(), Some(worker.agent.clone()))).collect());
    }

    fn resource_offers(&mut self, calls: &mut Calls<'_>, offers: Vec<Offer>) {
        for offer in offers {
            if self.excluded.contains(&offer.agent_id) {
                calls.decline(vec![offer.id], Some(refuse_for(EXCLUDED_OFFER_FILTER)));
                continue;
            }
            let mut offered = OfferRemainder::new(&offer);
            let mut tasks = Vec::new();
            while self.plan.n_wanted() > 0
                && let Some(taken) = offered.take(&self.options.resources)
            {
                let id = self.plan.add_worker(offer.agent_id.clone(), offer.hostname.clone());
                tasks.push(self.task(id, &offer, taken));
            }
            match tasks.is_empty() {
                true => calls.decline(vec![offer.id], Some(refuse_for(OFFER_FILTER))),
                false => calls.launch(vec![offer.id], tasks, Some(refuse_for(OFFER_FILTER))),
            }
        }
        self.proceed(calls);
    }

    fn status_update(&mut self, calls: &mut Calls<'_>, status: TaskStatus) {
        match status.state() {
            TaskState::TaskRunning => {
                if self.plan.mark_running(&status.task_id) {
                    self.send_command(&status.task_id, Vec::new(), calls);
                } else if !self.plan.workers().contains_key(&status.task_id) {
                    // This worker was presumed lost, and its array tasks were reassigned.
                    calls.kill(status.task_id, status.agent_id, None);
                }
            }
            state if state.is_terminal() => self.worker_terminated(&status, calls),
            _ => {}
        }
        self.proceed(calls);
    }

    fn framework_message(&mut self, calls: &mut Calls<'_>, executor: &ExecutorId, _: &AgentId, data: &[u8]) {
        // An executor has the id of its task.
        let id: TaskId = executor.to_string().into();
        let (Ok(report), Some(worker)) = (Report::decode(data), self.plan.workers().get(&id)) else { return };
        let (host, agent) = (worker.host.clone(), worker.agent.clone());
        if let Some(why) = report.wrong_directory {
            return self.exclude(agent, &format!("not running tasks on {host}: {why}"), calls);
        }
        let mut known = Vec::new();
        for result in report.results {
            let index = result.index;
            if self.plan.finished(&id, index, Duration::from_micros(result.micros)) {
                self.unwritten.push((id.clone(), host.clone(), result));
            } else if !self.unwritten.iter().any(|(_, _, it)| it.index == index) {
                known.push(index);
            }
            self.failures_in_a_row = 0;
        }
        self.plan.returned(&id, &report.returned);
        if let Some(n_left) = report.n_left {
            let missing = self.plan.missing(&id, n_left);
            if !missing.is_empty() {
                send(
                    calls,
                    self.plan.workers(),
                    &id,
                    &WorkerCommand { indices: missing, ..WorkerCommand::default() },
                );
            }
        }
        self.send_command(&id, known, calls);
        self.write(calls);
        self.proceed(calls);
    }

    fn agent_lost(&mut self, calls: &mut Calls<'_>, agent: &AgentId) {
        self.progress.note(&format!("agent {agent} is lost; rescheduling its tasks"));
        for worker in self.plan.workers_of(agent) {
            self.lost(&worker);
        }
        self.proceed(calls);
    }

    fn error(&mut self, _: &mut Calls<'_>, message: &str) {
        self.complete(Err(ArrayError::Refused(message.to_owned())));
    }
}

impl ArrayScheduler {
    pub(super) fn new(
        options: Options,
        indices: ArrayIndices,
        results: Results,
        progress: Box<dyn ProgressObserver>,
        done: Done,
    ) -> Result<ArrayScheduler, ArrayError> {
        let least = Resources::parse(RESOURCES_MIN, "*").unwrap_or_default();
        let needed = &options.resources;
        if needed.cpus() < least.cpus() || needed.mem() < least.mem() {
            return Err(ArrayError::InsufficientResources(needed.to_string()));
        }
        let waiting: VecDeque<u64> = indices.iter().filter(|index| !results.has_succeeded(*index)).collect();
        Ok(ArrayScheduler {
            n_indices: waiting.len() as u64,
            plan: Plan::new(waiting, options.at_once_max),
            marker: options.is_shared.then(|| results.write_marker()).transpose()?,
            excluded: BTreeSet::new(),
            options,
            results: Some(results),
            unwritten: Vec::new(),
            n_written: 0,
            n_failed: 0,
            failures_in_a_row: 0,
            progress,
            done: Some(done),
            indices,
        })
    }

    fn task(&self, id: TaskId, offer: &Offer, resources: Resources) -> TaskInfo {
        let mut remainder = OfferRemainder::from(resources);
        let of_executor = Resources::parse(EXECUTOR_RESOURCES, "*").unwrap_or_default();
        let of_executor = remainder.take(&of_executor).unwrap_or_default();
        let program = Program {
            command: self.options.command.clone(),
            directory: self.options.directory.clone(),
            marker: self.marker.clone(),
            env: self.options.env.clone(),
        };
        let mut command = self.options.executor.to_command_info();
        command.environment.get_or_insert_default().variables.extend_from_slice(&self.options.secret_env);
        let container = (!self.options.volumes.is_empty()).then(|| ContainerInfo {
            r#type: container_info::Type::Mesos as i32,
            volumes: self.options.volumes.clone(),
            ..ContainerInfo::default()
        });
        let executor = ExecutorInfo {
            executor_id: id.to_string().into(),
            name: Some(self.options.name.clone()),
            source: Some(self.options.name.clone()),
            command: Some(command),
            container,
            resources: of_executor.to_messages(),
            ..ExecutorInfo::default()
        };
        TaskInfo {
            name: self.options.name.clone(),
            task_id: id,
            agent_id: offer.agent_id.clone(),
            resources: remainder.resources().to_messages(),
            executor: Some(executor),
            data: Some(program.encode_to_vec()),
            ..TaskInfo::default()
        }
    }

    /// Stops using an agent that lacks the working directory.
    fn exclude(&mut self, agent: AgentId, why: &str, calls: &mut Calls<'_>) {
        for worker in self.plan.workers_of(&agent) {
            self.lost(&worker);
            calls.kill(worker, Some(agent.clone()), None);
        }
        if self.excluded.insert(agent) {
            self.progress.note(why);
        }
        if self.options.n_agents.is_some_and(|n| self.excluded.len() >= n) && self.plan.workers().is_empty() {
            self.complete(Err(ArrayError::NoDirectory(self.options.directory.clone())));
            return calls.stop(false);
        }
        self.write(calls);
        self.proceed(calls);
    }

    /// Acknowledges a worker's stored results and assigns it more array tasks.
    fn send_command(&mut self, id: &TaskId, stored: Vec<u64>, calls: &mut Calls<'_>) {
        let indices = self.plan.next_for(id);
        if !indices.is_empty() || !stored.is_empty() {
            send(calls, self.plan.workers(), id, &WorkerCommand { indices, stored, n_to_return: 0 });
        }
    }

    fn worker_terminated(&mut self, status: &TaskStatus, calls: &mut Calls<'_>) {
        if !self.plan.workers().contains_key(&status.task_id) {
            return;
        }
        let why = match status.message() {
            "" => status.reason().as_str_name(),
            message => message,
        };
        self.progress.note(&format!("{} terminated, rescheduling its tasks: {why}", status.task_id));
        self.lost(&status.task_id);
        self.failures_in_a_row += 1;
        if self.failures_in_a_row >= FAILURES_MAX {
            let last = format!("{why}; see `mesos why {}`", status.task_id);
            self.complete(Err(ArrayError::Failing { n: self.failures_in_a_row, last }));
            calls.stop(false);
        }
        self.write(calls);
    }

    fn lost(&mut self, id: &TaskId) {
        let host = self.plan.workers().get(id).map(|worker| worker.host.clone()).unwrap_or_default();
        if let Some(index) = self.plan.lost(id)
            && self.plan.finished(id, index, Duration::ZERO)
        {
            let error = Some("its executor terminated on every attempt".to_owned());
            self.unwritten.push((
                id.clone(),
                host,
                ArrayTaskResult { index, error, ..ArrayTaskResult::default() },
            ));
        }
    }

    /// Writes the received results, then acknowledges them to their workers.
    fn write(&mut self, calls: &mut Calls<'_>) {
        if self.unwritten.is_empty() {
            return;
        }
        let Some(mut results) = self.results.take() else { return };
        let received = std::mem::take(&mut self.unwritten);
        let write = move || {
            let rows: Vec<_> = received.iter().map(|(_, host, result)| (host.as_str(), result)).collect();
            let written = results.write(&rows);
            (results, received, written)
        };
        calls.blocking(write, |scheduler, (results, received, written), calls| {
            scheduler.results = Some(results);
            if let Err(error) = written {
                scheduler.complete(Err(error.into()));
                return calls.stop(false);
            }
            scheduler.n_written += received.len() as u64;
            scheduler.n_failed += received.iter().filter(|(_, _, it)| it.exit != Some(0)).count() as u64;
            let mut rest = &received[..];
            while let Some((id, ..)) = rest.first() {
                let (of_worker, others) =
                    rest.split_at(rest.iter().take_while(|(other, ..)| other == id).count());
                scheduler.send_command(
                    id,
                    of_worker.iter().map(|(_, _, result)| result.index).collect(),
                    calls,
                );
                rest = others;
            }
            scheduler.write(calls);
            scheduler.proceed(calls);
        });
    }

    /// Runs after each event: reports progress, finishes a complete run, rebalances work, and revives or
    /// suppresses offers.
    fn proceed(&mut self, calls: &mut Calls<'_>) {
        if self.done.is_none() {
            return;
        }
        self.progress.changed(&ProgressCounters {
            done: self.n_written,
            total: self.n_indices,
            executors: self.plan.workers().len(),
            tasks_running: self.plan.workers().len(),
            tasks_finished: self.n_written - self.n_failed,
            tasks_failed: self.n_failed,
        });
        if self.n_written == self.n_indices
            && let Some(results) = &self.results
        {
            let summary = results.summary(&self.indices);
            self.complete(Ok(summary));
            return calls.stop(false);
        }
        if let Some((id, n_to_return)) = self.plan.next_to_recall() {
            send(calls, self.plan.workers(), &id, &WorkerCommand { n_to_return, ..WorkerCommand::default() });
        }
        let idle: Vec<TaskId> = self.plan.idle();
        idle.iter().for_each(|id| self.send_command(id, Vec::new(), calls));
        for (id, agent) in self.plan.take_unneeded() {
            calls.kill(id, Some(agent), None);
        }
        calls.set_wants_offers(self.plan.n_wanted() > 0);
    }

    fn complete(&mut self, result: Result<Summary, ArrayError>) {
        if let Some(done) = self.done.take() {
            done.set(result);
        }
    }
}

fn send(
    calls: &mut Calls<'_>,
    workers: &std::collections::BTreeMap<TaskId, super::plan::Worker>,
    id: &TaskId,
    command: &WorkerCommand,
) {
    if let Some(worker) = workers.get(id) {
        calls.send_framework_message(worker.executor.clone(), worker.agent.clone(), command.encode_to_vec());
    }
}
