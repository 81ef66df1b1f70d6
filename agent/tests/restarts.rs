//! State that survives an agent restart: task groups in nested containers, and operations on resources.

#![allow(clippy::unwrap_used)] // Helpers of tests are tests.

mod common;

use std::io::{Read, Write};
use std::net::TcpStream;

use common::*;
use mesos_api::internal::*;
use mesos_api::v1::*;

fn executor() -> ExecutorInfo {
    ExecutorInfo {
        executor_id: "default".into(),
        r#type: Some(executor_info::Type::Default as i32),
        ..Default::default()
    }
}

fn run_group(cluster: &AgentFixture, tasks: &[(&str, &str)]) {
    let framework = FrameworkInfo { checkpoint: Some(true), ..framework() };
    cluster.send(RunTaskGroupMessage {
        framework,
        executor: executor(),
        task_group: TaskGroupInfo { tasks: tasks.iter().map(|(id, command)| shell(id, command)).collect() },
        ..Default::default()
    });
}

fn kill(cluster: &AgentFixture, task: &str) {
    cluster.send(KillTaskMessage { framework_id: "F".into(), task_id: task.into(), kill_policy: None });
}

#[test]
fn updates_that_are_ready_together_are_sent_and_acknowledged_as_batches() {
    let mut cluster = AgentFixture::start();
    cluster.with(|master| (master.acknowledge, master.accepts_batches) = (false, true));
    for task in ["a", "b", "c"] {
        cluster.run(&FrameworkInfo { checkpoint: Some(true), ..framework() }, shell(task, "true"));
        cluster.until_state(task, TaskState::TaskStarting);
    }
    cluster.restart();
    cluster.until("all three are resent", |master| master.batches.iter().any(|it| it.messages.len() == 3));
    let resent = cluster.with(|master| master.batches.remove(0).messages);
    let messages = resent.iter().map(|it| acknowledgement(&it.update)).collect();
    cluster.send(AcknowledgementBatchMessage { messages });
    for task in ["a", "b", "c"] {
        cluster.until("the next update is sent", move |master| {
            let batched = master.batches.iter().flat_map(|it| &it.messages).map(|it| &it.update);
            let mut statuses = batched.chain(&master.updates).map(|it| &it.status);
            statuses.any(|it| it.task_id.value == task && it.state() != TaskState::TaskStarting)
        });
    }
    cluster.stop();
}

#[test]
fn the_tasks_of_a_group_live_and_die_together() {
    let cluster = AgentFixture::start();
    run_group(&cluster, &[("web", "echo hello; touch up; sleep 1000"), ("logs", "sleep 1001")]);
    run_group(&cluster, &[("other", "sleep 1002")]);
    for task in ["web", "logs", "other"] {
        cluster.until_state(task, TaskState::TaskRunning);
    }
    // The files of a task are found by its name.
    let files = cluster.sandbox("default").join("tasks/web");
    until("its output", || std::fs::read_to_string(files.join("stdout")).is_ok_and(|text| text == "hello\n"));
    until("its file", || files.join("up").exists());

    run_group(
        &cluster,
        &[
            ("fails", "until [ -e go ]; do sleep 0.02; done; exit 3"),
            ("stays", "sleep 1003"),
            ("ends", "true"),
        ],
    );
    cluster.until_state("ends", TaskState::TaskFinished);
    cluster.until_state("stays", TaskState::TaskRunning);
    cluster.until_state("fails", TaskState::TaskRunning);
    std::fs::write(cluster.sandbox("default").join("tasks/fails/go"), "").unwrap();
    cluster.until_state("stays", TaskState::TaskKilled);
    kill(&cluster, "web");
    cluster.until_state("web", TaskState::TaskKilled);
    cluster.until_state("logs", TaskState::TaskKilled);
    let history = cluster.history();
    assert!(history["fails"].last().unwrap().starts_with("TASK_FAILED: Command exited with status 3"));
    assert_eq!(history["other"], ["TASK_STARTING", "TASK_RUNNING"], "groups do not affect each other");
    assert!(processes("sleep 1000").is_empty(), "{:?}", processes("sleep 1000"));
    assert!(processes("sleep 1003").is_empty(), "{:?}", processes("sleep 1003"));

    kill(&cluster, "other");
    until("the executor ends with its last task", || processes("").is_empty());
    cluster.stop();
}

#[test]
fn a_group_outlives_its_agent() {
    let mut cluster = AgentFixture::start();
    run_group(&cluster, &[("a", "until [ -e go ]; do sleep 0.02; done; exit 4"), ("b", "sleep 1004")]);
    cluster.until_state("a", TaskState::TaskRunning);
    cluster.until_state("b", TaskState::TaskRunning);
    let sandbox = cluster.sandbox("default").canonicalize().unwrap();
    // A task counts as running once its first process is forked, which then starts the program.
    until("it sleeps", || processes("sleep 1004").len() == 1);
    let sleeper = processes("sleep 1004");
    cluster.restart();
    assert_eq!(processes("sleep 1004"), sleeper);
    std::fs::write(sandbox.join("tasks/a/go"), "").unwrap();
    cluster.until_state("a", TaskState::TaskFailed);
    cluster.until_state("b", TaskState::TaskKilled);
    let history = cluster.history();
    assert!(history["a"].last().unwrap().contains("exited with status 4"), "{history:?}");

    // A restarted agent still lists completed tasks.
    until("the executor is over", || state(&cluster)["completed_frameworks"][0].is_object());
    cluster.restart();
    let state = state(&cluster);
    let executor = &state["completed_frameworks"][0]["completed_executors"][0];
    assert_eq!(executor["directory"], sandbox.to_str().unwrap(), "{state}");
    let task = |n: usize| [&executor["completed_tasks"][n]["id"], &executor["completed_tasks"][n]["state"]];
    assert_eq!([task(0), task(1)], [["a", "TASK_FAILED"], ["b", "TASK_KILLED"]], "{state}");
    cluster.stop();
}

fn state(cluster: &AgentFixture) -> serde_json::Value {
    let mut agent = TcpStream::connect(cluster.agent_node.address()).unwrap();
    agent.write_all(b"GET /state HTTP/1.0\r\n\r\n").unwrap();
    let mut answer = String::new();
    agent.read_to_string(&mut answer).unwrap();
    serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap()
}

#[test]
fn the_tasks_of_a_group_are_checked() {
    let cluster = AgentFixture::start();
    let check = |command: &str| HealthCheck {
        r#type: Some(health_check::Type::Command as i32),
        command: Some(CommandInfo { value: Some(command.into()), ..Default::default() }),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.1),
        grace_period_seconds: Some(0.0),
        consecutive_failures: Some(2),
        ..Default::default()
    };
    // The check runs in the directory of its task. Without a grace period, two checks could run before `touch`.
    let finds_file = HealthCheck { grace_period_seconds: Some(60.0), ..check("test -e well") };
    let well = TaskInfo { health_check: Some(finds_file), ..shell("well", "touch well; sleep 1005") };
    let sick = TaskInfo { health_check: Some(check("exit 1")), ..shell("sick", "sleep 1006") };
    cluster.send(RunTaskGroupMessage {
        framework: framework(),
        executor: executor(),
        task_group: TaskGroupInfo { tasks: vec![well] },
        ..Default::default()
    });
    let healthy = |update: &StatusUpdate| update.status.healthy == Some(true);
    cluster.until("it is healthy", move |master| master.updates.iter().any(healthy));
    until("it sleeps", || processes("sleep 1005").len() == 1);
    cluster.send(RunTaskGroupMessage {
        framework: framework(),
        executor: executor(),
        task_group: TaskGroupInfo { tasks: vec![sick] },
        ..Default::default()
    });
    cluster.until_state("sick", TaskState::TaskKilled);
    assert_eq!(processes("sleep 1005").len(), 1, "the other group is well");
    cluster.stop();
}

#[test]
fn operation_updates_are_retried_across_restarts_until_acknowledged() {
    let mut cluster = AgentFixture::start();
    let reservation = resource::ReservationInfo {
        r#type: Some(resource::reservation_info::Type::Dynamic as i32),
        role: Some("db".into()),
        ..Default::default()
    };
    let reserved = Resource {
        name: "mem".into(),
        r#type: value::Type::Scalar as i32,
        scalar: Some(value::Scalar { value: 32.0 }),
        reservations: vec![reservation],
        ..Default::default()
    };
    let uuid = Uuid { value: vec![7; 16] };
    let apply = ApplyOperationMessage {
        framework_id: Some("F".into()),
        operation_info: offer::Operation {
            r#type: Some(offer::operation::Type::Reserve as i32),
            id: Some("o".into()),
            reserve: Some(offer::operation::Reserve {
                resources: vec![reserved.clone()],
                source: Vec::new(),
            }),
            ..Default::default()
        },
        operation_uuid: uuid.clone(),
        ..Default::default()
    };
    cluster.send(apply.clone());
    // The operation is idempotent: a duplicate is not applied again.
    cluster.send(apply);
    cluster.until("the update", |master| !master.operations.is_empty());
    cluster.restart();
    cluster.until("the update again", |master| master.operations.len() >= 2);
    let (told, known, held) = cluster.with(|master| {
        let reregistration = master.reregistrations.last().unwrap();
        let held = reregistration.checkpointed_resources.clone();
        (master.operations.clone(), master.known_operations.clone(), held)
    });
    assert_eq!((held, known.len()), (vec![reserved], 1));
    assert!(told.iter().all(|it| it.status == told[0].status));
    assert_eq!(told[0].status.state(), OperationState::OperationFinished);
    let status_uuid = told[0].status.uuid.clone().unwrap();
    let acknowledge = |status_uuid| AcknowledgeOperationStatusMessage {
        status_uuid,
        operation_uuid: uuid.clone(),
        resource_provider_id: None,
    };
    cluster.send(acknowledge(uuid.clone()));
    cluster.restart();
    cluster.until("not by that", |master| master.known_operations.len() == 1);
    cluster.send(acknowledge(status_uuid));
    let state = cluster.work_dir.path().join("meta/resources/resources_and_operations.state");
    until("the acknowledgement is on disk", || {
        !std::fs::read(&state).unwrap().windows(16).any(|bytes| bytes == [7; 16])
    });
    cluster.restart();
    cluster.until("it is over", |master| master.known_operations.is_empty());
    cluster.stop();
}
