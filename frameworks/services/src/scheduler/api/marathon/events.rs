//! The event stream, and the events of the core in Marathon's format.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use libprocess::http::BodyWriter;
use mesos_api::v1::{AgentId, ExecutorId, TaskState};
use mesos_auth::Permissions;
use serde_json::{Value, json};

use super::definition::HealthCheck;
use super::render::addresses;
use crate::access::Audience;
use crate::core::{Event, EventKind, Instance, InstanceEvent, Timestamp};
use crate::spec::PathId;

/// The subscribers of `/v2/events`.
#[derive(Default)]
pub(crate) struct EventStream {
    listeners: Vec<Listener>,
}

/// A subscriber to the event stream.
struct Listener {
    /// The event types to send. Empty means all.
    kinds: Vec<String>,
    writer: BodyWriter,
    address: String,
    permissions: Permissions,
}

impl Listener {
    fn wants(&self, kind: &str, audience: &Audience) -> bool {
        (self.kinds.is_empty() || self.kinds.iter().any(|it| it == kind))
            && audience.includes(&self.permissions)
    }
}

impl EventStream {
    /// Publishes an event to its audience. A subscriber that falls behind is disconnected when its
    /// stream's buffer fills.
    pub(crate) fn publish(&mut self, event: &Value, audience: &Audience) {
        if self.listeners.is_empty() {
            return;
        }
        let kind = event["eventType"].as_str().unwrap_or_default();
        let text = format!("event: {kind}\r\ndata: {event}\r\n\r\n");
        let mut left = Vec::new();
        self.listeners.retain(|listener| {
            let wants = listener.wants(kind, audience);
            let is_connected =
                !listener.writer.is_closed() && (!wants || listener.writer.write(text.clone()).is_ok());
            if !is_connected {
                left.push(listener.address.clone());
            }
            is_connected
        });
        for address in left {
            self.publish(&json!({
                "eventType": "event_stream_detached", "remoteAddress": address, "timestamp": event["timestamp"],
            }), &Audience::Unrestricted);
        }
    }

    /// Adds a subscriber. The initial `event_stream_attached` event confirms the subscription.
    pub(super) fn listen(
        &mut self,
        kinds: Vec<String>,
        writer: BodyWriter,
        address: String,
        permissions: Permissions,
        now: Timestamp,
    ) {
        let first = json!({"eventType": "event_stream_attached", "remoteAddress": address, "timestamp": now});
        let _ = writer.write(format!("event: event_stream_attached\r\ndata: {first}\r\n\r\n"));
        self.publish(&first, &Audience::Unrestricted);
        self.listeners.push(Listener { kinds, writer, address, permissions });
    }

    /// Publishes an event of the core.
    pub(crate) fn report(&mut self, event: &Event, audience: &Audience) {
        if self.listeners.is_empty() {
            return;
        }
        let (kinds, mut fields) = render(event);
        fields["timestamp"] = json!(event.at);
        for kind in kinds {
            fields["eventType"] = json!(kind);
            self.publish(&fields, audience);
        }
    }

    pub(crate) fn framework_message(
        &mut self,
        executor: &ExecutorId,
        agent: &AgentId,
        data: &[u8],
        now: Timestamp,
    ) {
        let event = json!({
            "eventType": "framework_message_event", "slaveId": agent.to_string(), "executorId": executor.to_string(),
            "message": STANDARD.encode(data), "timestamp": now,
        });
        self.publish(&event, &Audience::Unrestricted);
    }
}

/// Returns the types of the events that Marathon sends in this case, and their fields.
fn render(Event { service: id, kind, .. }: &Event) -> (&'static [&'static str], Value) {
    let about = |check| json!({"appId": id, "healthCheck": HealthCheck::from(check)});
    match kind {
        EventKind::Instance(instance, event) => of_instance(id, instance, event),
        EventKind::CheckAdded(check) => (&["add_health_check_event"], about(check)),
        EventKind::CheckRemoved(check) => (&["remove_health_check_event"], about(check)),
        EventKind::Removed => (&["app_terminated_event"], json!({"appId": id})),
        EventKind::OrphanTerminated { instance_id, state } => {
            let app =
                format!("/{}", instance_id.split(".instance-").next().unwrap_or_default().replace('_', "/"));
            let fields = json!({"instanceId": instance_id, "runSpecId": app, "condition": condition(*state)});
            (&["unknown_instance_terminated_event"], fields)
        }
    }
}

fn of_instance(id: &PathId, instance: &Instance, event: &InstanceEvent) -> (&'static [&'static str], Value) {
    let Instance { agent_id, host, version, task, .. } = instance;
    let state = instance.condition().state;
    let with = |name: &str, value: Value| {
        json!({
            "appId": id, "taskId": instance.task_id(), "instanceId": instance.id, "version": version, "host": host,
            "slaveId": agent_id, name: value,
        })
    };
    match event {
        InstanceEvent::TaskChanged => {
            let task = task.as_ref();
            let fields = json!({
                "slaveId": agent_id, "taskId": instance.task_id(), "taskStatus": state.as_str_name(), "appId": id,
                "message": task.map(|it| &it.message), "host": host, "ports": task.map(|it| &it.ports), "version": version,
                "ipAddresses": task.map(|it| addresses(&it.addresses)),
            });
            (&["status_update_event"], fields)
        }
        InstanceEvent::ConditionChanged => {
            let name =
                if instance.condition().is_replaced { "UnreachableInactive" } else { condition(state) };
            let fields = json!({
                "instanceId": instance.id, "condition": name, "runSpecId": id, "agentId": agent_id, "host": host,
                "runSpecVersion": version,
            });
            (&["instance_changed_event"], fields)
        }
        InstanceEvent::HealthChanged => {
            let fields = json!({"instanceId": instance.id, "runSpecId": id, "runSpecVersion": version, "healthy": instance.is_healthy()});
            (&["instance_health_changed_event"], fields)
        }
        InstanceEvent::CheckChanged { has_passed } => {
            (&["health_status_changed_event"], with("alive", json!(has_passed)))
        }
        InstanceEvent::CheckFailed(check) => {
            (&["failed_health_check_event"], with("healthCheck", json!(HealthCheck::from(check))))
        }
        InstanceEvent::Killed => (
            &["unhealthy_task_kill_event", "unhealthy_instance_kill_event"],
            with("reason", json!("it failed its health check too often")),
        ),
    }
}

fn condition(state: TaskState) -> &'static str {
    match state {
        TaskState::TaskStaging => "Staging",
        TaskState::TaskStarting => "Starting",
        TaskState::TaskRunning => "Running",
        TaskState::TaskKilling => "Killing",
        TaskState::TaskFinished => "Finished",
        TaskState::TaskFailed => "Failed",
        TaskState::TaskKilled => "Killed",
        TaskState::TaskError => "Error",
        TaskState::TaskDropped => "Dropped",
        TaskState::TaskUnreachable => "Unreachable",
        TaskState::TaskGone | TaskState::TaskGoneByOperator => "Gone",
        TaskState::TaskLost | TaskState::TaskUnknown => "Unknown",
    }
}
