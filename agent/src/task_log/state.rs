//! What the records of the task log add up to. Does no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mesos_api::internal::StatusUpdate;
use mesos_api::v1::{AgentId, ContainerId, FrameworkId, TaskId};

use super::record::{ContainerCheckpoint, ExecutorCheckpoint, FrameworkCheckpoint, Record, TaskCheckpoint};
use crate::task_state::{self, ACKNOWLEDGED_UUIDS_MAX, COMPLETED_TASKS_MAX};

/// The budget for completed executors: more than a thousand of an ordinary size.
const HISTORY_BYTES_MAX: usize = 2 << 20;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct State {
    pub frameworks: BTreeMap<FrameworkId, FrameworkCheckpoint>,
    /// The executors that have not completed.
    pub executors: BTreeMap<ContainerId, ExecutorCheckpoint>,
    /// Standalone containers and those nested in them. Parents precede their children.
    pub standalone: Vec<ContainerCheckpoint>,
    /// From [`Record::Lost`] until [`Record::Reconciled`].
    pub lost: Option<String>,
    /// The records of completed executors, oldest first. They are only read after a restart, so they stay encoded.
    history: VecDeque<(FrameworkId, Vec<u8>)>,
    history_bytes: usize,
}

impl State {
    /// Returns false for a record about something that was never added, such as a launch that could not be written.
    pub(super) fn is_changed_by(&self, record: &Record) -> bool {
        let has_task = |container_id, task_id: &TaskId| {
            self.executors
                .get(container_id)
                .is_some_and(|executor| executor.tasks.contains_key(task_id.as_str()))
        };
        match record {
            Record::Update(it) => has_task(&it.container_id, &it.update.status.task_id),
            Record::Acknowledged(it) => has_task(&it.container_id, &it.task_id),
            Record::Completed(it) => self.executors.contains_key(&it.container_id),
            Record::Container(it) if it.id.parent.is_some() => {
                self.executors.contains_key(it.id.root())
                    || self.standalone.iter().any(|root| root.id == *it.id.root())
            }
            Record::ContainerRemoved(id) => {
                let containers =
                    self.executors.get(id.root()).map_or(&self.standalone, |executor| &executor.nested);
                containers.iter().any(|it| it.id == *id)
            }
            _ => true,
        }
    }

    pub(super) fn apply(&mut self, record: Record) {
        match record {
            Record::Framework(it) => {
                drop(self.frameworks.insert(it.info.id.clone().unwrap_or_default(), *it))
            }
            Record::Executor(it) => self.add(*it),
            Record::Task(it) => self.change(&it.container_id.clone(), |executor| {
                let task = TaskCheckpoint { task: it.task, ..TaskCheckpoint::default() };
                executor.tasks.insert(task.task.task_id.to_string(), task);
            }),
            Record::Registered(it) => self.change(&it.container_id, |executor| {
                (executor.has_registered, executor.address) = (true, it.address);
            }),
            Record::Update(it) => {
                self.change(&it.container_id.clone(), |executor| executor.update(it.update))
            }
            Record::Acknowledged(it) => {
                self.change(&it.container_id, |executor| executor.acknowledge(&it.task_id, it.uuid))
            }
            Record::Completed(it) => {
                if let Some(mut executor) = self.executors.remove(&it.container_id) {
                    executor
                        .completed
                        .extend(std::mem::take(&mut executor.tasks).into_values().map(|it| it.task));
                    self.add(ExecutorCheckpoint {
                        nested: Vec::new(),
                        completed_at: Some(it.time),
                        ..executor
                    });
                }
            }
            Record::Container(it) => {
                let containers = self.containers_around(&it.id);
                containers.retain(|known| !is_within(&known.id, &it.id));
                containers.push(*it);
            }
            Record::ContainerRemoved(id) => self.containers_around(&id).retain(|it| !is_within(&it.id, &id)),
            Record::Lost(why) => {
                self.standalone.clear();
                self.executors.values_mut().for_each(|executor| executor.lost = Some(why.clone()));
                self.lost = Some(why);
            }
            Record::Reconciled(()) => self.lost = None,
        }
    }

    /// Returns the fewest records that add up to this state, and forgets the frameworks that have no executor.
    pub(super) fn compact(&mut self) -> Vec<Vec<u8>> {
        let of_history = self.history.iter().map(|(id, _)| id);
        let used: BTreeSet<_> =
            self.executors.values().flat_map(|it| &it.info.framework_id).chain(of_history).collect();
        self.frameworks.retain(|id, _| used.contains(id));
        let frameworks = self.frameworks.values().map(|it| Record::Framework(it.clone().into()));
        let executors = self.executors.values().map(|it| Record::Executor(it.clone().into()));
        let standalone = self.standalone.iter().map(|it| Record::Container(it.clone().into()));
        let lost = self.lost.iter().cloned().map(Record::Lost);
        let current = lost.chain(frameworks).chain(executors).chain(standalone).map(|it| it.to_bytes());
        current.chain(self.history.iter().map(|(_, record)| record.clone())).collect()
    }

    /// Returns the completed executors, oldest first.
    pub(crate) fn completed(&self) -> impl Iterator<Item = ExecutorCheckpoint> {
        self.history.iter().filter_map(|(_, bytes)| match Record::from_bytes(bytes)? {
            Record::Executor(executor) => Some(*executor),
            _ => None,
        })
    }

    /// Forgets the running executors of other agent IDs, which are never used again.
    pub(super) fn retain_agent(&mut self, id: Option<&AgentId>) {
        self.executors.retain(|_, executor| Some(&executor.agent_id) == id);
    }

    fn add(&mut self, executor: ExecutorCheckpoint) {
        if executor.completed_at.is_none() {
            return drop(self.executors.insert(executor.container_id.clone(), executor));
        }
        let framework_id = executor.info.framework_id.clone().unwrap_or_default();
        let record = Record::Executor(executor.into()).to_bytes();
        if record.len() > HISTORY_BYTES_MAX / 4 {
            return;
        }
        self.history_bytes += record.len();
        self.history.push_back((framework_id, record));
        while self.history_bytes > HISTORY_BYTES_MAX
            && let Some((_, oldest)) = self.history.pop_front()
        {
            self.history_bytes -= oldest.len();
        }
    }

    fn change(&mut self, container_id: &ContainerId, change: impl FnOnce(&mut ExecutorCheckpoint)) {
        if let Some(executor) = self.executors.get_mut(container_id) {
            change(executor);
        }
    }

    /// Returns the list in which a nested or standalone container belongs.
    fn containers_around(&mut self, id: &ContainerId) -> &mut Vec<ContainerCheckpoint> {
        self.executors.get_mut(id.root()).map_or(&mut self.standalone, |executor| &mut executor.nested)
    }
}

fn is_within(id: &ContainerId, outer: &ContainerId) -> bool {
    id == outer || id.parent.as_deref().is_some_and(|parent| is_within(parent, outer))
}

impl ExecutorCheckpoint {
    fn update(&mut self, update: StatusUpdate) {
        let Some(task) = self.tasks.get_mut(update.status.task_id.as_str()) else { return };
        if !task_state::of_task(&task.task).is_terminal() {
            task_state::apply_status(&mut task.task, &update.status);
            task.pending.push(update);
        }
    }

    fn acknowledge(&mut self, task_id: &TaskId, uuid: Vec<u8>) {
        let Some(task) = self.tasks.get_mut(task_id.as_str()) else { return };
        task.pending.retain(|update| update.uuid.as_ref() != Some(&uuid));
        if task_state::of_task(&task.task).is_terminal() && task.pending.is_empty() {
            self.completed.extend(self.tasks.remove(task_id.as_str()).map(|it| it.task));
            keep_last(&mut self.completed, COMPLETED_TASKS_MAX);
        } else {
            task.acknowledged.push(uuid);
            keep_last(&mut task.acknowledged, ACKNOWLEDGED_UUIDS_MAX);
        }
    }
}

fn keep_last<T>(items: &mut Vec<T>, n: usize) {
    items.drain(..items.len().saturating_sub(n));
}
