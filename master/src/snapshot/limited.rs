//! Filters a snapshot down to what a client is authorized to view.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use mesos_api::resources::{Conversion, Entry, Resources};
use mesos_api::v1::{AgentInfo, ExecutorId, ExecutorInfo, FrameworkId, Operation, TaskId};
use mesos_auth::{Action, Permissions};

use crate::cluster::records::agent::{Agent, LostAgent};
use crate::cluster::records::framework::{BoundedTasks, Framework};
use crate::cluster::records::sums::AgentTotals;
use crate::cluster::records::task::TaskRecord;
use crate::snapshot::Snapshot;

impl Snapshot {
    /// Applies the view ACLs. If `permissions` is unrestricted, returns the snapshot without copying anything.
    pub fn limited_to(mut self, permissions: Permissions) -> Snapshot {
        if !permissions.are_limited() {
            return self;
        }
        self.whole = Some(Arc::new(self.clone()));
        let permissions = permissions.pinned();
        self.frameworks = self
            .frameworks
            .into_iter()
            .filter_map(|(id, it)| Some((id, limited(&it, &permissions)?)))
            .collect();
        self.completed = self.completed.iter().filter_map(|it| limited(it, &permissions)).collect();
        let frameworks = &self.frameworks;
        self.tasks = BTreeMap::new();
        for task in frameworks.values().flat_map(|framework| framework.tasks.values()) {
            *self.tasks.entry(task.state()).or_default() += 1;
        }
        let offers = self.offers.into_iter().filter(|(_, offer)| {
            frameworks
                .get(offer.framework_id())
                .is_some_and(|it| sees_in_role(it, Some(&offer.role), &permissions))
        });
        self.offers = offers.collect();
        self.recovered =
            self.recovered.iter().map(|(id, info)| (id.clone(), limited_info(info, &permissions))).collect();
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
            // Offers name the executors of their framework.
            let executors = agent.executors.iter().filter_map(|(id, all)| {
                let seen = &frameworks.get(id)?.executors;
                let all = all
                    .clone()
                    .into_iter()
                    .filter(|(id, _)| seen.contains_key(&(agent.id.clone(), id.clone())));
                Some((id.clone(), all.collect::<OrdMap<ExecutorId, Arc<ExecutorInfo>>>()))
            });
            Arc::new(Agent {
                executors: executors.collect(),
                tasks: agent.tasks.iter().filter(sees_task).cloned().collect(),
                operations: operations.map(|(id, it)| (id.clone(), it.clone())).collect(),
                ..limited_agent(agent, &permissions)
            })
        };
        self.agents = self.agents.map(limited_agent);
        self.sums = AgentTotals::of(self.agents.values().map(AsRef::as_ref));
        let lost = self.lost.iter().map(|(id, lost)| {
            let last = lost.last.as_ref().map(&limited_agent);
            (id.clone(), LostAgent { last, info: limited_info(&lost.info, &permissions) })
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

/// A copy of `info` with only the static reservations that the client may view.
fn limited_info(info: &AgentInfo, permissions: &Permissions) -> Arc<AgentInfo> {
    let mut info = info.clone();
    info.resources.retain(|it| Entry::try_from(it).is_ok_and(|entry| sees_role(&entry, permissions)));
    Arc::new(info)
}

/// A copy of `agent` with only the resources that the client may view.
pub(crate) fn limited_agent(agent: &Agent, permissions: &Permissions) -> Agent {
    let seen = |resources: &Resources| resources.filter(|entry| sees_role(entry, permissions));
    Agent {
        info: limited_info(&agent.info, permissions),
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

/// Whether the client may view what `framework` does in `role`. With `None`, in every role.
fn sees_in_role(framework: &Framework, role: Option<&str>, permissions: &Permissions) -> bool {
    permissions.allow_owned(Action::ViewFramework, Some(&framework.info.user), role)
}

/// Whether the client may view `framework` in at least one of the roles that it subscribes to.
pub(crate) fn sees_framework(framework: &Framework, permissions: &Permissions) -> bool {
    sees_in_role(framework, None, permissions)
        || framework.roles().iter().any(|role| sees_in_role(framework, Some(role), permissions))
}

/// A copy of `framework` without the roles of other teams, which it may serve too. Its tasks are not filtered.
#[allow(deprecated, reason = "frameworks without MULTI_ROLE use `role`")]
pub(crate) fn with_visible_roles(framework: &Framework, permissions: &Permissions) -> Framework {
    let sees = |role: Option<&str>| sees_in_role(framework, role, permissions);
    let mut limited = framework.clone();
    if sees(None) {
        return limited;
    }
    let info = Arc::make_mut(&mut limited.info);
    info.role.take_if(|role| !sees(Some(role.as_str())));
    info.roles.retain(|role| sees(Some(role)));
    info.offer_filters.retain(|role, _| sees(Some(role)));
    let options = Arc::make_mut(&mut limited.options);
    options.suppressed_roles.retain(|role| sees(Some(role)));
    if let Some(constraints) = &mut options.constraints {
        constraints.role_constraints.retain(|role, _| sees(Some(role)));
    }
    let used =
        framework.used.iter().map(|(id, used)| (id.clone(), used.filter(|it| sees(it.allocated_to()))));
    limited.used = used.filter(|(_, used)| !used.is_empty()).collect();
    limited
}

/// A copy of `framework` with only the roles, tasks and executors that the client may view. `None` if the framework
/// is hidden.
fn limited(framework: &Framework, permissions: &Permissions) -> Option<Arc<Framework>> {
    let owner = framework.info.user.as_str();
    let sees = |task: &Arc<TaskRecord>| {
        let role = task.resources().allocation_role();
        sees_in_role(framework, role, permissions)
            && permissions.allow_owned(
                Action::ViewTask,
                Some(task.brief().user.as_deref().unwrap_or(owner)),
                role,
            )
    };
    // A team's tasks stay visible after their framework has left the team's role.
    let mut tasks =
        framework.tasks.values().chain(&framework.completed_tasks).chain(framework.unreachable_tasks.iter());
    let is_visible =
        sees_framework(framework, permissions) || permissions.directory().is_some() && tasks.any(sees);
    if !is_visible {
        return None;
    }
    let mut limited = with_visible_roles(framework, permissions);
    limited.tasks = limited.tasks.into_iter().filter(|(_, task)| sees(task)).collect();
    limited.completed_tasks = framework.completed_tasks.iter().filter(|task| sees(task)).cloned().collect();
    let mut unreachable = BoundedTasks::default();
    for task in framework.unreachable_tasks.iter().filter(|task| sees(task)) {
        unreachable.insert(task.clone(), usize::MAX);
    }
    limited.unreachable_tasks = unreachable;
    let sees = |executor: &ExecutorInfo| {
        let user = executor.command.as_ref().and_then(|command| command.user.as_deref());
        let role = executor.resources.first().and_then(|it| it.allocation_info.as_ref()?.role.as_deref());
        permissions.allow_owned(Action::ViewExecutor, Some(user.unwrap_or(owner)), role)
    };
    limited.executors = limited.executors.into_iter().filter(|(_, it)| sees(it)).collect();
    Some(Arc::new(limited))
}
