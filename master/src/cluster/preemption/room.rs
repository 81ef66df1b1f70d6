//! Makes preemptible tasks give way.
//!
//! The allocator offers their resources as if they were free. So a launch may find its agent full. It then preempts what is in
//! its way, and waits in `TASK_STAGING` until that has stopped. It does not wait for CPUs, which can be shared meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesos_api::hooks::JOB_ID_LABEL;
use mesos_api::resources::{Limits, Name, Quantities};
use mesos_api::roles::top_level;
use mesos_api::usage::{Group, workload};
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{AgentId, FrameworkId, TaskId, TaskState};
use mesos_capacity::{Load, Occupancy, PreemptibleTask};

use crate::cluster::Cluster;
use crate::cluster::records::agent::Agent;
use crate::cluster::records::task::TaskRecord;
use crate::cluster::tables::WaitingLaunch;

/// Preemptible tasks that are not leaving yet.
type Candidates = Vec<(Arc<TaskRecord>, PreemptibleTask)>;

impl Cluster {
    /// Sends staged tasks to their agent, as soon as it has room for them.
    pub(crate) fn start_when_room(&mut self, agent_id: &AgentId, launch: WaitingLaunch) {
        let Some(agent) = self.agents.get(agent_id) else { return };
        if !agent.has_revocable_tasks() && !self.preemptions.has_waiting(agent_id) {
            return self.send(&agent.pid.clone(), launch.message);
        }
        let cause = launch.task_ids.first().and_then(|id| self.task(&launch.framework_id, id)).cloned();
        self.preemptions.waiting_on(agent_id).push(launch);
        self.make_room_on(agent_id, cause.as_deref());
        self.start_waiting_launches(agent_id);
    }

    /// Preempts the tasks that are in the way for another reason than a launch: an agent has returned or lost a GPU, or a team's
    /// other work has grown towards its limit. Call this about once per second.
    pub(crate) fn enforce_room(&mut self) {
        let agents = self.agents.registered().values().filter(|agent| agent.has_revocable_tasks());
        let agent_ids = Vec::from_iter(agents.map(|agent| agent.id.clone()));
        for id in &agent_ids {
            self.make_room_on(id, None);
        }
        self.enforce_limits(&agent_ids);
        for id in self.preemptions.agents_with_waiting() {
            self.start_waiting_launches(&id);
        }
    }

    fn candidates_on(&self, agent: &Agent) -> Candidates {
        let mut candidates = self.preemptible_tasks(agent);
        candidates.retain(|(task, _)| !self.is_leaving(agent, task));
        candidates
    }

    fn is_leaving(&self, agent: &Agent, task: &TaskRecord) -> bool {
        let key = (task.framework_id.clone(), task.task_id.clone());
        agent.killed.contains(&key) || self.preemptions.cause(&key).is_some()
    }

    fn make_room_on(&mut self, agent_id: &AgentId, cause: Option<&TaskRecord>) {
        let Some(agent) = self.agents.get(agent_id) else { return };
        for victim in victims(agent.capacity(), self.firm_load(agent), self.candidates_on(agent)) {
            let cause =
                cause.map_or("work that is not preemptible".to_owned(), |task| self.name_for(task, &victim));
            self.preempt(&victim.framework_id, &victim.task_id, &cause);
        }
    }

    /// A preemptible task stays within its team's limit, but gives way to the team's other work.
    fn enforce_limits(&mut self, agent_ids: &[AgentId]) {
        let mut quotas = self.policy.quotas().unwrap_or_default();
        quotas.retain(|_, quota| !quota.limits.is_empty());
        if quotas.is_empty() {
            return;
        }
        let mut by_team: BTreeMap<String, Candidates> = BTreeMap::new();
        for agent in agent_ids.iter().filter_map(|id| self.agents.get(id)) {
            for (task, held) in self.candidates_on(agent) {
                by_team.entry(team_of(&task).to_owned()).or_default().push((task, held));
            }
        }
        for (team, candidates) in by_team {
            let Some(quota) = quotas.get(&team) else { continue };
            for victim in victims_of_limits(&quota.limits, &self.consumed(&team), candidates) {
                self.preempt(&victim.framework_id, &victim.task_id, &format!("the quota of {team}"));
            }
        }
    }

    /// Returns what the owner of `victim` is told about `task`. The names of another team's work are not theirs to see.
    fn name_for(&self, task: &TaskRecord, victim: &TaskRecord) -> String {
        let labels = task.to_task().labels.unwrap_or_default();
        let is_foreign = self.directory().is_some() && team_of(task) != team_of(victim);
        let job = labels.labels.iter().find(|label| label.key == JOB_ID_LABEL);
        let name = match (workload(&labels), job) {
            _ if !self.hosted.contains(&task.framework_id) => {
                format!("a task of the framework {}", task.framework_id)
            }
            (Some((Group::QUEUE_ROLE, _)), Some(job)) => format!("job {}", job.value()),
            (Some((_, service)), _) if !is_foreign => format!("the service {service}"),
            _ => "a service".to_owned(),
        };
        if is_foreign { format!("{name} of the team {}", team_of(task)) } else { name }
    }

    /// Sends the launches for which there is room by now, in their order.
    pub(crate) fn start_waiting_launches(&mut self, agent_id: &AgentId) {
        let (launches, obsolete): (Vec<_>, Vec<_>) = self
            .preemptions
            .take_waiting(agent_id)
            .into_iter()
            .partition(|launch| self.is_current(agent_id, launch));
        for launch in obsolete {
            let why = "The agent reconnected while the task waited for preempted tasks to stop";
            let state = self.dropped_state(&launch.framework_id);
            self.abandon(agent_id, launch, state, Reason::AgentDisconnected, why);
        }
        if launches.is_empty() {
            return;
        }
        let Some(agent) = self.agents.get(agent_id) else { return };
        let (pid, total, occupancy) = (agent.pid.clone(), agent.capacity(), self.occupancy(agent));
        // Without preemptible tasks, there is nothing to wait for, and the offers have made sure that the launch fits.
        let is_contended = !occupancy.preemptible.is_empty();
        let loads = Vec::from_iter(launches.iter().map(|launch| self.load_of(launch)));
        // The occupancy includes these launches, because their tasks are staged.
        let mut on_agent = occupancy.load();
        for load in &loads {
            on_agent -= load;
        }

        let mut still_waiting: Vec<WaitingLaunch> = Vec::new();
        for (launch, load) in launches.into_iter().zip(loads) {
            let is_short = on_agent.shortage(&load, &total).iter().any(|(name, _)| *name != Name::CPUS);
            let awaits_executor = still_waiting.iter().any(|earlier| earlier.has_executor_of(&launch));
            if awaits_executor || (is_short && is_contended) {
                still_waiting.push(launch);
            } else {
                on_agent += &load;
                self.send(&pid, launch.message);
            }
        }
        if !still_waiting.is_empty() {
            *self.preemptions.waiting_on(agent_id) = still_waiting;
        }
    }

    /// An agent that has reregistered meanwhile has been compared with the master's tasks, and is known to lack these.
    fn is_current(&self, agent_id: &AgentId, launch: &WaitingLaunch) -> bool {
        self.agents
            .get(agent_id)
            .is_some_and(|agent| agent.connected && agent.connected_at == launch.connected_at)
            && launch
                .task_ids
                .iter()
                .all(|id| self.task(&launch.framework_id, id).is_some_and(|task| task.holds_resources()))
    }

    fn load_of(&self, launch: &WaitingLaunch) -> Load {
        let tasks = launch.task_ids.iter().filter_map(|id| self.task(&launch.framework_id, id));
        tasks.fold(Load::default(), |sum, task| sum + &task.load())
    }

    /// Ends a task that its agent has not got yet, with the rest of its group. Returns false if the task is not waiting.
    pub(crate) fn kill_waiting(
        &mut self,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) -> bool {
        let Some(launch) = self.preemptions.take_launch(agent_id, framework_id, task_id) else {
            return false;
        };
        let why = "The task was killed while it waited for preempted tasks to stop";
        self.abandon(agent_id, launch, TaskState::TaskKilled, Reason::TaskKilledDuringLaunch, why);
        true
    }

    fn abandon(
        &mut self,
        agent_id: &AgentId,
        launch: WaitingLaunch,
        state: TaskState,
        reason: Reason,
        why: &str,
    ) {
        let WaitingLaunch { framework_id, task_ids, executor_id, starts_executor, .. } = launch;
        for task_id in &task_ids {
            self.terminate_task(&framework_id, task_id, state, reason, why);
        }
        if starts_executor && let Some(executor_id) = executor_id {
            self.remove_executor(&framework_id, agent_id, &executor_id);
        }
        self.check_drained(agent_id);
    }
}

fn team_of(task: &TaskRecord) -> &str {
    top_level(task.resources().allocation_role().unwrap_or("*"))
}

/// Returns one task of each gang that has to go, so that a team that has `consumed` so much firmly stays within its `limits`.
/// The team is treated like one agent of that size.
fn victims_of_limits(limits: &Limits, consumed: &Quantities, candidates: Candidates) -> Vec<Arc<TaskRecord>> {
    let limited = |all: &Quantities| {
        Load::of_task(all.iter().filter(|(name, _)| limits.get(name).is_some()).collect(), None)
    };
    let mut gangs = BTreeMap::new();
    for (task, PreemptibleTask { gang, load, work }) in candidates {
        let (_, whole) =
            gangs.entry(gang).or_insert((task, PreemptibleTask { gang, load: Load::default(), work }));
        whole.load += &limited(&load.resources);
    }
    victims(limits.iter().collect(), limited(consumed), gangs.into_values().collect())
}

fn victims(total: Quantities, firm: Load, candidates: Candidates) -> Vec<Arc<TaskRecord>> {
    let (tasks, preemptible): (Vec<_>, Vec<_>) = candidates.into_iter().unzip();
    let indices = Occupancy { total, firm, preemptible }.victims(&Load::default());
    indices.into_iter().map(|index| tasks[index].clone()).collect()
}
