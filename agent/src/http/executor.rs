//! `POST /api/v1/executor`: executors subscribe, report, and send messages.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use api::internal::{ExecutorToFrameworkMessage, StatusUpdate};
use api::v1::executor::{Call, Event, call, event};
use api::v1::task_status::Source;
use api::v1::{CheckStatusInfo, ContainerId, TaskState, TaskStatus, check_info};
use libprocess::http::{Answer, Method, Principal, Request, Response, StatusCode};
use libprocess::{Context, Promise};
use web::{EventStream, Media};

use super::peer::{self, Holder};
use crate::actor::Agent;
use crate::workload::{Executor, ExecutorAddress, ExecutorState, Refusal, Subscription, task_state};

/// The interval between heartbeats on a stream.
const HEARTBEAT: Duration = Duration::from_secs(30 * 60);

/// An executor's open stream.
struct Stream {
    events: EventStream,
    /// Distinguishes this stream from earlier ones of the same container.
    number: u64,
}

/// The streams of all executors, by container.
#[derive(Default)]
pub(crate) struct EventStreams {
    open: BTreeMap<ContainerId, Stream>,
    opened: u64,
    /// The connection of each container's last call, and the process that holds its other end.
    callers: BTreeMap<ContainerId, (SocketAddr, Holder)>,
}

impl EventStreams {
    /// Replaces a container's stream. The old stream ends when it is dropped.
    fn open(&mut self, container_id: &ContainerId, events: EventStream) -> u64 {
        self.opened += 1;
        self.open.insert(container_id.clone(), Stream { events, number: self.opened });
        self.opened
    }

    /// Writes an event. If the executor does not read, its stream is closed, and it may subscribe again.
    ///
    /// Returns whether the stream is still open.
    pub(crate) fn send(&mut self, container_id: &ContainerId, event: &Event) -> bool {
        let Some(stream) = self.open.get(container_id) else { return false };
        let written = stream.events.write(event);
        if let Err(error) = &written {
            tracing::warn!(%container_id, %error, "closing an executor's stream");
            self.open.remove(container_id);
        }
        written.is_ok()
    }

    /// Ends a container's stream.
    pub(crate) fn close(&mut self, container_id: &ContainerId) {
        self.open.remove(container_id);
        self.callers.remove(container_id);
    }

    fn is_current(&self, container_id: &ContainerId, number: u64) -> bool {
        self.open.get(container_id).is_some_and(|stream| stream.number == number)
    }
}

/// Answers a call. Clients depend on the order of the checks.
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
    identify(agent, call, media, peer, promise, ctx);
    answer.into()
}

/// Checks a call. Returns it with the media type of the answer.
fn check(agent: &Agent, request: &Request) -> Result<(Call, Media), Response> {
    if request.method != Method::POST {
        return Err(Response::method_not_allowed(&[Method::POST], &request.method));
    }
    let bad = |text: String| Response::text(StatusCode::BAD_REQUEST, text);
    let media = Media::of_body(request)?;
    let call: Call = media.decode(&request.body).map_err(bad)?;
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

/// The token must be that of the executor, if executors need one.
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
        let why = format!("The token is not that of this executor: its claim `{name}` is not '{id}'");
        Err(Response::text(StatusCode::FORBIDDEN, why))
    })
}

/// Makes sure that the call comes from the executor that it names, then answers it.
fn identify(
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
        // All processes of its container have ended, so another one makes this call.
        return promise.set(refuse(&call, peer));
    }
    let (container_id, is_recovering) =
        (executor.container_id.clone(), executor.state == ExecutorState::Recovering);
    let Some(containerizer) = agent.containerizer() else { return };
    let known = agent.streams.callers.get(&container_id).filter(|(at, _)| *at == peer);
    let known = known.map(|(_, holder)| holder.clone());
    // The port that executors connect to.
    let to = ctx.address().port();
    // An executor may close the connection and end as soon as it has sent its last update.
    let still = move |holder: &Holder| holder.holds() || !peer::is_open(peer, to);
    let id = container_id.clone();
    let found = ctx.blocking(move || {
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
            // pymesos never repeats an update that was accepted, so it would be lost with the agent.
            true => agent.after_updates(move || promise.set(response), ctx),
            false => promise.set(response),
        }
    });
}

/// The answer to a process that is not the executor it claims to be.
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
                let update = update_of(&call, status, ctx.now().as_secs_f64());
                agent.take_update(update, address, ctx);
            }
        }
        call::Type::Message => {
            let message = ExecutorToFrameworkMessage {
                slave_id: agent.workload.agent_id(),
                framework_id: call.framework_id,
                executor_id: call.executor_id,
                data: call.message.map(|message| message.data).unwrap_or_default(),
            };
            agent.pass_to_framework(message, ctx);
        }
        call::Type::Heartbeat | call::Type::Unknown => {}
    }
    Ok(Response::new(StatusCode::ACCEPTED))
}

fn caller(found: Result<&Executor, Refusal>) -> Result<&Executor, Response> {
    found.map_err(|refusal| {
        let status = match refusal {
            Refusal::UnknownFramework(_) | Refusal::UnknownExecutor(_) => StatusCode::BAD_REQUEST,
            Refusal::NotSubscribed(_) => StatusCode::FORBIDDEN,
        };
        Response::text(status, refusal.to_string())
    })
}

/// Checks a call by itself, without the agent's state.
fn validate(call: &Call) -> Result<(), String> {
    let Some(kind) = call.r#type else { return Err("Expecting 'type' to be present".to_owned()) };
    let missing = |name: &str| Err(format!("Expecting '{name}' to be present"));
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

fn validate_status(status: &TaskStatus, call: &Call) -> Result<(), String> {
    match &status.uuid {
        None => return Err("Expecting 'uuid' to be present".to_owned()),
        Some(uuid) if uuid.len() != 16 => {
            return Err(format!("Invalid 'uuid': expecting 16 bytes, got {}", uuid.len()));
        }
        Some(_) => {}
    }
    if status.source != Some(Source::Executor as i32) {
        let source = status.source.and_then(|source| Source::try_from(source).ok()).unwrap_or(Source::Master);
        return Err(format!("Received Call from executor with invalid source {}", source.as_str_name()));
    }
    if task_state::of(status) == TaskState::TaskStaging {
        return Err("Received TASK_STAGING from executor, which is not allowed".to_owned());
    }
    if status.executor_id.as_ref().is_some_and(|id| *id != call.executor_id) {
        return Err("The status's 'executor_id' is not that of the call".to_owned());
    }
    if let Some(check) = &status.check_status {
        validate_check(check)?;
    }
    status.task_id.validate().map_err(|error| format!("Invalid 'task_id': {error}"))
}

/// The status of a check must have a type, and the part for that type.
fn validate_check(check: &CheckStatusInfo) -> Result<(), String> {
    let kind = check.r#type.and_then(|kind| check_info::Type::try_from(kind).ok());
    let (part, is_there) = match kind {
        Some(check_info::Type::Command) => ("command", check.command.is_some()),
        Some(check_info::Type::Http) => ("http", check.http.is_some()),
        Some(check_info::Type::Tcp) => ("tcp", check.tcp.is_some()),
        Some(check_info::Type::Unknown) | None => {
            return Err("Expecting 'check_status.type' to be COMMAND, HTTP or TCP".to_owned());
        }
    };
    if is_there { Ok(()) } else { Err(format!("Expecting 'check_status.{part}' to be present")) }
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
    let now = ctx.now().as_secs_f64();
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
    let Some(stream) = agent.streams.open.get(container_id) else { return };
    let closed = stream.events.closed();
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
