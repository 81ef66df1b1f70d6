//! Status updates that an executor sends while the agent restarts.

use super::*;

/// A restarted agent whose executor `e` has task `t` and has not reregistered yet.
fn restarted() -> Scenario {
    let mut scenario = Scenario { checkpoint: true, ..Scenario::new() };
    let task = TaskCheckpoint {
        task: launch::staging_task(executor_task("t", "e"), &fw(), false),
        pending: vec![],
        acknowledged: vec![],
    };
    let executor = ExecutorCheckpoint {
        info: ExecutorInfo { executor_id: "e".into(), ..Default::default() },
        container_id: "c".into(),
        address: Some(pid().to_string()),
        has_registered: true,
        tasks: [("t".to_owned(), task)].into(),
        ..Default::default()
    };
    let framework = RecoveredFramework {
        info: scenario.framework(),
        pid: None,
        executors: vec![executor],
        completed: vec![],
    };
    let state = RecoveredState { frameworks: vec![framework], ..Default::default() };
    scenario.step("recover", |workload| workload.recover(state));
    scenario
}

/// The states that the last step stored, in order.
fn stored(scenario: &Scenario) -> Vec<TaskState> {
    let state = |effect: &Effect| match effect {
        Effect::Store { update, .. } => Some(update.status.state()),
        _ => None,
    };
    scenario.effects.iter().filter_map(state).collect()
}

fn update(n: u8, state: TaskState) -> StatusUpdate {
    StatusUpdate {
        framework_id: fw(),
        status: TaskStatus { task_id: "t".into(), state: state as i32, ..Default::default() },
        uuid: Some(vec![n; 16]),
        ..Default::default()
    }
}

#[test]
fn an_update_that_overtakes_the_reregistration_is_kept() {
    let mut scenario = restarted();
    scenario.update("t", 2, TaskState::TaskFinished);
    let resent = vec![update(1, TaskState::TaskRunning)];
    scenario
        .step("reregister", |workload| workload.reregister_executor(&fw(), &"e".into(), &[], resent, pid()));
    assert_eq!(stored(&scenario), [TaskState::TaskRunning, TaskState::TaskFinished]);
}

#[test]
fn an_executor_whose_registration_was_not_confirmed_is_asked_to_reregister() {
    let mut scenario = restarted();
    scenario.register("e");
    assert!(matches!(scenario.effects[..], [Effect::Reconnect { .. }]));
}

#[test]
fn an_update_does_not_overtake_those_lost_with_the_previous_agent() {
    let mut scenario = restarted();
    scenario.update("t", 2, TaskState::TaskFinished);
    assert_eq!(stored(&scenario), []);
    let resent = vec![update(1, TaskState::TaskRunning), update(2, TaskState::TaskFinished)];
    scenario
        .step("reregister", |workload| workload.reregister_executor(&fw(), &"e".into(), &[], resent, pid()));
    assert_eq!(stored(&scenario), [TaskState::TaskRunning, TaskState::TaskFinished]);
    scenario.terminated(&"c".into(), Termination::default());
    assert_eq!(stored(&scenario), []);
}

#[test]
fn the_update_of_an_executor_that_exits_without_reregistering_counts() {
    let mut scenario = restarted();
    scenario.update("t", 2, TaskState::TaskFinished);
    scenario.terminated(&"c".into(), Termination::default());
    assert_eq!(stored(&scenario), [TaskState::TaskFinished]);
}
