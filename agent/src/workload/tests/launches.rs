//! Tasks reach their executors, and end with them.

use super::*;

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
