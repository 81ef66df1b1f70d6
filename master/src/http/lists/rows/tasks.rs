//! Tasks: those that run, those on unreachable agents, and completed ones as far as they are remembered.

use api::v1::{AgentInfo, TaskState};

use super::{amount, attribute};
use crate::cluster::frameworks::Framework;
use crate::cluster::tasks::TaskRecord;
use crate::http::lists::value::{Row, Value};
use crate::http::views::Snapshot;

#[derive(Clone, Copy)]
pub(crate) struct TaskRow<'a> {
    snapshot: &'a Snapshot,
    framework: &'a Framework,
    pub(crate) task: &'a TaskRecord,
}

pub(crate) fn tasks(snapshot: &Snapshot) -> impl Iterator<Item = TaskRow<'_>> {
    let frameworks = snapshot.frameworks.values().chain(&snapshot.completed);
    frameworks.flat_map(move |framework| {
        let tasks = framework.tasks.values().chain(framework.unreachable_tasks.iter());
        tasks.chain(&framework.completed_tasks).map(move |task| TaskRow { snapshot, framework, task })
    })
}

/// The word for a state: `running` for `TASK_RUNNING`.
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

    fn agent(&self) -> Option<&'a AgentInfo> {
        self.snapshot.agent_info(&self.task.agent_id)
    }
}

impl<'a> Row<'a> for TaskRow<'a> {
    const COLUMNS: &'static [&'static str] = &[
        "id",
        "name",
        "state",
        "since",
        "started",
        "reason",
        "health",
        "framework",
        "framework_id",
        "role",
        "agent",
        "agent_id",
        "executor_id",
        "cpus",
        "mem",
        "disk",
        "gpus",
    ];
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
    ];
    const HAS_ATTRIBUTES: bool = true;

    fn value(&self, column: &str) -> Value<'a> {
        let task = self.task;
        match column {
            "id" => Value::text(task.task_id.as_str()),
            "name" => Value::filled(&task.brief().name),
            "state" => Value::text(state_name(task.state())),
            "since" => Value::time(task.brief().since),
            "started" => Value::time(task.brief().started),
            "reason" => Value::filled(&task.brief().reason),
            "health" => match task.brief().healthy {
                Some(true) => Value::text("healthy"),
                Some(false) => Value::text("unhealthy"),
                None => Value::Absent,
            },
            "framework" => Value::filled(self.framework()),
            "framework_id" => Value::text(task.framework_id.as_str()),
            "role" => Value::filled(task.resources().allocation_role().unwrap_or_default()),
            "agent" => Value::filled(self.agent().map_or("", |info| &info.hostname)),
            "agent_id" => Value::text(task.agent_id.as_str()),
            // That of a command task has the id of the task.
            "executor_id" => {
                let executor_id = task.executor_id.as_ref().map(|id| id.as_str());
                Value::text(executor_id.unwrap_or(task.task_id.as_str()))
            }
            "cpus" | "mem" => Value::Number(amount(task.resources(), column)),
            "disk" | "gpus" => match amount(task.resources(), column) {
                0.0 => Value::Absent,
                amount => Value::Number(amount),
            },
            _ => Value::Absent,
        }
    }

    fn attribute(&self, name: &str) -> Value<'a> {
        self.agent().map_or(Value::Absent, |info| attribute(info, name))
    }
}
