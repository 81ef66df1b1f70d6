//! A complete framework that launches five tasks, each of which says hello, and then exits.
//!
//! `hello m1:5050,m2:5050,m3:5050` starts the scheduler. Agents download the same program, and start it as the executor.

use std::process::ExitCode;
use std::time::Duration;

use mesos_api::resources::Resources;
use mesos_api::v1::{
    ExecutorInfo, FrameworkId, FrameworkInfo, MasterInfo, Offer, TaskInfo, TaskState, TaskStatus,
};
use mesos_driver::run::ExecutorCommand;
use mesos_driver::{
    Executor, ExecutorCalls, ExecutorDriver, Masters, OfferRemainder, Outcome, Scheduler, SchedulerCalls,
    SchedulerDriver, bind_node_for,
};

/// The resources of one task.
const TASK: &str = "cpus:0.1;mem:16";

struct Hello {
    program: ExecutorCommand,
    n_launched: usize,
    n_finished: usize,
    n_tasks: usize,
}

impl Scheduler for Hello {
    fn registered(&mut self, _: &mut SchedulerCalls<'_, Self>, id: &FrameworkId, _: &MasterInfo) {
        println!("registered as {id}");
    }

    fn resource_offers(&mut self, calls: &mut SchedulerCalls<'_, Self>, offers: Vec<Offer>) {
        for offer in offers {
            let needed = Resources::parse(TASK, "*").unwrap_or_default();
            if self.n_launched < self.n_tasks
                && let Some(resources) = OfferRemainder::new(&offer).take(&needed)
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
    let arguments: Vec<String> = std::env::args().collect();
    match run(&arguments) {
        Ok(Outcome::Stopped) => ExitCode::SUCCESS,
        Ok(Outcome::Aborted(reason)) => {
            eprintln!("aborted: {}", reason.unwrap_or_default());
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[String]) -> Result<Outcome, Box<dyn std::error::Error>> {
    match arguments.get(1).map(String::as_str) {
        None => Err("usage: hello MASTER:PORT,...".into()),
        Some("--executor") => Ok(ExecutorDriver::run(Greeter)?),
        Some(masters) => {
            let masters: Masters = masters.parse()?;
            let program = ExecutorCommand::ship("--executor", &masters)?;
            let scheduler = Hello { program, n_launched: 0, n_finished: 0, n_tasks: 5 };
            let framework =
                FrameworkInfo { user: mesos_driver::user(), name: "hello".to_owned(), ..Default::default() };
            let node = bind_node_for(&masters)?;
            let outcome = SchedulerDriver::start(&node, scheduler, framework, masters)?.join();
            // Flush the last messages to the master.
            node.shutdown().wait(Duration::from_secs(1))?;
            Ok(outcome)
        }
    }
}
