//! Leaves out of a snapshot what a client may not see.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::resources::{Conversion, Entry, Resources};
use api::v1::{AgentInfo, ExecutorInfo, FrameworkId, Operation, TaskId};
use auth::{Action, Rights};

use super::snapshot::Snapshot;
use crate::cluster::agents::{Agent, LostAgent, Sums};
use crate::cluster::frameworks::{BoundedTasks, Framework};
use crate::cluster::tasks::TaskRecord;

impl Snapshot {
    /// Without access control lists nothing is left out, and nothing is copied.
    pub(crate) fn limited_to(mut self, rights: Rights) -> Snapshot {
        if !rights.are_limited() {
            return self;
        }
        self.whole = Some(Arc::new(self.clone()));
        let sees = |framework: &Framework| rights.allow(Action::ViewFramework, Some(&framework.info.user));
        self.frameworks = self
            .frameworks
            .into_iter()
            .filter(|(_, it)| sees(it))
            .map(|(id, it)| (id, limited(&it, &rights)))
            .collect();
        self.completed =
            self.completed.into_iter().filter(|it| sees(it)).map(|it| limited(&it, &rights)).collect();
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
                    it.consumed.iter().chain(it.converted.iter()).all(|entry| sees_role(entry, &rights))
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
                ..limited_agent(agent, &rights)
            })
        };
        self.agents = self.agents.iter().map(|(id, agent)| (id.clone(), limited_agent(agent))).collect();
        self.sums = Sums::of(self.agents.values().map(AsRef::as_ref));
        let lost = self.lost.iter().map(|(id, lost)| {
            let last = lost.last.as_ref().map(&limited_agent);
            (id.clone(), LostAgent { last, ..lost.clone() })
        });
        self.lost = lost.collect();
        self.rights = rights;
        self
    }
}

/// Whether the role that a resource is reserved to may be seen.
fn sees_role(entry: &Entry, rights: &Rights) -> bool {
    entry.reservation_role().is_none_or(|role| rights.allow(Action::ViewRole, Some(role)))
}

/// The same amounts, without the names of the roles that may not be seen.
fn without_hidden_roles(used: &Resources, rights: &Rights) -> Resources {
    let is_hidden =
        |entry: &Entry| entry.allocated_to().is_some_and(|role| !rights.allow(Action::ViewRole, Some(role)));
    let mut shown = used.filter(|entry| !is_hidden(entry));
    shown += &used.filter(is_hidden).unallocated();
    shown
}

/// An agent with the resources that may be seen.
pub(crate) fn limited_agent(agent: &Agent, rights: &Rights) -> Agent {
    let seen = |resources: &Resources| resources.filter(|entry| sees_role(entry, rights));
    let mut info = AgentInfo::clone(&agent.info);
    info.resources.retain(|it| Entry::try_from(it).is_ok_and(|entry| sees_role(&entry, rights)));
    Agent {
        info: Arc::new(info),
        total: seen(&agent.total),
        used: agent
            .used
            .iter()
            .map(|(id, used)| (id.clone(), without_hidden_roles(&seen(used), rights)))
            .collect(),
        ..agent.clone()
    }
}

/// A framework with the tasks and executors that may be seen.
fn limited(framework: &Arc<Framework>, rights: &Rights) -> Arc<Framework> {
    let owner = framework.info.user.as_str();
    let sees = |task: &Arc<TaskRecord>| {
        rights.allow(Action::ViewTask, Some(task.brief().user.as_deref().unwrap_or(owner)))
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
        rights.allow(Action::ViewExecutor, Some(user.unwrap_or(owner)))
    };
    limited.executors = limited.executors.into_iter().filter(|(_, it)| sees(it)).collect();
    Arc::new(limited)
}
