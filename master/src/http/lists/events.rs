//! What happens in the cluster, for those who watch. Nothing is recorded while nobody does.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::time::Duration;

use api::v1::{AgentId, FrameworkId, TaskId, TaskState};
use auth::{Action, Rights};
use libprocess::Time;

use super::rows::state_name;
use super::value::{Row, Value};
use crate::cluster::frameworks::Framework;
use crate::cluster::{Change, Cluster};

/// How long events are recorded after somebody asked for them.
pub(crate) const RECORDED_FOR: Duration = Duration::from_secs(60);
const EVENTS_MAX: usize = 1000;

/// The last events, the oldest first.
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
    /// That of a task, or all of a framework.
    roles: Vec<String>,
    agent: String,
    link: String,
    /// The users of its framework and its task. A client that may not see them does not see the event.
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

    /// Those that a reader may see.
    pub(super) fn limited_to(&self, rights: &Rights) -> Events {
        let seen = |event: &&Event| {
            let sees_framework = || rights.allow(Action::ViewFramework, event.framework_user.as_deref());
            match event.kind {
                "agent" => true,
                "framework" => sees_framework(),
                _ => sees_framework() && rights.allow(Action::ViewTask, event.task_user.as_deref()),
            }
        };
        Events { last: self.last.iter().filter(seen).cloned().collect(), ..*self }
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &Event> {
        self.last.iter()
    }
}

impl Event {
    pub(crate) fn of(change: &Change, cluster: &Cluster, now: Time) -> Event {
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
            link: format!("#/{kind}s/{}", encoded(id)),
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
                link: format!("#/tasks/{}/{}", encoded(framework_id.as_str()), encoded(id.as_str())),
                task_user: (record.and_then(|task| task.brief().user.as_deref()).map(str::to_owned))
                    .or_else(|| cluster.user_of(change)),
                ..event("task", id.as_str(), record.map_or("", |task| &task.brief().name), state_name(state))
            }
        };
        match change {
            Change::TaskAdded(it) => task(&it.framework_id, &it.task_id, it.state()),
            // The agent may know of a later state already, which gets an event of its own.
            Change::TaskUpdated { task: it, status } => task(&it.framework_id, &it.task_id, status.state()),
            Change::AgentAdded(agent) => event("agent", agent.id.as_str(), &agent.info.hostname, "active"),
            Change::AgentRemoved(agent) | Change::AgentLost(agent) => {
                let state =
                    if cluster.agents.unreachable.contains_key(&agent.id) { "unreachable" } else { "gone" };
                event("agent", agent.id.as_str(), &agent.info.hostname, state)
            }
            Change::FrameworkAdded(it) => framework(it, "connected"),
            Change::FrameworkUpdated(it) | Change::FrameworkDisconnected(it) => {
                framework(it, if it.is_connected() { "connected" } else { "disconnected" })
            }
            Change::FrameworkRemoved(it) => framework(it, "ended"),
        }
    }
}

/// Percent-encodes an id for a part of an address. Frameworks choose the ids of their tasks.
fn encoded(id: &str) -> String {
    let mut out = String::with_capacity(id.len());
    for byte in id.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' | b':' => {
                out.push(char::from(byte));
            }
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

impl<'a> Row<'a> for &'a Event {
    const COLUMNS: &'static [&'static str] =
        &["n", "at", "kind", "id", "name", "state", "framework", "role", "agent", "link"];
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

    fn value(&self, column: &str) -> Value<'a> {
        let it: &'a Event = self;
        match column {
            "n" => Value::Count(it.n),
            "at" => Value::Time(it.at),
            "kind" => Value::text(it.kind),
            "id" => Value::text(&*it.id),
            "name" => Value::text(&*it.name),
            "state" => Value::text(it.state),
            "framework" => Value::filled(&it.framework),
            "role" if it.roles.is_empty() => Value::Absent,
            "role" => Value::Texts(it.roles.iter().map(|role| Cow::Borrowed(role.as_str())).collect()),
            "agent" => Value::filled(&it.agent),
            "link" => Value::text(&*it.link),
            _ => Value::Absent,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_encoded_for_addresses() {
        assert_eq!(encoded("web.1f-77:a"), "web.1f-77:a");
        assert_eq!(encoded("50%/é ?"), "50%25%2F%C3%A9%20%3F");
    }
}
