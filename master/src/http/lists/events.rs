//! Recent cluster events. Events are recorded only while a client is watching.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::time::Duration;

use libprocess::Time;
use mesos_api::v1::{AgentId, FrameworkId, TaskId, TaskState};
use mesos_api::views;
use mesos_auth::{Action, Permissions};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::rows::state_name;
use super::value::{Row, columns, non_empty};
use crate::cluster::frameworks::Framework;
use crate::cluster::{Cluster, ClusterChange};

/// How long recording continues after the last request for events.
pub(crate) const RECORDED_FOR: Duration = Duration::from_secs(60);
const EVENTS_MAX: usize = 1000;

/// A ring buffer of recent events, oldest first.
#[derive(Debug, Clone, Default)]
pub(super) struct Events {
    last: VecDeque<Event>,
    n_recorded: usize,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Event {
    n: usize,
    at: f64,
    kind: &'static str,
    id: String,
    name: String,
    state: &'static str,
    framework: String,
    /// The task's role, or all of the framework's roles.
    roles: Vec<String>,
    agent: String,
    link: String,
    /// The users of the framework and the task, against which the event is authorized.
    framework_user: Option<String>,
    task_user: Option<String>,
}

impl Events {
    pub(super) fn push(&mut self, event: Event) {
        self.n_recorded += 1;
        self.last.push_back(Event { n: self.n_recorded, ..event });
        if self.last.len() > EVENTS_MAX {
            self.last.pop_front();
        }
    }

    /// Returns the events that `permissions` permits viewing.
    pub(super) fn limited_to(&self, permissions: &Permissions) -> Events {
        let seen = |event: &&Event| {
            let sees_framework = || permissions.allow(Action::ViewFramework, event.framework_user.as_deref());
            match event.kind {
                "agent" => true,
                "framework" => sees_framework(),
                _ => sees_framework() && permissions.allow(Action::ViewTask, event.task_user.as_deref()),
            }
        };
        Events { last: self.last.iter().filter(seen).cloned().collect(), ..*self }
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &Event> {
        self.last.iter()
    }
}

impl Event {
    pub(crate) fn of(change: &ClusterChange, cluster: &Cluster, now: Time) -> Event {
        let event = |kind, id: &str, name: &str, state| Event {
            n: 0,
            at: now.as_secs_f64(),
            kind,
            id: id.to_owned(),
            name: if name.is_empty() { id.to_owned() } else { name.to_owned() },
            state,
            framework: String::new(),
            roles: Vec::new(),
            agent: String::new(),
            link: format!("#/{kind}s/{}", percent_encode(id)),
            framework_user: cluster.user_of(change),
            task_user: None,
        };
        let framework = |it: &Framework, state| Event {
            roles: it.roles(),
            ..event("framework", it.id.as_str(), &it.info.name, state)
        };
        let task = |framework_id: &FrameworkId, id: &TaskId, state: TaskState| {
            let framework = cluster.frameworks.get(framework_id);
            let record = framework.and_then(|framework| framework.tasks.get(id));
            let host = |id: &AgentId| cluster.agents.get(id).map(|agent| agent.info.hostname.clone());
            Event {
                framework: framework.map(|it| it.info.name.clone()).unwrap_or_default(),
                roles: record
                    .and_then(|task| task.resources().allocation_role())
                    .map(str::to_owned)
                    .into_iter()
                    .collect(),
                agent: record.and_then(|task| host(&task.agent_id)).unwrap_or_default(),
                link: format!(
                    "#/tasks/{}/{}",
                    percent_encode(framework_id.as_str()),
                    percent_encode(id.as_str())
                ),
                task_user: (record.and_then(|task| task.brief().user.as_deref()).map(str::to_owned))
                    .or_else(|| cluster.user_of(change)),
                ..event("task", id.as_str(), record.map_or("", |task| &task.brief().name), state_name(state))
            }
        };
        match change {
            ClusterChange::TaskAdded(it) => task(&it.framework_id, &it.task_id, it.state()),
            // The task may already be in a later state, which gets its own event.
            ClusterChange::TaskUpdated { task: it, status } => {
                task(&it.framework_id, &it.task_id, status.state())
            }
            ClusterChange::AgentAdded(agent) => {
                event("agent", agent.id.as_str(), &agent.info.hostname, "active")
            }
            ClusterChange::AgentRemoved(agent) | ClusterChange::AgentLost(agent) => {
                let state =
                    if cluster.agents.unreachable.contains_key(&agent.id) { "unreachable" } else { "gone" };
                event("agent", agent.id.as_str(), &agent.info.hostname, state)
            }
            ClusterChange::FrameworkAdded(it) => framework(it, "connected"),
            ClusterChange::FrameworkUpdated(it) | ClusterChange::FrameworkDisconnected(it) => {
                framework(it, if it.is_connected() { "connected" } else { "disconnected" })
            }
            ClusterChange::FrameworkRemoved(it) => framework(it, "ended"),
        }
    }
}

/// Percent-encodes an ID as a URL path segment (RFC 3986). Task IDs are chosen by frameworks and may contain
/// reserved characters.
fn percent_encode(id: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b':');
    utf8_percent_encode(id, ESCAPED).to_string()
}

impl<'a> Row<'a> for &'a Event {
    const ID: &'static str = "n";
    const ORDER: &'static str = "-n";
    const WORDS: &'static [&'static str] = &["id", "name", "framework", "agent"];
    const FACETS: &'static [&'static str] = &["kind", "state"];
    const STATE_NAMES: &'static [&'static str] = &[
        "active",
        "gone",
        "connected",
        "disconnected",
        "ended",
        "staging",
        "starting",
        "running",
        "killing",
        "finished",
        "failed",
        "killed",
        "error",
        "lost",
        "dropped",
        "unreachable",
        "unknown",
    ];

    columns!(row => views::EventRow<'a> {
        n: Count = row.n;
        at: Time = row.at;
        kind: Text = Cow::from(row.kind);
        id: Text = Cow::from(&*row.id);
        name: Text = Cow::from(&*row.name);
        state: Text = Cow::from(row.state);
        framework: Text = non_empty(&row.framework);
        role: Texts = (!row.roles.is_empty()).then(|| row.roles.iter().map(Cow::from).collect::<Vec<_>>());
        agent: Text = non_empty(&row.agent);
        link: Text = Cow::from(&*row.link);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_percent_encoded() {
        assert_eq!(percent_encode("web.1f-77:a"), "web.1f-77:a");
        assert_eq!(percent_encode("50%/é ?"), "50%25%2F%C3%A9%20%3F");
    }
}
