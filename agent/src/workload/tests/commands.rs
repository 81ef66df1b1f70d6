//! Command tasks, which have no executor process.

use mesos_api::empty_output;
use mesos_api::v1::Labels;
use mesos_containerizer::Captured;

use super::*;

impl Scenario {
    /// Runs the task `t` until its container is told to start it.
    fn starting() -> (Scenario, ContainerId) {
        let mut scenario = Scenario::new();
        let killing = framework_info::Capability { r#type: Some(capability::Type::TaskKillingState as i32) };
        scenario.run(command_task("t"), None);
        scenario.workload.frameworks.get_mut(&fw()).unwrap().info.capabilities.push(killing);
        let container = scenario.container();
        scenario.step("ready", |workload| workload.command_ready(&container));
        assert_eq!(scenario.effects.iter().map(shown).collect::<Vec<_>>(), ["tell t launch t"]);
        scenario.log.clear();
        (scenario, container)
    }
}

#[test]
fn an_unhealthy_task_is_killed_once_and_a_later_kill_can_shorten_its_grace_period() {
    let (mut scenario, container) = Scenario::starting();
    for _ in 0..2 {
        scenario.step("running", |workload| workload.command_running(&container, TaskStatus::default()));
    }
    let unhealthy = TaskStatus { healthy: Some(false), ..Default::default() };
    scenario.step("checked", |workload| workload.command_checked(&container, unhealthy, true));
    let policy = KillPolicy { grace_period: Some(Default::default()) };
    scenario.step("kill", |workload| workload.kill_task(&fw(), &"t".into(), Some(policy)));
    scenario.terminated(&container, exited(9, Some(Cause::Requested)));
    scenario.check(expect![[r#"
        running
            store t TASK_STARTING
            store t TASK_RUNNING
        running
        checked
            store t TASK_RUNNING
            stop c1 within 3s
            store t TASK_KILLING
        kill
            stop c1 within 0ns
        terminated
            store t TASK_KILLED "Command terminated with signal Killed"
    "#]]);
    let [Effect::Store { update, .. }] = &scenario.effects[..] else { panic!("one update") };
    assert_eq!(update.status.healthy, Some(false));
}

#[test]
fn a_task_is_not_started_without_its_marker_and_does_not_stay_in_staging() {
    let (mut scenario, container) = Scenario::starting();
    scenario.step("no marker", |workload| workload.not_recorded(&container, &["t".into()], false, "full"));
    let log = scenario.log;
    let (mut scenario, container) = Scenario::starting();
    scenario.log = log;
    scenario.step("timeout", |workload| workload.registration_timeout(&container));
    scenario.terminated(&container, Termination::default());
    scenario.check(expect![[r#"
        no marker
            tell t kill t
            destroy c1
            store t TASK_LOST REASON_GC_ERROR "the agent cannot checkpoint the task: full"
        timeout
            destroy c1
        terminated
            store t TASK_FAILED REASON_EXECUTOR_REGISTRATION_TIMEOUT "the executor did not register within 1mins"
    "#]]);
}

#[test]
fn the_terminal_update_says_how_the_container_ended() {
    let not_executed = Some(ProgramEnd::NotExecuted("could not execute `x`".into()));
    let mut log = String::new();
    for termination in [
        exited(0, None),
        exited(15, Some(Cause::TimeLimit)),
        exited(15, Some(Cause::AgentDown)),
        Termination { program: not_executed, status: Some(127 << 8), ..Default::default() },
        Termination { message: "the container did not start".into(), ..Default::default() },
    ] {
        let (mut scenario, container) = Scenario::starting();
        scenario.terminated(&container, termination);
        log += &scenario.log;
    }
    expect![[r#"
        terminated
            store t TASK_STARTING
            store t TASK_FINISHED "Command exited with status 0"
        terminated
            store t TASK_STARTING
            store t TASK_FAILED REASON_MAX_COMPLETION_TIME_REACHED "Command terminated with signal Terminated"
        terminated
            store t TASK_LOST REASON_AGENT_RESTARTED "the task was stopped, because its agent was down for longer than --recovery_timeout"
        terminated
            store t TASK_STARTING
            store t TASK_FAILED "Command exited with status 127 (could not execute `x`)"
        terminated
            store t TASK_FAILED REASON_EXECUTOR_TERMINATED "the container did not start"
    "#]]
    .assert_eq(&log);
}

#[test]
fn only_a_framework_that_has_asked_is_told_of_empty_output() {
    for (has_asked, output, is_told) in
        [(true, Captured::Empty, true), (true, Captured::Complete, false), (false, Captured::Empty, false)]
    {
        let (mut scenario, container) = Scenario::starting();
        let labels = has_asked.then(|| Labels { labels: vec![empty_output::label()] });
        scenario.workload.frameworks.get_mut(&fw()).unwrap().info.labels = labels;
        scenario.terminated(&container, Termination { output, ..exited(0, None) });
        let Some(Effect::Store { update, .. }) = scenario.effects.last() else { panic!("an update") };
        assert_eq!(empty_output::is_reported(&update.status), is_told, "{has_asked}, {output:?}");
    }
}

#[test]
fn a_task_that_was_killed_before_its_container_was_ready_never_starts() {
    let mut scenario = Scenario::new();
    scenario.run(command_task("t"), None);
    scenario.kill("t");
    let container = scenario.container();
    scenario.step("ready", |workload| workload.command_ready(&container));
    assert_eq!(scenario.effects, [Effect::Destroy { container_id: container }]);
}

#[test]
fn a_task_cannot_take_the_place_of_its_executor() {
    let (mut scenario, _) = Scenario::starting();
    assert_eq!(scenario.workload.subscribe(&fw(), &"t".into(), &[], vec![]), Ok(Subscription::Shutdown));
    assert!(scenario.workload.subscribed_caller(&fw(), &"t".into()).is_err());
    scenario.register("t");
    scenario.update("t", 1, TaskState::TaskFinished);
    assert!(!scenario.log.contains("store"), "{}", scenario.log);
}
