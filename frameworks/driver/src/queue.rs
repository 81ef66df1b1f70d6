//! `TaskQueue`: runs many small tasks on a pool of executors, and retries the tasks that fail.

use std::collections::{BTreeMap, VecDeque};

use libprocess::{Message, codec};
use mesos_api::resources::Resources;
use mesos_api::v1::{
    AgentId, ExecutorId, ExecutorInfo, Offer, TaskId, TaskInfo, TaskState, TaskStatus, task_status,
};

use crate::run::{ExecutorCommand, ProgressCounters};
use crate::{Executor, ExecutorCalls, OfferRemainder};

/// An executor holds most of a core, and each of its tasks next to nothing, so that many tasks fit into its queue.
const EXECUTOR_CPUS: f64 = 0.9;
/// The smallest executor, for an agent that has less than a core.
const EXECUTOR_CPUS_MIN: f64 = 0.05;
const EXECUTOR_MEM_MB: u64 = 64;
const TASK_CPUS: f64 = 0.001;
const TASK_MEM_MB: u64 = 1;
/// An agent is no longer used after this many executors have failed to start on it, unless another one has started.
const MAX_START_FAILURES: u32 = 3;
/// The queue gives up after this many other failures with no finished task in between.
const MAX_FAILURES: u32 = 20;

/// The bookkeeping of a batch scheduler: which work items wait, which task computes which item, and where.
///
/// The queue does no I/O. A [`Scheduler`](crate::Scheduler) passes it offers and status updates, and launches the tasks that it
/// returns. It starts one executor with [64 MB](Self::with_executor_memory) for each free core. A task's data is an item, encoded as a [`Message`]. The
/// executor works on the item, and returns it with [`ExecutorCalls::finish_item`]. Each item is finished exactly once, but may be
/// computed several times. The crate `mesos-pi` is a complete example.
pub struct TaskQueue<T> {
    name: String,
    command: ExecutorCommand,
    depth: usize,
    executor_mem_mb: u64,
    waiting: VecDeque<T>,
    running: BTreeMap<TaskId, RunningTask<T>>,
    agents: BTreeMap<AgentId, AgentPool>,
    n_launched: u64,
    n_finished: u64,
    n_failed: u64,
    n_failed_in_a_row: u32,
    /// The calls of `explain_wait` since the last launch that found no task running.
    n_idle_checks: u32,
}

struct RunningTask<T> {
    item: T,
    agent: AgentId,
    executor: ExecutorId,
}

/// An agent that has offered enough for an executor.
#[derive(Default)]
struct AgentPool {
    hostname: String,
    executors: BTreeMap<ExecutorId, PooledExecutor>,
    n_start_failures: u32,
    /// Whether any executor has started here. Later failures then have other causes.
    can_start: bool,
}

struct PooledExecutor {
    cpus: f64,
    n_tasks: usize,
    /// Whether it has sent a status update.
    has_started: bool,
}

/// What a status update has changed.
#[derive(Debug, PartialEq, Eq)]
pub enum QueueEvent<T> {
    /// A task has returned this item.
    Finished(T),
    /// A task or its executor has failed, and the items wait again. Holds a message for the user.
    Retrying(String),
}

/// Why a [`TaskQueue`] gives up.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueueError {
    /// Three executors have failed to start on every agent that had room for one.
    #[error("the executor cannot start on any agent; on {hostname}: {reason}")]
    CannotStart {
        /// The agent of the last failure.
        hostname: String,
        /// The reason for the last failure.
        reason: String,
    },
    /// Too many tasks failed in a row. Holds the reason for the last failure.
    #[error("{MAX_FAILURES} tasks failed in a row; last error: {0}")]
    Failing(String),
    /// An item cannot be encoded. Holds the reason.
    #[error("the data of a task cannot be encoded: {0}")]
    Unencodable(String),
}

impl<T: Message> TaskQueue<T> {
    /// Creates an empty queue. `name` is the prefix of task and executor IDs.
    ///
    /// An executor gets up to `depth` tasks at a time, and at least one. Short tasks need a large depth, so that executors do not
    /// wait for offers. Long tasks need a small depth, so that agents that join later get some work.
    pub fn new(name: &str, command: ExecutorCommand, depth: usize) -> TaskQueue<T> {
        TaskQueue {
            name: name.to_owned(),
            command,
            depth: depth.max(1),
            executor_mem_mb: EXECUTOR_MEM_MB,
            waiting: VecDeque::new(),
            running: BTreeMap::new(),
            agents: BTreeMap::new(),
            n_launched: 0,
            n_finished: 0,
            n_failed: 0,
            n_failed_in_a_row: 0,
            n_idle_checks: 0,
        }
    }

    /// Sets the memory of each executor, in megabytes. An agent with a memory isolator kills an executor that exceeds it.
    #[must_use]
    pub fn with_executor_memory(self, megabytes: u32) -> TaskQueue<T> {
        TaskQueue { executor_mem_mb: megabytes.max(1).into(), ..self }
    }

    /// Adds an item to the end of the queue.
    pub fn push(&mut self, item: T) {
        self.waiting.push_back(item);
    }

    /// Spreads the waiting items evenly over the executors that run on, or fit into, the unreserved resources of `offers`. Returns
    /// the tasks to launch on each offer, in the order of the offers.
    ///
    /// # Errors
    ///
    /// [`QueueError::Unencodable`].
    pub fn assign(&mut self, offers: &[Offer]) -> Result<Vec<Vec<TaskInfo>>, QueueError> {
        for offer in offers {
            // An idle executor that has terminated causes no status update.
            if let Some(pool) = self.agents.get_mut(&offer.agent_id) {
                pool.executors.retain(|id, executor| executor.n_tasks > 0 || offer.executor_ids.contains(id));
            }
        }
        let unreserved = |offer| OfferRemainder::new(offer).resources().unreserved();
        let mut free: Vec<Resources> = offers.iter().map(unreserved).collect();
        let mut tasks = vec![Vec::new(); offers.len()];
        let per_task = resources(TASK_CPUS, TASK_MEM_MB);
        // In each round, the offers take turns to fill their executors up to one more task.
        for level in 1..=self.depth {
            let mut turns: VecDeque<usize> = (0..offers.len()).collect();
            while let Some(n) = turns.pop_front() {
                if let Some(task) = self.next_task(&offers[n], &mut free[n], &per_task, level)? {
                    tasks[n].push(task);
                    turns.push_back(n);
                }
            }
            if self.waiting.is_empty() {
                break;
            }
        }
        Ok(tasks)
    }

    /// Assigns the first waiting item to an executor with fewer than `level` tasks, or to a new executor.
    fn next_task(
        &mut self,
        offer: &Offer,
        free: &mut Resources,
        per_task: &Resources,
        level: usize,
    ) -> Result<Option<TaskInfo>, QueueError> {
        let Some((executor_id, cpus, is_new)) = self.find_executor(&offer.agent_id, free, level) else {
            return Ok(None);
        };
        let per_executor = resources(cpus, self.executor_mem_mb);
        let mut remainder = OfferRemainder::from(free.clone());
        if remainder.take(per_task).is_none() || is_new && remainder.take(&per_executor).is_none() {
            return Ok(None);
        }
        // An agent is recorded even if no item waits, because it can take over from an agent that fails.
        let pool = self.agents.entry(offer.agent_id.clone()).or_default();
        pool.hostname.clone_from(&offer.hostname);
        let Some(item) = self.waiting.pop_front() else { return Ok(None) };
        let data = encode(&item).map_err(|error| QueueError::Unencodable(error.to_string()))?;
        *free = remainder.resources().clone();
        let new = PooledExecutor { cpus, n_tasks: 0, has_started: false };
        pool.executors.entry(executor_id.clone()).or_insert(new).n_tasks += 1;
        self.n_launched += 1;
        self.n_idle_checks = 0;
        let name = format!("{}-{}", self.name, self.n_launched);
        let running = RunningTask { item, agent: offer.agent_id.clone(), executor: executor_id.clone() };
        self.running.insert(name.clone().into(), running);
        let executor = ExecutorInfo {
            executor_id,
            name: Some(self.name.clone()),
            source: Some(self.name.clone()),
            command: Some(self.command.to_command_info()),
            resources: per_executor.to_messages(),
            ..Default::default()
        };
        Ok(Some(TaskInfo {
            task_id: name.clone().into(),
            name,
            agent_id: offer.agent_id.clone(),
            resources: per_task.to_messages(),
            executor: Some(executor),
            data: Some(data),
            ..Default::default()
        }))
    }

    /// Returns an executor's ID, its CPUs, and whether it is new.
    fn find_executor(
        &self,
        agent: &AgentId,
        free: &Resources,
        level: usize,
    ) -> Option<(ExecutorId, f64, bool)> {
        let unknown = AgentPool::default();
        let pool = Some(self.agents.get(agent).unwrap_or(&unknown)).filter(|pool| pool.is_usable())?;
        if let Some((id, executor)) = pool.executors.iter().find(|(_, executor)| executor.n_tasks < level) {
            return Some((id.clone(), executor.cpus, false));
        }
        let cpus = match pool.executors.is_empty() {
            true => (free.cpus().to_f64() * EXECUTOR_CPUS).clamp(EXECUTOR_CPUS_MIN, EXECUTOR_CPUS),
            false => EXECUTOR_CPUS,
        };
        // An executor that did not fit in the first round does not fit later.
        (level == 1).then(|| (format!("{}-executor-{}", self.name, self.n_launched + 1).into(), cpus, true))
    }

    /// Applies a status update. Duplicates, and updates of tasks that were already presumed lost, are ignored.
    ///
    /// # Errors
    ///
    /// [`QueueError::CannotStart`] or [`QueueError::Failing`] if retrying is pointless.
    pub fn update(&mut self, status: &TaskStatus) -> Result<Option<QueueEvent<T>>, QueueError> {
        use TaskState::{
            TaskError, TaskFailed, TaskFinished, TaskKilling, TaskRunning, TaskStaging, TaskStarting,
        };
        let Some(task) = self.running.get(&status.task_id) else { return Ok(None) };
        let Some(pool) = self.agents.get_mut(&task.agent) else { return Ok(None) };
        let is_from_executor = status.source() == task_status::Source::Executor;
        if is_from_executor && let Some(executor) = pool.executors.get_mut(&task.executor) {
            (executor.has_started, pool.can_start) = (true, true);
        }
        let is_active = matches!(status.state(), TaskStaging | TaskStarting | TaskRunning | TaskKilling);
        // The answer to a reconciliation has no data. The executor's own update is still being retried.
        if is_active
            || status.state() == TaskFinished && status.reason() == task_status::Reason::Reconciliation
        {
            return Ok(None);
        }
        let Some(task) = self.running.remove(&status.task_id) else { return Ok(None) };
        pool.executors.entry(task.executor.clone()).and_modify(|executor| executor.n_tasks -= 1);
        let reason = match (status.state() == TaskFinished).then(|| T::decode(status.data())) {
            Some(Ok(item)) => {
                (self.n_finished, self.n_failed_in_a_row) = (self.n_finished + 1, 0);
                return Ok(Some(QueueEvent::Finished(item)));
            }
            Some(Err(error)) => error.to_string(),
            None => describe(status),
        };
        self.waiting.push_front(task.item);
        self.n_failed += 1;
        // A launch that the master dropped says nothing about an executor that other launches have started.
        let is_dropped = status.source() == task_status::Source::Master && status.state() != TaskError;
        if is_dropped && pool.executors.get(&task.executor).is_some_and(|it| it.has_started || it.n_tasks > 0)
        {
            return Ok(None);
        }
        if !is_from_executor {
            // When an executor terminates, all its tasks fail. Only the first of these updates counts.
            if pool.executors.remove(&task.executor).is_none() {
                return Ok(None);
            }
            if !pool.can_start && status.state() == TaskFailed {
                let reason = format!("{reason}; see `mesos why {}`", status.task_id);
                pool.n_start_failures += 1;
                let (hostname, is_excluded_now) =
                    (pool.hostname.clone(), pool.n_start_failures == MAX_START_FAILURES);
                if !self.agents.values().any(AgentPool::is_usable) {
                    return Err(QueueError::CannotStart { hostname, reason });
                }
                let note = format!("not using {hostname}, where the executor cannot start: {reason}");
                return Ok(is_excluded_now.then_some(QueueEvent::Retrying(note)));
            }
        }
        self.n_failed_in_a_row += 1;
        if self.n_failed_in_a_row >= MAX_FAILURES {
            return Err(QueueError::Failing(format!("{reason}; see `mesos why {}`", status.task_id)));
        }
        Ok(Some(QueueEvent::Retrying(format!("running {} again: {reason}", status.task_id))))
    }

    /// Applies a framework message from [`ExecutorCalls::checkpoint_item`]. Other messages are ignored.
    pub fn checkpoint(&mut self, message: &[u8]) {
        if let Ok((task, item)) = codec::decode::<(String, Vec<u8>)>("checkpoint", message)
            && let (Some(task), Ok(item)) = (self.running.get_mut(&TaskId::from(task)), T::decode(&item))
        {
            task.item = item;
        }
    }

    /// Forgets an agent, and queues the items of its tasks again.
    pub fn agent_lost(&mut self, agent: &AgentId) {
        self.agents.remove(agent);
        let (lost, others) =
            std::mem::take(&mut self.running).into_iter().partition(|(_, task)| task.agent == *agent);
        self.running = others;
        for task in BTreeMap::into_values(lost) {
            self.waiting.push_front(task.item);
            self.n_failed += 1;
        }
    }

    /// Returns the number of items without a task. The scheduler needs offers unless it is 0.
    pub fn n_waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Returns a message for the user, once, if items wait and no task has run since the previous call. Call this periodically,
    /// for example in [`Scheduler::reconcile`](crate::Scheduler::reconcile).
    pub fn explain_wait(&mut self) -> Option<String> {
        let is_idle = self.running.is_empty() && !self.waiting.is_empty();
        self.n_idle_checks = if is_idle { self.n_idle_checks.saturating_add(1) } else { 0 };
        (self.n_idle_checks == 2).then(|| {
            format!(
                "waiting for an agent with {:.3} cpus and {} MB that are free and unreserved; see `mesos agents`",
                EXECUTOR_CPUS_MIN + TASK_CPUS,
                self.executor_mem_mb + TASK_MEM_MB
            )
        })
    }

    /// Returns whether items wait while an agent has no executor, or an executor's queue is at most half full. That is the time
    /// to [revive](crate::SchedulerCalls::revive) offers.
    pub fn is_running_low(&self) -> bool {
        let is_low = |pool: &AgentPool| {
            pool.executors.is_empty() || pool.executors.values().any(|it| it.n_tasks * 2 <= self.depth)
        };
        !self.waiting.is_empty() && self.agents.values().filter(|pool| pool.is_usable()).any(is_low)
    }

    /// Returns the items of the launched tasks, as of their latest checkpoints.
    pub fn running_items(&self) -> impl Iterator<Item = &T> {
        self.running.values().map(|task| &task.item)
    }

    /// Returns the launched tasks, for [`reconcile_tasks`](crate::SchedulerCalls::reconcile_tasks).
    pub fn running_tasks(&self) -> Vec<(TaskId, Option<AgentId>)> {
        self.running.iter().map(|(id, task)| (id.clone(), Some(task.agent.clone()))).collect()
    }

    /// Returns the numbers of tasks and executors, together with the caller's count of units of work.
    pub fn progress(&self, done: u64, total: u64) -> ProgressCounters {
        ProgressCounters {
            done,
            total,
            executors: self.agents.values().map(|pool| pool.executors.len()).sum(),
            tasks_running: self.running.len(),
            tasks_finished: self.n_finished,
            tasks_failed: self.n_failed,
        }
    }
}

impl AgentPool {
    fn is_usable(&self) -> bool {
        self.can_start || self.n_start_failures < MAX_START_FAILURES
    }
}

impl<E: Executor> ExecutorCalls<'_, E> {
    /// Sends a partly computed item to the scheduler's [`TaskQueue`]. If the task is lost, the next task continues from this state.
    /// Delivery is best-effort.
    pub fn checkpoint_item(&mut self, task: &TaskId, item: &impl Message) {
        let mut message = Vec::new();
        match encode(item).and_then(|item| codec::encode(&(task.as_str(), item), &mut message)) {
            Ok(()) => self.send_framework_message(message),
            Err(error) => tracing::warn!(%task, %error, "cannot encode a checkpoint"),
        }
    }

    /// Reports `TASK_FINISHED`, and returns the completed item to the scheduler's [`TaskQueue`]. Reports `TASK_FAILED` if the item
    /// cannot be encoded.
    pub fn finish_item(&mut self, task_id: TaskId, item: &impl Message) {
        let (state, data, message) = match encode(item) {
            Ok(data) => (TaskState::TaskFinished, Some(data), None),
            Err(error) => (TaskState::TaskFailed, None, Some(format!("cannot encode the result: {error}"))),
        };
        // Only TASK_STAGING is refused.
        let _ = self.send_status_update(TaskStatus {
            task_id,
            state: state.into(),
            data,
            message,
            ..Default::default()
        });
    }
}

fn encode(item: &impl Message) -> Result<Vec<u8>, libprocess::EncodeError> {
    let mut data = Vec::new();
    item.encode(&mut data).map(|()| data)
}

fn resources(cpus: f64, mem_mb: u64) -> Resources {
    Resources::parse(&format!("cpus:{cpus};mem:{mem_mb}"), "*").expect("the amounts are positive and small")
}

fn describe(status: &TaskStatus) -> String {
    // Memory statistics follow the first line after an OOM kill.
    let reason = status.message().lines().next().unwrap_or(status.reason().as_str_name());
    format!("{}: {reason}", status.state().as_str_name())
}

#[cfg(test)]
mod tests {
    use task_status::Source;

    use super::*;

    fn queue(n_items: u64, depth: usize) -> TaskQueue<u64> {
        let mut queue = TaskQueue::new("pi", ExecutorCommand::installed("pi", "executor"), depth);
        (0..n_items).for_each(|item| queue.push(item));
        queue
    }

    fn offer(agent: &str, cpus: f64, mem_mb: u64) -> Offer {
        let resources = resources(cpus, mem_mb).to_messages();
        Offer { agent_id: agent.into(), hostname: agent.to_owned(), resources, ..Offer::default() }
    }

    fn status(task: &TaskInfo, state: TaskState, source: Source) -> TaskStatus {
        let (task_id, data) = (task.task_id.clone(), task.data.clone());
        TaskStatus { task_id, data, state: state.into(), source: Some(source.into()), ..Default::default() }
    }

    /// Assigns items, and returns the number of tasks for each offer and executor.
    fn assigned(queue: &mut TaskQueue<u64>, offers: &[Offer]) -> Vec<Vec<usize>> {
        let by_executor = |tasks: Vec<TaskInfo>| {
            let mut counts = BTreeMap::new();
            for task in tasks {
                *counts.entry(task.executor.unwrap().executor_id).or_insert(0) += 1;
            }
            counts.into_values().collect()
        };
        queue.assign(offers).unwrap().into_iter().map(by_executor).collect()
    }

    fn launch(queue: &mut TaskQueue<u64>, agent: &str) -> Vec<TaskInfo> {
        queue.assign(&[offer(agent, 1.0, 1024)]).unwrap().remove(0)
    }

    #[test]
    fn tasks_are_spread_evenly_up_to_the_depth() {
        let offers = [offer("a", 2.0, 1024), offer("b", 2.0, 1024)];
        assert_eq!(assigned(&mut queue(20, 100), &offers), [[5, 5], [5, 5]]);
        assert_eq!(assigned(&mut queue(20, 1), &offers), [[1, 1], [1, 1]]);
        assert_eq!(assigned(&mut queue(2, 100), &offers), [[1], [1]]);
    }

    #[test]
    fn a_small_agent_gets_a_small_executor_or_none() {
        let offers = [offer("a", 0.5, 100), offer("b", 0.02, 100), offer("c", 2.0, 30)];
        assert_eq!(assigned(&mut queue(3, 2), &offers), [vec![2], vec![], vec![]]);
    }

    #[test]
    fn a_wait_for_resources_is_explained_once() {
        let mut queue = queue(1, 1);
        assigned(&mut queue, &[offer("a", 2.0, 64)]);
        let messages = [(); 3].map(|()| queue.explain_wait());
        assert!(
            matches!(&messages, [None, Some(it), None] if it.contains("0.051 cpus and 65 MB")),
            "{messages:?}"
        );
        assert_eq!(assigned(&mut queue, &[offer("a", 0.051, 65)]), [[1]]);
    }

    #[test]
    fn tasks_fit_into_the_offer() {
        assert_eq!(assigned(&mut queue(500, 1000), &[offer("a", 1.803, 2000)]), [[2, 1]]);
        assert_eq!(assigned(&mut queue(500, 1000), &[offer("a", 8.0, 70)]), [[6]]);
    }

    #[test]
    fn a_lost_task_continues_from_its_checkpoint_and_counts_once() {
        let mut queue = queue(1, 1);
        let first = launch(&mut queue, "a").remove(0);
        let mut message = Vec::new();
        codec::encode(&(first.task_id.as_str(), encode(&7_u64).unwrap()), &mut message).unwrap();
        queue.checkpoint(&message);
        queue.agent_lost(&"a".into());
        let second = launch(&mut queue, "b").remove(0);
        let finish = |task| queue.update(&status(task, TaskState::TaskFinished, Source::Executor)).unwrap();
        assert_eq!([&first, &second, &second].map(finish), [None, Some(QueueEvent::Finished(7)), None]);
    }

    #[test]
    fn an_executor_that_cannot_start_is_tried_three_times_on_each_agent() {
        let mut queue = queue(1, 1);
        let offers = [offer("a", 1.0, 1024), offer("b", 1.0, 1024)];
        let mut agents = String::new();
        let error = loop {
            let task = queue.assign(&offers).unwrap().concat().remove(0);
            agents += task.agent_id.as_str();
            if let Err(error) = queue.update(&status(&task, TaskState::TaskFailed, Source::Agent)) {
                break error;
            }
        };
        assert_eq!(agents, "aaabbb");
        assert!(matches!(error, QueueError::CannotStart { .. }), "{error}");
    }

    #[test]
    fn an_agent_that_has_run_a_task_is_never_excluded() {
        let mut queue = queue(2, 1);
        let first = launch(&mut queue, "a").remove(0);
        queue.update(&status(&first, TaskState::TaskFinished, Source::Executor)).unwrap();
        for _ in 0..10 {
            let task = launch(&mut queue, "a").remove(0);
            assert_ne!(task.executor, first.executor, "the offer does not list the first executor");
            queue.update(&status(&task, TaskState::TaskFailed, Source::Agent)).unwrap();
        }
    }

    #[test]
    fn the_queue_gives_up_on_a_task_that_always_fails() {
        let mut queue = queue(1, 1);
        let n_retries = (0..100).position(|_| {
            let task = launch(&mut queue, "a").remove(0);
            queue.update(&status(&task, TaskState::TaskFailed, Source::Executor)).is_err()
        });
        assert_eq!(n_retries, Some(19));
    }
}
