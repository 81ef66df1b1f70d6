//! Filters a snapshot down to what a client is authorized to view.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesos_api::resources::{Conversion, Entry, Resources};
use mesos_api::v1::{AgentInfo, ExecutorInfo, FrameworkId, Operation, TaskId};
use mesos_auth::{Action, Permissions};

use super::snapshot::Snapshot;
use crate::cluster::agents::{Agent, AgentTotals, LostAgent};
use crate::cluster::frameworks::{BoundedTasks, Framework};
use crate::cluster::tasks::TaskRecord;

impl Snapshot {
    /// Applies the view ACLs. If `permissions` is unrestricted, returns the snapshot without copying anything.
    pub(crate) fn limited_to(mut self, permissions: Permissions) -> Snapshot {
        if !permissions.are_limited() {
            return self;
        }
        self.whole = Some(Arc::new(self.clone()));
        let sees =
            |framework: &Framework| permissions.allow(Action::ViewFramework, Some(&framework.info.user));
        self.frameworks = self
            .frameworks
            .into_iter()
            .filter(|(_, it)| sees(it))
            .map(|(id, it)| (id, limited(&it, &permissions)))
            .collect();
        self.completed =
            self.completed.into_iter().filter(|it| sees(it)).map(|it| limited(&it, &permissions)).collect();
        let frameworks = &self.frameworks;
        self.tasks = BTreeMap::new();
        for task in frameworks.values().flat_map(|framework| framework.tasks.values()) {
            *self.tasks.entry(task.state()).or_default() += 1;
        }
        self.offers =
            self.offers.into_iter().filter(|(_, it)| frameworks.contains_key(it.framework_id())).collect();
        let is_seen = |it: &Arc<Operation>| {
            it.framework_id.as_ref().is_none_or(|id| frameworks.contains_key(id))
                && Conversion::of(&it.info).is_ok_and(|it| {
                    it.consumed.iter().chain(it.converted.iter()).all(|entry| sees_role(entry, &permissions))
                })
        };
        let sees_task = |(framework_id, task_id): &&(FrameworkId, TaskId)| {
            frameworks.get(framework_id).is_some_and(|framework| {
                framework.tasks.contains_key(task_id) || framework.unreachable_tasks.contains(task_id)
            })
        };
        let limited_agent = |agent: &Arc<Agent>| {
            let operations = agent.operations.iter().filter(|(_, it)| is_seen(it));
            Arc::new(Agent {
                tasks: agent.tasks.iter().filter(sees_task).cloned().collect(),
                operations: operations.map(|(id, it)| (id.clone(), it.clone())).collect(),
                ..limited_agent(agent, &permissions)
            })
        };
        self.agents = self.agents.iter().map(|(id, agent)| (id.clone(), limited_agent(agent))).collect();
        self.sums = AgentTotals::of(self.agents.values().map(AsRef::as_ref));
        let lost = self.lost.iter().map(|(id, lost)| {
            let last = lost.last.as_ref().map(&limited_agent);
            (id.clone(), LostAgent { last, ..lost.clone() })
        });
        self.lost = lost.collect();
        self.permissions = permissions;
        self
    }
}

/// Whether the client may view the role that a resource is reserved for.
fn sees_role(entry: &Entry, permissions: &Permissions) -> bool {
    entry.reservation_role().is_none_or(|role| permissions.allow(Action::ViewRole, Some(role)))
}

/// Keeps the amounts, but strips the allocation roles that the client may not view.
fn without_hidden_roles(used: &Resources, permissions: &Permissions) -> Resources {
    let is_hidden = |entry: &Entry| {
        entry.allocated_to().is_some_and(|role| !permissions.allow(Action::ViewRole, Some(role)))
    };
    let mut shown = used.filter(|entry| !is_hidden(entry));
    shown += &used.filter(is_hidden).unallocated();
    shown
}

/// A copy of `agent` with only the resources that the client may view.
pub(crate) fn limited_agent(agent: &Agent, permissions: &Permissions) -> Agent {
    let seen = |resources: &Resources| resources.filter(|entry| sees_role(entry, permissions));
    let mut info = AgentInfo::clone(&agent.info);
    info.resources.retain(|it| Entry::try_from(it).is_ok_and(|entry| sees_role(&entry, permissions)));
    Agent {
        info: Arc::new(info),
        total: seen(&agent.total),
        shortfall: seen(&agent.shortfall),
        used: agent
            .used
            .iter()
            .map(|(id, used)| (id.clone(), without_hidden_roles(&seen(used), permissions)))
            .collect(),
        ..agent.clone()
    }
}

/// A copy of `framework` with only the tasks and executors that the client may view.
fn limited(framework: &Arc<Framework>, permissions: &Permissions) -> Arc<Framework> {
    let owner = framework.info.user.as_str();
    let sees = |task: &Arc<TaskRecord>| {
        permissions.allow(Action::ViewTask, Some(task.brief().user.as_deref().unwrap_or(owner)))
    };
    let mut limited = Framework::clone(framework);
    limited.tasks = limited.tasks.into_iter().filter(|(_, task)| sees(task)).collect();
    limited.completed_tasks.retain(sees);
    let mut unreachable = BoundedTasks::default();
    for task in framework.unreachable_tasks.iter().filter(|task| sees(task)) {
        unreachable.insert(task.clone(), usize::MAX);
    }
    limited.unreachable_tasks = unreachable;
    let sees = |executor: &ExecutorInfo| {
        let user = executor.command.as_ref().and_then(|command| command.user.as_deref());
        permissions.allow(Action::ViewExecutor, Some(user.unwrap_or(owner)))
    };
    limited.executors = limited.executors.into_iter().filter(|(_, it)| sees(it)).collect();
    Arc::new(limited)
}
