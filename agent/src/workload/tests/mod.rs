//! Workload tests. Each runs a sequence of events and compares the effects with a snapshot.

mod commands;
mod histories;
mod launches;
mod recovery;
mod refusals;

use std::sync::Arc;

use expect_test::{Expect, expect};
use libprocess::Upid;
use mesos_api::internal::{ReconcileTasksMessage, RunTaskGroupMessage, StatusUpdate};
use mesos_api::v1::framework_info::capability;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::value::Scalar;
use mesos_api::v1::{
    AgentId, AgentInfo, CommandInfo, ExecutorId, ExecutorInfo, FrameworkId, FrameworkInfo, TaskId, TaskInfo,
    TaskState, TaskStatus, framework_info,
};
use mesos_containerizer::{Cause, ContainerConfig, ProgramEnd, Termination};
use uuid::Uuid;

use super::*;
use crate::recovery::{RecoveredFramework, RecoveredState};
use crate::task_log::record::{ContainerCheckpoint, ExecutorCheckpoint, TaskCheckpoint};
use crate::task_state;

struct Scenario {
    workload: Workload,
    /// The effects of the last step.
    effects: Vec<Effect>,
    checkpoint: bool,
    aware: bool,
    log: String,
}

fn fw() -> FrameworkId {
    "F".into()
}

fn pid() -> Upid {
    "executor(1)@127.0.0.1:7000".parse().unwrap()
}

impl Scenario {
    fn new() -> Scenario {
        let mut flags = Flags::new("127.0.0.1:5050", "/w");
        flags.launcher = "/bin/mesos".into();
        flags.switch_user = false;
        let settings = Settings {
            flags: Arc::new(flags),
            layout: Layout::new("/w"),
            upid: "slave(1)@127.0.0.1:5051".into(),
            endpoint: "127.0.0.1:5051".into(),
            ip: "127.0.0.1".into(),
            libprocess_ip: None,
            java_library: None,
            own_user: vec!["mesos".into()],
            separates_teams: false,
            key: None,
            resource_version: vec![7; 16],
        };
        let info = AgentInfo { id: Some(AgentId::from("S0")), ..Default::default() };
        let mut workload = Workload::new(settings, info);
        workload.now = 1.0;
        // Containers and updates are numbered in the order in which they are made.
        let mut count = 0;
        workload.uuids = Box::new(move || {
            count += 1;
            Uuid::from_u128(count)
        });
        Scenario { workload, effects: Vec::new(), checkpoint: false, aware: false, log: String::new() }
    }

    fn step<R>(&mut self, name: &str, step: impl FnOnce(&mut Workload) -> R) -> R {
        let answer = step(&mut self.workload);
        self.log += &format!("{name}\n");
        self.effects = self.workload.take_effects();
        for effect in &self.effects {
            self.log += &format!("    {}\n", shown(effect));
        }
        self.workload.check_invariants();
        answer
    }

    fn framework(&self) -> FrameworkInfo {
        let aware = framework_info::Capability { r#type: Some(capability::Type::PartitionAware as i32) };
        FrameworkInfo {
            id: Some(fw()),
            user: "me".into(),
            name: "story".into(),
            checkpoint: Some(self.checkpoint),
            capabilities: if self.aware { vec![aware] } else { vec![] },
            ..Default::default()
        }
    }

    fn run(&mut self, task: TaskInfo, launch_executor: Option<bool>) {
        let name = format!("run {}", task.task_id);
        let run = RunTask {
            framework: self.framework(),
            framework_pid: None,
            task,
            resource_versions: vec![],
            launch_executor,
            trusts_image_users: false,
            team_number: None,
        };
        self.step(&name, |workload| workload.run_task(run));
    }

    fn register(&mut self, executor: &str) {
        let id = ExecutorId::from(executor);
        self.step("register", |workload| workload.register_executor(&fw(), &id, None, pid()));
    }

    fn update(&mut self, task: &str, n: u8, state: TaskState) {
        let update = StatusUpdate {
            framework_id: fw(),
            status: TaskStatus { task_id: task.into(), state: state as i32, ..Default::default() },
            uuid: Some(vec![n; 16]),
            ..Default::default()
        };
        let answer =
            self.step("update", |workload| workload.status_update(update, ExecutorAddress::Process(pid())));
        if let Err(error) = answer {
            self.log += &format!("    ignored: {error}\n");
        }
    }

    fn kill(&mut self, task: &str) {
        let id = TaskId::from(task);
        self.step("kill", |workload| workload.kill_task(&fw(), &id, None));
    }

    fn terminated(&mut self, container: &ContainerId, termination: Termination) {
        self.step("terminated", |workload| workload.terminated(container, termination));
    }

    fn acknowledge_end(&mut self, task: &str) {
        let id = TaskId::from(task);
        self.step("end acknowledged", |workload| workload.terminal_update_acknowledged(&fw(), &id));
    }

    fn container(&self) -> ContainerId {
        self.workload.executors().next().map(|(_, executor)| executor.container_id.clone()).unwrap()
    }

    fn check(&self, expected: Expect) {
        expected.assert_eq(&self.log.replace("00000000-0000-0000-0000-00000000000", "c"));
    }
}

fn exited(status: i32, cause: Option<Cause>) -> Termination {
    Termination {
        status: Some(status),
        program: Some(ProgramEnd::Exited { cause, hint: None }),
        ..Default::default()
    }
}

fn written(write: &Write) -> String {
    match write {
        Write::Durable(write) => format!("{} and sync", written(write)),
        Write::Replace { path, .. } => format!("write {}", path.display()),
        Write::Remove { path } => format!("remove {}", path.display()),
        other => format!("{other:?}"),
    }
}

fn recorded(record: &Record) -> String {
    match record {
        Record::Framework(it) => format!("framework {}", it.info.name),
        Record::Executor(it) => format!("executor {} in {}", it.info.executor_id, it.container_id),
        Record::Task(it) => format!("task {}", it.task.task_id),
        Record::Registered(it) => format!("registration of {}", it.container_id),
        Record::Completed(it) => format!("completion of {}", it.container_id),
        other => format!("{other:?}"),
    }
}

fn shown(effect: &Effect) -> String {
    match effect {
        Effect::Write(write) => written(write),
        Effect::Record(record) => format!("record {}", recorded(record)),
        Effect::Admit(it) => {
            format!("admit {}", it.records.iter().map(recorded).collect::<Vec<_>>().join(", "))
        }
        Effect::Launch(config) => format!("launch {} {}", config.id, config.environment["MESOS_EXECUTOR_ID"]),
        Effect::Recover(config) => format!("recover {}", config.id),
        Effect::Reconnect { to } => format!("reconnect {to}"),
        Effect::TaskEnded { container_id, .. } => format!("task ended in {container_id}"),
        Effect::Resize { container_id, .. } => format!("resize {container_id}"),
        Effect::AcknowledgeExit { container_id } => format!("acknowledge the exit of {container_id}"),
        Effect::Stop { container_id, grace } => format!("stop {container_id} within {grace:?}"),
        Effect::Destroy { container_id } => format!("destroy {container_id}"),
        Effect::ExecutorNotification(tell) | Effect::AcknowledgeIgnored(tell) => {
            format!("tell {} {}", tell.executor_id, shown_event(&tell.event))
        }
        Effect::Store { update, checkpoint, then } => {
            let status = &update.status;
            let reason = status.reason.and_then(|reason| Reason::try_from(reason).ok());
            let reason = reason.map(|reason| format!(" {}", reason.as_str_name())).unwrap_or_default();
            let latest = update.latest_state.and_then(|state| TaskState::try_from(state).ok());
            format!(
                "store {} {}{reason}{}{}{}",
                status.task_id,
                task_state::of(status).as_str_name(),
                status.message.as_ref().map(|message| format!(" \"{message}\"")).unwrap_or_default(),
                if latest.is_some_and(|latest| latest != task_state::of(status)) { " (late)" } else { "" },
                match (checkpoint, then) {
                    (Some(_), Some(_)) => ", to file, then confirm",
                    (Some(_), None) => ", to file",
                    (None, Some(_)) => ", then confirm",
                    (None, None) => "",
                }
            )
        }
        Effect::ExitedExecutor { executor_id, status, .. } => format!("exited {executor_id} {status}"),
        Effect::After { delay, timeout, .. } => format!("after {delay:?} {timeout:?}"),
        Effect::ScheduleGc { paths } => {
            let paths: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
            format!("collect {}", paths.join(" "))
        }
        Effect::UnscheduleGc { paths } => format!("keep {} directories", paths.len()),
        Effect::ForgetUpdates { framework_id } => format!("forget updates of {framework_id}"),
    }
}

fn shown_event(event: &ExecutorEvent) -> String {
    match event {
        ExecutorEvent::Registered { .. } => "registered".into(),
        ExecutorEvent::Launch { task, .. } => format!("launch {}", task.task_id),
        ExecutorEvent::LaunchGroup { tasks, .. } => {
            let tasks: Vec<_> = tasks.iter().map(|task| task.task_id.as_str()).collect();
            format!("launch {} together", tasks.join(" "))
        }
        ExecutorEvent::Kill { task_id, .. } => format!("kill {task_id}"),
        ExecutorEvent::Acknowledged { uuid, .. } => format!("confirmed {}", uuid[0]),
        ExecutorEvent::Message { data } => format!("message of {} bytes", data.len()),
        ExecutorEvent::Shutdown => "shutdown".into(),
    }
}

fn command_task(id: &str) -> TaskInfo {
    TaskInfo {
        task_id: id.into(),
        agent_id: "S0".into(),
        command: Some(CommandInfo { value: Some("true".into()), ..Default::default() }),
        ..Default::default()
    }
}

fn executor_task(id: &str, executor: &str) -> TaskInfo {
    let info = ExecutorInfo {
        executor_id: executor.into(),
        command: Some(CommandInfo { value: Some("./run".into()), ..Default::default() }),
        ..Default::default()
    };
    TaskInfo { command: None, executor: Some(info), ..command_task(id) }
}

#[test]
fn a_recovered_executor_keeps_its_user_and_so_do_its_containers() {
    let users = |of_command: Option<&str>| {
        let mut scenario = Scenario::new();
        let mut flags = Flags::clone(&scenario.workload.settings.flags);
        flags.switch_user = true;
        scenario.workload.settings.flags = Arc::new(flags);
        let command = CommandInfo { user: of_command.map(str::to_owned), ..Default::default() };
        let executor = ExecutorCheckpoint {
            info: ExecutorInfo { executor_id: "e".into(), command: Some(command), ..Default::default() },
            container_id: "c".into(),
            has_registered: true,
            nested: vec![ContainerCheckpoint {
                id: ContainerId::from("c").child("inner"),
                info: None,
                user: Some("inner".into()),
            }],
            ..Default::default()
        };
        let framework = RecoveredFramework {
            info: scenario.framework(),
            pid: None,
            executors: vec![executor],
            completed: vec![],
        };
        scenario.step("recover", |workload| {
            workload.recover(RecoveredState { frameworks: vec![framework], ..Default::default() })
        });
        // Exec sessions run as this user.
        let own = scenario.workload.executors().next().unwrap().1.user.clone();
        let recovered = scenario.effects.iter().filter_map(|effect| match effect {
            Effect::Recover(config) => Some(ContainerConfig::clone(config).user),
            _ => None,
        });
        std::iter::once(own).chain(recovered).map(Option::unwrap).collect::<Vec<_>>()
    };
    assert_eq!(users(None), ["me", "me", "inner"]);
    assert_eq!(users(Some("another")), ["another", "another", "inner"]);
}

#[test]
fn with_teams_an_executor_reports_only_on_its_own_tasks() {
    for separates_teams in [false, true] {
        let mut scenario = Scenario::new();
        scenario.workload.settings.separates_teams = separates_teams;
        scenario.run(executor_task("own", "e"), None);
        scenario.run(executor_task("other", "f"), None);
        scenario.register("e");
        for (n, task) in [(1, "own"), (2, "other"), (3, "unknown")] {
            scenario.update(task, n, TaskState::TaskGoneByOperator);
            let is_forwarded = scenario.effects.iter().any(|it| matches!(it, Effect::Store { .. }));
            assert_eq!(is_forwarded, task == "own" || !separates_teams, "{}", scenario.log);
            assert!(is_forwarded || scenario.log.ends_with(&format!("confirmed {n}\n")), "{}", scenario.log);
        }
    }
}
