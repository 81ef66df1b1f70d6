//! The scheduler: gives workers to agents with room, and steps to workers. A result counts when it is on the disk.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use api::resources::Resources;
use api::v1::{
    AgentId, ExecutorId, ExecutorInfo, FrameworkId, MasterInfo, Offer, TaskId, TaskInfo, TaskState,
    TaskStatus,
};
use libprocess::Promise;
use prost::Message;

use super::messages::{Marker, Orders, Program, Report, StepResult};
use super::plan::Plan;
use super::results::Results;
use super::{ArrayError, Options, Steps, Summary};
use crate::driver::{Scheduler, SchedulerCalls, refuse_for};
use crate::execute::take;
use crate::work::{NoMaster, Progress, RunState};

/// What a step has to have. The executor takes [`OF_EXECUTOR`] of it.
pub(super) const LEAST: &str = "cpus:0.02;mem:32";
/// The part of a step's resources that belongs to the executor. The rest belongs to its task.
const OF_EXECUTOR: &str = "cpus:0.01;mem:16";
/// How long declined resources are not offered again.
const REFUSAL: Duration = Duration::from_secs(5);
/// The same for an agent that lacks the directory of the steps.
const LONG_REFUSAL: Duration = Duration::from_secs(3600);
/// How often the scheduler asks for the states of its workers.
const RECONCILIATION_INTERVAL: Duration = Duration::from_secs(15);
/// The run fails after so many workers that ended without a result between them.
const FAILURES_MAX: u32 = 20;

type Done = Promise<Result<Summary, ArrayError>>;
/// A result, and the worker and host that it comes from.
type Received = (TaskId, String, StepResult);

pub(super) struct ArrayScheduler {
    options: Options,
    needed: Resources,
    plan: Plan,
    marker: Option<Marker>,
    /// The agents that lack the directory of the steps.
    excluded: BTreeSet<AgentId>,
    n_steps: u64,
    /// `None` while it is written to.
    results: Option<Results>,
    unwritten: Vec<Received>,
    n_written: u64,
    n_failed: u64,
    failures_in_a_row: u32,
    is_suppressed: bool,
    progress: Box<dyn Progress>,
    done: Option<Done>,
    steps: Steps,
}

type Calls<'a> = SchedulerCalls<'a, ArrayScheduler>;

impl Scheduler for ArrayScheduler {
    fn registered(&mut self, calls: &mut Calls<'_>, _: &FrameworkId, _: &MasterInfo) {
        self.proceed(calls);
        calls.after(RECONCILIATION_INTERVAL, Self::reconcile_regularly);
    }

    fn reregistered(&mut self, calls: &mut Calls<'_>, _: &MasterInfo) {
        self.progress.note("reregistered with the master");
        self.is_suppressed = false;
        self.reconcile(calls);
        self.proceed(calls);
    }

    fn disconnected(&mut self, _: &mut Calls<'_>) {
        self.progress.note("the master is lost; waiting for it or the next one");
    }

    fn no_master(&mut self, calls: &mut Calls<'_>, why: &str, since_start: Duration) {
        match NoMaster::after_timeout(why, since_start, calls.framework_id()) {
            Some(no_master) => self.end(Err(no_master.into())),
            None => self.progress.note(&format!("{why}; trying on")),
        }
    }

    fn resource_offers(&mut self, calls: &mut Calls<'_>, offers: Vec<Offer>) {
        for offer in offers {
            if self.excluded.contains(&offer.agent_id) {
                calls.decline(vec![offer.id], Some(refuse_for(LONG_REFUSAL)));
                continue;
            }
            let mut offered = Resources::from_checked(&offer.resources).unallocated().non_revocable();
            let mut tasks = Vec::new();
            while self.plan.n_wanted() > 0
                && let Some(taken) = take(&mut offered, &self.needed)
            {
                let id = self.plan.add_worker(offer.agent_id.clone(), offer.hostname.clone());
                tasks.push(self.task(id, &offer, taken));
            }
            match tasks.is_empty() {
                true => calls.decline(vec![offer.id], Some(refuse_for(REFUSAL))),
                false => calls.launch(vec![offer.id], tasks, Some(refuse_for(REFUSAL))),
            }
        }
        self.proceed(calls);
    }

    fn status_update(&mut self, calls: &mut Calls<'_>, status: TaskStatus) {
        match status.state() {
            TaskState::TaskRunning => {
                if self.plan.is_running(&status.task_id) {
                    self.order(&status.task_id, Vec::new(), calls);
                } else if !self.plan.workers().contains_key(&status.task_id) {
                    // It was taken for lost, and its steps run elsewhere.
                    calls.kill(status.task_id, status.agent_id, None);
                }
            }
            state if state.is_terminal() => self.worker_ended(&status, calls),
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
            return self.exclude(agent, &format!("no steps run on {host}: {why}"), calls);
        }
        let mut known = Vec::new();
        for result in report.results {
            let step = result.step;
            if self.plan.finished(&id, step, Duration::from_micros(result.micros)) {
                self.unwritten.push((id.clone(), host.clone(), result));
            } else if !self.unwritten.iter().any(|(_, _, it)| it.step == step) {
                known.push(step);
            }
            self.failures_in_a_row = 0;
        }
        self.plan.returned(&id, &report.returned);
        if let Some(n_left) = report.n_left {
            let missing = self.plan.missing(&id, n_left);
            if !missing.is_empty() {
                send(calls, self.plan.workers(), &id, &Orders { steps: missing, ..Orders::default() });
            }
        }
        self.order(&id, known, calls);
        self.write(calls);
        self.proceed(calls);
    }

    fn agent_lost(&mut self, calls: &mut Calls<'_>, agent: &AgentId) {
        self.progress.note(&format!("agent {agent} is lost; its steps run again"));
        for worker in self.plan.workers_of(agent) {
            self.lost(&worker);
        }
        self.proceed(calls);
    }

    fn error(&mut self, _: &mut Calls<'_>, message: &str) {
        self.end(Err(ArrayError::Refused(message.to_owned())));
    }
}

impl ArrayScheduler {
    pub(super) fn new(
        options: Options,
        needed: Resources,
        steps: Steps,
        results: Results,
        progress: Box<dyn Progress>,
        done: Done,
    ) -> Result<ArrayScheduler, ArrayError> {
        let least = Resources::parse(LEAST, "*").unwrap_or_default();
        if needed.cpus() < least.cpus() || needed.mem() < least.mem() {
            return Err(ArrayError::TooLittle(options.resources));
        }
        let waiting: VecDeque<u64> = steps.iter().filter(|step| !results.has_succeeded(*step)).collect();
        Ok(ArrayScheduler {
            n_steps: waiting.len() as u64,
            plan: Plan::new(waiting, options.at_once_max),
            marker: options.is_shared.then(|| results.write_marker()).transpose()?,
            excluded: BTreeSet::new(),
            options,
            needed,
            results: Some(results),
            unwritten: Vec::new(),
            n_written: 0,
            n_failed: 0,
            failures_in_a_row: 0,
            is_suppressed: false,
            progress,
            done: Some(done),
            steps,
        })
    }

    fn task(&self, id: TaskId, offer: &Offer, mut resources: Resources) -> TaskInfo {
        let of_executor = Resources::parse(OF_EXECUTOR, "*").unwrap_or_default();
        let of_executor = take(&mut resources, &of_executor).unwrap_or_default();
        let program = Program {
            command: self.options.command.clone(),
            directory: self.options.directory.clone(),
            marker: self.marker.clone(),
        };
        let executor = ExecutorInfo {
            executor_id: id.to_string().into(),
            name: Some(self.options.name.clone()),
            source: Some(self.options.name.clone()),
            command: Some(self.options.executor.to_command_info()),
            resources: of_executor.to_messages(),
            ..ExecutorInfo::default()
        };
        TaskInfo {
            name: self.options.name.clone(),
            task_id: id,
            agent_id: offer.agent_id.clone(),
            resources: resources.to_messages(),
            executor: Some(executor),
            data: Some(program.encode_to_vec()),
            ..TaskInfo::default()
        }
    }

    /// Stops using an agent that lacks the directory of the steps.
    fn exclude(&mut self, agent: AgentId, why: &str, calls: &mut Calls<'_>) {
        for worker in self.plan.workers_of(&agent) {
            self.lost(&worker);
            calls.kill(worker, Some(agent.clone()), None);
        }
        if self.excluded.insert(agent) {
            self.progress.note(why);
        }
        if self.options.n_agents.is_some_and(|n| self.excluded.len() >= n) && self.plan.workers().is_empty() {
            self.end(Err(ArrayError::NoDirectory(self.options.directory.clone())));
            return calls.stop(false);
        }
        self.write(calls);
        self.proceed(calls);
    }

    /// Tells a worker what is stored, and gives it further steps.
    fn order(&mut self, id: &TaskId, stored: Vec<u64>, calls: &mut Calls<'_>) {
        let steps = self.plan.next_for(id);
        if !steps.is_empty() || !stored.is_empty() {
            send(calls, self.plan.workers(), id, &Orders { steps, stored, n_to_return: 0 });
        }
    }

    fn worker_ended(&mut self, status: &TaskStatus, calls: &mut Calls<'_>) {
        if !self.plan.workers().contains_key(&status.task_id) {
            return;
        }
        let why = match status.message() {
            "" => status.reason().as_str_name(),
            message => message,
        };
        self.progress.note(&format!("{} has ended, its steps run again: {why}", status.task_id));
        self.lost(&status.task_id);
        self.failures_in_a_row += 1;
        if self.failures_in_a_row >= FAILURES_MAX {
            self.end(Err(ArrayError::Failing { n: self.failures_in_a_row, last: why.to_owned() }));
            calls.stop(false);
        }
        self.write(calls);
    }

    fn lost(&mut self, id: &TaskId) {
        let host = self.plan.workers().get(id).map(|worker| worker.host.clone()).unwrap_or_default();
        if let Some(step) = self.plan.lost(id)
            && self.plan.finished(id, step, Duration::ZERO)
        {
            let error = Some("its executor has ended each time".to_owned());
            self.unwritten.push((id.clone(), host, StepResult { step, error, ..StepResult::default() }));
        }
    }

    /// Writes the results that have come. Then their workers can forget them.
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
                scheduler.end(Err(error.into()));
                return calls.stop(false);
            }
            scheduler.n_written += received.len() as u64;
            scheduler.n_failed += received.iter().filter(|(_, _, it)| it.exit != Some(0)).count() as u64;
            let mut rest = &received[..];
            while let Some((id, ..)) = rest.first() {
                let (of_worker, others) =
                    rest.split_at(rest.iter().take_while(|(other, ..)| other == id).count());
                scheduler.order(id, of_worker.iter().map(|(_, _, result)| result.step).collect(), calls);
                rest = others;
            }
            scheduler.write(calls);
            scheduler.proceed(calls);
        });
    }

    /// Runs after each event: reports progress, ends a complete run, asks for offers, and keeps all workers busy.
    fn proceed(&mut self, calls: &mut Calls<'_>) {
        if self.done.is_none() {
            return;
        }
        self.progress.changed(&RunState {
            done: self.n_written,
            total: self.n_steps,
            executors: self.plan.workers().len(),
            tasks_running: self.plan.workers().len(),
            tasks_finished: self.n_written - self.n_failed,
            tasks_failed: self.n_failed,
        });
        if self.n_written == self.n_steps
            && let Some(results) = &self.results
        {
            let summary = results.summary(&self.steps);
            self.end(Ok(summary));
            return calls.stop(false);
        }
        if let Some((id, n_to_return)) = self.plan.next_to_recall() {
            send(calls, self.plan.workers(), &id, &Orders { n_to_return, ..Orders::default() });
        }
        let idle: Vec<TaskId> = self.plan.idle();
        idle.iter().for_each(|id| self.order(id, Vec::new(), calls));
        for (id, agent) in self.plan.take_superfluous() {
            calls.kill(id, Some(agent), None);
        }
        let wants = self.plan.n_wanted() > 0;
        if wants == self.is_suppressed {
            self.is_suppressed = !wants;
            if wants { calls.revive(vec![]) } else { calls.suppress(vec![]) }
        }
    }

    fn end(&mut self, result: Result<Summary, ArrayError>) {
        if let Some(done) = self.done.take() {
            done.set(result);
        }
    }

    fn reconcile_regularly(&mut self, calls: &mut Calls<'_>) {
        self.reconcile(calls);
        calls.after(RECONCILIATION_INTERVAL, Self::reconcile_regularly);
    }

    fn reconcile(&mut self, calls: &mut Calls<'_>) {
        let workers = self.plan.workers().iter();
        let workers: Vec<_> = workers.map(|(id, worker)| (id.clone(), Some(worker.agent.clone()))).collect();
        if !workers.is_empty() {
            calls.reconcile(workers);
        }
    }
}

fn send(
    calls: &mut Calls<'_>,
    workers: &std::collections::BTreeMap<TaskId, super::plan::Worker>,
    id: &TaskId,
    orders: &Orders,
) {
    if let Some(worker) = workers.get(id) {
        calls.send_framework_message(worker.executor.clone(), worker.agent.clone(), orders.encode_to_vec());
    }
}
