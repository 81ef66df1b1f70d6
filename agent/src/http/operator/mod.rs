//! The v1 agent API, `POST /api/v1`. It is used by operators, and by executors to manage their nested
//! containers.
//!
//! The built-in executors send the same calls as libprocess messages ([`AgentCall`]).

mod containers;
mod logs;
mod reads;
mod standalone;

use libprocess::http::{Answer, Method, Principal, Request, Response, StatusCode};
use libprocess::{Context, Future, Upid};
use mesos_api::v1::agent::{Call, Response as Said, call};
use mesos_auth::directory::teams::Team;
use mesos_auth::gate::forbidden;
use mesos_auth::grant::Grant;
use mesos_auth::{Action, Permissions};
use mesos_executors::{AgentCall, AgentCallResponse};
use mesos_http::files::Readable;
use mesos_http::{Media, calls};
use prost::Message as _;

use super::permissions::{authorize_call, is_own};
use super::sessions;
use super::sessions::ResponseFormat;
use crate::actor::Agent;
use crate::actor::nested::Refused;

mesos_http::common_calls!(mesos_api::v1::agent);

/// The result of a call: a status with an optional response, or an error.
type Reply = Result<(StatusCode, Option<Said>), Refused>;

pub(super) fn call(agent: &mut Agent, mut request: Request, ctx: &mut Context<Agent>) -> Answer {
    if let Some(body) = request.incoming.take() {
        // The container ID arrives with the first record, at which point the client is authorized again.
        let permissions = agent.security.permissions(request.principal.clone());
        if !permissions.allow(Action::AttachInput, None) {
            return forbidden().into();
        }
        return sessions::attach_input(request, body, permissions, ctx);
    }
    let (mut call, wanted) = match check(&request) {
        Ok(checked) => checked,
        Err(refused) => return refused.into(),
    };
    let client = request.principal.clone();
    let is_authorized = match Grant::of(client.as_ref()) {
        Some(Grant::Standalone { team: name, users, privileges }) => {
            let team = Team { users, privileges, ..Team::default() };
            let switches_user = agent.flags.switch_user && nix::unistd::geteuid().is_root();
            if let Err(why) = standalone::admit(&mut call, &name, &team, switches_user) {
                return Response::text(StatusCode::FORBIDDEN, why.to_string()).into();
            }
            true
        }
        // `may_read` checks the path.
        Some(_) => {
            matches!(call.r#type(), call::Type::ReadFile | call::Type::ListFiles | call::Type::ReadLog)
        }
        None => authorize_call(agent, &agent.security.permissions(client.clone()), &call),
    };
    if !is_authorized {
        return forbidden().into();
    }
    match (call.r#type(), &call.launch_nested_container_session, &call.attach_container_output) {
        (call::Type::LaunchNestedContainerSession, Some(launch), _) => {
            return sessions::launch(launch.clone(), wanted, ctx).into();
        }
        (call::Type::AttachContainerOutput, _, Some(it)) => {
            return sessions::attach_output(agent, &it.container_id, wanted, ctx).into();
        }
        _ if wanted.is_recordio => {
            let why = format!("{} does not have a streaming response", call.r#type().as_str_name());
            return Response::text(StatusCode::NOT_ACCEPTABLE, why).into();
        }
        (call::Type::AttachContainerInput, ..) => {
            let why = "Expecting 'Content-Type' of 'application/recordio' for ATTACH_CONTAINER_INPUT";
            return Response::text(StatusCode::UNSUPPORTED_MEDIA_TYPE, why).into();
        }
        _ => {}
    }
    let media = wanted.media;
    let reply = operate(agent, call, Caller::Client(client), ctx);
    reply
        .map(move |reply| match reply {
            Ok((status, None)) => Response::new(status),
            Ok((status, Some(said))) => {
                Response::new(status).header("Content-Type", media.name()).body(media.encode(&said))
            }
            Err((status, why)) => Response::text(status, why),
        })
        .into()
}

fn check(request: &Request) -> Result<(Call, ResponseFormat), Response> {
    if request.method != Method::POST {
        return Err(Response::method_not_allowed(&[Method::POST], &request.method));
    }
    let bad = |why: String| Response::text(StatusCode::BAD_REQUEST, why);
    let media = Media::of_body(request)?;
    if request.header("Message-Content-Type").is_some() {
        let why = "Expecting 'Message-Content-Type' only with the 'Content-Type' 'application/recordio'";
        return Err(Response::text(StatusCode::UNSUPPORTED_MEDIA_TYPE, why));
    }
    let wanted = wanted(request)?;
    let call: Call = media.decode(&request.body).map_err(|error| bad(error.to_string()))?;
    if call.r#type.is_none() {
        return Err(bad("Failed to validate agent::Call: Expecting 'type' to be present".to_owned()));
    }
    Ok((call, wanted))
}

fn wanted(request: &Request) -> Result<ResponseFormat, Response> {
    let of_records = request.header("Message-Accept");
    match Media::accepted(request) {
        Ok(_) if of_records.is_some() => {
            let why = "Expecting 'Message-Accept' only if 'Accept' is 'application/recordio'";
            Err(Response::text(StatusCode::NOT_ACCEPTABLE, why))
        }
        Ok(media) => Ok(ResponseFormat { media, is_recordio: false }),
        Err(refused) => {
            let accept = request.header("Accept").unwrap_or_default();
            if !mesos_http::accepts(accept, "application/recordio") {
                return Err(refused);
            }
            Ok(ResponseFormat { media: Media::accepted_by(of_records)?, is_recordio: true })
        }
    }
}

impl Agent {
    /// Handles an executor's call about its nested containers.
    pub(crate) fn on_agent_call(&mut self, from: &Upid, ask: AgentCall, ctx: &mut Context<Self>) {
        let Some(container_id) = self.workload.container_of(from).cloned() else {
            return tracing::warn!(%from, "ignoring a call from a process that is not a known executor");
        };
        let call = match Call::decode(&*ask.call) {
            Ok(call) if is_own(self, &container_id.value, &call) => call,
            _ => return tracing::warn!(%from, "ignoring an unauthorized executor call"),
        };
        let reply = operate(self, call, Caller::Executor, ctx);
        let to = from.clone();
        ctx.then(reply, move |_, reply, ctx| {
            let Ok(reply) = reply else { return };
            let (status, body) = match reply {
                Ok((status, said)) => (status, said.map(|said| said.encode_to_vec()).unwrap_or_default()),
                Err((status, why)) => (status, why.into_bytes()),
            };
            ctx.send(&to, AgentCallResponse { id: ask.id, status: status.as_u16(), body });
        });
    }
}

fn missing(kind: call::Type) -> Refused {
    let name = kind.as_str_name().to_lowercase();
    (StatusCode::BAD_REQUEST, format!("Failed to validate agent::Call: Expecting '{name}' to be present"))
}

/// The origin of a call.
enum Caller {
    Client(Option<Principal>),
    /// An executor, already checked to be acting on its own containers.
    Executor,
}

fn operate(agent: &mut Agent, call: Call, by: Caller, ctx: &mut Context<Agent>) -> Future<Reply> {
    let (permissions, client) = match by {
        Caller::Client(client) => (agent.security.permissions(client.clone()), client),
        Caller::Executor => (Permissions::default(), None),
    };
    let kind = call.r#type();
    match common::parse_call(&call) {
        None => {}
        Some(Err(_)) => return Future::ready(Err(missing(kind))),
        Some(Ok(asked)) => {
            let files = Readable { places: agent.path_resolver(), may_read: agent.may_read(), client };
            let told = calls::answer(asked, &agent.flags.shown(), &files, ctx);
            return told.map(|told| told.map(|told| (StatusCode::OK, common::to_response(told))));
        }
    }
    if kind == call::Type::ReadLog {
        return logs::read(agent, call.read_log, client, ctx);
    }
    if let Some(read) = reads::read(agent, &permissions, &call) {
        return read.map(|said| Ok((StatusCode::OK, Some(said))));
    }
    containers::operate(agent, call, ctx).unwrap_or_else(|| {
        let why = match kind {
            call::Type::AddResourceProviderConfig
            | call::Type::UpdateResourceProviderConfig
            | call::Type::RemoveResourceProviderConfig
            | call::Type::MarkResourceProviderGone => {
                format!("{} is not supported: this agent has no resource providers", kind.as_str_name())
            }
            call::Type::UpdateContainerMemoryLimit => format!(
                "{} is not supported: the master would not account for the memory; launch the task with `limits`",
                kind.as_str_name()
            ),
            _ => format!("{} is not implemented", kind.as_str_name()),
        };
        Future::ready(Err((StatusCode::NOT_IMPLEMENTED, why)))
    })
}
