//! Clusterd's `READ_LOG`: reads the agent's log, or a container's `stdout` and `stderr`, with the permissions of
//! `READ_FILE`.

use libprocess::http::{Principal, StatusCode};
use libprocess::{Context, Future};
use mesos_api::v1::agent::call::read_log::Source;
use mesos_api::v1::agent::{Response as Said, call, response};
use mesos_http::files::{self, Readable};

use super::{Reply, missing};
use crate::actor::Agent;
use crate::http::files::LOG;

pub(super) fn read(
    agent: &Agent,
    asked: Option<call::ReadLog>,
    client: Option<Principal>,
    ctx: &mut Context<Agent>,
) -> Future<Reply> {
    let Some(asked) = asked else { return Future::ready(Err(missing(call::Type::ReadLog))) };
    let (stdout, stderr) = match (asked.source(), &asked.container_id) {
        (Source::Agent, None) => (LOG.to_owned(), None),
        (Source::Container, Some(id)) if id.validate().is_ok() => {
            let Some(sandbox) = agent.workload.sandbox(id) else {
                return Future::ready(Err((
                    StatusCode::NOT_FOUND,
                    format!("Container '{id}' cannot be found"),
                )));
            };
            let path = |name| sandbox.join(name).display().to_string();
            (path("stdout"), Some(path("stderr")))
        }
        _ => {
            let why = "Expecting 'read_log.source' to be AGENT, or CONTAINER with a valid 'container_id'";
            return Future::ready(Err((StatusCode::BAD_REQUEST, why.to_owned())));
        }
    };
    let readable = Readable { places: agent.path_resolver(), may_read: agent.may_read(), client };
    ctx.try_blocking(move || {
        let read = |path: String, offset| match files::read(&readable, &path, offset, asked.length) {
            Ok((size, data)) => Ok(response::read_log::Data { size, data }),
            Err(error) => Err((error.status(), error.to_string())),
        };
        let stdout = Some(read(stdout, asked.stdout_offset())?);
        let stderr = stderr.map(|path| read(path, asked.stderr_offset())).transpose()?;
        let read_log = Some(response::ReadLog { stdout, stderr });
        Ok((
            StatusCode::OK,
            Some(Said { r#type: Some(response::Type::ReadLog.into()), read_log, ..Said::default() }),
        ))
    })
}
