//! Interactive access to task containers: exec sessions, and attaching to TTYs.
//!
//! - `/exec` is the WebSocket behind `mesos exec` and `mesos attach`. The client sends a run or attach
//!   request, then its input. A binary message is stdin or stdout. In a text message, bytes are Base64.
//!   `?framework_id=…&task_id=…` restricts the connection to one task: the master authorizes access to that
//!   task and proxies the request.
//! - The calls `LAUNCH_NESTED_CONTAINER_SESSION`, `ATTACH_CONTAINER_OUTPUT` and `ATTACH_CONTAINER_INPUT` do
//!   the same over RecordIO streams.

mod feed;

use libprocess::http::{Answer, Request, Response, SocketMessage, StatusCode, WebSocket};
use libprocess::{Context, Future};
use mesos_api::v1::agent::call;
use mesos_api::v1::{CommandInfo, ContainerId, ContainerInfo};
use mesos_auth::gate::forbidden;
use mesos_auth::grant::Grant;
use mesos_auth::{Action, Permissions};
use mesos_containerizer::host::terminal;
use mesos_http::{EventStream, Media};

pub(super) use self::feed::attach_input;
use crate::actor::Agent;
use crate::actor::nested::relay::{Client, Session, SessionInput};
use crate::actor::nested::{AttachTarget, SessionTarget};

fn unavailable() -> Response {
    Response::new(StatusCode::SERVICE_UNAVAILABLE)
}

pub(super) fn exec(agent: &mut Agent, request: Request, ctx: &mut Context<Agent>) -> Answer {
    // The container is named in a later message, and access to it is authorized then.
    let client = request.principal.as_ref();
    let (permissions, task, time_left) = match Grant::of(client) {
        Some(Grant::Exec { framework_id, task_id }) => {
            (Permissions::default(), Some((framework_id, task_id)), Grant::time_left(client, ctx.wall_time()))
        }
        _ => {
            let task = request.query.get("framework_id").cloned().zip(request.query.get("task_id").cloned());
            (agent.security.permissions(client.cloned()), task, None)
        }
    };
    if ![Action::LaunchSession, Action::AttachOutput].into_iter().any(|it| permissions.allow_some(it)) {
        return forbidden().into();
    }
    // Browsers send `Origin` when opening a WebSocket. Reject them, so that no web page can run commands
    // here.
    if request.header("Origin").is_some() {
        return Response::text(StatusCode::FORBIDDEN, "Requests from web pages are not allowed.").into();
    }
    let Ok(session) = Session::start(format!("exec-{}", ctx.uuid()), permissions, ctx) else {
        return unavailable().into();
    };
    if let Some(time_left) = time_left {
        session.call(move |_, ctx| {
            ctx.delay(time_left, Session::expire);
        });
    }
    if let Some((framework, task)) = task {
        let only = (framework.as_str().into(), task.as_str().into());
        session.call(|it, _| it.only = Some(only));
    }
    let hears = session.clone();
    let receive = move |message: SocketMessage| {
        let handled = hears.dispatch(move |session, ctx| match message {
            SocketMessage::Text(text) => session.handle_message(&text, ctx),
            SocketMessage::Binary(data) => session.write_input(SessionInput::Input(data.into()), ctx),
        });
        handled.flatten()
    };
    match WebSocket::accept_binary(&request, receive) {
        Ok((response, socket)) => {
            session.call(|it, ctx| it.add_client(Client::Socket(socket), ctx));
            response.into()
        }
        Err(refused) => {
            ctx.terminate(&session);
            refused.into()
        }
    }
}

/// Opens the streaming response that carries the output.
fn stream(wanted: ResponseFormat) -> (Response, EventStream) {
    let (response, records) = EventStream::open(wanted.media);
    if !wanted.is_recordio {
        return (response, records);
    }
    let response = response.header("Content-Type", "application/recordio");
    (response.header("Message-Content-Type", wanted.media.name()), records)
}

/// Handles `LAUNCH_NESTED_CONTAINER_SESSION`. The future resolves once the command is running.
pub(super) fn launch(
    call: call::LaunchNestedContainerSession,
    wanted: ResponseFormat,
    ctx: &mut Context<Agent>,
) -> Future<Response> {
    let id = call.container_id;
    let Some(outer) = id.parent.as_deref().cloned() else {
        let why = "Expecting 'container_id.parent' to be present";
        return Future::ready(Response::text(StatusCode::BAD_REQUEST, why));
    };
    // The client has already been authorized for this container.
    let Ok(session) = Session::start(id.value, Permissions::default(), ctx) else {
        return Future::ready(unavailable());
    };
    let command: CommandInfo = call.command.unwrap_or_default();
    let size = |container: ContainerInfo| container.tty_info.as_ref().map(terminal::size_of);
    let terminal = call.container.and_then(size);
    let started =
        session.dispatch(move |it, ctx| it.run(SessionTarget::Container(outer), command, terminal, ctx));
    started.flatten().map(move |started| match started {
        Err((status, why)) => Response::text(status, why),
        Ok(()) => {
            let (response, records) = stream(wanted);
            session.call(|it, ctx| it.add_client(Client::Records(records), ctx));
            response
        }
    })
}

/// Handles `ATTACH_CONTAINER_OUTPUT`.
pub(super) fn attach_output(
    agent: &mut Agent,
    id: &ContainerId,
    wanted: ResponseFormat,
    ctx: &mut Context<Agent>,
) -> Future<Response> {
    let console = match agent.attachable(id) {
        Err((status, why)) => return Future::ready(Response::text(status, why)),
        Ok(AttachTarget::Session(session)) => {
            let (response, records) = stream(wanted);
            session.call(|it, ctx| it.add_client(Client::Records(records), ctx));
            return Future::ready(response);
        }
        Ok(AttachTarget::Console(console)) => console,
    };
    let Ok(session) = Session::start(String::new(), Permissions::default(), ctx) else {
        return Future::ready(unavailable());
    };
    let attached = session.dispatch(|it, ctx| it.attach(console, true, None, ctx)).flatten();
    attached.map(move |attached| match attached {
        Err((status, why)) => Response::text(status, why),
        Ok(()) => {
            let (response, records) = stream(wanted);
            session.call(|it, ctx| it.add_client(Client::Records(records), ctx));
            response
        }
    })
}

/// The negotiated response format.
#[derive(Clone, Copy)]
pub(super) struct ResponseFormat {
    pub(super) media: Media,
    /// Whether the response is a stream with `Content-Type: application/recordio`.
    pub(super) is_recordio: bool,
}
