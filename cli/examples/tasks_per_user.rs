//! A custom `mesos` binary with two extensions: a hook that labels each task with its owner, and an actor in
//! each master that counts tasks per user.
//!
//! ```console
//! $ cargo run --example tasks_per_user -- local
//! $ curl localhost:5050/tasks-per-user
//! {"alice":3,"bob":1}
//! ```

use std::collections::BTreeMap;
use std::process::ExitCode;

use mesos::api::v1::{AgentInfo, ExecutorInfo, FrameworkInfo, Label, Task, TaskInfo};
use mesos::libprocess::http::{Method, Response, RouteOptions};
use mesos::libprocess::{Context, Process};
use mesos::master::{LeaderRequest, LocalMaster};
use mesos::{Access, Hook, Mesos};

/// Adds the framework's user to each task as a label and as an environment variable.
struct Owner;

impl Hook for Owner {
    fn task_labels(&self, _: &TaskInfo, framework: &FrameworkInfo, _: &AgentInfo) -> Vec<Label> {
        vec![Label { key: "owner".to_owned(), value: Some(framework.user.clone()) }]
    }

    fn executor_environment(&self, _: &ExecutorInfo, framework: &FrameworkInfo) -> Vec<(String, String)> {
        vec![("OWNER".to_owned(), framework.user.clone())]
    }

    fn task_ended(&self, task: &Task) {
        tracing::info!(task = %task.task_id, state = task.state().as_str_name(), "task terminated");
    }
}

/// Serves `/tasks-per-user`.
struct TasksPerUser {
    master: LocalMaster,
}

impl Process for TasksPerUser {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let options =
            RouteOptions::help("Number of tasks per user.").only(Method::GET).realm(Access::Accounts);
        ctx.route_with("/", options, self.master.on_leader(Self::count));
    }
}

impl TasksPerUser {
    fn count(&mut self, call: LeaderRequest, _: &mut Context<Self>) -> Response {
        let mut n_tasks: BTreeMap<String, usize> = BTreeMap::new();
        for (framework, task) in call.cluster.limited_to(call.permissions).tasks() {
            let user = task.to_task().user.unwrap_or_else(|| framework.info.user.clone());
            *n_tasks.entry(user).or_default() += 1;
        }
        call.request.json(mesos::api::json::to_vec(&n_tasks))
    }
}

fn main() -> ExitCode {
    Mesos::new()
        .hook(Owner)
        .beside_master("tasks-per-user", |master| TasksPerUser { master: master.local() })
        .run()
}
