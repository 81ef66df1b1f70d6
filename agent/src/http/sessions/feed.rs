//! `ATTACH_CONTAINER_INPUT`: streams a RecordIO request body to a container's stdin for as long as the client
//! keeps it open.

use libprocess::http::{Answer, IncomingBody, Request, Response, StatusCode};
use libprocess::{Context, Future, FutureError, Id, Pid, Process, Promise};
use mesos_api::recordio::Decoder;
use mesos_api::v1::ContainerId;
use mesos_api::v1::agent::call::attach_container_input;
use mesos_api::v1::agent::{Call, ProcessIo, call, process_io};
use mesos_auth::Permissions;
use mesos_containerizer::host::terminal;
use mesos_http::Media;
use prost::bytes::Bytes;

use super::{Session, SessionInput, unavailable};
use crate::actor::Agent;
use crate::actor::nested::{AttachTarget, Refused};

/// Maximum record size. Clients send keystrokes or file chunks.
const RECORD_MAX: usize = 1 << 20;

/// The actor that forwards one client's input.
struct InputForwarder {
    agent: Pid<Agent>,
    body: IncomingBody,
    records: Decoder,
    media: Media,
    to: Option<Pid<Session>>,
    /// Whether the session was created only for this input stream.
    is_own: bool,
    /// The client's permissions.
    permissions: Permissions,
    answer: Option<Promise<Response>>,
}

pub(in crate::http) fn attach_input(
    request: Request,
    body: IncomingBody,
    permissions: Permissions,
    ctx: &mut Context<Agent>,
) -> Answer {
    let media = match request.header("Message-Content-Type") {
        None => {
            let why = "Expecting 'Message-Content-Type' to be set for the type 'application/recordio'";
            return Response::text(StatusCode::BAD_REQUEST, why).into();
        }
        Some("application/json") => Media::Json,
        Some("application/x-protobuf") => Media::Protobuf,
        Some(_) => {
            let why = "Expecting 'Message-Content-Type' of 'application/json' or 'application/x-protobuf'";
            return Response::text(StatusCode::UNSUPPORTED_MEDIA_TYPE, why).into();
        }
    };
    let (promise, answer) = Promise::new();
    let feed = InputForwarder {
        agent: ctx.pid(),
        body,
        records: Decoder::new(RECORD_MAX),
        media,
        to: None,
        is_own: false,
        permissions,
        answer: Some(promise),
    };
    match ctx.spawn(Id::prefix("input"), feed) {
        Ok(_) => answer.into(),
        Err(_) => unavailable().into(),
    }
}

impl InputForwarder {
    fn read(&mut self, ctx: &mut Context<Self>) {
        let piece = self.body.next();
        ctx.then(piece, Self::received);
    }

    fn received(&mut self, piece: Result<Option<Bytes>, FutureError>, ctx: &mut Context<Self>) {
        match piece {
            // The client disconnected without sending EOF, so another client may continue the input.
            Err(_) => ctx.terminate_self(),
            Ok(None) => self.finish(Ok(()), ctx),
            Ok(Some(piece)) => {
                self.records.feed(&piece);
                self.forward_records(ctx);
            }
        }
    }

    /// Forwards records one at a time, with backpressure from the container.
    fn forward_records(&mut self, ctx: &mut Context<Self>) {
        let bad = |why: String| Err((StatusCode::BAD_REQUEST, why));
        let record = match self.records.next_record() {
            Ok(Some(record)) => record,
            Ok(None) => return self.read(ctx),
            Err(error) => return self.finish(bad(error.to_string()), ctx),
        };
        let call: Call = match self.media.decode(&record) {
            Ok(call) => call,
            Err(why) => return self.finish(bad(why.to_string()), ctx),
        };
        if call.r#type() != call::Type::AttachContainerInput {
            let why = "Only the call ATTACH_CONTAINER_INPUT may have the type 'application/recordio'";
            return self.finish(Err((StatusCode::UNSUPPORTED_MEDIA_TYPE, why.to_owned())), ctx);
        }
        let input = call.attach_container_input.unwrap_or_default();
        let passed = match (&self.to, input.r#type(), input.container_id, input.process_io) {
            (None, attach_container_input::Type::ContainerId, Some(id), _) => return self.find(id, ctx),
            (Some(to), attach_container_input::Type::ProcessIo, _, Some(io)) => match session_input(io) {
                None => Future::ready(()),
                Some(given) => to.dispatch(move |session, ctx| session.write_input(given, ctx)).flatten(),
            },
            (None, ..) => {
                let why = "Expecting 'attach_container_input.type' to be 'CONTAINER_ID' in the first record";
                return self.finish(bad(why.to_owned()), ctx);
            }
            _ => {
                let why = "Expecting 'attach_container_input.process_io' in all records after the first";
                return self.finish(bad(why.to_owned()), ctx);
            }
        };
        ctx.then(passed, |feed, passed, ctx| match passed {
            Ok(()) => feed.forward_records(ctx),
            // The container has terminated.
            Err(_) => feed.finish(Ok(()), ctx),
        });
    }

    fn find(&mut self, id: ContainerId, ctx: &mut Context<Self>) {
        let permissions = self.permissions.clone();
        let found = ctx.dispatch(&self.agent, move |agent, ctx| {
            match agent.attachable_for_input(&id, &permissions) {
                Err(refused) => Future::ready(Err(refused)),
                Ok(AttachTarget::Session(session)) => Future::ready(Ok((session, false))),
                Ok(AttachTarget::Console(console)) => {
                    match Session::start(String::new(), Permissions::default(), ctx) {
                        Err(_) => Future::ready(Err((
                            StatusCode::SERVICE_UNAVAILABLE,
                            "the agent is shutting down".to_owned(),
                        ))),
                        Ok(session) => {
                            let attached =
                                session.dispatch(|it, ctx| it.attach(console, false, None, ctx)).flatten();
                            attached.map(|attached| attached.map(|()| (session, true)))
                        }
                    }
                }
            }
        });
        ctx.then(found.flatten(), |feed, found, ctx| match found {
            Ok(Ok((session, is_own))) => {
                (feed.to, feed.is_own) = (Some(session), is_own);
                feed.forward_records(ctx);
            }
            Ok(Err(refused)) => feed.finish(Err(refused), ctx),
            Err(_) => ctx.terminate_self(),
        });
    }

    fn finish(&mut self, outcome: Result<(), Refused>, ctx: &mut Context<Self>) {
        if let Some(answer) = self.answer.take() {
            answer.set(match outcome {
                Ok(()) => Response::ok(),
                Err((status, why)) => Response::text(status, why),
            });
        }
        ctx.terminate_self();
    }
}

/// Converts a `ProcessIo` record to session input. Returns `None` for a heartbeat.
fn session_input(io: ProcessIo) -> Option<SessionInput> {
    match (io.data, io.control) {
        (Some(data), _) => match data.data.unwrap_or_default() {
            end if end.is_empty() => Some(SessionInput::End),
            data => Some(SessionInput::Input(data)),
        },
        (None, Some(control)) if control.r#type() == process_io::control::Type::TtyInfo => {
            control.tty_info.as_ref().map(|tty| SessionInput::Size(terminal::size_of(tty)))
        }
        _ => None,
    }
}

impl Process for InputForwarder {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.read(ctx);
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        if let Some(session) = self.to.take().filter(|_| self.is_own) {
            ctx.terminate(&session);
        }
    }
}
