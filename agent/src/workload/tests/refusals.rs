//! Tasks and updates that the workload rejects, and the updates that it sends instead.

use super::*;

#[test]
fn a_task_is_dropped_if_the_master_is_wrong_about_its_executor() {
    let mut scenario = Scenario::new();
    scenario.aware = true;
    scenario.run(executor_task("t1", "e"), Some(false));
    scenario.run(executor_task("t2", "e"), Some(true));
    scenario.register("e");
    scenario.run(executor_task("t3", "e"), Some(true));
    scenario.run(executor_task("t4", "e"), None);
    scenario.run(command_task("e"), None);
    scenario.check(expect![[r#"
        run t1
            store t1 TASK_DROPPED REASON_EXECUTOR_TERMINATED "the task's executor has terminated"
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
            store t4 TASK_DROPPED REASON_EXECUTOR_TERMINATED "the task's executor is terminating"
        run e
            store e TASK_DROPPED REASON_TASK_INVALID "a task with the id `e` is still known here"
    "#]]);
}

#[test]
fn the_master_gets_a_report_if_an_expected_executor_was_not_launched() {
    let mut scenario = Scenario::new();
    let mut task = executor_task("t1", "e");
    task.limits = [("cpus".to_owned(), Default::default())].into();
    scenario.run(task.clone(), Some(true));
    // The master does not expect these to start an executor.
    scenario.run(TaskInfo { task_id: "t2".into(), ..task }, Some(false));
    let group = RunTaskGroupMessage {
        framework: scenario.framework(),
        executor: ExecutorInfo { executor_id: "g".into(), ..Default::default() },
        task_group: mesos_api::v1::TaskGroupInfo {
            tasks: vec![
                TaskInfo { limits: [("mem".to_owned(), Default::default())].into(), ..command_task("t3") },
                command_task("t4"),
            ],
        },
        launch_executor: Some(true),
        ..Default::default()
    };
    scenario.step("group", |workload| workload.run_task_group(group));
    scenario.check(expect![[r#"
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
    let mut scenario = Scenario::new();
    let framework = scenario.framework();
    let group = |tasks: [&str; 2]| RunTaskGroupMessage {
        framework: framework.clone(),
        executor: ExecutorInfo { executor_id: "g".into(), ..Default::default() },
        task_group: mesos_api::v1::TaskGroupInfo { tasks: tasks.map(command_task).into() },
        ..Default::default()
    };
    scenario.step("one", |workload| workload.run_task_group(group(["t1", "t2"])));
    scenario.step("other", |workload| workload.run_task_group(group(["t3", "t4"])));
    scenario.kill("t4");
    scenario.register("g");
    scenario.check(expect![[r#"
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
    let mut scenario = Scenario::new();
    scenario.run(executor_task("t", "e"), Some(true));
    let (container, id) = (scenario.container(), ExecutorId::from("e"));
    let subscribed = scenario.step("subscribe", |workload| workload.subscribe(&fw(), &id, &[], vec![]));
    assert_eq!(subscribed, Ok(Subscription::Accepted { container_id: container.clone() }));
    scenario.workload.stream_closed(&container);
    scenario.step("shut down", |workload| workload.shutdown_executor(&fw(), &id));
    let again = scenario.step("subscribe", |workload| workload.subscribe(&fw(), &id, &[], vec![]));
    assert_eq!(again, Ok(Subscription::Shutdown));
    scenario.step("time is up", |workload| workload.shutdown_timeout(&container));
    scenario.check(expect![[r#"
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
    let mut scenario = Scenario::new();
    scenario.run(executor_task("t", "e"), Some(true));
    let container = scenario.container();
    scenario.step("timeout", |workload| workload.registration_timeout(&container));
    scenario.kill("t");
    scenario.terminated(&container, Termination { status: Some(9), ..Default::default() });
    scenario.check(expect![[r#"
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
    let mut scenario = Scenario::new();
    let mut limited = command_task("limited");
    limited.limits.insert("mem".into(), Default::default());
    scenario.run(limited, None);
    scenario.run(TaskInfo { command: None, ..command_task("neither") }, None);
    scenario.run(TaskInfo { agent_id: "S9".into(), ..command_task("elsewhere") }, None);
    scenario.run(command_task("../evil"), None);
    scenario.run(executor_task("t", "../evil"), None);
    scenario.check(expect![[r#"
        run limited
            store limited TASK_LOST REASON_GC_ERROR "a limit of mem needs an isolator that enforces it, and this agent has none"
        run neither
            store neither TASK_ERROR REASON_TASK_INVALID "the task has neither a command nor an executor"
        run elsewhere
        run ../evil
        run t
            store t TASK_ERROR REASON_TASK_INVALID "the executor's id is invalid: '../evil' contains invalid characters"
    "#]]);
    assert_eq!(scenario.workload.frameworks().len(), 0);
}

#[test]
fn only_the_first_terminal_update_counts_and_later_ones_are_confirmed() {
    let mut scenario = Scenario::new();
    scenario.run(command_task("t"), None);
    scenario.register("t");
    scenario.update("t", 1, TaskState::TaskFailed);
    scenario.update("t", 2, TaskState::TaskFinished);
    scenario.update("t", 3, TaskState::TaskRunning);
    scenario.update("t", 4, TaskState::TaskStaging);
    scenario.check(expect![[r#"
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
            tell t confirmed 3
        update
            tell t shutdown
            after 5s Shutdown
            ignored: an executor reports TASK_STAGING for task `t`, which only masters and agents may
    "#]]);
}

#[test]
fn no_updates_are_sent_for_a_framework_that_was_shut_down() {
    let mut scenario = Scenario::new();
    scenario.run(executor_task("t", "e"), None);
    scenario.register("e");
    scenario.step("shut down", |workload| workload.shutdown_framework(&fw()));
    scenario.update("t", 1, TaskState::TaskKilled);
    scenario.run(executor_task("u", "e"), None);
    let container = scenario.container();
    scenario.step("time is up", |workload| workload.shutdown_timeout(&container));
    scenario.terminated(&container, Termination::default());
    scenario.check(expect![[r#"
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
            ignored: framework `F` is unknown on this agent, or is being shut down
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
    let mut scenario = Scenario::new();
    scenario.run(executor_task("t", "e"), None);
    let subscribe = |workload: &mut Workload, known: &[TaskInfo]| {
        workload.subscribe(&fw(), &"e".into(), known, vec![]).unwrap()
    };
    let container_id = scenario.container();
    let answer = scenario.step("subscribe", |workload| subscribe(workload, &[]));
    assert_eq!(answer, Subscription::Accepted { container_id: container_id.clone() });
    scenario.step("closed", |workload| workload.stream_closed(&container_id));
    scenario.run(executor_task("u", "e"), None);
    scenario.step("subscribe", |workload| subscribe(workload, &[]));
    scenario.check(expect![[r#"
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
    let mut scenario = Scenario::new();
    scenario.run(command_task("t"), None);
    let status = |id: &str| TaskStatus { task_id: id.into(), ..Default::default() };
    let reconciliation = ReconcileTasksMessage {
        framework_id: fw(),
        statuses: vec![status("t"), TaskStatus { executor_id: Some("e".into()), ..status("lost") }],
        framework: Some(scenario.framework()),
    };
    scenario.step("reconcile", |workload| workload.reconcile(&reconciliation));
    scenario.check(expect![[r#"
        run t
            launch c1 t
            after 60s Registration
        reconcile
            store lost TASK_LOST REASON_RECONCILIATION "the task is not running: the agent never received it, or no longer remembers its end"
            exited e -1
    "#]]);
    let message = scenario.workload.reregistration();
    assert_eq!(message.tasks.len(), 1);
    assert_eq!(message.tasks[0].state, TaskState::TaskStaging as i32);
    assert!(message.executor_infos.is_empty(), "masters do not know executors of command tasks");
}
