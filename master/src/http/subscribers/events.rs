//! The events of the operator API: which change makes which event, and who may see it.

use api::v1::TaskState;
use api::v1::master::Event;
use api::v1::master::event::{self, Type};
use api::v1::master::response::{get_agents, get_frameworks};
use auth::{Action, Rights};
use libprocess::Time;

use crate::cluster::frameworks::Framework;
use crate::cluster::{Change, time_info};
use crate::http::operator::reads;
use crate::registry::Orders;

/// Whether a subscriber may see a change. `user` is that of the framework.
pub(super) fn sees(rights: &Rights, change: &Change, user: Option<&str>) -> bool {
    let sees_framework = || rights.allow(Action::ViewFramework, user);
    match change {
        _ if !rights.are_limited() => true,
        Change::AgentAdded(_) | Change::AgentRemoved(_) | Change::AgentLost(_) => true,
        Change::FrameworkAdded(_)
        | Change::FrameworkUpdated(_)
        | Change::FrameworkDisconnected(_)
        | Change::FrameworkRemoved(_) => sees_framework(),
        Change::TaskAdded(task) | Change::TaskUpdated { task, .. } => {
            let own = task.to_task().user;
            sees_framework() && rights.allow(Action::ViewTask, own.as_deref().or(user))
        }
    }
}

pub(super) fn of(kind: Type) -> Event {
    Event { r#type: Some(kind.into()), ..Event::default() }
}

/// The event for a change of the tables.
pub(super) fn event_of(change: &Change, orders: Orders) -> Option<Event> {
    Some(match change {
        Change::AgentLost(_) | Change::FrameworkDisconnected(_) => return None,
        Change::TaskAdded(task) => {
            Event { task_added: Some(event::TaskAdded { task: task.to_task() }), ..of(Type::TaskAdded) }
        }
        Change::TaskUpdated { task, status } => Event {
            task_updated: Some(event::TaskUpdated {
                framework_id: task.framework_id.clone(),
                status: (**status).clone(),
                state: TaskState::into(task.state()),
            }),
            ..of(Type::TaskUpdated)
        },
        Change::AgentAdded(agent) => {
            let agent = get_agents::Agent {
                drain_info: orders.drain,
                deactivated: Some(orders.deactivated),
                ..reads::agent(agent)
            };
            Event { agent_added: Some(event::AgentAdded { agent }), ..of(Type::AgentAdded) }
        }
        Change::AgentRemoved(agent) => Event {
            agent_removed: Some(event::AgentRemoved { agent_id: agent.id.clone() }),
            ..of(Type::AgentRemoved)
        },
        Change::FrameworkAdded(it) => Event {
            framework_added: Some(event::FrameworkAdded { framework: framework(it) }),
            ..of(Type::FrameworkAdded)
        },
        Change::FrameworkUpdated(it) => Event {
            framework_updated: Some(event::FrameworkUpdated { framework: framework(it) }),
            ..of(Type::FrameworkUpdated)
        },
        Change::FrameworkRemoved(it) => Event {
            framework_removed: Some(event::FrameworkRemoved { framework_info: (*it.info).clone() }),
            ..of(Type::FrameworkRemoved)
        },
    })
}

/// A framework with all its times. One that is not set is 0, as in the events of Apache's masters.
fn framework(framework: &Framework) -> get_frameworks::Framework {
    let unregistered = time_info(framework.unregistered.unwrap_or(Time::EPOCH));
    get_frameworks::Framework { unregistered_time: Some(unregistered), ..reads::framework(framework) }
}
