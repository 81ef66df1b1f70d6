//! The driver reconciles calls that no status update has followed.

use std::time::Duration;

use libprocess::Upid;
use libprocess::sim::{Seed, Simulation};
use mesos_api::internal::LostSlaveMessage;
use mesos_api::v1::{FrameworkId, FrameworkInfo, MasterInfo, TaskInfo, TaskState};
use mesos_driver::{ReconciliationSchedule, Scheduler, SchedulerCalls, SchedulerOptions, SchedulerProcess};

use crate::common::{FakeMaster, update};

struct ThreeCalls;

impl Scheduler for ThreeCalls {
    const RECONCILIATION: Option<ReconciliationSchedule> = Some(ReconciliationSchedule::BACKOFF);

    fn registered(&mut self, calls: &mut SchedulerCalls<'_, Self>, _: &FrameworkId, _: &MasterInfo) {
        let task = TaskInfo { task_id: "launched".into(), agent_id: "a".into(), ..TaskInfo::default() };
        calls.launch(vec!["offer".into()], vec![task], None);
        calls.kill("killed".into(), Some("a".into()), None);
        calls.reconcile_tasks(vec![("reconciled".into(), Some("a".into()))]);
    }
}

#[test]
fn a_task_is_reconciled_until_an_update_arrives() {
    let mut sim = Simulation::new(Seed(1));
    let [node, home] = ["10.0.0.1:5050", "10.0.1.1:6000"].map(|it| sim.node(it.parse().unwrap()));
    let master = sim.spawn(node, "master", FakeMaster::registering()).unwrap();
    let leader = Upid::new("master", sim.address(node));
    let (process, _) =
        SchedulerProcess::new(ThreeCalls, FrameworkInfo::default(), leader, SchedulerOptions::default());
    sim.spawn(home, "scheduler", process).unwrap();
    let mut reconciled_within = |millis| -> Vec<String> {
        sim.run_for(Duration::from_millis(millis));
        let calls = sim.with(&master, |it| std::mem::take(&mut it.calls)).unwrap();
        let tasks = calls.into_iter().filter_map(|call| call.reconcile).flat_map(|it| it.tasks);
        tasks.map(|task| task.task_id.to_string()).collect()
    };
    assert_eq!(reconciled_within(1_000), ["reconciled"]);
    assert_eq!(reconciled_within(4_000), ["killed", "launched", "reconciled"]);
    master.call(|it, ctx| it.send(update("launched", "a", TaskState::TaskStaging, None, None), ctx));
    assert_eq!(reconciled_within(4_000), ["killed", "reconciled"]);
    master.call(|it, ctx| it.send(LostSlaveMessage { slave_id: "a".into() }, ctx));
    assert_eq!(reconciled_within(500), ["killed", "reconciled"]);
}
