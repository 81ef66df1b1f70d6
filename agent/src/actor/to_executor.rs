//! Converts executor events to libprocess messages, or to events of the HTTP API.

use libprocess::{Context, Process, Upid};
use mesos_api::internal::{
    ExecutorRegisteredMessage, FrameworkToExecutorMessage, KillTaskMessage, RunTaskGroupMessage,
    RunTaskMessage, ShutdownExecutorMessage, StatusUpdateAcknowledgementMessage,
};
use mesos_api::v1::executor::{Event, event};
use mesos_api::v1::{AgentId, TaskGroupInfo};

use crate::workload::{ExecutorEvent, ExecutorNotification};

/// Converts an event for an executor that uses HTTP.
pub(super) fn event_of(event: ExecutorEvent) -> Event {
    let of = |kind: event::Type| Event { r#type: Some(kind as i32), ..Default::default() };
    match event {
        ExecutorEvent::Registered { framework, executor, agent, container_id } => Event {
            subscribed: Some(event::Subscribed {
                executor_info: *executor,
                framework_info: *framework,
                agent_info: *agent,
                container_id: Some(container_id),
            }),
            ..of(event::Type::Subscribed)
        },
        ExecutorEvent::Launch { task, .. } => {
            Event { launch: Some(event::Launch { task: *task }), ..of(event::Type::Launch) }
        }
        ExecutorEvent::LaunchGroup { tasks, .. } => Event {
            launch_group: Some(event::LaunchGroup { task_group: TaskGroupInfo { tasks } }),
            ..of(event::Type::LaunchGroup)
        },
        ExecutorEvent::Kill { task_id, kill_policy } => {
            Event { kill: Some(event::Kill { task_id, kill_policy }), ..of(event::Type::Kill) }
        }
        ExecutorEvent::Acknowledged { task_id, uuid } => {
            let acknowledged = Some(event::Acknowledged { task_id, uuid });
            Event { acknowledged, ..of(event::Type::Acknowledged) }
        }
        ExecutorEvent::Message { data } => {
            Event { message: Some(event::Message { data }), ..of(event::Type::Message) }
        }
        ExecutorEvent::Shutdown => of(event::Type::Shutdown),
    }
}

/// Sends the event to a driver-based executor.
pub(super) fn send<P: Process>(
    to: &Upid,
    agent_id: AgentId,
    ExecutorNotification { framework_id, executor_id, event, .. }: ExecutorNotification,
    ctx: &mut Context<P>,
) {
    match event {
        ExecutorEvent::Registered { framework, executor, agent, .. } => ctx.send(
            to,
            ExecutorRegisteredMessage {
                executor_info: *executor,
                framework_id,
                framework_info: *framework,
                slave_id: agent_id,
                slave_info: *agent,
            },
        ),
        ExecutorEvent::Launch { framework, framework_pid, task } => ctx.send(
            to,
            RunTaskMessage {
                framework_id: Some(framework_id),
                framework: *framework,
                task: *task,
                pid: Some(framework_pid.unwrap_or_default()),
                ..Default::default()
            },
        ),
        ExecutorEvent::LaunchGroup { framework, executor, tasks } => ctx.send(
            to,
            RunTaskGroupMessage {
                framework: *framework,
                executor: *executor,
                task_group: TaskGroupInfo { tasks },
                ..Default::default()
            },
        ),
        ExecutorEvent::Kill { task_id, kill_policy } => {
            ctx.send(to, KillTaskMessage { framework_id, task_id, kill_policy });
        }
        ExecutorEvent::Acknowledged { task_id, uuid } => {
            ctx.send(
                to,
                StatusUpdateAcknowledgementMessage { slave_id: agent_id, framework_id, task_id, uuid },
            );
        }
        ExecutorEvent::Message { data } => {
            ctx.send(to, FrameworkToExecutorMessage { slave_id: agent_id, framework_id, executor_id, data });
        }
        ExecutorEvent::Shutdown => ctx.send(
            to,
            ShutdownExecutorMessage { executor_id: Some(executor_id), framework_id: Some(framework_id) },
        ),
    }
}
