//! The scheduler of `mesos execute`: places its tasks on agents and tracks their status.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use libprocess::Promise;
use mesos_api::resources::Resources;
use mesos_api::v1::offer::{Operation, operation};
use mesos_api::v1::{
    AgentId, ExecutorInfo, FrameworkId, MasterInfo, Offer, TaskGroupInfo, TaskId, TaskInfo, TaskState,
    TaskStatus, executor_info, task_status,
};
use mesos_driver::run::NoMaster;
use mesos_driver::{OfferRemainder, ReconciliationSchedule, Scheduler, SchedulerCalls, refuse_for};

use super::{Event, ExecuteError, Options};

/// Offer filter duration for declined resources.
const OFFER_FILTER: Duration = Duration::from_secs(5);
/// Interval between task reconciliations, which recover from a lost launch or update.
const RECONCILIATION_INTERVAL: Duration = Duration::from_secs(15);
/// How long to wait for an agent to resend a terminal update. Its first retry is after 10 s.
const RESEND_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval between kills of a task that has exceeded `kill_after`.
const KILL_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a cancelled run waits for its tasks to terminate. The default grace period is 3 s.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);
/// Resources for a task group's executor.
const EXECUTOR_RESOURCES: &str = "cpus:0.1;mem:32;disk:10";

type Done = Promise<Result<Vec<TaskStatus>, ExecuteError>>;

pub(super) struct ExecuteScheduler {
    options: Options,
    /// Tasks that have not been launched, with their resource requirements.
    waiting: Vec<(TaskInfo, Resources)>,
    follow: Box<dyn FnMut(&Event) + Send>,
    /// The agent of each launched task. Without it, a new leader answers no reconciliation while any agent is missing.
    launched: BTreeMap<TaskId, AgentId>,
    /// Tasks whose `kill_after` timer has been started.
    timed: BTreeSet<TaskId>,
    /// The terminal status of each terminated task.
    ended: BTreeMap<TaskId, TaskStatus>,
    is_cancelled: bool,
    done: Option<Done>,
}

type Calls<'a> = SchedulerCalls<'a, ExecuteScheduler>;

impl Scheduler for ExecuteScheduler {
    const RECONCILIATION: Option<ReconciliationSchedule> =
        Some(ReconciliationSchedule::every(RECONCILIATION_INTERVAL));

    fn registered(&mut self, _: &mut Calls<'_>, id: &FrameworkId, _: &MasterInfo) {
        (self.follow)(&Event::Registered(id.clone()));
    }

    fn reregistered(&mut self, _: &mut Calls<'_>, _: &MasterInfo) {
        (self.follow)(&Event::Connected(true));
    }

    fn disconnected(&mut self, _: &mut Calls<'_>) {
        (self.follow)(&Event::Connected(false));
    }

    fn no_master(&mut self, calls: &mut Calls<'_>, why: &str, since_start: Duration) {
        match NoMaster::after_timeout(why, since_start, calls.framework_id()) {
            Some(no_master) => self.complete(Err(no_master.into())),
            None => (self.follow)(&Event::NoMaster(why.to_owned())),
        }
    }

    /// Reconciles the launched tasks that have not terminated.
    fn reconcile(&mut self, calls: &mut Calls<'_>) {
        let active = self.launched.iter().filter(|(id, _)| !self.ended.contains_key(*id));
        calls.reconcile_tasks(active.map(|(id, agent)| (id.clone(), Some(agent.clone()))).collect());
    }

    fn resource_offers(&mut self, calls: &mut Calls<'_>, offers: Vec<Offer>) {
        for offer in offers {
            match self.launch(&offer, calls.framework_id()) {
                Some(launch) => calls.accept(vec![offer.id], vec![launch], None),
                None => calls.decline(vec![offer.id], Some(refuse_for(OFFER_FILTER))),
            }
        }
        calls.set_wants_offers(!self.waiting.is_empty());
    }

    fn status_update(&mut self, calls: &mut Calls<'_>, status: TaskStatus) {
        let is_answer = status.reason == Some(task_status::Reason::Reconciliation as i32);
        match status.state() {
            state if is_answer && !state.is_terminal() => {}
            _ if status.reason() == task_status::Reason::InvalidOffers => {
                self.requeue(calls, &status.task_id)
            }
            // The master reports these states only until the agent's own update is acknowledged, so the agent will resend
            // that update. Prefer it, because it has the exit status.
            TaskState::TaskFinished | TaskState::TaskFailed | TaskState::TaskKilled if is_answer => {
                calls.after(RESEND_TIMEOUT, move |scheduler, calls| scheduler.apply_update(calls, status));
            }
            _ => self.apply_update(calls, status),
        }
    }

    fn error(&mut self, _: &mut Calls<'_>, message: &str) {
        self.complete(Err(ExecuteError::Refused(message.to_owned())));
    }
}

fn with_needs(task: &TaskInfo) -> Result<(TaskInfo, Resources), ExecuteError> {
    match Resources::try_from(&task.resources[..]) {
        Ok(needed) => Ok((task.clone(), needed)),
        Err(source) => Err(ExecuteError::Task { task: task.task_id.to_string(), source }),
    }
}

impl ExecuteScheduler {
    pub(super) fn new(
        options: Options,
        follow: Box<dyn FnMut(&Event) + Send>,
        done: Done,
    ) -> Result<ExecuteScheduler, ExecuteError> {
        let waiting = options.tasks.iter().map(with_needs).collect::<Result<_, _>>()?;
        let (timed, ended) = (BTreeSet::new(), BTreeMap::new());
        Ok(ExecuteScheduler {
            options,
            waiting,
            follow,
            launched: BTreeMap::new(),
            timed,
            ended,
            is_cancelled: false,
            done: Some(done),
        })
    }

    /// Kills the tasks, and completes the run once they have terminated.
    pub(super) fn cancel(&mut self, calls: &mut Calls<'_>) {
        self.is_cancelled = true;
        self.waiting.clear();
        self.launched.keys().for_each(|id| self.kill(calls, id.clone()));
        calls.after(CANCEL_TIMEOUT, |scheduler, _| scheduler.complete(Err(ExecuteError::KillUnconfirmed)));
        self.complete_if_done(calls);
    }

    /// Waits for another offer, because the master rescinded the last before the launch arrived. The task has never existed.
    fn requeue(&mut self, calls: &mut Calls<'_>, id: &TaskId) {
        if self.launched.remove(id).is_none() {
            return;
        } else if self.is_cancelled {
            return self.complete_if_done(calls);
        }
        self.waiting.extend(
            self.options.tasks.iter().find(|it| it.task_id == *id).and_then(|it| with_needs(it).ok()),
        );
        calls.set_wants_offers(true);
    }

    /// Reports an update, unless its task has already terminated.
    fn apply_update(&mut self, calls: &mut Calls<'_>, status: TaskStatus) {
        if self.ended.contains_key(&status.task_id) {
            return;
        }
        (self.follow)(&Event::Update(Box::new(status.clone())));
        if status.state().is_terminal() {
            self.ended.insert(status.task_id.clone(), status);
            if self.waiting.is_empty() {
                self.complete_if_done(calls);
            } else {
                // The freed resources may fit a waiting task.
                calls.revive(vec![]);
            }
        } else if let Some(time) = self.options.kill_after
            && status.state() == TaskState::TaskRunning
            && self.timed.insert(status.task_id.clone())
        {
            calls.after(time, move |scheduler, calls| scheduler.kill(calls, status.task_id));
        }
    }

    /// Kills a task repeatedly until it has terminated, because a kill is lost in a master failover.
    fn kill(&self, calls: &mut Calls<'_>, id: TaskId) {
        if self.launched.contains_key(&id) && !self.ended.contains_key(&id) {
            calls.kill(id.clone(), self.launched.get(&id).cloned(), None);
            calls.after(KILL_RETRY_INTERVAL, move |scheduler, calls| scheduler.kill(calls, id));
        }
    }

    fn complete(&mut self, result: Result<Vec<TaskStatus>, ExecuteError>) {
        if let Some(done) = self.done.take() {
            done.set(result);
        }
    }

    fn complete_if_done(&mut self, calls: &mut Calls<'_>) {
        if self.is_cancelled {
            if self.launched.keys().all(|id| self.ended.contains_key(id)) {
                self.complete(Err(ExecuteError::Cancelled));
            }
            return;
        }
        // Collecting the statuses after each update would take quadratic time.
        if self.launched.len() > self.ended.len() {
            return;
        }
        let last = self.options.tasks.iter().map(|task| self.ended.get(&task.task_id).cloned());
        if let Some(last) = last.collect::<Option<Vec<_>>>() {
            self.complete(Ok(last));
            calls.stop(false);
        }
    }

    /// Builds an operation that launches the waiting tasks that fit in an offer. A task group is launched
    /// whole or not at all.
    fn launch(&mut self, offer: &Offer, framework_id: Option<&FrameworkId>) -> Option<Operation> {
        let mut offered = OfferRemainder::new(offer);
        let mut placed = |(task, needed): &(TaskInfo, Resources)| {
            let resources = offered.take(needed)?.to_messages();
            Some(TaskInfo { agent_id: offer.agent_id.clone(), resources, ..task.clone() })
        };
        if !self.options.is_group {
            let mut tasks = Vec::new();
            self.waiting.retain(|task| match placed(task) {
                Some(task) => {
                    tasks.push(task);
                    false
                }
                None => true,
            });
            tasks.iter().for_each(|task| self.report_launch(task, offer, task.task_id.as_str()));
            let launch =
                Some(operation::Launch { task_infos: tasks }).filter(|it| !it.task_infos.is_empty())?;
            let r#type = Some(operation::Type::Launch as i32);
            return Some(Operation { r#type, launch: Some(launch), ..Default::default() });
        }
        let tasks: Vec<_> = self.waiting.iter().map(&mut placed).collect::<Option<_>>()?;
        let of_executor = Resources::parse(EXECUTOR_RESOURCES, "*").unwrap_or_default();
        let resources = offered
            .take(&of_executor)
            .filter(|_| !tasks.is_empty() && tasks.len() == self.options.tasks.len())?
            .to_messages();
        self.waiting.clear();
        let id = format!("{}-executor", self.options.name);
        tasks.iter().for_each(|task| self.report_launch(task, offer, &id));
        let executor = ExecutorInfo {
            r#type: Some(executor_info::Type::Default as i32),
            executor_id: id.into(),
            framework_id: framework_id.cloned(),
            resources,
            ..Default::default()
        };
        let launch_group = Some(operation::LaunchGroup { executor, task_group: TaskGroupInfo { tasks } });
        let r#type = Some(operation::Type::LaunchGroup as i32);
        Some(Operation { r#type, launch_group, ..Default::default() })
    }

    fn report_launch(&mut self, task: &TaskInfo, offer: &Offer, executor: &str) {
        self.launched.insert(task.task_id.clone(), offer.agent_id.clone());
        (self.follow)(&Event::Launched {
            task: task.task_id.clone(),
            agent: offer.agent_id.clone(),
            hostname: offer.hostname.clone(),
            executor: executor.into(),
        });
    }
}
