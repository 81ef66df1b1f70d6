//! When a role stays below its quota guarantee, kills tasks of roles that exceed theirs.
//!
//! The allocator holds the freed resources for unsatisfied guarantees, so the victim cannot reclaim them.

use std::collections::BTreeMap;
use std::time::Duration;

use mesos_api::resources::{Quantities, Resources};
use mesos_api::roles::top_level;
use mesos_api::v1::{ExecutorId, FrameworkId, TaskId, executor_info};

use super::victims::{self, Candidate, QuotaUsage};
use crate::cluster::Cluster;
use crate::cluster::records::agent::Agent;

/// Tasks of one framework.
type Tasks = (FrameworkId, Vec<TaskId>);

impl Cluster {
    /// Takes the roles whose guarantees the allocator cannot satisfy, and preempts tasks for the ones starved
    /// for at least `grace`.
    pub(crate) fn preempt_for(&mut self, starved: Vec<String>, grace: Duration) {
        if self.is_restore_pending() {
            return;
        }
        let due = self.preemptions.due(starved, self.now, grace);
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
        let agents = self.agents.registered().values().filter(|agent| agent.active);
        let priorities = self.priorities();
        let candidates = agents.map(|agent| self.candidates(agent, &priorities)).collect();
        let cause = format!("the guarantee of role {}", roles.join(", "));
        for Candidate { tasks: (framework_id, task_ids), .. } in
            victims::choose(candidates, accounts, lacking)
        {
            for task_id in task_ids {
                self.preempt(&framework_id, &task_id, &cause);
            }
        }
    }

    /// Rescinds other roles' offers that contain `missing` resources, because offered resources are counted
    /// as unused.
    fn rescind_for(&mut self, roles: &[String], mut missing: Quantities) {
        for (id, offer) in &self.offers.clone() {
            let left = missing.clone() - &unreserved_quantities(&offer.resources);
            if left != missing && !roles.iter().any(|role| role == top_level(&offer.role)) {
                missing = left;
                self.rescind_offer(id);
            }
        }
    }

    /// Returns the quota usage of each top-level role, and the unused resources of active agents. Tasks that
    /// are being killed count as terminated.
    fn accounts(&self) -> (BTreeMap<String, QuotaUsage>, Quantities) {
        let mut accounts: BTreeMap<String, QuotaUsage> = BTreeMap::new();
        for (role, quota) in self.policy.quotas().unwrap_or_default() {
            accounts.entry(role).or_default().guaranteed = quota.guarantees;
        }
        let mut unused = Quantities::new();
        for agent in self.agents.registered().values() {
            let mut used = agent.total_used();
            let killed = agent.killed.iter().filter_map(|(framework_id, id)| self.task(framework_id, id));
            killed.filter(|task| task.holds_resources()).for_each(|task| used -= task.resources());
            for (role, used) in used.allocations() {
                accounts.entry(top_level(&role).to_owned()).or_default().consumed +=
                    &unreserved_quantities(&used);
            }
            for (role, reserved) in agent.total.reservations() {
                accounts.entry(top_level(&role).to_owned()).or_default().consumed +=
                    &reserved.scalar_quantities();
            }
            if agent.active {
                unused += &(unreserved_quantities(&agent.total) - &unreserved_quantities(&used));
            }
        }
        (accounts, unused)
    }

    /// Returns an agent's tasks that use no reserved resources. A task group is killed as a unit, and the
    /// master does not know a default executor's groups, so all of that executor's tasks form one candidate.
    fn candidates(&self, agent: &Agent, priorities: &BTreeMap<String, i32>) -> Vec<Candidate<Tasks>> {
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
                    priority: victims::priority_of(role, priorities),
                    frees: unreserved_quantities(&used),
                    started: tasks
                        .iter()
                        .filter_map(|task| task.first_status_time())
                        .fold(f64::INFINITY, f64::min),
                    tasks: (framework_id.clone(), tasks.iter().map(|task| task.task_id.clone()).collect()),
                });
            }
        }
        candidates
    }
}

/// Returns the unreserved, non-revocable quantities, which can satisfy any role's guarantee.
fn unreserved_quantities(resources: &Resources) -> Quantities {
    resources.clone().unreserved().non_revocable().scalar_quantities()
}
