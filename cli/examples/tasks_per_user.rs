//! The `mesos` command with two parts of its own: a hook that says who owns a task, and a process beside each master that counts the
//! tasks of each user.
//!
//! ```console
//! $ cargo run --example tasks_per_user -- local
//! $ curl localhost:5050/tasks-per-user
//! {"alice":3,"bob":1}
//! ```

use std::collections::BTreeMap;
use std::process::ExitCode;

use mesos::api::v1::{AgentInfo, ExecutorInfo, FrameworkInfo, Label, Task, TaskInfo};
use mesos::libprocess::http::{Method, Realm, Request, Response, RouteOptions};
use mesos::libprocess::{Context, Future, Process};
use mesos::{Hook, Mesos, master};

/// Tasks have their owner as a label, and in their environment.
struct Owner;

impl Hook for Owner {
    fn task_labels(&self, _: &TaskInfo, framework: &FrameworkInfo, _: &AgentInfo) -> Vec<Label> {
        vec![Label { key: "owner".to_owned(), value: Some(framework.user.clone()) }]
    }

    fn executor_environment(&self, _: &ExecutorInfo, framework: &FrameworkInfo) -> Vec<(String, String)> {
        vec![("OWNER".to_owned(), framework.user.clone())]
    }

    fn task_ended(&self, task: &Task) {
        tracing::info!(task = %task.task_id, state = task.state().as_str_name(), "a task has ended");
    }
}

/// Answers `/tasks-per-user`.
struct TasksPerUser {
    cluster: master::Reader,
}

impl Process for TasksPerUser {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let options = RouteOptions::help("How many tasks each user has.");
        ctx.route_with("/", options.only(Method::GET).realm(Realm::ReadOnly), Self::count);
    }
}

impl TasksPerUser {
    fn count(&mut self, request: Request, _: &mut Context<Self>) -> Future<Response> {
        self.cluster.answer(request, |view| {
            let mut n_tasks: BTreeMap<String, usize> = BTreeMap::new();
            for (framework, task) in view.tasks() {
                let user = task.user.unwrap_or_else(|| framework.user.clone());
                *n_tasks.entry(user).or_default() += 1;
            }
            n_tasks.into_iter().collect()
        })
    }
}

fn main() -> ExitCode {
    Mesos::new()
        .hook(Owner)
        .beside_master("tasks-per-user", |master| TasksPerUser { cluster: master.reader() })
        .run()
}
