//! Tasks are delivered to their executors and terminate with them.

use super::*;

#[test]
fn a_command_task_is_removed_after_its_terminal_update_was_acknowledged() {
    let mut scenario = Scenario::new();
    scenario.run(command_task("t"), Some(true));
    scenario.register("t");
    scenario.update("t", 1, TaskState::TaskRunning);
    scenario.update("t", 2, TaskState::TaskFinished);
    let container = scenario.container();
    scenario.terminated(&container, Termination { status: Some(0), ..Default::default() });
    scenario.acknowledge_end("t");
    scenario.check(expect![[r#"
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
    let framework = scenario.workload.completed_frameworks().next().unwrap();
    assert_eq!(framework.completed_executors[0].completed[0].state, TaskState::TaskFinished as i32);
}

#[test]
fn checkpoints_are_written_before_an_executor_starts() {
    let mut scenario = Scenario::new();
    scenario.checkpoint = true;
    scenario.run(executor_task("t", "e"), None);
    scenario.register("e");
    scenario.update("t", 1, TaskState::TaskFinished);
    let container = scenario.container();
    scenario.terminated(&container, Termination::default());
    scenario.acknowledge_end("t");
    scenario.run(executor_task("u", "e"), None);
    scenario.check(expect![[r#"
        run t
            admit framework story, executor e in c1, task t
            launch c1 e
            after 60s Registration
        register
            record registration of c1
            tell e registered
            tell e launch t
        update
            store t TASK_FINISHED, to file, then confirm
            resize c1
        terminated
            exited e -1
        end acknowledged
            record completion of c1
            acknowledge the exit of c1
            collect /w/slaves/S0/frameworks/F/executors/e/runs/c1 /w/slaves/S0/frameworks/F/executors/e
            collect /w/slaves/S0/frameworks/F
        run u
            keep 1 directories
            keep 1 directories
            admit framework story, executor e in c2, task u
            launch c2 e
            after 60s Registration
    "#]]);
}

#[test]
fn a_task_whose_checkpoint_cannot_be_written_is_dropped_and_starts_no_executor() {
    let mut scenario = Scenario::new();
    (scenario.checkpoint, scenario.aware) = (true, true);
    let refuse = |scenario: &mut Scenario, task: &str, starts| {
        let container = scenario.container();
        scenario.step("not recorded", |workload| {
            workload.not_recorded(&container, &[task.into()], starts, "no room");
        });
    };
    scenario.run(executor_task("t", "e"), Some(true));
    scenario.log.clear();
    refuse(&mut scenario, "t", true);
    scenario.acknowledge_end("t");
    assert_eq!(scenario.workload.frameworks().len(), 0);
    scenario.log.truncate(scenario.log.find("end acknowledged").unwrap());
    scenario.run(executor_task("u", "e"), Some(true));
    scenario.register("e");
    scenario.run(executor_task("v", "e"), Some(false));
    let before = scenario.log.split_once("run u").unwrap().0.to_owned();
    scenario.log = before;
    refuse(&mut scenario, "v", false);
    scenario.check(expect![[r#"
        not recorded
            store t TASK_DROPPED REASON_EXECUTOR_TERMINATED "the agent cannot checkpoint the task: no room", to file
            exited e -1
        not recorded
            tell e kill v
            store v TASK_DROPPED REASON_GC_ERROR "the agent cannot checkpoint the task: no room", to file
            resize c3
    "#]]);
    let executor = scenario.workload.executors().next().unwrap().1;
    assert!(executor.launched.contains_key(&TaskId::from("u")), "the other task runs on");
}

#[test]
fn a_task_that_arrives_twice_runs_once() {
    let mut scenario = Scenario::new();
    scenario.run(command_task("t"), Some(true));
    scenario.run(command_task("t"), Some(true));
    scenario.register("t");
    scenario.run(command_task("t"), Some(true));
    scenario.check(expect![[r#"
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
    let mut scenario = Scenario::new();
    scenario.run(executor_task("t1", "e"), Some(true));
    scenario.run(executor_task("t2", "e"), Some(false));
    scenario.register("e");
    scenario.run(executor_task("t3", "e"), Some(false));
    scenario.update("t1", 1, TaskState::TaskFinished);
    let container = scenario.container();
    scenario.terminated(
        &container,
        Termination { status: Some(9), message: "killed".into(), ..Default::default() },
    );
    for task in ["t1", "t2", "t3"] {
        scenario.acknowledge_end(task);
    }
    scenario.check(expect![[r#"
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
fn terminal_updates_from_the_agent_have_a_container_status() {
    let mut scenario = Scenario::new();
    scenario.run(executor_task("ran", "e"), None);
    let container = scenario.container();
    scenario.register("e");
    scenario.step("forked", |workload| workload.forked(&container, 42, Vec::new()));
    scenario.terminated(&container, Termination::default());
    let status = scenario.effects.iter().find_map(|effect| match effect {
        Effect::Store { update, .. } => update.status.container_status.clone(),
        _ => None,
    });
    let status = status.unwrap();
    assert_eq!(status.container_id, Some(container));
    assert_eq!(status.executor_pid, Some(42));
    assert_eq!(status.network_infos.len(), 1);
    // A task that never reached its executor has no container status.
    let mut scenario = Scenario::new();
    scenario.run(executor_task("waits", "e"), None);
    scenario.kill("waits");
    assert!(scenario.effects.iter().any(|effect| matches!(
        effect,
        Effect::Store { update, .. } if update.status.container_status.is_none()
    )));
}

#[test]
fn an_executor_is_shut_down_if_all_its_tasks_were_killed_before_it_registered() {
    let mut scenario = Scenario::new();
    scenario.run(command_task("t"), None);
    scenario.kill("t");
    scenario.register("t");
    let container = scenario.container();
    scenario.terminated(&container, Termination::default());
    scenario.acknowledge_end("t");
    scenario.check(expect![[r#"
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
    let mut scenario = Scenario::new();
    scenario.run(command_task("t"), None);
    let container = scenario.container();
    scenario.step("registration timeout", |workload| workload.registration_timeout(&container));
    scenario.register("t");
    scenario.terminated(&container, Termination { status: Some(9), ..Default::default() });
    scenario.check(expect![[r#"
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
fn only_executors_with_revocable_resources_are_preempted() {
    let mut scenario = Scenario::new();
    scenario.aware = true;
    scenario.run(command_task("t"), None);
    let container = scenario.container();
    assert!(!scenario.step("preempt", |workload| workload.preempt(&container, "high load")));
    scenario.terminated(&container, Termination::default());
    scenario.acknowledge_end("t");
    let cpus = Resource { name: "cpus".into(), revocable: Some(Default::default()), ..Default::default() };
    scenario.run(TaskInfo { resources: vec![cpus], ..command_task("guest") }, None);
    let container = scenario.container();
    scenario.log.clear();
    assert!(scenario.step("preempt", |workload| workload.preempt(&container, "high load")));
    assert!(!scenario.step("again", |workload| workload.preempt(&container, "high load")));
    scenario.terminated(&container, Termination { status: Some(9), ..Default::default() });
    scenario.check(expect![[r#"
        preempt
            destroy c3
        again
        terminated
            store guest TASK_GONE REASON_CONTAINER_PREEMPTED "others need its revocable resources: high load"
    "#]]);
}

#[test]
fn large_completed_tasks_are_evicted_oldest_first() {
    let mut scenario = Scenario::new();
    for id in (0..20).map(|n| format!("t{n}")) {
        scenario.run(TaskInfo { name: "x".repeat(4 << 20), ..command_task(&id) }, Some(true));
        let container = scenario.container();
        scenario.terminated(&container, Termination::default());
        scenario.acknowledge_end(&id);
    }
    let framework = scenario.workload.completed_frameworks().next().unwrap();
    let kept: Vec<_> = framework.completed_executors.iter().map(|executor| executor.id().as_str()).collect();
    assert_eq!(kept, ["t13", "t14", "t15", "t16", "t17", "t18", "t19"]);
}

#[test]
fn a_hung_disk_drops_only_tasks_that_have_not_reached_their_executor() {
    let mut scenario = Scenario::new();
    (scenario.aware, scenario.checkpoint) = (true, true);
    scenario.run(executor_task("delivered", "e"), None);
    scenario.register("e");
    scenario.run(executor_task("undelivered", "e"), None);
    scenario.run(command_task("queued"), None);
    let undelivered =
        [crate::status_updates::TaskKey { framework_id: fw(), task_id: "undelivered".into() }].into();
    let updates = scenario.step("hung", |workload| workload.drop_pending_launches(&undelivered));
    let states: Vec<_> = updates.iter().map(|it| (it.status.task_id.as_str(), it.status.state())).collect();
    assert_eq!(states, [("undelivered", TaskState::TaskDropped), ("queued", TaskState::TaskDropped)]);
    assert!(scenario.step("hung", |workload| workload.drop_pending_launches(&undelivered)).is_empty());
    scenario.register("queued");
    assert_eq!(scenario.effects.iter().map(shown).collect::<Vec<_>>(), ["tell queued shutdown"]);
}
