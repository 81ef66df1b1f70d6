//! A real agent, and a fake master that records messages and sends what the test asks for.
#![allow(dead_code, missing_docs, unreachable_pub, clippy::unwrap_used)] // Each test file uses its part.
#![allow(clippy::disallowed_methods, reason = "a test waits with a deadline")]

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use libprocess::{Context, Node, Pid, Process, Upid};
use mesos_agent::Flags;
use mesos_api::internal::*;
use mesos_api::v1::*;
use mesos_testkit::{eventually, eventually_ok};

/// How long a test waits for a state.
pub const DEADLINE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct FakeMaster {
    pub agent: Option<Upid>,
    pub updates: Vec<StatusUpdate>,
    pub exited: Vec<ExitedExecutorMessage>,
    pub authentications: usize,
    pub registrations: usize,
    pub reregistrations: Vec<ReregisterSlaveMessage>,
    pub unregistered: bool,
    pub operations: Vec<UpdateOperationStatusMessage>,
    /// The operations that the agent reported at its last registration.
    pub known_operations: Vec<Operation>,
    pub pongs: usize,
    /// Whether reregistered agents are told to send batches, and the batches that they have sent.
    pub accepts_batches: bool,
    pub batches: Vec<StatusUpdateBatchMessage>,
    pub acknowledge: bool,
    /// If set, registrations of new agents get no response.
    pub silent: bool,
}

impl Process for FakeMaster {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.acknowledge = true;
        ctx.install(|master, _: AuthenticateMessage, ctx| {
            master.authentications += 1;
            ctx.reply(AuthenticationCompletedMessage {});
        });
        ctx.install_from(|master, from, _: RegisterSlaveMessage, ctx| {
            master.agent = Some(from.clone());
            master.registrations += 1;
            if !master.silent {
                ctx.reply(SlaveRegisteredMessage { slave_id: "S0".into(), connection: None });
            }
        });
        ctx.install_from(|master, from, m: ReregisterSlaveMessage, ctx| {
            master.agent = Some(from.clone());
            master.reregistrations.push(m);
            let accepts_batches = master.accepts_batches.then_some(true);
            let connection = Some(MasterSlaveConnection { accepts_batches, ..Default::default() });
            ctx.reply(SlaveReregisteredMessage { slave_id: "S0".into(), connection, ..Default::default() });
        });
        ctx.install(|master, _: UnregisterSlaveMessage, _| {
            master.unregistered = true;
        });
        ctx.install(|master, _: PongSlaveMessage, _| master.pongs += 1);
        ctx.install(|master, m: UpdateOperationStatusMessage, _| {
            master.operations.push(m);
        });
        ctx.install(|master, m: UpdateSlaveMessage, _| {
            master.known_operations = m.operations.unwrap_or_default().operations;
        });
        ctx.install(|master, m: ExitedExecutorMessage, _| master.exited.push(m));
        ctx.install(|master, m: StatusUpdateBatchMessage, _| master.batches.push(m));
        ctx.install(|master, m: StatusUpdateMessage, ctx| {
            if master.acknowledge {
                ctx.reply(acknowledgement(&m.update));
            }
            master.updates.push(m.update);
        });
    }
}

pub fn acknowledgement(update: &StatusUpdate) -> StatusUpdateAcknowledgementMessage {
    StatusUpdateAcknowledgementMessage {
        slave_id: "S0".into(),
        framework_id: update.framework_id.clone(),
        task_id: update.status.task_id.clone(),
        uuid: update.uuid.clone().unwrap(),
    }
}

/// A master on a node of its own, for agents that the test starts itself.
pub fn master() -> (Node, Pid<FakeMaster>) {
    let node = Node::builder().listen("127.0.0.1:0").delegate("master").start().unwrap();
    let master = node.spawn("master", FakeMaster::default()).unwrap();
    (node, master)
}

pub struct AgentFixture {
    pub master_node: Node,
    pub master: Pid<FakeMaster>,
    pub agent_node: Node,
    pub agent: mesos_agent::Handle,
    pub work_dir: tempfile::TempDir,
}

impl AgentFixture {
    pub fn start() -> AgentFixture {
        AgentFixture::start_with(|_| {})
    }

    pub fn start_with(change: impl FnOnce(&mut Flags)) -> AgentFixture {
        let (master_node, master) = master();
        let policy = libprocess::access::AccessPolicy { jsonp: true, ..Default::default() };
        let agent_node =
            Node::builder().listen("127.0.0.1:0").delegate("slave(1)").access(policy).start().unwrap();
        let work_dir = work_dir();
        let agent = start_agent(&agent_node, master_node.address(), work_dir.path(), change);
        let cluster = AgentFixture { master_node, master, agent_node, agent, work_dir };
        until_registered(&cluster.agent_node, true);
        cluster
    }

    /// Simulates an agent crash, and starts a new agent at the same address.
    pub fn restart(&mut self) {
        let address = self.agent_node.address();
        self.agent_node.shutdown().wait(DEADLINE).unwrap();
        self.agent_node = eventually_ok(DEADLINE, "the address is free", || {
            Node::builder().listen(address.to_string()).delegate("slave(1)").start()
        });
        self.agent = start_agent(&self.agent_node, self.master_node.address(), self.work_dir.path(), |_| {});
        until_registered(&self.agent_node, true);
    }

    pub fn with<R: Send + 'static>(&self, f: impl FnOnce(&mut FakeMaster) -> R + Send + 'static) -> R {
        self.master.dispatch(|master, _| f(master)).wait(DEADLINE).unwrap()
    }

    /// Waits until the master satisfies a predicate.
    #[track_caller]
    pub fn until(&self, what: &str, state: impl Fn(&FakeMaster) -> bool + Send + Clone + 'static) {
        eventually_ok(DEADLINE, what, || {
            let state = state.clone();
            if self.with(move |master| state(master)) {
                Ok(())
            } else {
                Err(format!("updates: {:?}", self.history()))
            }
        });
    }

    pub fn send(&self, message: impl libprocess::Message) {
        self.master
            .dispatch(move |master, ctx| {
                let agent = master.agent.clone().unwrap();
                ctx.send(&agent, message);
            })
            .wait(DEADLINE)
            .unwrap();
    }

    pub fn run(&self, framework: &FrameworkInfo, task: TaskInfo) {
        self.send(RunTaskMessage {
            framework_id: framework.id.clone(),
            framework: framework.clone(),
            task,
            ..Default::default()
        });
    }

    /// The updates of each task, in order and without duplicates.
    pub fn history(&self) -> BTreeMap<String, Vec<String>> {
        self.with(|master| {
            let mut seen = std::collections::BTreeSet::new();
            let mut history: BTreeMap<String, Vec<String>> = BTreeMap::new();
            for update in &master.updates {
                if seen.insert(update.uuid.clone()) {
                    let status = &update.status;
                    let mut text = status.state().as_str_name().to_owned();
                    if status.reason.is_some() {
                        text += &format!(" {}", status.reason().as_str_name());
                    }
                    if let Some(message) = &status.message {
                        text += &format!(": {message}");
                    }
                    history.entry(status.task_id.to_string()).or_default().push(text);
                }
            }
            history
        })
    }

    #[track_caller]
    pub fn until_state(&self, task: &str, state: TaskState) {
        let task = task.to_owned();
        self.until(&format!("{task} {}", state.as_str_name()), move |master| {
            master.updates.iter().any(|u| u.status.task_id.value == task && u.status.state() == state)
        });
    }

    pub fn sandbox(&self, executor: &str) -> PathBuf {
        let path = format!("slaves/S0/frameworks/F/executors/{executor}/runs/latest");
        self.work_dir.path().join(path)
    }

    pub fn stop(self) {
        self.agent.shut_down("the test is over");
        self.agent.ended().wait(DEADLINE).unwrap();
        self.agent_node.shutdown().wait(DEADLINE).unwrap();
        self.master_node.shutdown().wait(DEADLINE).unwrap();
    }
}

fn start_agent(
    node: &Node,
    master: std::net::SocketAddr,
    work_dir: &std::path::Path,
    change: impl FnOnce(&mut Flags),
) -> mesos_agent::Handle {
    let mut flags = Flags::new(master.to_string(), work_dir);
    flags.launcher = env!("CARGO_BIN_EXE_agent-test-helper").into();
    flags.registration_backoff_factor = Duration::from_millis(20).into();
    flags.resources = Some("cpus:64;mem:65536".into());
    change(&mut flags);
    mesos_agent::start(node, flags).unwrap()
}

/// Kills all processes even if the test failed.
impl Drop for AgentFixture {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let _ = self.agent_node.shutdown().wait(DEADLINE);
        }
    }
}

pub fn framework() -> FrameworkInfo {
    FrameworkInfo { id: Some("F".into()), user: String::new(), name: "tests".into(), ..Default::default() }
}

pub fn shell(id: &str, command: &str) -> TaskInfo {
    TaskInfo {
        name: id.into(),
        task_id: id.into(),
        agent_id: "S0".into(),
        command: Some(CommandInfo { value: Some(command.into()), ..Default::default() }),
        ..Default::default()
    }
}

/// Waits until the agent on this node considers itself registered, or not registered. An answer sent by the master may
/// not have arrived yet.
#[track_caller]
pub fn until_registered(node: &Node, registered: bool) {
    let gauge = || node.metrics().snapshot(None).wait(DEADLINE).unwrap().get("slave/registered");
    until(&format!("registered = {registered}"), || gauge() == Some(f64::from(registered)));
}

/// A work directory with this program's pid in its name.
pub fn work_dir() -> tempfile::TempDir {
    tempfile::Builder::new().prefix(&work_dir_prefix()).tempdir().unwrap()
}

fn work_dir_prefix() -> String {
    format!("mesos-agent-tests-{}-", std::process::id())
}

/// The processes in the sandboxes of this program's agents whose command line begins with `marker`. Processes of other
/// test runs are not included.
pub fn processes(marker: &str) -> Vec<u32> {
    let prefix = work_dir_prefix();
    let entries = std::fs::read_dir("/proc").unwrap().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    pids.filter(|pid| {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let directory = std::fs::read_link(format!("/proc/{pid}/cwd")).unwrap_or_default();
        String::from_utf8_lossy(&line).replace('\0', " ").starts_with(marker)
            && directory.to_string_lossy().contains(&prefix)
            && !stat.contains(") Z ")
    })
    .collect()
}

#[track_caller]
pub fn until(what: &str, state: impl Fn() -> bool) {
    eventually(DEADLINE, what, state);
}
