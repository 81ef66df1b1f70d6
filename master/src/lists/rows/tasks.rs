//! Task rows: active tasks, unreachable tasks, and the completed tasks that the master retains.

use std::borrow::Cow;

use mesos_api::v1::{AgentInfo, TaskState};
use mesos_api::views;

use super::{amount, attribute};
use crate::Framework;
use crate::Snapshot;
use crate::TaskRecord;
use crate::lists::value::{Row, Value, columns, non_empty, time};
use crate::owner::{is_forged, service_of};

#[derive(Clone, Copy)]
pub(crate) struct TaskRow<'a> {
    snapshot: &'a Snapshot,
    framework: &'a Framework,
    pub(crate) task: &'a TaskRecord,
}

pub(crate) fn tasks(snapshot: &Snapshot) -> impl Iterator<Item = TaskRow<'_>> {
    let frameworks = snapshot.frameworks.values().chain(&snapshot.completed);
    frameworks.flat_map(move |framework| {
        // Newest first, so that a window in the default order rejects most rows with one comparison.
        let tasks = framework.completed_tasks.iter().rev().chain(framework.unreachable_tasks.iter());
        tasks.chain(framework.tasks.values()).map(move |task| TaskRow { snapshot, framework, task })
    })
}

/// Whether the state claims that the task has a process, or is about to.
pub(crate) fn is_active(state: TaskState) -> bool {
    use TaskState::{TaskKilling, TaskRunning, TaskStaging, TaskStarting};
    matches!(state, TaskStaging | TaskStarting | TaskRunning | TaskKilling)
}

/// The display name of a state: `running` for `TASK_RUNNING`.
pub(crate) fn state_name(state: TaskState) -> &'static str {
    match state {
        TaskState::TaskStaging => "staging",
        TaskState::TaskStarting => "starting",
        TaskState::TaskRunning => "running",
        TaskState::TaskKilling => "killing",
        TaskState::TaskFinished => "finished",
        TaskState::TaskFailed => "failed",
        TaskState::TaskKilled => "killed",
        TaskState::TaskError => "error",
        TaskState::TaskLost => "lost",
        TaskState::TaskDropped => "dropped",
        TaskState::TaskUnreachable => "unreachable",
        TaskState::TaskGone | TaskState::TaskGoneByOperator => "gone",
        TaskState::TaskUnknown => "unknown",
    }
}

impl<'a> TaskRow<'a> {
    pub(crate) fn framework(&self) -> &'a str {
        &self.framework.info.name
    }

    /// Whether the task was active when its agent disconnected. It may have exited since.
    fn is_disconnected(&self) -> bool {
        self.snapshot.sums.n_inactive > 0
            && is_active(self.task.state())
            && self.snapshot.agents.get(&self.task.agent_id).is_some_and(|agent| agent.is_absent())
    }

    fn is_forged(&self) -> bool {
        is_forged(self.task, self.framework.info.principal(), self.snapshot.directory.as_deref())
    }

    fn agent(&self) -> Option<&'a AgentInfo> {
        self.snapshot.agent_info(&self.task.agent_id)
    }
}

impl<'a> Row<'a> for TaskRow<'a> {
    const ORDER: &'static str = "-since";
    const WORDS: &'static [&'static str] = &["id", "name", "agent"];
    const FACETS: &'static [&'static str] = &["state", "framework", "role"];
    const STATE_NAMES: &'static [&'static str] = &[
        "staging",
        "starting",
        "running",
        "killing",
        "finished",
        "failed",
        "killed",
        "error",
        "lost",
        "dropped",
        "unreachable",
        "gone",
        "unknown",
        "disconnected",
    ];
    const HAS_ATTRIBUTES: bool = true;

    columns!(row => views::TaskRow<'a> {
        id: Text = Cow::from(row.task.task_id.as_str());
        name: Text = non_empty(&row.task.brief().name);
        service: Text = service_of(row.task.task_id.as_str()).filter(|_| !row.is_forged()).map(Cow::from);
        state: Text = Cow::from(if row.is_disconnected() { "disconnected" } else { state_name(row.task.state()) });
        since: Time = time(row.task.brief().since);
        started: Time = time(row.task.brief().started);
        reason: Text = non_empty(if row.is_disconnected() { "its agent does not respond" } else { &row.task.brief().reason });
        health: Text = row.task.brief().healthy.filter(|_| !row.is_disconnected()).map(|healthy| Cow::from(if healthy { "healthy" } else { "unhealthy" }));
        framework: Text = non_empty(row.framework());
        framework_id: Text = Cow::from(row.task.framework_id.as_str());
        role: Text = row.task.resources().allocation_role().and_then(non_empty);
        agent: Text = row.agent().and_then(|info| non_empty(&info.hostname));
        agent_id: Text = Cow::from(row.task.agent_id.as_str());
        // A command task's executor has the same ID as the task.
        executor_id: Text = Cow::from(row.task.executor_id.as_ref().map_or(row.task.task_id.as_str(), |id| id.as_str()));
        cpus: Number = amount(row.task.resources(), "cpus");
        mem: Number = amount(row.task.resources(), "mem");
        disk: Number = Some(amount(row.task.resources(), "disk")).filter(|amount| *amount != 0.0);
        gpus: Number = Some(amount(row.task.resources(), "gpus")).filter(|amount| *amount != 0.0);
    });

    fn attribute(&self, name: &str) -> Value<'a> {
        self.agent().map_or(Value::Absent, |info| attribute(info, name))
    }
}
