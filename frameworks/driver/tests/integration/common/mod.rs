//! An emulated master and agent for the tests of the drivers.

use std::time::Duration;

use libprocess::{Context, Message, Pid, Process, Upid};
use mesos_api::internal::*;
use mesos_api::v0::scheduler::{Call, call};
use mesos_api::v1::{
    ExecutorInfo, FrameworkId, FrameworkInfo, MasterInfo, Offer, TaskInfo, TaskState, TaskStatus,
};

/// Timeout for waiting on a condition.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

/// Calls `f` on a process and returns its result.
pub(crate) fn ask<P: Process, R: Send + 'static>(
    pid: &Pid<P>,
    f: impl FnOnce(&mut P, &mut Context<P>) -> R + Send + 'static,
) -> R {
    pid.dispatch(f).wait(DEADLINE).expect("the process answers")
}

/// Records all calls, and registers frameworks if `registers` is set.
#[derive(Default)]
pub(crate) struct FakeMaster {
    pub(crate) registers: bool,
    pub(crate) calls: Vec<Call>,
    pub(crate) framework: Option<Upid>,
    pub(crate) deactivated: usize,
}

impl Process for FakeMaster {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(Self::call);
        ctx.install(|master, _: DeactivateFrameworkMessage, _| {
            master.deactivated += 1;
        });
    }
}

impl FakeMaster {
    pub(crate) fn registering() -> FakeMaster {
        FakeMaster { registers: true, ..FakeMaster::default() }
    }

    fn call(&mut self, from: &Upid, call: Call, ctx: &mut Context<Self>) {
        if let (Some(subscribe), true) = (&call.subscribe, self.registers) {
            self.framework = Some(from.clone());
            let framework_id =
                subscribe.framework_info.id.clone().unwrap_or_else(|| FrameworkId::from("f-0000"));
            let master_info = MasterInfo { id: "m".to_owned(), ..Default::default() };
            ctx.send(from, FrameworkRegisteredMessage { framework_id, master_info });
        }
        self.calls.push(call);
    }

    pub(crate) fn send(&mut self, message: impl Message, ctx: &mut Context<Self>) {
        let framework = self.framework.clone().expect("a framework is registered");
        ctx.send(framework, message);
    }

    pub(crate) fn calls_of(&self, kind: call::Type) -> Vec<Call> {
        self.calls.iter().filter(|call| call.r#type() == kind).cloned().collect()
    }
}

pub(crate) fn offer(id: &str, agent: &str, resources: &str) -> Offer {
    Offer {
        id: id.into(),
        framework_id: "f-0000".into(),
        agent_id: agent.into(),
        hostname: agent.to_owned(),
        resources: mesos_api::resources::Resources::parse(resources, "*").unwrap().to_messages(),
        ..Default::default()
    }
}

pub(crate) fn update(
    task: &str,
    agent: &str,
    state: TaskState,
    uuid: Option<&[u8]>,
    data: Option<Vec<u8>>,
) -> StatusUpdateMessage {
    StatusUpdateMessage {
        update: StatusUpdate {
            framework_id: "f-0000".into(),
            slave_id: Some(agent.into()),
            status: TaskStatus { task_id: task.into(), state: state as i32, data, ..Default::default() },
            timestamp: 1.0,
            uuid: uuid.map(<[u8]>::to_vec),
            ..Default::default()
        },
        pid: None,
    }
}

/// An agent with one executor.
#[derive(Default)]
pub(crate) struct FakeAgent {
    pub(crate) executor: Option<Upid>,
    pub(crate) updates: Vec<StatusUpdate>,
    pub(crate) messages: Vec<Vec<u8>>,
    pub(crate) reregistration: Option<ReregisterExecutorMessage>,
    /// Acknowledges each update at once.
    pub(crate) acknowledges: bool,
}

impl Process for FakeAgent {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(Self::register);
        ctx.install(Self::update);
        ctx.install(|agent, message: ExecutorToFrameworkMessage, _| {
            agent.messages.push(message.data);
        });
        ctx.install_from(|agent, from, message: ReregisterExecutorMessage, _| {
            agent.executor = Some(from.clone());
            agent.reregistration = Some(message);
        });
    }
}

impl FakeAgent {
    fn register(&mut self, from: &Upid, message: RegisterExecutorMessage, ctx: &mut Context<Self>) {
        self.executor = Some(from.clone());
        ctx.reply(ExecutorRegisteredMessage {
            executor_info: ExecutorInfo { executor_id: message.executor_id, ..Default::default() },
            framework_id: message.framework_id,
            framework_info: FrameworkInfo::default(),
            slave_id: "a".into(),
            slave_info: Default::default(),
        });
    }

    fn update(&mut self, message: StatusUpdateMessage, ctx: &mut Context<Self>) {
        if self.acknowledges {
            self.acknowledge(&message.update, ctx);
        }
        self.updates.push(message.update);
    }

    pub(crate) fn acknowledge(&mut self, update: &StatusUpdate, ctx: &mut Context<Self>) {
        let acknowledgement = StatusUpdateAcknowledgementMessage {
            slave_id: "a".into(),
            framework_id: update.framework_id.clone(),
            task_id: update.status.task_id.clone(),
            uuid: update.uuid.clone().unwrap_or_default(),
        };
        self.send(acknowledgement, ctx);
    }

    pub(crate) fn send(&mut self, message: impl Message, ctx: &mut Context<Self>) {
        let executor = self.executor.clone().expect("an executor is registered");
        ctx.send(executor, message);
    }

    pub(crate) fn run(&mut self, task: TaskInfo, ctx: &mut Context<Self>) {
        self.send(RunTaskMessage { task, framework: FrameworkInfo::default(), ..Default::default() }, ctx);
    }

    pub(crate) fn states_of(&self, task: &str) -> Vec<TaskState> {
        self.updates.iter().filter(|it| it.status.task_id.value == task).map(|it| it.status.state()).collect()
    }
}
