//! Preemption: kills tasks above their role's guarantee when another role stays below its own.
//!
//! The allocator keeps what becomes free for the guarantees, so a victim cannot get it back.

mod victims;

use std::collections::BTreeMap;
use std::time::Duration;

use api::resources::{Quantities, Resources};
use api::roles::top_level;
use api::v1::task_status::Reason;
use api::v1::{ExecutorId, FrameworkId, TaskId, TaskState, TaskStatus, executor_info};

use crate::cluster::Cluster;
use crate::cluster::agents::Agent;
use victims::{Account, Candidate};

/// Tasks of one framework.
type Tasks = (FrameworkId, Vec<TaskId>);

impl Cluster {
    /// The allocator cannot give these roles their guarantees. Makes room for those that have waited for the `grace`.
    pub(crate) fn preempt_for(&mut self, starved: Vec<String>, grace: Duration) {
        self.starved_since.retain(|role, _| starved.contains(role));
        let mut due = Vec::new();
        for role in starved {
            let since = self.starved_since.entry(role.clone()).or_insert(self.now);
            if self.now - *since >= grace {
                // The search reads all tasks. If it finds too few, the next one waits as well.
                *since = self.now;
                due.push(role);
            }
        }
        if !due.is_empty() {
            self.make_room(&due);
        }
    }

    fn make_room(&mut self, roles: &[String]) {
        let (accounts, unused) = self.accounts();
        let mut missing = Quantities::new();
        for account in roles.iter().filter_map(|role| accounts.get(role)) {
            missing += &(account.guaranteed.clone() - &account.consumed);
        }
        self.rescind_for(roles, missing.clone());
        let lacking = missing - &unused;
        if lacking.is_empty() {
            return;
        }
        let agents = self.agents.registered.values().filter(|agent| agent.active);
        let candidates = agents.map(|agent| self.candidates(agent)).collect();
        let roles = roles.join(", ");
        for Candidate { tasks: (framework_id, task_ids), .. } in
            victims::choose(candidates, accounts, lacking)
        {
            for task_id in task_ids {
                tracing::info!(framework = %framework_id, task = %libprocess::quoted(&task_id), roles, "preempting a task");
                self.count("master/tasks_preempted");
                self.preempted.insert((framework_id.clone(), task_id.clone()), roles.clone());
                self.send_kill(&framework_id, task_id, None);
            }
        }
    }

    /// Offers count as unused, so other roles must give up those that have what is `missing`.
    fn rescind_for(&mut self, roles: &[String], mut missing: Quantities) {
        for (id, offer) in &self.offers.clone() {
            let left = missing.clone() - &plain(&offer.resources);
            if left != missing && !roles.iter().any(|role| role == top_level(&offer.role)) {
                missing = left;
                self.rescind_offer(id);
            }
        }
    }

    /// The account of each top-level role, and what no task uses on active agents. Tasks that are being killed count as ended.
    fn accounts(&self) -> (BTreeMap<String, Account>, Quantities) {
        let mut accounts: BTreeMap<String, Account> = BTreeMap::new();
        for (role, quota) in self.policy.quotas().unwrap_or_default() {
            accounts.entry(role).or_default().guaranteed = quota.guarantees;
        }
        let mut unused = Quantities::new();
        for agent in self.agents.registered.values() {
            let mut used = agent.total_used();
            let killed = agent.killed.iter().filter_map(|(framework_id, id)| self.task(framework_id, id));
            killed.filter(|task| task.holds_resources()).for_each(|task| used -= task.resources());
            for (role, used) in used.allocations() {
                accounts.entry(top_level(&role).to_owned()).or_default().consumed += &plain(&used);
            }
            for (role, reserved) in agent.total.reservations() {
                accounts.entry(top_level(&role).to_owned()).or_default().consumed +=
                    &reserved.scalar_quantities();
            }
            if agent.active {
                unused += &(plain(&agent.total) - &plain(&used));
            }
        }
        (accounts, unused)
    }

    /// The tasks of an agent that use no reservation. The master does not know which tasks of a default executor form a group, and
    /// a group ends as a whole, so all of them are one candidate.
    fn candidates(&self, agent: &Agent) -> Vec<Candidate<Tasks>> {
        let mut together: BTreeMap<(&FrameworkId, Option<&ExecutorId>, Option<&TaskId>), Vec<_>> =
            BTreeMap::new();
        for (framework_id, id) in agent.tasks.iter().filter(|key| !agent.killed.contains(*key)) {
            let Some(task) = self.task(framework_id, id).filter(|task| task.holds_resources()) else {
                continue;
            };
            let executor = task.executor_id.as_ref().filter(|id| {
                agent.executor(framework_id, id).is_some_and(|it| it.r#type() == executor_info::Type::Default)
            });
            together
                .entry((framework_id, executor, executor.is_none().then_some(id)))
                .or_default()
                .push(task);
        }
        let mut candidates = Vec::new();
        for ((framework_id, executor_id, _), tasks) in together {
            let executor = executor_id.and_then(|id| agent.executor(framework_id, id));
            let mut used = executor.map(|it| Resources::from_checked(&it.resources)).unwrap_or_default();
            tasks.iter().for_each(|task| used += task.resources());
            if let Some(role) = used.allocation_role()
                && !used.iter().any(|entry| entry.is_reserved())
            {
                candidates.push(Candidate {
                    role: top_level(role).to_owned(),
                    frees: plain(&used),
                    started: tasks.iter().filter_map(|task| task.first_heard()).fold(f64::INFINITY, f64::min),
                    tasks: (framework_id.clone(), tasks.iter().map(|task| task.task_id.clone()).collect()),
                });
            }
        }
        candidates
    }

    /// Adds the reason to the status of a preempted task. Its agent only knows that it was killed.
    pub(crate) fn explain_preemption(&self, framework_id: &FrameworkId, status: &mut TaskStatus) {
        if matches!(status.state(), TaskState::TaskKilling | TaskState::TaskKilled)
            && let Some(roles) = self.preempted.get(&(framework_id.clone(), status.task_id.clone()))
        {
            status.set_reason(Reason::ContainerPreempted);
            status.message = Some(format!("Preempted for the guarantee of role {roles}"));
        }
    }
}

/// The amounts that any role could use for its guarantee.
fn plain(resources: &Resources) -> Quantities {
    resources.clone().unreserved().non_revocable().scalar_quantities()
}
