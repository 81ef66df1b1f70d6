//! The v1 executor API, `POST /api/v1/executor`: executors subscribe, send status updates and send framework
//! messages.
//!
//! Only the processes in an executor's container can act as that executor.

use std::net::SocketAddr;
use std::time::Duration;

use libprocess::http::{Answer, Method, Principal, Request, Response, StatusCode};
use libprocess::{Context, Promise};
use mesos_api::ids::IdError;
use mesos_api::internal::{ExecutorToFrameworkMessage, StatusUpdate};
use mesos_api::v1::executor::{Call, Event, call, event};
use mesos_api::v1::task_status::Source;
use mesos_api::v1::{CheckStatusInfo, ContainerId, TaskState, TaskStatus, check_info};
use mesos_http::{EventStream, Media};

use crate::actor::Agent;
use crate::peer::{self, PeerSocket};
use crate::task_state;
use crate::workload::{Executor, ExecutorAddress, ExecutorCallError, ExecutorState, Subscription};

/// The interval between heartbeats on a stream.
const HEARTBEAT: Duration = Duration::from_mins(30);

/// Handles an executor call. Clients depend on the order of the checks.
pub(crate) fn call(agent: &mut Agent, request: Request, ctx: &mut Context<Agent>) -> Answer {
    let (call, media) = match check(agent, &request) {
        Ok(checked) => checked,
        Err(refusal) => return refusal.into(),
    };
    if call.r#type() == call::Type::Heartbeat {
        return Response::new(StatusCode::ACCEPTED).into();
    }
    let Some(peer) = request.peer else {
        // A simulated node has no connections.
        return answer(agent, call, media, ctx).unwrap_or_else(|refusal| refusal).into();
    };
    let (promise, answer) = Promise::new();
    authenticate_peer(agent, call, media, peer, promise, ctx);
    answer.into()
}

/// Decodes and validates a call. Returns it with the media type of the response.
fn check(agent: &Agent, request: &Request) -> Result<(Call, Media), Response> {
    if request.method != Method::POST {
        return Err(Response::method_not_allowed(&[Method::POST], &request.method));
    }
    let bad = |text: String| Response::text(StatusCode::BAD_REQUEST, text);
    let media = Media::of_body(request)?;
    let call: Call = media.decode(&request.body).map_err(|error| bad(error.to_string()))?;
    validate(&call).map_err(|error| bad(format!("Failed to validate executor::Call: {error}")))?;
    let media = match call.r#type() {
        call::Type::Subscribe => {
            let media = Media::accepted(request)?;
            let executor = caller(agent.workload.caller(&call.framework_id, &call.executor_id))?;
            check_token(request.principal.as_ref(), executor)?;
            media
        }
        call::Type::Update | call::Type::Message => {
            let executor = caller(agent.workload.subscribed_caller(&call.framework_id, &call.executor_id))?;
            check_token(request.principal.as_ref(), executor)?;
            media
        }
        call::Type::Heartbeat => media,
        call::Type::Unknown => {
            return Err(Response::text(StatusCode::NOT_IMPLEMENTED, "501 Not Implemented."));
        }
    };
    Ok((call, media))
}

/// Checks that the token's claims match the executor, if executor authentication is enabled.
fn check_token(client: Option<&Principal>, executor: &Executor) -> Result<(), Response> {
    let Some(client) = client else { return Ok(()) };
    let expected = [
        ("fid", executor.framework_id.as_str()),
        ("eid", executor.info.executor_id.as_str()),
        ("cid", executor.container_id.value.as_str()),
    ];
    let wrong =
        expected.iter().find(|(name, id)| client.claims.get(*name).is_none_or(|claimed| claimed != id));
    wrong.map_or(Ok(()), |(name, id)| {
        let why = format!("The token does not belong to this executor: its claim `{name}` is not '{id}'");
        Err(Response::text(StatusCode::FORBIDDEN, why))
    })
}

/// Verifies that the connection comes from the named executor's container, then handles the call.
fn authenticate_peer(
    agent: &mut Agent,
    call: Call,
    media: Media,
    peer: SocketAddr,
    promise: Promise<Response>,
    ctx: &mut Context<Agent>,
) {
    let executor = match caller(agent.workload.caller(&call.framework_id, &call.executor_id)) {
        Ok(executor) => executor,
        Err(refusal) => return promise.set(refusal),
    };
    if executor.state == ExecutorState::Terminated {
        // All processes in the container have exited, so the caller is some other process.
        return promise.set(refuse(&call, peer));
    }
    let (container_id, is_recovering) =
        (executor.container_id.clone(), executor.state == ExecutorState::Recovering);
    let Some(containerizer) = agent.containerizer() else { return };
    let known = agent.streams.callers.get(&container_id).filter(|(at, _)| *at == peer);
    let known = known.map(|(_, holder)| holder.clone());
    // The port that executors connect to.
    let to = ctx.address().port();
    // An executor may close the connection and exit right after sending its last update.
    let still = move |holder: &PeerSocket| holder.holds() || !peer::is_open(peer, to);
    let id = container_id.clone();
    let found = ctx.try_blocking(move || {
        if let Some(holder) = known.filter(still) {
            return Ok(holder);
        }
        let processes = containerizer.processes(&id);
        peer::find(&processes, peer, to).ok_or(match is_recovering && processes.is_empty() {
            true => StatusCode::SERVICE_UNAVAILABLE,
            false => StatusCode::FORBIDDEN,
        })
    });
    ctx.then(found, move |agent, found, ctx| {
        let Ok(found) = found else { return };
        let is_checkpointed = agent.workload.executor_of(&container_id).is_some_and(|it| it.checkpoint);
        let is_stored = is_checkpointed && found.is_ok() && call.r#type() == call::Type::Update;
        let response = match found {
            Ok(holder) => {
                if call.r#type() != call::Type::Subscribe {
                    agent.streams.callers.insert(container_id, (peer, holder));
                }
                answer(agent, call, media, ctx).unwrap_or_else(|refusal| refusal)
            }
            Err(StatusCode::SERVICE_UNAVAILABLE) => {
                let text = "The agent has restarted, and has not found the container of this executor yet";
                Response::text(StatusCode::SERVICE_UNAVAILABLE, text)
            }
            Err(_) => refuse(&call, peer),
        };
        match is_stored {
            // Respond only after the update is checkpointed. pymesos never resends an accepted update, so an
            // agent crash would lose it.
            true => agent.after_updates(move || promise.set(response), ctx),
            false => promise.set(response),
        }
    });
}

/// Builds the 403 response for a caller that is not the executor it claims to be.
fn refuse(call: &Call, peer: SocketAddr) -> Response {
    let text = format!(
        "Only processes in the container of executor {} may make this call; the connection from {peer} belongs to another process",
        call.executor_id
    );
    Response::text(StatusCode::FORBIDDEN, text)
}

fn answer(
    agent: &mut Agent,
    call: Call,
    media: Media,
    ctx: &mut Context<Agent>,
) -> Result<Response, Response> {
    match call.r#type() {
        call::Type::Subscribe => return Ok(subscribe(agent, call, media, ctx)),
        call::Type::Update => {
            let executor = caller(agent.workload.subscribed_caller(&call.framework_id, &call.executor_id))?;
            let address = ExecutorAddress::Stream { container_id: executor.container_id.clone() };
            if let Some(call::Update { status }) = call.update.clone() {
                let update = update_of(&call, status, ctx.wall_time().as_secs_f64());
                agent.handle_status_update(update, address, ctx);
            }
        }
        call::Type::Message => {
            let message = ExecutorToFrameworkMessage {
                slave_id: agent.workload.agent_id(),
                framework_id: call.framework_id,
                executor_id: call.executor_id,
                data: call.message.map(|message| message.data).unwrap_or_default(),
            };
            agent.forward_to_framework(message, ctx);
        }
        call::Type::Heartbeat | call::Type::Unknown => {}
    }
    Ok(Response::new(StatusCode::ACCEPTED))
}

fn caller(found: Result<&Executor, ExecutorCallError>) -> Result<&Executor, Response> {
    found.map_err(|refusal| {
        let status = match refusal {
            ExecutorCallError::UnknownFramework(_) | ExecutorCallError::UnknownExecutor(_) => {
                StatusCode::BAD_REQUEST
            }
            ExecutorCallError::NotSubscribed(_) => StatusCode::FORBIDDEN,
        };
        Response::text(status, refusal.to_string())
    })
}

/// Why an executor's call is malformed.
#[derive(Debug, thiserror::Error)]
enum InvalidCall {
    #[error("Expecting '{0}' to be present")]
    Missing(&'static str),
    #[error("Invalid 'uuid': expecting 16 bytes, got {0}")]
    UuidLength(usize),
    #[error("Received Call from executor with invalid source {}", .0.as_str_name())]
    Source(Source),
    #[error("Received TASK_STAGING from executor, which is not allowed")]
    Staging,
    #[error("The status's 'executor_id' does not match the call's")]
    ExecutorIdMismatch,
    #[error("Invalid 'task_id': {0}")]
    TaskId(#[source] IdError),
    #[error("Expecting 'check_status.type' to be COMMAND, HTTP or TCP")]
    CheckType,
    #[error("Expecting 'check_status.{0}' to be present")]
    MissingCheckResult(&'static str),
}

/// Performs the stateless validation of a call.
fn validate(call: &Call) -> Result<(), InvalidCall> {
    let Some(kind) = call.r#type else { return Err(InvalidCall::Missing("type")) };
    let missing = |name| Err(InvalidCall::Missing(name));
    match call::Type::try_from(kind) {
        Ok(call::Type::Subscribe) => match &call.subscribe {
            None => missing("subscribe"),
            Some(subscribe) => {
                let mut updates = subscribe.unacknowledged_updates.iter();
                updates.try_for_each(|update| validate_status(&update.status, call))
            }
        },
        Ok(call::Type::Update) => match &call.update {
            None => missing("update"),
            Some(update) => validate_status(&update.status, call),
        },
        Ok(call::Type::Message) if call.message.is_none() => missing("message"),
        _ => Ok(()),
    }
}

fn validate_status(status: &TaskStatus, call: &Call) -> Result<(), InvalidCall> {
    match &status.uuid {
        None => return Err(InvalidCall::Missing("uuid")),
        Some(uuid) if uuid.len() != 16 => {
            return Err(InvalidCall::UuidLength(uuid.len()));
        }
        Some(_) => {}
    }
    if status.source != Some(Source::Executor as i32) {
        let source = status.source.and_then(|source| Source::try_from(source).ok()).unwrap_or(Source::Master);
        return Err(InvalidCall::Source(source));
    }
    if task_state::of(status) == TaskState::TaskStaging {
        return Err(InvalidCall::Staging);
    }
    if status.executor_id.as_ref().is_some_and(|id| *id != call.executor_id) {
        return Err(InvalidCall::ExecutorIdMismatch);
    }
    if let Some(check) = &status.check_status {
        validate_check(check)?;
    }
    status.task_id.validate().map_err(InvalidCall::TaskId)
}

/// Checks that a check status has a type and the field for that type.
fn validate_check(check: &CheckStatusInfo) -> Result<(), InvalidCall> {
    let kind = check.r#type.and_then(|kind| check_info::Type::try_from(kind).ok());
    let (part, is_there) = match kind {
        Some(check_info::Type::Command) => ("command", check.command.is_some()),
        Some(check_info::Type::Http) => ("http", check.http.is_some()),
        Some(check_info::Type::Tcp) => ("tcp", check.tcp.is_some()),
        Some(check_info::Type::Unknown) | None => {
            return Err(InvalidCall::CheckType);
        }
    };
    if is_there { Ok(()) } else { Err(InvalidCall::MissingCheckResult(part)) }
}

fn update_of(call: &Call, status: TaskStatus, now: f64) -> StatusUpdate {
    StatusUpdate {
        framework_id: call.framework_id.clone(),
        executor_id: Some(call.executor_id.clone()),
        slave_id: None,
        timestamp: status.timestamp.unwrap_or(now),
        uuid: status.uuid.clone(),
        status,
        latest_state: None,
    }
}

fn subscribe(agent: &mut Agent, call: Call, media: Media, ctx: &mut Context<Agent>) -> Response {
    let now = ctx.wall_time().as_secs_f64();
    let (response, events) = EventStream::open(media);
    let subscribe = call.subscribe.clone().unwrap_or_default();
    let updates = subscribe
        .unacknowledged_updates
        .into_iter()
        .map(|update| update_of(&call, update.status, now))
        .collect();
    let container_id = match agent.workload.caller(&call.framework_id, &call.executor_id) {
        Ok(executor) => executor.container_id.clone(),
        Err(refusal) => return Response::text(StatusCode::BAD_REQUEST, refusal.to_string()),
    };
    // Open the stream first, because the workload writes to it.
    let number = agent.streams.open(&container_id, events);
    let subscribed = agent.act(ctx, |workload| {
        let (framework_id, executor_id) = (&call.framework_id, &call.executor_id);
        workload.subscribe(framework_id, executor_id, &subscribe.unacknowledged_tasks, updates)
    });
    match subscribed {
        Ok(Subscription::Accepted { .. }) => {
            watch(agent, &container_id, number, ctx);
            heartbeat_later(container_id, number, ctx);
        }
        Ok(Subscription::Shutdown) => {
            let shutdown = Event { r#type: Some(event::Type::Shutdown as i32), ..Default::default() };
            agent.streams.send(&container_id, &shutdown);
            agent.streams.close(&container_id);
        }
        Err(refusal) => {
            agent.streams.close(&container_id);
            return Response::text(StatusCode::BAD_REQUEST, refusal.to_string());
        }
    }
    response
}

/// Marks the stream as closed when the executor closes it.
fn watch(agent: &mut Agent, container_id: &ContainerId, number: u64, ctx: &mut Context<Agent>) {
    let Some(closed) = agent.streams.closed(container_id) else { return };
    let container_id = container_id.clone();
    ctx.then(closed, move |agent, _, _| {
        if agent.streams.is_current(&container_id, number) {
            agent.streams.close(&container_id);
            agent.workload.stream_closed(&container_id);
        }
    });
}

fn heartbeat_later(container_id: ContainerId, number: u64, ctx: &mut Context<Agent>) {
    ctx.delay(HEARTBEAT, move |agent, ctx| {
        if agent.streams.is_current(&container_id, number) {
            let heartbeat = Event { r#type: Some(event::Type::Heartbeat as i32), ..Default::default() };
            agent.stream_event(&container_id, &heartbeat);
            heartbeat_later(container_id, number, ctx);
        }
    });
}
