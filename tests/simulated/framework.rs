//! A framework that uses the real driver. It keeps a number of tasks running and reconciles them
//! periodically.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::Time;
use mesos_api::resources::Resources;
use mesos_api::v1::{
    AgentId, CommandInfo, FrameworkId, MasterInfo, Offer, TaskId, TaskInfo, TaskState, TaskStatus,
};
use mesos_driver::{Scheduler, SchedulerCalls};

const RECONCILE: Duration = Duration::from_secs(5);

/// The last known state of a task.
pub struct KnownTask {
    pub state: TaskState,
    pub agent_id: AgentId,
    pub launched: Time,
}

pub struct Framework {
    /// The number of tasks to keep running.
    pub want: usize,
    /// A task that stays in staging for longer is killed.
    pub staging_max: Duration,
    pub tasks: BTreeMap<TaskId, KnownTask>,
    /// The status updates that came from agents, plus all terminal updates.
    pub received_updates: Vec<TaskStatus>,
    pub n_launched: usize,
    pub n_ended: usize,
    pub n_offers: usize,
    pub connected: bool,
    began: bool,
}

impl Framework {
    pub fn new(want: usize) -> Framework {
        Framework {
            want,
            staging_max: RECONCILE,
            tasks: BTreeMap::new(),
            received_updates: Vec::new(),
            n_launched: 0,
            n_ended: 0,
            n_offers: 0,
            connected: false,
            began: false,
        }
    }

    fn reconcile(&mut self, calls: &mut SchedulerCalls<'_, Self>) {
        if !self.tasks.is_empty() {
            let tasks = self.tasks.iter().map(|(id, it)| (id.clone(), Some(it.agent_id.clone())));
            calls.reconcile(tasks.collect());
        }
        // The simulated network can lose a message without closing the connection, so a launch may never arrive.
        let now = calls.now();
        for (id, belief) in &self.tasks {
            if belief.state == TaskState::TaskStaging && now - belief.launched > self.staging_max {
                calls.kill(id.clone(), Some(belief.agent_id.clone()), None);
            }
        }
    }

    fn reconcile_periodically(&mut self, calls: &mut SchedulerCalls<'_, Self>) {
        self.reconcile(calls);
        calls.after(RECONCILE, Self::reconcile_periodically);
    }
}

impl Scheduler for Framework {
    fn registered(&mut self, calls: &mut SchedulerCalls<'_, Self>, _: &FrameworkId, _: &MasterInfo) {
        self.connected = true;
        if !std::mem::replace(&mut self.began, true) {
            self.reconcile_periodically(calls);
        }
    }

    fn reregistered(&mut self, calls: &mut SchedulerCalls<'_, Self>, _: &MasterInfo) {
        self.connected = true;
        self.reconcile(calls);
    }

    fn disconnected(&mut self, _: &mut SchedulerCalls<'_, Self>) {
        self.connected = false;
    }

    fn resource_offers(&mut self, calls: &mut SchedulerCalls<'_, Self>, offers: Vec<Offer>) {
        self.n_offers += offers.len();
        for offer in offers {
            let room = (self.want - self.tasks.len().min(self.want)).min(2);
            let cpus: f64 = offer
                .resources
                .iter()
                .filter(|it| it.name == "cpus")
                .filter_map(|it| it.scalar.as_ref())
                .map(|it| it.value)
                .sum();
            let tasks: Vec<TaskInfo> = (0..room.min(cpus as usize))
                .map(|_| {
                    self.n_launched += 1;
                    let task_id = TaskId::from(format!("t{:05}", self.n_launched));
                    let belief = KnownTask {
                        state: TaskState::TaskStaging,
                        agent_id: offer.agent_id.clone(),
                        launched: calls.now(),
                    };
                    self.tasks.insert(task_id.clone(), belief);
                    TaskInfo {
                        name: "t".into(),
                        task_id,
                        agent_id: offer.agent_id.clone(),
                        resources: Resources::parse("cpus:1;mem:64", "*")
                            .expect("good resources")
                            .to_messages(),
                        command: Some(CommandInfo { value: Some("true".into()), ..Default::default() }),
                        ..Default::default()
                    }
                })
                .collect();
            let filters = Some(mesos_driver::refuse_for(Duration::from_secs(1)));
            if tasks.is_empty() {
                calls.decline(vec![offer.id], filters);
            } else {
                calls.launch(vec![offer.id], tasks, filters);
            }
        }
    }

    fn status_update(&mut self, _: &mut SchedulerCalls<'_, Self>, status: TaskStatus) {
        if status.uuid.is_some() || status.state().is_terminal() {
            self.received_updates.push(status.clone());
        }
        let state = status.state();
        if state.is_terminal() {
            self.n_ended += usize::from(self.tasks.remove(&status.task_id).is_some());
        } else if let Some(belief) = self.tasks.get_mut(&status.task_id) {
            belief.state = state;
        }
    }

    fn error(&mut self, _: &mut SchedulerCalls<'_, Self>, message: &str) {
        panic!("the master refuses the framework: {message}");
    }
}
