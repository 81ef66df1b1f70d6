//! A compact task representation, because a master may hold hundreds of thousands of tasks.

use std::sync::{Arc, OnceLock};

use mesos_api::internal::StatusUpdate;
use mesos_api::resources::Resources;
use mesos_api::secrets::HideSecrets;
use mesos_api::v1::{AgentId, ExecutorId, FrameworkId, Task, TaskId, TaskInfo, TaskState, TaskStatus};
use mesos_api::wire::{self, WireValue};
use prost::Message as _;
use prost::encoding::{bytes, encode_varint, int32, message};

use crate::cluster::records::task::brief::TaskSummary;
use crate::cluster::records::task::field;
use crate::cluster::records::task::listed::state_of;

/// The size of what an update adds to an encoded task besides its status: a key, a length, a state and a UUID.
const UPDATE_FIELDS_BYTES: usize = 24;

/// A task. Records are shared with readers, so an update is copy-on-write.
///
/// Only the fields that the master uses are stored decoded. The rest of the [`Task`] stays encoded, which
/// takes a tenth of the memory, and is decoded on demand.
#[derive(Debug)]
pub struct TaskRecord {
    /// Unique within its framework.
    pub task_id: TaskId,
    /// Its framework.
    pub framework_id: FrameworkId,
    /// The agent that runs it.
    pub agent_id: AgentId,
    /// `None` for a command task.
    pub executor_id: Option<ExecutorId>,
    pub(super) state: TaskState,
    /// The last state forwarded to the framework.
    pub(super) forwarded: Option<TaskState>,
    pub(super) first_status_time: Option<f64>,
    pub(super) resources: Arc<Resources>,
    /// An encoded [`Task`] without the ids above.
    pub(super) rest: Box<[u8]>,
    /// The cached JSON for `/state`.
    pub(super) json: OnceLock<Box<[u8]>>,
    /// The cached JSON for the v1 API.
    pub(super) v1_json: OnceLock<Box<[u8]>>,
    /// The cached summary for list views.
    pub(super) brief: OnceLock<Box<TaskSummary>>,
}

/// Decodes only the status history of a [`Task`].
#[derive(Clone, PartialEq, prost::Message)]
struct History {
    #[prost(message, repeated, tag = "8")]
    statuses: Vec<TaskStatus>,
}

/// Decodes only the uuid of the last update of a [`Task`].
#[derive(Clone, PartialEq, prost::Message)]
struct Forwarded {
    #[prost(bytes = "vec", optional, tag = "10")]
    status_update_uuid: Option<Vec<u8>>,
}

impl Clone for TaskRecord {
    fn clone(&self) -> Self {
        TaskRecord {
            task_id: self.task_id.clone(),
            framework_id: self.framework_id.clone(),
            agent_id: self.agent_id.clone(),
            executor_id: self.executor_id.clone(),
            resources: self.resources.clone(),
            rest: self.rest.clone(),
            json: OnceLock::new(),
            v1_json: OnceLock::new(),
            brief: OnceLock::new(),
            ..*self
        }
    }
}

impl PartialEq for TaskRecord {
    fn eq(&self, other: &Self) -> bool {
        self.to_task() == other.to_task()
    }
}

/// The resources must be valid and in the current format.
impl From<Task> for TaskRecord {
    fn from(task: Task) -> Self {
        let resources = Arc::new(Resources::from_checked(&task.resources));
        TaskRecord::with_resources(task, resources)
    }
}

/// The effect of a status update on a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Transition {
    pub changed: bool,
    /// The update added a new state to the status history.
    pub added_to_history: bool,
    /// The task stopped using resources, because it is terminal or unreachable.
    pub released: bool,
    /// This is the first update with the reason for the terminal or unreachable state. The state itself may
    /// have been known earlier.
    pub explained: bool,
}

impl TaskRecord {
    /// `resources` must equal the task's resources. It may be shared between records.
    pub(crate) fn with_resources(mut task: Task, resources: Arc<Resources>) -> Self {
        TaskRecord {
            state: task.state(),
            forwarded: task.status_update_state.map(|_| task.status_update_state()),
            first_status_time: task.statuses.first().map(TaskStatus::timestamp),
            resources,
            task_id: std::mem::take(&mut task.task_id),
            framework_id: std::mem::take(&mut task.framework_id),
            agent_id: std::mem::take(&mut task.agent_id),
            executor_id: task.executor_id.take(),
            rest: task.encode_to_vec().into_boxed_slice(),
            json: OnceLock::new(),
            v1_json: OnceLock::new(),
            brief: OnceLock::new(),
        }
    }

    /// Creates the record of a newly launched task, in TASK_STAGING.
    pub(crate) fn staged(framework_id: &FrameworkId, info: &TaskInfo) -> Self {
        let user = match (&info.command, &info.executor) {
            (Some(command), _) => command.user.clone(),
            (None, Some(executor)) => executor.command.as_ref().and_then(|command| command.user.clone()),
            (None, None) => None,
        };
        TaskRecord::from(Task {
            name: info.name.clone(),
            task_id: info.task_id.clone(),
            framework_id: framework_id.clone(),
            executor_id: info.executor.as_ref().map(|executor| executor.executor_id.clone()),
            agent_id: info.agent_id.clone(),
            state: TaskState::TaskStaging.into(),
            resources: info.resources.clone(),
            labels: info.labels.clone(),
            discovery: info.discovery.clone().map(Box::new),
            container: info.container.clone().map(|it| Box::new(it.without_secrets())),
            health_check: info.health_check.clone().map(|it| Box::new(it.without_secrets())),
            kill_policy: info.kill_policy,
            user,
            limits: info.limits.clone(),
            ..Task::default()
        })
    }

    /// Deduplicates resources: shares `last` if it is equal, and otherwise stores this task's resources in
    /// `last`.
    pub(crate) fn share_resources(&mut self, last: &mut Arc<Resources>) {
        if self.resources == *last { self.resources = last.clone() } else { *last = self.resources.clone() }
    }

    /// Decodes the whole task.
    pub fn to_task(&self) -> Task {
        Task {
            task_id: self.task_id.clone(),
            framework_id: self.framework_id.clone(),
            agent_id: self.agent_id.clone(),
            executor_id: self.executor_id.clone(),
            ..self.read()
        }
    }

    /// Returns the JSON for `/state`. Calls `render` only the first time.
    pub(crate) fn json(&self, render: impl FnOnce(&Task) -> Vec<u8>) -> &[u8] {
        self.json.get_or_init(|| render(&self.to_task()).into_boxed_slice())
    }

    /// Returns the cached v1 JSON of the [`Task`].
    pub(crate) fn v1_json(&self) -> &[u8] {
        self.v1_json.get_or_init(|| mesos_api::json::to_vec(&self.to_task()).into_boxed_slice())
    }

    /// Appends the [`Task`] as length-delimited protobuf. The IDs are written after `rest`, where they are
    /// empty, and a decoder merges the two occurrences.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let executor_id = self.executor_id.as_ref();
        let ids = message::encoded_len(field::TASK_ID, &self.task_id)
            + message::encoded_len(field::FRAMEWORK_ID, &self.framework_id)
            + executor_id.map_or(0, |id| message::encoded_len(field::EXECUTOR_ID, id))
            + message::encoded_len(field::AGENT_ID, &self.agent_id);
        encode_varint((self.rest.len() + ids) as u64, out);
        out.extend_from_slice(&self.rest);
        message::encode(field::TASK_ID, &self.task_id, out);
        message::encode(field::FRAMEWORK_ID, &self.framework_id, out);
        if let Some(id) = executor_id {
            message::encode(field::EXECUTOR_ID, id, out);
        }
        message::encode(field::AGENT_ID, &self.agent_id, out);
    }

    /// Returns the cached summary for list views.
    pub fn brief(&self) -> &TaskSummary {
        self.brief.get_or_init(|| Box::new(TaskSummary::read(&self.rest, self.state)))
    }

    /// Returns the latest state known to the agent.
    pub fn state(&self) -> TaskState {
        self.state
    }

    /// Returns the task's resources. They are in use only while [`holds_resources`](Self::holds_resources) is
    /// true.
    pub fn resources(&self) -> &Resources {
        &self.resources
    }

    /// Returns whether the task is neither terminal nor unreachable.
    pub fn holds_resources(&self) -> bool {
        holds_resources(self.state)
    }

    /// Returns the last status in the history.
    pub(crate) fn last_status(&self) -> Option<TaskStatus> {
        self.read::<History>().statuses.pop()
    }

    /// Returns the time of the first status, in seconds since the Unix epoch.
    pub(crate) fn first_status_time(&self) -> Option<f64> {
        self.first_status_time
    }

    /// Applies a status update. The task takes the agent's latest state, and the history records the update's
    /// own state. A terminal state is final.
    ///
    /// The encoded task is edited field by field. Decoding it would allocate for every resource and earlier status.
    pub(crate) fn update(record: &mut Arc<Self>, update: &StatusUpdate) -> Transition {
        let status = &update.status;
        let latest = match update.latest_state {
            Some(_) => update.latest_state(),
            None => status.state(),
        };
        let (before, held_resources) = (record.state, record.holds_resources());
        let state = if before.is_terminal() { before } else { latest };
        let statuses = wire::fields(&record.rest).enumerate().filter(|(_, it)| it.number == field::STATUSES);
        let last =
            statuses.enumerate().last().map(|(n_earlier, (at, it))| (n_earlier, at, status_state(it.value)));
        let was_explained = last.is_some_and(|(.., state)| !holds_resources(state));
        // The history is only for display: keep one entry per state, and drop the framework's opaque data.
        let replaced = last.filter(|(.., state)| *state == status.state());
        let added_to_history = replaced.is_none();
        let without_data = status.data.is_some().then(|| TaskStatus { data: None, ..status.clone() });
        let entry = without_data.as_ref().unwrap_or(status);

        let mut rest = Vec::with_capacity(record.rest.len() + entry.encoded_len() + UPDATE_FIELDS_BYTES);
        for (n, it) in wire::fields(&record.rest).enumerate() {
            let is_outdated = match it.number {
                field::STATE => true,
                field::STATUS_UPDATE_STATE | field::STATUS_UPDATE_UUID => update.uuid.is_some(),
                _ => replaced.is_some_and(|(_, at, _)| at == n),
            };
            if !is_outdated {
                rest.extend_from_slice(it.whole);
            }
        }
        int32::encode(field::STATE, &state.into(), &mut rest);
        message::encode(field::STATUSES, entry, &mut rest);
        let record = Arc::make_mut(record);
        // Only updates with a uuid are acknowledged, so only these count as forwarded.
        if let Some(uuid) = &update.uuid {
            int32::encode(field::STATUS_UPDATE_STATE, &status.state, &mut rest);
            bytes::encode(field::STATUS_UPDATE_UUID, uuid, &mut rest);
            record.forwarded = Some(status.state());
        }
        if last.is_none() || replaced.is_some_and(|(n_earlier, ..)| n_earlier == 0) {
            record.first_status_time = Some(status.timestamp());
        }
        (record.state, record.rest) = (state, rest.into_boxed_slice());
        (record.json, record.v1_json, record.brief) = Default::default();
        Transition {
            changed: record.state != before,
            added_to_history,
            released: held_resources && !record.holds_resources(),
            explained: status.state() == record.state && !record.holds_resources() && !was_explained,
        }
    }

    /// Returns the state that reconciliation reports. This is the last forwarded state, because a framework
    /// can acknowledge only an update that it has received.
    pub(crate) fn forwarded_state(&self) -> TaskState {
        self.forwarded.unwrap_or(self.state)
    }

    /// Returns the UUID of the last forwarded update, which the acknowledgement must match.
    pub(crate) fn forwarded_uuid(&self) -> Option<Vec<u8>> {
        self.read::<Forwarded>().status_update_uuid
    }

    /// Decodes some or all fields of the [`Task`].
    fn read<M: prost::Message + Default>(&self) -> M {
        // Cannot fail: the bytes were encoded by this master or validated earlier.
        M::decode(&*self.rest).unwrap_or_default()
    }
}

/// Returns the state in an encoded [`TaskStatus`].
fn status_state(status: WireValue<'_>) -> TaskState {
    let WireValue::Bytes(status) = status else { return TaskState::default() };
    match wire::fields(status).filter(|it| it.number == field::STATUS_STATE).last().map(|it| it.value) {
        Some(WireValue::Varint(number)) => state_of(number),
        _ => TaskState::default(),
    }
}

fn holds_resources(state: TaskState) -> bool {
    !state.is_terminal() && state != TaskState::TaskUnreachable
}

#[cfg(test)]
mod tests {
    use TaskState::*;

    use super::*;

    fn record(state: TaskState) -> Arc<TaskRecord> {
        Arc::new(TaskRecord::from(Task { state: state.into(), ..Task::default() }))
    }

    fn states(task: &TaskRecord) -> Vec<TaskState> {
        task.to_task().statuses.iter().map(TaskStatus::state).collect()
    }

    fn update(state: TaskState, latest: Option<TaskState>, uuid: bool) -> StatusUpdate {
        StatusUpdate {
            status: TaskStatus { state: state.into(), data: Some(vec![1]), ..TaskStatus::default() },
            uuid: uuid.then(|| vec![7; 16]),
            latest_state: latest.map(Into::into),
            ..StatusUpdate::default()
        }
    }

    #[test]
    fn the_task_gets_the_latest_state_and_the_history_the_updates_own() {
        let mut task = record(TaskStaging);
        let transition = TaskRecord::update(&mut task, &update(TaskRunning, Some(TaskFinished), true));
        assert_eq!(
            transition,
            Transition { changed: true, added_to_history: true, released: true, explained: false }
        );
        assert_eq!(task.state(), TaskFinished);
        assert_eq!(task.forwarded_state(), TaskRunning);
        assert_eq!(states(&task), [TaskRunning]);
        assert_eq!(task.last_status().unwrap().data, None);
        assert_eq!(task.forwarded_uuid(), Some(vec![7; 16]));
        let end = update(TaskFinished, Some(TaskFinished), true);
        for first in [true, false] {
            let transition = TaskRecord::update(&mut task, &end);
            assert_eq!(
                transition,
                Transition { added_to_history: first, explained: first, ..Transition::default() }
            );
        }
    }

    #[test]
    fn a_terminal_state_is_final_and_frees_resources_once() {
        let mut task = record(TaskRunning);
        assert!(TaskRecord::update(&mut task, &update(TaskKilled, None, true)).released);
        let again = TaskRecord::update(&mut task, &update(TaskRunning, None, true));
        assert_eq!(again, Transition { added_to_history: true, ..Transition::default() });
        assert_eq!(task.state(), TaskKilled);
    }

    #[test]
    fn a_repeated_state_replaces_the_last_entry() {
        let mut task = record(TaskStaging);
        for state in [TaskStarting, TaskRunning, TaskRunning, TaskFinished] {
            TaskRecord::update(&mut task, &update(state, None, false));
        }
        assert_eq!(states(&task), [TaskStarting, TaskRunning, TaskFinished]);
    }

    #[test]
    fn an_updated_record_equals_a_new_one_and_does_not_grow() {
        let labeled = Task { name: "web".into(), user: Some("u".into()), ..Task::default() };
        let mut task = Arc::new(TaskRecord::from(labeled));
        let updates =
            [(TaskStarting, false), (TaskStarting, true), (TaskRunning, true), (TaskRunning, false)];
        for (n, (state, has_uuid)) in (0..).zip(updates) {
            let mut update = update(state, None, has_uuid);
            update.status.timestamp = Some(f64::from(n));
            TaskRecord::update(&mut task, &update);
            let parts = |it: &TaskRecord| (it.state, it.forwarded, it.first_status_time, it.rest.len());
            let new = TaskRecord::from(task.to_task());
            assert_eq!((parts(&task), task.brief()), (parts(&new), new.brief()));
        }
        assert_eq!((&*task.brief().name, task.first_status_time()), ("web", Some(1.0)));
    }

    #[test]
    fn an_unreachable_task_uses_nothing_and_may_return() {
        let mut task = record(TaskRunning);
        assert!(TaskRecord::update(&mut task, &update(TaskUnreachable, None, false)).released);
        assert!(!task.holds_resources());
        assert!(!TaskRecord::update(&mut task, &update(TaskRunning, None, true)).released);
        assert!(task.holds_resources());
    }

    #[test]
    fn a_record_keeps_the_whole_task_in_little_memory() {
        let id = "7e1c5d5c-0d3c-4a3a-9d58-1d9a3c8f0b11";
        let status = TaskStatus { state: TaskRunning.into(), timestamp: Some(3.5), ..TaskStatus::default() };
        let task = Task {
            name: "a task".into(),
            task_id: "t".into(),
            framework_id: format!("{id}-0000").into(),
            agent_id: format!("{id}-S0").into(),
            executor_id: Some("e".into()),
            state: TaskRunning.into(),
            resources: Resources::parse("cpus:1;mem:32;ports:[1-2]", "*").unwrap().to_messages(),
            statuses: vec![status],
            status_update_state: Some(TaskStarting.into()),
            user: Some("u".into()),
            limits: [("cpus".to_owned(), mesos_api::v1::value::Scalar { value: 2.0 })].into(),
            ..Task::default()
        };
        let record = TaskRecord::from(task.clone());
        assert_eq!(record.to_task(), task);
        assert_eq!(record.resources(), &Resources::parse("cpus:1;mem:32;ports:[1-2]", "*").unwrap());
        assert_eq!((record.first_status_time(), record.forwarded_state()), (Some(3.5), TaskStarting));
        assert!(record.rest.len() <= 160, "{}", record.rest.len());
        assert!(size_of::<TaskRecord>() <= 200, "{}", size_of::<TaskRecord>());
    }

    #[test]
    fn readers_keep_the_old_record() {
        let mut task = record(TaskStaging);
        assert_eq!(task.json(|_| b"old".to_vec()), b"old");
        let seen = task.clone();
        TaskRecord::update(&mut task, &update(TaskRunning, None, true));
        assert_eq!(seen.state(), TaskStaging);
        assert_eq!(task.json(|_| b"new".to_vec()), b"new");
        assert_eq!(seen.json(|_| b"newer".to_vec()), b"old");
    }
}
