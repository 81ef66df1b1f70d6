//! A panic in a driver's blocking work is not swallowed.

use libprocess::{Context, Node, Process};
use mesos_api::internal::{ExecutorRegisteredMessage, RegisterExecutorMessage, RunTaskMessage};
use mesos_api::v1::TaskInfo;
use mesos_driver::{Executor, ExecutorCalls, ExecutorDriver, ExecutorEnvironment, Outcome};
use mesos_testkit::SOON;

/// Registers an executor, and gives it one task.
struct Agent;

impl Process for Agent {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(|_, _: RegisterExecutorMessage, ctx| {
            ctx.reply(ExecutorRegisteredMessage::default());
            ctx.reply(RunTaskMessage::default());
        });
    }
}

struct Faulty;

impl Executor for Faulty {
    fn launch_task(&mut self, calls: &mut ExecutorCalls<'_, Self>, _: TaskInfo) {
        calls.blocking(|| panic!("a bug"), |_, (), _| {});
    }
}

#[test]
fn an_executor_driver_aborts_with_the_message_of_the_panic() {
    let node = Node::local().unwrap();
    let agent = node.spawn("agent", Agent).unwrap().to_string();
    let environment = ExecutorEnvironment::read(|name| match name {
        "MESOS_SLAVE_PID" => Some(agent.clone()),
        "MESOS_FRAMEWORK_ID" | "MESOS_EXECUTOR_ID" | "MESOS_SLAVE_ID" | "MESOS_DIRECTORY" => {
            Some("x".to_owned())
        }
        _ => None,
    });
    let outcome = ExecutorDriver::start(&node, Faulty, environment.unwrap()).unwrap().join_timeout(SOON);
    assert!(matches!(&outcome, Some(Outcome::Aborted(Some(why))) if why.contains("a bug")), "{outcome:?}");
}
