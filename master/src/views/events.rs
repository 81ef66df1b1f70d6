//! Maps cluster changes to operator API events, and authorizes subscribers to view them.

use std::borrow::Cow;
use std::sync::Arc;

use libprocess::Time;
use mesos_api::v1::TaskState;
use mesos_api::v1::master::event::Type;
use mesos_api::v1::master::response::{get_agents, get_frameworks};
use mesos_api::v1::master::{Event, event};
use mesos_auth::{Action, Permissions};
use mesos_registry::AgentAdminState;

use crate::cluster::records::framework::Framework;
use crate::cluster::{ClusterChange, time_info};
use crate::snapshot::{limited_agent, sees_framework, with_visible_roles};
use crate::views::reads;

/// Returns the part of a change that a subscriber is authorized to view. `user` is the framework's user.
pub(crate) fn visible<'a>(
    permissions: &Permissions,
    change: &'a ClusterChange,
    user: Option<&str>,
) -> Option<Cow<'a, ClusterChange>> {
    let framework = |it: &Framework, change: fn(Arc<Framework>) -> ClusterChange| {
        sees_framework(it, permissions)
            .then(|| Cow::Owned(change(Arc::new(with_visible_roles(it, permissions)))))
    };
    match change {
        _ if !permissions.are_limited() => Some(Cow::Borrowed(change)),
        ClusterChange::AgentAdded(it) => {
            Some(Cow::Owned(ClusterChange::AgentAdded(Arc::new(limited_agent(it, permissions)))))
        }
        ClusterChange::AgentRemoved(_) | ClusterChange::AgentLost(_) => Some(Cow::Borrowed(change)),
        ClusterChange::FrameworkAdded(it) => framework(it, ClusterChange::FrameworkAdded),
        ClusterChange::FrameworkUpdated(it) => framework(it, ClusterChange::FrameworkUpdated),
        ClusterChange::FrameworkDisconnected(it) => framework(it, ClusterChange::FrameworkDisconnected),
        ClusterChange::FrameworkRemoved(it) => framework(it, ClusterChange::FrameworkRemoved),
        ClusterChange::TaskAdded(task) | ClusterChange::TaskUpdated { task, .. } => {
            let role = task.resources().allocation_role();
            let sees = permissions.allow_owned(Action::ViewFramework, user, role)
                && permissions.allow_owned(Action::ViewTask, task.brief().user.as_deref().or(user), role);
            sees.then_some(Cow::Borrowed(change))
        }
    }
}

pub(crate) fn of(kind: Type) -> Event {
    Event { r#type: Some(kind.into()), ..Event::default() }
}

/// The event for a change, if the API defines one.
pub(crate) fn event_of(change: &ClusterChange, admin_state: AgentAdminState) -> Option<Event> {
    Some(match change {
        ClusterChange::AgentLost(_) | ClusterChange::FrameworkDisconnected(_) => return None,
        ClusterChange::TaskAdded(task) => {
            Event { task_added: Some(event::TaskAdded { task: task.to_task() }), ..of(Type::TaskAdded) }
        }
        ClusterChange::TaskUpdated { task, status } => Event {
            task_updated: Some(event::TaskUpdated {
                framework_id: task.framework_id.clone(),
                status: (**status).clone(),
                state: TaskState::into(task.state()),
            }),
            ..of(Type::TaskUpdated)
        },
        ClusterChange::AgentAdded(agent) => {
            let agent = get_agents::Agent {
                drain_info: admin_state.drain,
                deactivated: Some(admin_state.deactivated),
                ..reads::agent(agent)
            };
            Event { agent_added: Some(event::AgentAdded { agent }), ..of(Type::AgentAdded) }
        }
        ClusterChange::AgentRemoved(agent) => Event {
            agent_removed: Some(event::AgentRemoved { agent_id: agent.id.clone() }),
            ..of(Type::AgentRemoved)
        },
        ClusterChange::FrameworkAdded(it) => Event {
            framework_added: Some(event::FrameworkAdded { framework: framework(it) }),
            ..of(Type::FrameworkAdded)
        },
        ClusterChange::FrameworkUpdated(it) => Event {
            framework_updated: Some(event::FrameworkUpdated { framework: framework(it) }),
            ..of(Type::FrameworkUpdated)
        },
        ClusterChange::FrameworkRemoved(it) => Event {
            framework_removed: Some(event::FrameworkRemoved { framework_info: (*it.info).clone() }),
            ..of(Type::FrameworkRemoved)
        },
    })
}

/// Converts a framework with all timestamps set. An unset timestamp is 0, as in the events of Apache Mesos.
fn framework(framework: &Framework) -> get_frameworks::Framework {
    let unregistered = time_info(framework.unregistered.unwrap_or(Time::EPOCH));
    get_frameworks::Framework { unregistered_time: Some(unregistered), ..reads::framework(framework) }
}
