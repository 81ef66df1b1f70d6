//! The task lifecycle, from launch to a terminal state.

use super::*;

#[test]
fn task_lifecycle_from_offer_to_terminal_state() {
    let mut world = ClusterFixture::new();
    world.stream(framework()).agent(1, "cpus:4;mem:1024").offer("S0", "cpus:4;mem:1024");
    world.accept(&["O0"], vec![launch(vec![command("t1", "cpus:1;mem:64")])]);
    world.status(1, "t1", TaskState::TaskRunning).acknowledge("t1", TaskState::TaskRunning);
    world.status(1, "t1", TaskState::TaskFinished).acknowledge("t1", TaskState::TaskFinished);
    world.reconcile(&[]);
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework registered 0000
        agent at 1
        -> agent registered S0
        -> framework offers O0 cpus:4; mem:1024
        ACCEPT
        -> agent run t1 launch_executor=true
          recovered offered cpus:3; mem:960 filter=5
        agent reports t1 TASK_RUNNING
        -> framework t1 TASK_RUNNING (ack)
        ACKNOWLEDGE
        -> agent acknowledge t1
        agent reports t1 TASK_FINISHED
          recovered used cpus:1; mem:64
        -> framework t1 TASK_FINISHED (ack)
        ACKNOWLEDGE
        -> agent acknowledge t1
        RECONCILE
    "#]]);
}

#[test]
fn an_accept_with_invalid_offers_drops_its_tasks_and_recovers_the_valid_offers() {
    let mut world = ClusterFixture::new();
    world.stream(framework()).agent(1, "cpus:4;mem:1024").offer("S0", "cpus:2;mem:512");
    world.accept(&["O0", "O9"], vec![launch(vec![command("t1", "cpus:1")])]);
    world.accept(&[], vec![launch(vec![command("t2", "cpus:1")])]);
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework registered 0000
        agent at 1
        -> agent registered S0
        -> framework offers O0 cpus:2; mem:512
        ACCEPT
          recovered offered cpus:2; mem:512
        -> framework t1 TASK_LOST REASON_INVALID_OFFERS: Task launched with invalid offers: Offer 00000000-0000-0000-0000-000000000000-O9 is no longer valid
        ACCEPT
        -> framework t2 TASK_LOST REASON_INVALID_OFFERS: Task launched with invalid offers: No offers specified
    "#]]);
}

#[test]
fn each_task_is_checked_by_itself() {
    let mut world = ClusterFixture::new();
    world
        .stream(framework())
        .agent(1, "cpus:4;mem:1024;ports:[1-10]")
        .offer("S0", "cpus:4;mem:1024;ports:[1-10]");
    let mut elsewhere = command("t3", "cpus:1");
    elsewhere.agent_id = "other".into();
    let mut both = command("t6", "cpus:1");
    both.command = None;
    let mut operation = launch(vec![
        command("t1", "cpus:1;mem:64;ports:[1-2]"),
        command("t1", "cpus:1"),
        command("a/b", "cpus:1"),
        elsewhere,
        command("t4", "cpus:8"),
        command("t5", "ports:[2-3]"),
        both,
        TaskInfo { resources: vec![], ..command("t7", "cpus:1") },
    ]);
    world.accept(&["O0"], vec![operation.clone()]);
    operation.id = Some("op".into());
    world.offer("S0", "cpus:1");
    world.accept(&["O1"], vec![operation]);
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework registered 0000
        agent at 1
        -> agent registered S0
        -> framework offers O0 cpus:4; mem:1024; ports:[1-10]
        ACCEPT
        -> agent run t1 launch_executor=true
        -> framework t1 TASK_ERROR REASON_TASK_INVALID: Task has duplicate ID: t1
        -> framework a/b TASK_ERROR REASON_TASK_INVALID: 'a/b' contains invalid characters
        -> framework t3 TASK_ERROR REASON_TASK_INVALID: Task uses invalid agent other while agent 00000000-0000-0000-0000-000000000000-S0 is expected
        -> framework t4 TASK_ERROR REASON_TASK_INVALID: Total resources cpus(allocated: *):8 required by task and its executor is more than available cpus(allocated: *):3; mem(allocated: *):960; ports(allocated: *):[3-10]
        -> framework t5 TASK_ERROR REASON_TASK_INVALID: Total resources ports(allocated: *):[2-3] required by task and its executor is more than available cpus(allocated: *):3; mem(allocated: *):960; ports(allocated: *):[3-10]
        -> framework t6 TASK_ERROR REASON_TASK_INVALID: Task should have at least one (but not both) of CommandInfo or ExecutorInfo present
        -> framework t7 TASK_ERROR REASON_TASK_INVALID: Task uses no resources
          recovered offered cpus:3; mem:960; ports:[3-10] filter=5
        -> framework offers O1 cpus:1
        ACCEPT
        -> framework t1 TASK_ERROR REASON_TASK_INVALID: A LAUNCH operation must not have an id
        -> framework t1 TASK_ERROR REASON_TASK_INVALID: A LAUNCH operation must not have an id
        -> framework a/b TASK_ERROR REASON_TASK_INVALID: A LAUNCH operation must not have an id
        -> framework t3 TASK_ERROR REASON_TASK_INVALID: A LAUNCH operation must not have an id
        -> framework t4 TASK_ERROR REASON_TASK_INVALID: A LAUNCH operation must not have an id
        -> framework t5 TASK_ERROR REASON_TASK_INVALID: A LAUNCH operation must not have an id
        -> framework t6 TASK_ERROR REASON_TASK_INVALID: A LAUNCH operation must not have an id
        -> framework t7 TASK_ERROR REASON_TASK_INVALID: A LAUNCH operation must not have an id
          recovered offered cpus:1 filter=5
    "#]]);
}

#[test]
fn a_malformed_resource_fails_its_whole_launch_but_a_fraction_of_a_gpu_does_not() {
    let mut world = ClusterFixture::new();
    world.stream(framework()).agent(1, "cpus:4;mem:1024").offer("S0", "cpus:4");
    let with = |id, resource, value| {
        let mut task = command(id, resource);
        task.resources[0].scalar = Some(mesos_api::v1::value::Scalar { value });
        task
    };
    let negative = launch(vec![command("t1", "cpus:1"), with("t2", "cpus:1", -1.0)]);
    let fraction = launch(vec![command("t3", "cpus:1"), with("t4", "gpus:1", 0.5)]);
    world.accept(&["O0"], vec![negative, fraction]);
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework registered 0000
        agent at 1
        -> agent registered S0
        -> framework offers O0 cpus:4
        ACCEPT
        -> framework t1 TASK_ERROR REASON_TASK_INVALID: Task 't2' of this LAUNCH uses invalid resources: resource 'cpus': -1 is negative; an amount is zero or more
        -> framework t2 TASK_ERROR REASON_TASK_INVALID: Task 't2' of this LAUNCH uses invalid resources: resource 'cpus': -1 is negative; an amount is zero or more
        -> agent run t3 launch_executor=true
        -> framework t4 TASK_ERROR REASON_TASK_INVALID: Task uses invalid resources: Invalid 'gpus' resource: The 'gpus' resource must be an unsigned integer
          recovered offered cpus:3 filter=5
    "#]]);
}

#[test]
fn terminal_state_is_counted_once() {
    let mut world = ClusterFixture::new();
    world.stream(framework()).agent(1, "cpus:4;mem:1024").offer("S0", "cpus:4;mem:1024");
    world.accept(&["O0"], vec![launch(vec![command("t1", "cpus:1;mem:64")])]);
    let report = |world: &mut ClusterFixture, state: TaskState| {
        let status = TaskStatus {
            task_id: "t1".into(),
            state: state.into(),
            source: Some(mesos_api::v1::task_status::Source::Executor.into()),
            reason: Some(mesos_api::v1::task_status::Reason::CommandExecutorFailed.into()),
            ..Default::default()
        };
        let update = StatusUpdate {
            framework_id: id("0000").into(),
            slave_id: Some(id("S0").into()),
            status,
            uuid: Some(vec![state as u8; 16]),
            latest_state: Some(TaskState::TaskFailed.into()),
            ..Default::default()
        };
        world.cluster.status_update(&pid(1), StatusUpdateMessage { update, pid: None });
        world.settle();
    };
    let why = "task_failed/source_executor/reason_command_executor_failed";
    for (state, explained) in [
        (TaskState::TaskStarting, 0),
        (TaskState::TaskRunning, 0),
        (TaskState::TaskFailed, 1),
        (TaskState::TaskFailed, 1),
    ] {
        report(&mut world, state);
        assert_eq!((world.count("tasks_failed"), world.count(why)), (1, explained), "{state:?}");
    }
}

#[test]
fn errors_shorten_long_ids() {
    let mut world = ClusterFixture::new();
    world.stream(framework()).agent(1, "cpus:4;mem:1024");
    let tasks = |n: usize| (0..n).map(|n| command(&format!("t{n}"), "cpus:1")).collect();
    world.accept(&[&"x".repeat(3 << 20)], vec![launch(tasks(100))]);
    assert!(world.log.len() < 100 * 500, "{} bytes", world.log.len());
    assert!(world.log.contains("xxx… is no longer valid"), "{}", &world.log[..1000]);
}

#[test]
fn completed_tasks_are_bounded() {
    let mut world = ClusterFixture::new();
    world.stream(framework()).agent(1, "cpus:4;mem:1024");
    for n in 0..6 {
        world.offer("S0", "cpus:4;mem:1024");
        let task = format!("t{n}");
        world.accept(&[&format!("O{n}")], vec![launch(vec![command(&task, "cpus:1")])]);
        world.status(1, &task, TaskState::TaskFinished).acknowledge(&task, TaskState::TaskFinished);
    }
    let framework = world.cluster.frameworks.get(&id("0000").into()).unwrap();
    let kept: Vec<_> = framework.completed_tasks.iter().map(|task| task.task_id.value.as_str()).collect();
    assert_eq!(kept, ["t3", "t4", "t5"]);
    assert!(framework.tasks.is_empty(), "{:?}", framework.tasks);
    assert!(framework.used.is_empty(), "{:?}", framework.used);
}

#[test]
fn unsupported_operations_fail_with_an_error() {
    let mut world = ClusterFixture::new();
    world.stream(framework()).agent(1, "cpus:4;mem:1024").offer("S0", "cpus:4;mem:1024");
    let reserve = Operation {
        r#type: Some(operation::Type::Reserve.into()),
        id: Some("op".into()),
        ..Default::default()
    };
    world.accept(&["O0"], vec![reserve]);
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework registered 0000
        agent at 1
        -> agent registered S0
        -> framework offers O0 cpus:4; mem:1024
        ACCEPT
        -> framework operation Some("op") OPERATION_ERROR
          recovered offered cpus:4; mem:1024 filter=5
    "#]]);
}
