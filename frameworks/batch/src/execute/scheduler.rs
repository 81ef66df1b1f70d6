//! The scheduler of `mesos execute`: finds agents for its tasks, and follows the tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::resources::{Entry, Resources};
use api::v1::offer::{Operation, operation};
use api::v1::{
    ExecutorInfo, FrameworkId, MasterInfo, Offer, TaskGroupInfo, TaskId, TaskInfo, TaskState, TaskStatus,
    executor_info, task_status,
};
use libprocess::Promise;

use super::{Event, ExecuteError, Options};
use crate::driver::{Scheduler, SchedulerCalls, refuse_for};
use crate::work::NoMaster;

/// How long declined resources are not offered again.
const REFUSAL: Duration = Duration::from_secs(5);
/// How often the scheduler asks for the states of its tasks: a launch or an update may have been lost.
const RECONCILIATION_INTERVAL: Duration = Duration::from_secs(15);
/// What the executor of a task group needs besides its tasks.
const OF_EXECUTOR: &str = "cpus:0.1;mem:32;disk:10";

type Done = Promise<Result<Vec<TaskStatus>, ExecuteError>>;

pub(super) struct ExecuteScheduler {
    options: Options,
    /// The tasks that have no agent yet, with what they need.
    waiting: Vec<(TaskInfo, Resources)>,
    follow: Box<dyn FnMut(&Event) + Send>,
    /// Tasks that will be killed if they run for too long.
    timed: BTreeSet<TaskId>,
    /// The last status of each task that has ended.
    ended: BTreeMap<TaskId, TaskStatus>,
    done: Option<Done>,
}

type Calls<'a> = SchedulerCalls<'a, ExecuteScheduler>;

impl Scheduler for ExecuteScheduler {
    fn registered(&mut self, calls: &mut Calls<'_>, id: &FrameworkId, _: &MasterInfo) {
        (self.follow)(&Event::Registered(id.clone()));
        calls.after(RECONCILIATION_INTERVAL, Self::reconcile_regularly);
    }

    fn reregistered(&mut self, calls: &mut Calls<'_>, _: &MasterInfo) {
        (self.follow)(&Event::Connected(true));
        self.reconcile(calls);
    }

    fn disconnected(&mut self, _: &mut Calls<'_>) {
        (self.follow)(&Event::Connected(false));
    }

    fn no_master(&mut self, calls: &mut Calls<'_>, why: &str, since_start: Duration) {
        match NoMaster::after_timeout(why, since_start, calls.framework_id()) {
            Some(no_master) => self.end(Err(no_master.into())),
            None => (self.follow)(&Event::NoMaster(why.to_owned())),
        }
    }

    fn resource_offers(&mut self, calls: &mut Calls<'_>, offers: Vec<Offer>) {
        for offer in offers {
            match self.launch(&offer, calls.framework_id()) {
                Some(launch) => calls.accept(vec![offer.id], vec![launch], None),
                None => calls.decline(vec![offer.id], Some(refuse_for(REFUSAL))),
            }
        }
        if self.waiting.is_empty() {
            calls.suppress(vec![]);
        }
    }

    fn status_update(&mut self, calls: &mut Calls<'_>, status: TaskStatus) {
        let is_answer = status.reason == Some(task_status::Reason::Reconciliation as i32);
        // The answer to a reconciliation, without a change.
        if is_answer && !status.state().is_terminal() || self.ended.contains_key(&status.task_id) {
            return;
        }
        (self.follow)(&Event::Update(Box::new(status.clone())));
        if status.state().is_terminal() {
            self.ended.insert(status.task_id.clone(), status);
            if self.waiting.is_empty() {
                self.end_if_complete(calls);
            } else {
                // There may be room for the next one.
                calls.revive(vec![]);
            }
        } else if let Some(time) = self.options.kill_after
            && status.state() == TaskState::TaskRunning
            && self.timed.insert(status.task_id.clone())
        {
            calls.after(time, move |_, calls| calls.kill(status.task_id, status.agent_id, None));
        }
    }

    fn error(&mut self, _: &mut Calls<'_>, message: &str) {
        self.end(Err(ExecuteError::Refused(message.to_owned())));
    }
}

impl ExecuteScheduler {
    pub(super) fn new(
        options: Options,
        follow: Box<dyn FnMut(&Event) + Send>,
        done: Done,
    ) -> Result<ExecuteScheduler, ExecuteError> {
        let needed = |task: &TaskInfo| match Resources::try_from(&task.resources[..]) {
            Ok(needed) => Ok((task.clone(), needed)),
            Err(source) => Err(ExecuteError::Task { task: task.task_id.to_string(), source }),
        };
        let waiting = options.tasks.iter().map(needed).collect::<Result<_, _>>()?;
        let (timed, ended) = (BTreeSet::new(), BTreeMap::new());
        Ok(ExecuteScheduler { options, waiting, follow, timed, ended, done: Some(done) })
    }

    fn end(&mut self, result: Result<Vec<TaskStatus>, ExecuteError>) {
        if let Some(done) = self.done.take() {
            done.set(result);
        }
    }

    fn end_if_complete(&mut self, calls: &mut Calls<'_>) {
        let last = self.options.tasks.iter().map(|task| self.ended.get(&task.task_id).cloned());
        if let Some(last) = last.collect::<Option<Vec<_>>>() {
            self.end(Ok(last));
            calls.stop(false);
        }
    }

    /// More than once: a new leader cannot answer before the agents have reregistered.
    fn reconcile_regularly(&mut self, calls: &mut Calls<'_>) {
        self.reconcile(calls);
        calls.after(RECONCILIATION_INTERVAL, Self::reconcile_regularly);
    }

    /// Asks for the states of the tasks that were launched.
    fn reconcile(&mut self, calls: &mut Calls<'_>) {
        let waits = |id: &TaskId| self.waiting.iter().any(|(task, _)| task.task_id == *id);
        let launched = self.options.tasks.iter().map(|task| &task.task_id);
        let launched = launched.filter(|id| !self.ended.contains_key(*id) && !waits(id));
        let launched: Vec<_> = launched.map(|id| (id.clone(), None)).collect();
        if !launched.is_empty() {
            calls.reconcile(launched);
        }
    }

    /// Launches the waiting tasks that fit into an offer. Those of a group fit together, or not at all.
    fn launch(&mut self, offer: &Offer, framework_id: Option<&FrameworkId>) -> Option<Operation> {
        let mut offered = Resources::from_checked(&offer.resources).unallocated().non_revocable();
        let mut placed = |(task, needed): &(TaskInfo, Resources)| {
            let resources = take(&mut offered, needed)?.to_messages();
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
            tasks.iter().for_each(|task| self.tell_launch(task, offer, task.task_id.as_str()));
            let launch =
                Some(operation::Launch { task_infos: tasks }).filter(|it| !it.task_infos.is_empty())?;
            let r#type = Some(operation::Type::Launch as i32);
            return Some(Operation { r#type, launch: Some(launch), ..Default::default() });
        }
        let tasks: Vec<_> = self.waiting.iter().map(&mut placed).collect::<Option<_>>()?;
        let of_executor = Resources::parse(OF_EXECUTOR, "*").unwrap_or_default();
        let resources = take(&mut offered, &of_executor).filter(|_| !tasks.is_empty())?.to_messages();
        self.waiting.clear();
        let id = format!("{}-executor", self.options.name);
        tasks.iter().for_each(|task| self.tell_launch(task, offer, &id));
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

    fn tell_launch(&mut self, task: &TaskInfo, offer: &Offer, executor: &str) {
        (self.follow)(&Event::Launched {
            task: task.task_id.clone(),
            agent: offer.agent_id.clone(),
            hostname: offer.hostname.clone(),
            executor: executor.into(),
        });
    }
}

/// Takes what a task needs, also from what is reserved for its role. `None` if something is missing.
pub fn take(offered: &mut Resources, needed: &Resources) -> Option<Resources> {
    let (mut left, mut taken) = (offered.clone(), Resources::new());
    for entry in needed.iter() {
        if left.contains_entry(entry) {
            left.subtract(entry);
            taken.push(entry.clone());
            continue;
        }
        // An amount may come from several reservations.
        let mut missing = entry.scalar().filter(|_| !entry.is_reserved() && entry.disk().is_none())?;
        let is_part = |it: &&Entry| it.name() == entry.name() && it.is_divisible();
        for mut part in left.iter().filter(is_part).cloned().collect::<Vec<_>>() {
            if part.shrink(missing) {
                missing = missing.checked_sub(part.scalar()?)?;
                left.subtract(&part);
                taken.push(part);
            }
        }
        if !missing.is_zero() {
            return None;
        }
    }
    *offered = left;
    Some(taken)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_and_free_resources_are_taken_together() {
        let parse = |text: &str| Resources::parse(text, "*").unwrap();
        let mut offered = parse("cpus(eng):2;cpus:1;mem(eng):100;ports:[1-9]");
        assert_eq!(take(&mut offered, &parse("cpus:4")), None);
        assert_eq!(take(&mut offered, &parse("mem:50;ports:[10-11]")), None);
        let taken = take(&mut offered, &parse("cpus:2.5;mem:50;ports:[3-4]")).unwrap();
        assert_eq!((taken.cpus().to_f64(), taken.mem().to_f64()), (2.5, 50.0));
        assert_eq!(offered.cpus().to_f64(), 0.5);
        assert_eq!(taken + &offered, parse("cpus(eng):2;cpus:1;mem(eng):100;ports:[1-9]"));
    }
}
