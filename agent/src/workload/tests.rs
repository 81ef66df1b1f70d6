//! Tests of the workload. Each one runs a series of events, and compares their effects.

use std::sync::Arc;

use api::internal::{ReconcileTasksMessage, RunTaskGroupMessage, StatusUpdate};
use api::v1::task_status::Reason;
use api::v1::{
    AgentId, AgentInfo, CommandInfo, ExecutorId, ExecutorInfo, FrameworkId, FrameworkInfo, TaskId, TaskInfo,
    TaskState, TaskStatus, framework_info, framework_info::capability, value::Scalar,
};
use expect_test::{Expect, expect};
use libprocess::Upid;
use uuid::Uuid;

use super::*;
use crate::containers::{ContainerConfig, Termination};
use crate::recovery::{Past, PastContainer, PastExecutor, PastFramework};

struct Story {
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

impl Story {
    fn new() -> Story {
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
        Story { workload, effects: Vec::new(), checkpoint: false, aware: false, log: String::new() }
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
        let answer = self.step("update", |workload| workload.status_update(update, Link::Process(pid())));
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
        self.step("end acknowledged", |workload| workload.end_acknowledged(&fw(), &id));
    }

    fn container(&self) -> ContainerId {
        self.workload.executors().next().map(|(_, executor)| executor.container_id.clone()).unwrap()
    }

    fn check(&self, expected: Expect) {
        expected.assert_eq(&self.log.replace("00000000-0000-0000-0000-00000000000", "c"));
    }
}

fn written(write: &Write) -> String {
    match write {
        Write::Durable(write) => format!("{} and sync", written(write)),
        Write::Replace { path, .. } => format!("write {}", path.display()),
        Write::Append { path, .. } => format!("append {}", path.display()),
        Write::Directory { path } => format!("make {}", path.display()),
        Write::Empty { path, into } => format!("empty {} into {}", path.display(), into.display()),
        Write::Rename { path, to } => format!("rename {} to {}", path.display(), to.display()),
        Write::Remove { path } => format!("remove {}", path.display()),
        Write::Link { path, target } => format!("link {} -> {}", path.display(), target.display()),
    }
}

fn shown(effect: &Effect) -> String {
    match effect {
        Effect::Write(write) => written(write),
        Effect::Record(record) => record.writes.iter().map(written).collect::<Vec<_>>().join("\n    "),
        Effect::Launch(config) => format!("launch {} {}", config.id, config.environment["MESOS_EXECUTOR_ID"]),
        Effect::Recover(config) => format!("recover {}", config.id),
        Effect::Reconnect { to } => format!("reconnect {to}"),
        Effect::Resize { container_id, .. } => format!("resize {container_id}"),
        Effect::Destroy { container_id } => format!("destroy {container_id}"),
        Effect::Tell(tell) => format!("tell {} {}", tell.executor_id, shown_event(&tell.event)),
        Effect::Store { update, file, then } => {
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
                match (file, then) {
                    (Some(_), Some(_)) => ", to file, then confirm",
                    (Some(_), None) => ", to file",
                    (None, Some(_)) => ", then confirm",
                    (None, None) => "",
                }
            )
        }
        Effect::ExitedExecutor { executor_id, status, .. } => format!("exited {executor_id} {status}"),
        Effect::After { delay, timeout, .. } => format!("after {delay:?} {timeout:?}"),
        Effect::Collect { paths } => {
            let paths: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
            format!("collect {}", paths.join(" "))
        }
        Effect::Keep { paths } => format!("keep {} directories", paths.len()),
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
fn a_command_task_is_removed_after_its_terminal_update_was_acknowledged() {
    let mut story = Story::new();
    story.run(command_task("t"), Some(true));
    story.register("t");
    story.update("t", 1, TaskState::TaskRunning);
    story.update("t", 2, TaskState::TaskFinished);
    let container = story.container();
    story.terminated(&container, Termination { status: Some(0), ..Default::default() });
    story.acknowledge_end("t");
    story.check(expect![[r#"
        run t
            launch c1 t
            after 60s Registration
        register
            tell t registered
            tell t launch t
        update
            store t TASK_RUNNING, then confirm
        update
            store t TASK_FINISHED, then confirm
        terminated
        end acknowledged
            collect /w/slaves/S0/frameworks/F/executors/t/runs/c1 /w/slaves/S0/frameworks/F/executors/t
            collect /w/slaves/S0/frameworks/F
    "#]]);
    let framework = story.workload.completed_frameworks().next().unwrap();
    assert_eq!(framework.completed_executors[0].completed[0].state, TaskState::TaskFinished as i32);
}

#[test]
fn checkpoints_are_written_before_an_executor_starts() {
    let mut story = Story::new();
    story.checkpoint = true;
    story.run(executor_task("t", "e"), None);
    story.register("e");
    story.update("t", 1, TaskState::TaskFinished);
    let container = story.container();
    story.terminated(&container, Termination::default());
    story.acknowledge_end("t");
    story.run(executor_task("u", "e"), None);
    story.check(expect![[r#"
        run t
            write /w/meta/slaves/S0/frameworks/F/framework.info
            write /w/meta/slaves/S0/frameworks/F/framework.pid
            write /w/meta/slaves/S0/frameworks/F/executors/e/executor.info
            write /w/meta/slaves/S0/frameworks/F/executors/e/executor_generated_for_command_task
            link /w/meta/slaves/S0/frameworks/F/executors/e/runs/latest -> c1
            write /w/meta/slaves/S0/frameworks/F/executors/e/runs/c1/tasks/t/task.info
            launch c1 e
            after 60s Registration
        register
            write /w/meta/slaves/S0/frameworks/F/executors/e/runs/c1/pids/libprocess.pid
            tell e registered
            tell e launch t
        update
            store t TASK_FINISHED, to file, then confirm
            resize c1
        terminated
            exited e -1
        end acknowledged
            collect /w/meta/slaves/S0/frameworks/F/executors/e/runs/c1/tasks/t
            write /w/meta/slaves/S0/frameworks/F/executors/e/runs/c1/executor.sentinel
            collect /w/slaves/S0/frameworks/F/executors/e/runs/c1 /w/slaves/S0/frameworks/F/executors/e /w/meta/slaves/S0/frameworks/F/executors/e/runs/c1 /w/meta/slaves/S0/frameworks/F/executors/e
            collect /w/slaves/S0/frameworks/F /w/meta/slaves/S0/frameworks/F
        run u
            keep 2 directories
            keep 2 directories
            write /w/meta/slaves/S0/frameworks/F/framework.info
            write /w/meta/slaves/S0/frameworks/F/framework.pid
            write /w/meta/slaves/S0/frameworks/F/executors/e/executor.info
            write /w/meta/slaves/S0/frameworks/F/executors/e/executor_generated_for_command_task
            link /w/meta/slaves/S0/frameworks/F/executors/e/runs/latest -> c2
            write /w/meta/slaves/S0/frameworks/F/executors/e/runs/c2/tasks/u/task.info
            launch c2 e
            after 60s Registration
    "#]]);
}

#[test]
fn a_task_whose_checkpoint_cannot_be_written_is_dropped_and_starts_no_executor() {
    let mut story = Story::new();
    (story.checkpoint, story.aware) = (true, true);
    let refuse = |story: &mut Story, task: &str, starts| {
        let container = story.container();
        story.step("not recorded", |workload| {
            workload.not_recorded(&container, &[task.into()], starts, "no room");
        });
    };
    story.run(executor_task("t", "e"), Some(true));
    story.log.clear();
    refuse(&mut story, "t", true);
    story.acknowledge_end("t");
    assert_eq!(story.workload.frameworks().len(), 0);
    story.log.truncate(story.log.find("end acknowledged").unwrap());
    story.run(executor_task("u", "e"), Some(true));
    story.register("e");
    story.run(executor_task("v", "e"), Some(false));
    let before = story.log.split_once("run u").unwrap().0.to_owned();
    story.log = before;
    refuse(&mut story, "v", false);
    story.check(expect![[r#"
        not recorded
            store t TASK_DROPPED REASON_EXECUTOR_TERMINATED "the agent cannot checkpoint the task: no room", to file
            exited e -1
        not recorded
            tell e kill v
            store v TASK_DROPPED REASON_GC_ERROR "the agent cannot checkpoint the task: no room", to file
            resize c3
    "#]]);
    let executor = story.workload.executors().next().unwrap().1;
    assert!(executor.launched.contains_key(&TaskId::from("u")), "the other task runs on");
}

#[test]
fn a_task_that_arrives_twice_runs_once() {
    let mut story = Story::new();
    story.run(command_task("t"), Some(true));
    story.run(command_task("t"), Some(true));
    story.register("t");
    story.run(command_task("t"), Some(true));
    story.check(expect![[r#"
        run t
            launch c1 t
            after 60s Registration
        run t
        register
            tell t registered
            tell t launch t
        run t
    "#]]);
}

#[test]
fn tasks_of_one_executor_share_it_and_fail_with_it() {
    let mut story = Story::new();
    story.run(executor_task("t1", "e"), Some(true));
    story.run(executor_task("t2", "e"), Some(false));
    story.register("e");
    story.run(executor_task("t3", "e"), Some(false));
    story.update("t1", 1, TaskState::TaskFinished);
    let container = story.container();
    story.terminated(
        &container,
        Termination { status: Some(9), message: "killed".into(), ..Default::default() },
    );
    for task in ["t1", "t2", "t3"] {
        story.acknowledge_end(task);
    }
    story.check(expect![[r#"
        run t1
            launch c1 e
            after 60s Registration
        run t2
            resize c1
        register
            tell e registered
            tell e launch t1
            tell e launch t2
        run t3
            resize c1
            tell e launch t3
        update
            store t1 TASK_FINISHED, then confirm
            resize c1
        terminated
            store t2 TASK_FAILED REASON_EXECUTOR_TERMINATED "killed"
            store t3 TASK_FAILED REASON_EXECUTOR_TERMINATED "killed"
            exited e 9
        end acknowledged
        end acknowledged
        end acknowledged
            collect /w/slaves/S0/frameworks/F/executors/e/runs/c1 /w/slaves/S0/frameworks/F/executors/e
            collect /w/slaves/S0/frameworks/F
    "#]]);
}

#[test]
fn a_task_with_a_reused_id_does_not_get_the_updates_of_the_earlier_one() {
    let mut story = Story::new();
    story.checkpoint = true;
    story.run(executor_task("t", "e"), None);
    story.register("e");
    story.update("t", 1, TaskState::TaskFinished);
    story.acknowledge_end("t");
    story.log.clear();
    story.run(executor_task("t", "e"), None);
    let tasks = "/w/meta/slaves/S0/frameworks/F/executors/e/runs/c1/tasks";
    let expected = format!(
        "run t\n    keep 1 directories\n    write {tasks}/t/task.updates\n    write {tasks}/t/task.info\n    resize c1\n    tell e launch t\n"
    );
    assert_eq!(story.log.replace("00000000-0000-0000-0000-00000000000", "c"), expected);
    // A task with a new id has no old checkpoints.
    story.log.clear();
    story.run(executor_task("u", "e"), None);
    assert!(!story.log.contains("keep") && !story.log.contains("task.updates"), "{}", story.log);
}

#[test]
fn terminal_updates_from_the_agent_have_a_container_status() {
    let mut story = Story::new();
    story.run(executor_task("ran", "e"), None);
    let container = story.container();
    story.register("e");
    story.step("forked", |workload| workload.forked(&container, 42, Vec::new()));
    story.terminated(&container, Termination::default());
    let status = story.effects.iter().find_map(|effect| match effect {
        Effect::Store { update, .. } => update.status.container_status.clone(),
        _ => None,
    });
    let status = status.unwrap();
    assert_eq!(status.container_id, Some(container));
    assert_eq!(status.executor_pid, Some(42));
    assert_eq!(status.network_infos.len(), 1);
    // A task that never reached its executor has no container status.
    let mut story = Story::new();
    story.run(executor_task("waits", "e"), None);
    story.kill("waits");
    assert!(story.effects.iter().any(|effect| matches!(
        effect,
        Effect::Store { update, .. } if update.status.container_status.is_none()
    )));
}

#[test]
fn an_executor_is_shut_down_if_all_its_tasks_were_killed_before_it_registered() {
    let mut story = Story::new();
    story.run(command_task("t"), None);
    story.kill("t");
    story.register("t");
    let container = story.container();
    story.terminated(&container, Termination::default());
    story.acknowledge_end("t");
    story.check(expect![[r#"
        run t
            launch c1 t
            after 60s Registration
        kill
            store t TASK_KILLED REASON_TASK_KILLED_DURING_LAUNCH "the task was killed before it reached its executor"
        register
            tell t shutdown
            after 5s Shutdown
        terminated
        end acknowledged
            collect /w/slaves/S0/frameworks/F/executors/t/runs/c1 /w/slaves/S0/frameworks/F/executors/t
            collect /w/slaves/S0/frameworks/F
    "#]]);
}

#[test]
fn an_executor_that_does_not_register_is_destroyed_and_its_tasks_fail() {
    let mut story = Story::new();
    story.run(command_task("t"), None);
    let container = story.container();
    story.step("registration timeout", |workload| workload.registration_timeout(&container));
    story.register("t");
    story.terminated(&container, Termination { status: Some(9), ..Default::default() });
    story.check(expect![[r#"
        run t
            launch c1 t
            after 60s Registration
        registration timeout
            destroy c1
        register
            tell t shutdown
        terminated
            store t TASK_FAILED REASON_EXECUTOR_REGISTRATION_TIMEOUT "the executor did not register within 1mins"
    "#]]);
}

#[test]
fn only_executors_with_revocable_resources_are_ended_for_others() {
    let mut story = Story::new();
    story.aware = true;
    story.run(command_task("t"), None);
    let container = story.container();
    assert!(!story.step("preempt", |workload| workload.preempt(&container, "high load")));
    story.terminated(&container, Termination::default());
    story.acknowledge_end("t");
    let cpus = Resource { name: "cpus".into(), revocable: Some(Default::default()), ..Default::default() };
    story.run(TaskInfo { resources: vec![cpus], ..command_task("guest") }, None);
    let container = story.container();
    story.log.clear();
    assert!(story.step("preempt", |workload| workload.preempt(&container, "high load")));
    assert!(!story.step("again", |workload| workload.preempt(&container, "high load")));
    story.terminated(&container, Termination { status: Some(9), ..Default::default() });
    story.check(expect![[r#"
        preempt
            destroy c3
        again
        terminated
            store guest TASK_GONE REASON_CONTAINER_PREEMPTED "others need its revocable resources: high load"
    "#]]);
}

#[test]
fn a_task_is_dropped_if_the_master_is_wrong_about_its_executor() {
    let mut story = Story::new();
    story.aware = true;
    story.run(executor_task("t1", "e"), Some(false));
    story.run(executor_task("t2", "e"), Some(true));
    story.register("e");
    story.run(executor_task("t3", "e"), Some(true));
    story.run(executor_task("t4", "e"), None);
    story.run(command_task("e"), None);
    story.check(expect![[r#"
        run t1
            store t1 TASK_DROPPED REASON_EXECUTOR_TERMINATED "the task's executor has ended"
        run t2
            launch c2 e
            after 60s Registration
        register
            tell e registered
            tell e launch t2
        run t3
            tell e shutdown
            after 5s Shutdown
            store t3 TASK_DROPPED REASON_EXECUTOR_TERMINATED "the master asked for a new executor, but one of that id is still running"
        run t4
            store t4 TASK_DROPPED REASON_EXECUTOR_TERMINATED "the task's executor is ending"
        run e
            store e TASK_DROPPED REASON_TASK_INVALID "a task with the id `e` is still known here"
    "#]]);
}

#[test]
fn the_master_gets_a_report_if_an_expected_executor_was_not_launched() {
    let mut story = Story::new();
    let mut task = executor_task("t1", "e");
    task.limits = [("cpus".to_owned(), Default::default())].into();
    story.run(task.clone(), Some(true));
    // The master does not expect these to start an executor.
    story.run(TaskInfo { task_id: "t2".into(), ..task }, Some(false));
    let group = RunTaskGroupMessage {
        framework: story.framework(),
        executor: ExecutorInfo { executor_id: "g".into(), ..Default::default() },
        task_group: api::v1::TaskGroupInfo {
            tasks: vec![
                TaskInfo { limits: [("mem".to_owned(), Default::default())].into(), ..command_task("t3") },
                command_task("t4"),
            ],
        },
        launch_executor: Some(true),
        ..Default::default()
    };
    story.step("group", |workload| workload.run_task_group(group));
    story.check(expect![[r#"
        run t1
            store t1 TASK_LOST REASON_GC_ERROR "a limit of cpus needs an isolator that enforces it, and this agent has none"
            exited e -1
        run t2
            store t2 TASK_LOST REASON_GC_ERROR "a limit of cpus needs an isolator that enforces it, and this agent has none"
        group
            store t3 TASK_LOST REASON_GC_ERROR "a limit of mem needs an isolator that enforces it, and this agent has none"
            store t4 TASK_LOST REASON_GC_ERROR "a limit of mem needs an isolator that enforces it, and this agent has none"
            exited g -1
    "#]]);
}

#[test]
fn without_cfs_a_task_without_a_cpu_limit_lifts_that_of_its_executor() {
    let cpus = |value| {
        let scalar = Some(Scalar { value });
        vec![Resource { name: "cpus".into(), scalar, ..Default::default() }]
    };
    let limited = (cpus(1.0), [("cpus".to_owned(), Scalar { value: 2.0 })].into());
    let free = (cpus(1.0), BTreeMap::new());
    let limit = |tasks: &[&(Vec<Resource>, BTreeMap<String, Scalar>)], has_cfs| {
        executor::limits(&cpus(0.5), tasks.iter().map(|task| (&task.0, &task.1)), has_cfs).cpus
    };
    assert_eq!(limit(&[&limited], false), Some(2.5));
    assert_eq!(limit(&[&limited, &free], true), Some(3.5));
    assert_eq!(limit(&[&limited, &free], false), None);
    assert_eq!(limit(&[&free], true), None);
}

#[test]
fn a_group_reaches_its_executor_as_a_whole_or_not_at_all() {
    let mut story = Story::new();
    let framework = story.framework();
    let group = |tasks: [&str; 2]| RunTaskGroupMessage {
        framework: framework.clone(),
        executor: ExecutorInfo { executor_id: "g".into(), ..Default::default() },
        task_group: api::v1::TaskGroupInfo { tasks: tasks.map(command_task).into() },
        ..Default::default()
    };
    story.step("one", |workload| workload.run_task_group(group(["t1", "t2"])));
    story.step("other", |workload| workload.run_task_group(group(["t3", "t4"])));
    story.kill("t4");
    story.register("g");
    story.check(expect![[r#"
        one
            launch c1 g
            after 60s Registration
        other
            resize c1
        kill
            store t3 TASK_KILLED REASON_TASK_KILLED_DURING_LAUNCH "the task was killed before it reached its executor"
            resize c1
            store t4 TASK_KILLED REASON_TASK_KILLED_DURING_LAUNCH "the task was killed before it reached its executor"
            resize c1
        register
            tell g registered
            tell g launch t1 t2 together
    "#]]);
}

#[test]
fn an_executor_without_a_stream_gets_its_grace_period_too() {
    let mut story = Story::new();
    story.run(executor_task("t", "e"), Some(true));
    let (container, id) = (story.container(), ExecutorId::from("e"));
    let subscribed = story.step("subscribe", |workload| workload.subscribe(&fw(), &id, &[], vec![]));
    assert_eq!(subscribed, Ok(Subscription::Accepted { container_id: container.clone() }));
    story.workload.stream_closed(&container);
    story.step("shut down", |workload| workload.shutdown_executor(&fw(), &id));
    let again = story.step("subscribe", |workload| workload.subscribe(&fw(), &id, &[], vec![]));
    assert_eq!(again, Ok(Subscription::Shutdown));
    story.step("time is up", |workload| workload.shutdown_timeout(&container));
    story.check(expect![[r#"
        run t
            launch c1 e
            after 60s Registration
        subscribe
            tell e registered
            tell e launch t
        shut down
            after 5s Shutdown
        subscribe
        time is up
            destroy c1
    "#]]);
}

#[test]
fn a_queued_task_fails_with_its_executor() {
    let mut story = Story::new();
    story.run(executor_task("t", "e"), Some(true));
    let container = story.container();
    story.step("timeout", |workload| workload.registration_timeout(&container));
    story.kill("t");
    story.terminated(&container, Termination { status: Some(9), ..Default::default() });
    story.check(expect![[r#"
        run t
            launch c1 e
            after 60s Registration
        timeout
            destroy c1
        kill
        terminated
            store t TASK_FAILED REASON_EXECUTOR_REGISTRATION_TIMEOUT "the executor did not register within 1mins"
            exited e 9
    "#]]);
}

#[test]
fn tasks_that_cannot_run_here_are_refused_with_the_reason() {
    let mut story = Story::new();
    let mut limited = command_task("limited");
    limited.limits.insert("mem".into(), Default::default());
    story.run(limited, None);
    story.run(TaskInfo { command: None, ..command_task("neither") }, None);
    story.run(TaskInfo { agent_id: "S9".into(), ..command_task("elsewhere") }, None);
    story.run(command_task("../evil"), None);
    story.run(executor_task("t", "../evil"), None);
    story.check(expect![[r#"
        run limited
            store limited TASK_LOST REASON_GC_ERROR "a limit of mem needs an isolator that enforces it, and this agent has none"
        run neither
            store neither TASK_ERROR REASON_TASK_INVALID "the task has neither a command nor an executor"
        run elsewhere
        run ../evil
        run t
            store t TASK_ERROR REASON_TASK_INVALID "the executor's id is invalid: '../evil' contains invalid characters"
    "#]]);
    assert_eq!(story.workload.frameworks().len(), 0);
}

#[test]
fn only_the_first_terminal_update_counts_and_later_ones_are_confirmed() {
    let mut story = Story::new();
    story.run(command_task("t"), None);
    story.register("t");
    story.update("t", 1, TaskState::TaskFailed);
    story.update("t", 2, TaskState::TaskFinished);
    story.update("t", 3, TaskState::TaskRunning);
    story.update("t", 4, TaskState::TaskStaging);
    story.check(expect![[r#"
        run t
            launch c1 t
            after 60s Registration
        register
            tell t registered
            tell t launch t
        update
            store t TASK_FAILED, then confirm
        update
            tell t confirmed 2
        update
            store t TASK_RUNNING (late), then confirm
        update
            tell t shutdown
            after 5s Shutdown
            ignored: an executor reports TASK_STAGING for task `t`, which only masters and agents may
    "#]]);
}

#[test]
fn no_updates_are_sent_for_a_framework_that_was_shut_down() {
    let mut story = Story::new();
    story.run(executor_task("t", "e"), None);
    story.register("e");
    story.step("shut down", |workload| workload.shutdown_framework(&fw()));
    story.update("t", 1, TaskState::TaskKilled);
    story.run(executor_task("u", "e"), None);
    let container = story.container();
    story.step("time is up", |workload| workload.shutdown_timeout(&container));
    story.terminated(&container, Termination::default());
    story.check(expect![[r#"
        run t
            launch c1 e
            after 60s Registration
        register
            tell e registered
            tell e launch t
        shut down
            forget updates of F
            tell e shutdown
            after 5s Shutdown
        update
            ignored: framework `F` is not known here, or is being shut down
        run u
        time is up
            destroy c1
        terminated
            collect /w/slaves/S0/frameworks/F/executors/e/runs/c1 /w/slaves/S0/frameworks/F/executors/e
            collect /w/slaves/S0/frameworks/F
    "#]]);
}

#[test]
fn after_a_new_subscription_queued_tasks_are_sent_and_lost_ones_are_dropped() {
    let mut story = Story::new();
    story.run(executor_task("t", "e"), None);
    let subscribe = |workload: &mut Workload, known: &[TaskInfo]| {
        workload.subscribe(&fw(), &"e".into(), known, vec![]).unwrap()
    };
    let container_id = story.container();
    let answer = story.step("subscribe", |workload| subscribe(workload, &[]));
    assert_eq!(answer, Subscription::Accepted { container_id: container_id.clone() });
    story.step("closed", |workload| workload.stream_closed(&container_id));
    story.run(executor_task("u", "e"), None);
    story.step("subscribe", |workload| subscribe(workload, &[]));
    story.check(expect![[r#"
        run t
            launch c1 e
            after 60s Registration
        subscribe
            tell e registered
            tell e launch t
        closed
        run u
            resize c1
        subscribe
            store t TASK_LOST REASON_AGENT_RESTARTED "the task did not reach its executor before the executor subscribed again"
            resize c1
            tell e registered
            tell e launch u
    "#]]);
}

#[test]
fn tasks_that_only_the_master_knows_are_reported_as_lost() {
    let mut story = Story::new();
    story.run(command_task("t"), None);
    let status = |id: &str| TaskStatus { task_id: id.into(), ..Default::default() };
    let reconciliation = ReconcileTasksMessage {
        framework_id: fw(),
        statuses: vec![status("t"), status("lost")],
        framework: Some(story.framework()),
    };
    story.step("reconcile", |workload| workload.reconcile(&reconciliation));
    story.check(expect![[r#"
        run t
            launch c1 t
            after 60s Registration
        reconcile
            store lost TASK_LOST REASON_RECONCILIATION "the task never reached this agent, or is long over"
    "#]]);
    let message = story.workload.reregistration();
    assert_eq!(message.tasks.len(), 1);
    assert_eq!(message.tasks[0].state, TaskState::TaskStaging as i32);
    assert!(message.executor_infos.is_empty(), "masters do not know executors of command tasks");
}

/// Random series of events. The tables never contradict each other, and every task gets exactly one terminal update.
/// When all containers have ended and all terminal updates are acknowledged, nothing is left.
mod histories {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Clone)]
    enum Step {
        RunCommand,
        RunOn(u8),
        Kill(usize),
        Register(u8),
        Subscribe(u8),
        Closed(usize),
        Report(usize, bool),
        Acknowledge,
        Terminate(usize),
        RegistrationTimeout(usize),
        ShutdownExecutor(u8),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            2 => Just(Step::RunCommand),
            3 => (0u8..3).prop_map(Step::RunOn),
            2 => (0usize..20).prop_map(Step::Kill),
            2 => (0u8..3).prop_map(Step::Register),
            2 => (0u8..3).prop_map(Step::Subscribe),
            1 => (0usize..4).prop_map(Step::Closed),
            4 => (0usize..20, any::<bool>()).prop_map(|(task, end)| Step::Report(task, end)),
            3 => Just(Step::Acknowledge),
            2 => (0usize..4).prop_map(Step::Terminate),
            1 => (0usize..4).prop_map(Step::RegistrationTimeout),
            1 => (0u8..3).prop_map(Step::ShutdownExecutor),
        ]
    }

    struct History {
        story: Story,
        tasks: Vec<String>,
        alive: BTreeSet<ContainerId>,
        ends: BTreeMap<String, usize>,
        to_acknowledge: Vec<String>,
        acknowledged: BTreeSet<String>,
        n_updates: u8,
    }

    impl History {
        fn turn<R>(&mut self, step: impl FnOnce(&mut Workload) -> R) -> R {
            let answer = step(&mut self.story.workload);
            for effect in self.story.workload.take_effects() {
                match effect {
                    Effect::Launch(launch) => {
                        assert!(self.alive.insert(launch.id), "a container is launched once");
                    }
                    Effect::Store { update, .. } if task_state::of(&update.status).is_terminal() => {
                        let task = update.status.task_id.to_string();
                        *self.ends.entry(task.clone()).or_default() += 1;
                        self.to_acknowledge.push(task);
                    }
                    _ => {}
                }
            }
            self.story.workload.check_invariants();
            answer
        }

        fn run(&mut self, make: impl Fn(&str) -> TaskInfo) {
            let id = format!("t{}", self.tasks.len());
            let run = RunTask {
                framework: self.story.framework(),
                framework_pid: None,
                task: make(&id),
                resource_versions: vec![],
                launch_executor: None,
            };
            self.tasks.push(id);
            self.turn(|workload| workload.run_task(run));
        }

        fn terminate(&mut self, container: &ContainerId) {
            self.alive.remove(container);
            let termination = Termination { status: Some(9), ..Default::default() };
            self.turn(|workload| workload.terminated(container, termination));
        }

        fn acknowledge(&mut self, task: String) {
            let id = TaskId::from(task.as_str());
            self.acknowledged.insert(task);
            self.turn(|workload| workload.end_acknowledged(&fw(), &id));
        }

        fn take(&mut self, step: Step) {
            let nth = |set: &BTreeSet<ContainerId>, n: usize| set.iter().nth(n % set.len().max(1)).cloned();
            match step {
                Step::RunCommand => self.run(command_task),
                Step::RunOn(executor) => self.run(|id| executor_task(id, &format!("e{executor}"))),
                Step::Kill(task) => {
                    // Killing an ended task sends another terminal update on purpose, so this step skips ended tasks.
                    let known = |task: &&String| !self.ends.contains_key(*task);
                    if let Some(task) = self.tasks.get(task).filter(known) {
                        let id = TaskId::from(task.as_str());
                        self.turn(|workload| workload.kill_task(&fw(), &id, None));
                    }
                }
                Step::Register(executor) => {
                    let id = ExecutorId::from(format!("e{executor}"));
                    self.turn(|workload| workload.register_executor(&fw(), &id, None, pid()));
                }
                Step::Subscribe(executor) => {
                    let id = ExecutorId::from(format!("e{executor}"));
                    let _ = self.turn(|workload| workload.subscribe(&fw(), &id, &[], vec![]));
                }
                Step::Closed(container) => {
                    if let Some(container) = nth(&self.alive, container) {
                        self.turn(|workload| workload.stream_closed(&container));
                    }
                }
                Step::Report(task, end) => {
                    let Some(task) = self.tasks.get(task).filter(|task| !self.acknowledged.contains(*task))
                    else {
                        return;
                    };
                    // An executor reports only on its own tasks, after it has registered. Refused tasks have no
                    // executor.
                    let id = TaskId::from(task.as_str());
                    let framework = self.story.workload.framework(&fw());
                    let executor = framework.and_then(|framework| framework.executor_with(&id));
                    let Some(link) = executor.and_then(|executor| executor.link.clone()) else { return };
                    self.n_updates = self.n_updates.wrapping_add(1);
                    let state = if end { TaskState::TaskFinished } else { TaskState::TaskRunning };
                    let update = StatusUpdate {
                        framework_id: fw(),
                        status: TaskStatus { task_id: id, state: state as i32, ..Default::default() },
                        uuid: Some(vec![self.n_updates; 16]),
                        ..Default::default()
                    };
                    self.turn(|workload| workload.status_update(update, link)).unwrap();
                }
                Step::Acknowledge => {
                    if !self.to_acknowledge.is_empty() {
                        let task = self.to_acknowledge.remove(0);
                        self.acknowledge(task);
                    }
                }
                Step::Terminate(container) => {
                    if let Some(container) = nth(&self.alive, container) {
                        self.terminate(&container);
                    }
                }
                Step::RegistrationTimeout(container) => {
                    if let Some(container) = nth(&self.alive, container) {
                        self.turn(|workload| workload.registration_timeout(&container));
                    }
                }
                Step::ShutdownExecutor(executor) => {
                    let id = ExecutorId::from(format!("e{executor}"));
                    self.turn(|workload| workload.shutdown_executor(&fw(), &id));
                }
            }
        }
    }

    proptest! {
        #[test]
        fn every_task_ends_once_and_nothing_stays(
            checkpoint: bool,
            steps in prop::collection::vec(step(), 0..80),
        ) {
            let mut story = Story::new();
            story.checkpoint = checkpoint;
            let mut history = History {
                story,
                tasks: vec![],
                alive: BTreeSet::new(),
                ends: BTreeMap::new(),
                to_acknowledge: vec![],
                acknowledged: BTreeSet::new(),
                n_updates: 0,
            };
            for step in steps {
                history.take(step);
            }
            for container in history.alive.clone() {
                history.terminate(&container);
            }
            for task in std::mem::take(&mut history.to_acknowledge) {
                history.acknowledge(task);
            }
            for task in &history.tasks {
                prop_assert_eq!(history.ends.get(task), Some(&1), "the ends of {}", task);
            }
            prop_assert_eq!(history.story.workload.frameworks().len(), 0);
        }
    }
}

#[test]
fn a_recovered_executor_keeps_its_user_and_so_do_the_containers_inside_it() {
    let users = |of_command: Option<&str>| {
        let mut story = Story::new();
        let mut flags = Flags::clone(&story.workload.settings.flags);
        flags.switch_user = true;
        story.workload.settings.flags = Arc::new(flags);
        let command = CommandInfo { user: of_command.map(str::to_owned), ..Default::default() };
        let executor = PastExecutor {
            info: ExecutorInfo { executor_id: "e".into(), command: Some(command), ..Default::default() },
            for_command_task: false,
            container_id: "c".into(),
            address: None,
            http: true,
            nested: vec![PastContainer { id: ContainerId::from("c").child("inner"), info: None }],
            tasks: vec![],
        };
        let framework = PastFramework {
            info: story.framework(),
            pid: None,
            executors: vec![executor],
            completed: vec![],
        };
        story.step("recover", |workload| {
            workload.recover(Past { frameworks: vec![framework], ..Default::default() })
        });
        // Sessions run as this one.
        let own = story.workload.executors().next().unwrap().1.user.clone();
        let recovered = story.effects.iter().filter_map(|effect| match effect {
            Effect::Recover(config) => Some(ContainerConfig::clone(config).user),
            _ => None,
        });
        std::iter::once(own).chain(recovered).map(Option::unwrap).collect::<Vec<_>>()
    };
    assert_eq!(users(None), ["me"; 3]);
    assert_eq!(users(Some("another")), ["another"; 3]);
}
