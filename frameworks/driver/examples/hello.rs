//! A complete framework that launches five tasks, each of which says hello, and then exits.
//!
//! `hello m1:5050,m2:5050,m3:5050` starts the scheduler. Agents download the same program, and start it as the executor.

use std::process::ExitCode;
use std::time::Duration;

use mesos_api::resources::Resources;
use mesos_api::v1::{
    ExecutorInfo, FrameworkId, FrameworkInfo, MasterInfo, Offer, TaskInfo, TaskState, TaskStatus,
};
use mesos_driver::run::{ExecutorCommand, exit_code};
use mesos_driver::{
    Account, Executor, ExecutorCalls, ExecutorDriver, Masters, OfferRemainder, Outcome, Scheduler,
    SchedulerCalls, SchedulerDriver, SchedulerOptions, bind_node_for,
};

/// The resources of one task. If sandboxes are on a tmpfs, the memory also has to hold this program, which is shipped there.
const TASK: &str = "cpus:0.1;mem:64";

struct Hello {
    program: ExecutorCommand,
    needed: Resources,
    n_launched: usize,
    n_finished: usize,
    n_tasks: usize,
}

impl Scheduler for Hello {
    fn registered(&mut self, _: &mut SchedulerCalls<'_, Self>, id: &FrameworkId, _: &MasterInfo) {
        println!("registered as {id}");
    }

    fn no_master(&mut self, _: &mut SchedulerCalls<'_, Self>, why: &str, _: Duration) {
        eprintln!("{why}; retrying");
    }

    fn resource_offers(&mut self, calls: &mut SchedulerCalls<'_, Self>, offers: Vec<Offer>) {
        for offer in offers {
            if self.n_launched < self.n_tasks
                && let Some(resources) = OfferRemainder::new(&offer).take(&self.needed)
            {
                let task = self.next_task(&offer, &resources);
                calls.launch(vec![offer.id], vec![task], None);
            } else {
                calls.decline(vec![offer.id], None);
            }
        }
    }

    fn status_update(&mut self, calls: &mut SchedulerCalls<'_, Self>, status: TaskStatus) {
        println!("{} is {}: {}", status.task_id, status.state().as_str_name(), status.message());
        match status.state() {
            TaskState::TaskFinished => self.n_finished += 1,
            TaskState::TaskRunning | TaskState::TaskStarting | TaskState::TaskStaging => {}
            _ => calls.abort(Some(format!("{} did not finish", status.task_id))),
        }
        if self.n_finished == self.n_tasks {
            calls.stop(false);
        }
    }
}

impl Hello {
    fn next_task(&mut self, offer: &Offer, resources: &Resources) -> TaskInfo {
        self.n_launched += 1;
        TaskInfo {
            name: "hello".to_owned(),
            task_id: format!("hello-{}", self.n_launched).into(),
            agent_id: offer.agent_id.clone(),
            resources: resources.to_messages(),
            // On one agent, all tasks with this executor id run in one process.
            executor: Some(ExecutorInfo {
                executor_id: "hello".into(),
                command: Some(self.program.to_command_info()),
                ..Default::default()
            }),
            data: Some(format!("number {}", self.n_launched).into_bytes()),
            ..Default::default()
        }
    }
}

struct Greeter;

impl Executor for Greeter {
    fn launch_task(&mut self, calls: &mut ExecutorCalls<'_, Self>, task: TaskInfo) {
        let greeting = format!("hello from {}", String::from_utf8_lossy(task.data()));
        // `report` fails only for TASK_STAGING.
        let _ = calls.report(task.task_id.clone(), TaskState::TaskRunning, None);
        let _ = calls.report(task.task_id, TaskState::TaskFinished, Some(greeting));
    }
}

fn main() -> ExitCode {
    exit_code(run(&std::env::args().collect::<Vec<_>>()))
}

fn run(arguments: &[String]) -> Result<Outcome, Box<dyn std::error::Error>> {
    match arguments.get(1).map(String::as_str) {
        None => Err("usage: hello MASTER:PORT,...".into()),
        Some("--executor") => Ok(ExecutorDriver::run(Greeter)?),
        Some(masters) => {
            let masters: Masters = masters.parse()?;
            let program = ExecutorCommand::ship("--executor", &masters)?;
            let needed = Resources::parse(TASK, "*")?;
            let scheduler = Hello { program, needed, n_launched: 0, n_finished: 0, n_tasks: 5 };
            // A cluster from `mesos init` needs an account, its token, and the role and the Unix user of its team.
            let variable = |name| std::env::var(name).ok();
            let account = variable("HELLO_ACCOUNT").zip(variable("HELLO_TOKEN"));
            let account = account.map(|(name, token)| Account::new(name, token));
            #[allow(deprecated, reason = "frameworks without MULTI_ROLE use `role`")]
            let framework = FrameworkInfo {
                name: "hello".to_owned(),
                role: variable("HELLO_ROLE"),
                user: variable("HELLO_USER").unwrap_or_else(mesos_driver::user),
                ..Default::default()
            };
            let options = SchedulerOptions { account, ..SchedulerOptions::default() };
            let node = bind_node_for(&masters)?;
            let outcome = SchedulerDriver::start_with(&node, scheduler, framework, masters, options)?.join();
            // Flush the last messages to the master.
            node.shutdown().wait(Duration::from_secs(1))?;
            Ok(outcome)
        }
    }
}
