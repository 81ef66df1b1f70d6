//! The event history: the latest state changes since this master's election, in memory.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

use libprocess::Time;
use mesos_api::v1::TaskState;
use mesos_api::views::{self, OTHER_EVENTS_MAX, TASK_EVENTS_MAX};
use mesos_auth::directory::Directory;
use mesos_auth::{Action, Permissions};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::rows::state_name;
use super::value::{Row, columns, non_empty};
use crate::owner::{is_forged, service_of};
use crate::{Change, ClusterChange, Framework, TaskRecord};

/// Two ring buffers, so that a burst of short tasks does not evict the loss of an agent. The events are shared,
/// because the buffers are copied whenever an event arrives while a view is rendered.
#[derive(Debug, Clone, Default)]
pub(super) struct Events {
    tasks: VecDeque<Arc<Event>>,
    others: VecDeque<Arc<Event>>,
    n_recorded: usize,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Event {
    n: usize,
    at: f64,
    kind: &'static str,
    id: String,
    name: String,
    state: &'static str,
    reason: String,
    framework: String,
    framework_id: String,
    /// The task's role, or all of the framework's roles.
    roles: Vec<String>,
    agent: String,
    /// The users of the framework and the task, against which the event is authorized.
    framework_user: Option<String>,
    task_user: Option<String>,
    /// See [`is_forged`].
    is_forged: bool,
}

impl Events {
    /// Starts a history with the election of the master on `host`.
    pub(super) fn new(host: &str, now: Time) -> Events {
        let mut events = Events::default();
        let reason = "the event history begins here".to_owned();
        events.push(Event { reason, ..Event::new("master", host, host, "elected", now) });
        events
    }

    pub(super) fn push(&mut self, event: Event) {
        self.n_recorded += 1;
        let (buffer, max) = match event.kind {
            "task" => (&mut self.tasks, TASK_EVENTS_MAX),
            _ => (&mut self.others, OTHER_EVENTS_MAX),
        };
        if buffer.len() == max {
            buffer.pop_front();
        }
        buffer.push_back(Arc::new(Event { n: self.n_recorded, ..event }));
    }

    /// Returns the events that `permissions` permits viewing.
    pub(super) fn limited_to(&self, permissions: &Permissions) -> Events {
        let seen = |event: &Arc<Event>| {
            let sees = |role: Option<&str>| {
                permissions.allow_owned(Action::ViewFramework, event.framework_user.as_deref(), role)
                    && (event.kind == "framework"
                        || permissions.allow_owned(Action::ViewTask, event.task_user.as_deref(), role))
            };
            if matches!(event.kind, "agent" | "master") || sees(None) {
                return Some(event.clone());
            }
            let roles: Vec<_> = event.roles.iter().filter(|role| sees(Some(role))).cloned().collect();
            match roles.len() {
                0 => None,
                n if n == event.roles.len() => Some(event.clone()),
                _ => Some(Arc::new(Event { roles, ..Event::clone(event) })),
            }
        };
        Events {
            tasks: self.tasks.iter().filter_map(seen).collect(),
            others: self.others.iter().filter_map(seen).collect(),
            ..*self
        }
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &Event> {
        self.tasks.iter().chain(&self.others).map(|event| &**event)
    }
}

impl Event {
    fn new(kind: &'static str, id: &str, name: &str, state: &'static str, now: Time) -> Event {
        let name = if name.is_empty() { id } else { name }.to_owned();
        Event { at: now.as_secs_f64(), kind, id: id.to_owned(), name, state, ..Event::default() }
    }

    /// Returns the related page of the web UI.
    fn link(&self) -> String {
        match self.kind {
            "master" => "#/masters".to_owned(),
            "task" => format!("#/tasks/{}/{}", percent_encode(&self.framework_id), percent_encode(&self.id)),
            kind => format!("#/{kind}s/{}", percent_encode(&self.id)),
        }
    }

    pub(super) fn of(change: &Change, directory: Option<&Directory>) -> Event {
        let event = |kind, id: &str, name: &str, state| Event::new(kind, id, name, state, change.time);
        let framework = |it: &Framework, state| Event {
            roles: it.roles(),
            framework_user: Some(it.info.user.clone()),
            ..event("framework", it.id.as_str(), &it.info.name, state)
        };
        let task = |task: &TaskRecord, state: TaskState| {
            let (brief, framework) = (task.brief(), change.framework.as_deref());
            let framework_user = framework.map(|it| it.user.clone());
            let reason = match state {
                _ if state != task.state() => "",
                TaskState::TaskRunning if brief.healthy == Some(false) => "unhealthy",
                _ => &*brief.reason,
            };
            Event {
                reason: reason.to_owned(),
                is_forged: is_forged(task, framework.map_or("", |it| it.principal()), directory),
                framework: framework.map(|it| it.name.clone()).unwrap_or_default(),
                framework_id: task.framework_id.to_string(),
                roles: task.resources().allocation_role().map(str::to_owned).into_iter().collect(),
                agent: change.agent.as_ref().map(|it| it.hostname.clone()).unwrap_or_default(),
                task_user: brief.user.as_deref().map(str::to_owned).or_else(|| framework_user.clone()),
                framework_user,
                ..event("task", task.task_id.as_str(), &brief.name, state_name(state))
            }
        };
        match &change.what {
            ClusterChange::TaskAdded(it) => task(it, it.state()),
            // The task may already be in a later state, which gets its own event.
            ClusterChange::TaskUpdated { task: it, status } => task(it, status.state()),
            ClusterChange::AgentAdded(agent) => {
                event("agent", agent.id.as_str(), &agent.info.hostname, "active")
            }
            ClusterChange::AgentRemoved(agent) | ClusterChange::AgentLost(agent) => {
                let state = if change.is_unreachable { "unreachable" } else { "gone" };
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
        "elected",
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
        reason: Text = non_empty(&row.reason);
        service: Text = service_of(&row.id).filter(|_| !row.is_forged).map(Cow::from);
        framework: Text = non_empty(&row.framework);
        role: Texts = (!row.roles.is_empty()).then(|| row.roles.iter().map(Cow::from).collect::<Vec<_>>());
        agent: Text = non_empty(&row.agent);
        link: Text = Cow::from(row.link());
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_events_evict_only_older_task_events() {
        let mut events = Events::new("m1", Time::EPOCH);
        for _ in 0..TASK_EVENTS_MAX + 5 {
            events.push(Event::new("task", "t", "", "running", Time::EPOCH));
        }
        let oldest = |kind: &str| events.rows().find(|it| it.kind == kind).map(|it| it.n);
        assert_eq!((oldest("master"), oldest("task")), (Some(1), Some(7)));
        assert_eq!(events.rows().count(), TASK_EVENTS_MAX + 1);
    }

    #[test]
    fn ids_are_percent_encoded() {
        assert_eq!(percent_encode("web.1f-77:a"), "web.1f-77:a");
        assert_eq!(percent_encode("50%/é ?"), "50%25%2F%C3%A9%20%3F");
    }
}
