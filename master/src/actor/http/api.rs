//! `POST /api/v1`: the v1 operator API.

use libprocess::http::{Answer, Method, Request, Response, StatusCode};
use libprocess::{Context, Future};
use mesos_api::v1::master::{Call, Response as Said, call, response};
use mesos_auth::{Action, Permissions};
use mesos_http::files::Readable;
use mesos_http::{Media, calls};

use super::{changes, operator};
use crate::actor::Master;
use crate::cluster::OperatorError;
use crate::flags::may_read;
use crate::snapshot::Snapshot;
use crate::views::{reads, state};

mesos_http::common_calls!(mesos_api::v1::master);

impl Master {
    /// Handles an operator call. A mutating call gets its response once the change has taken effect.
    pub(crate) fn operator(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        let (call, media) = match check(&request) {
            Ok(checked) => checked,
            Err(refused) => return refused.into(),
        };
        let (kind, permissions) = (call.r#type(), self.permissions(&request));
        match common::parse_call(&call) {
            None => {}
            Some(Err(missing)) => {
                return Response::text(StatusCode::BAD_REQUEST, expected(missing.name)).into();
            }
            Some(Ok(asked)) if !may_ask(&permissions, &asked) => return permissions.only_admins().into(),
            Some(Ok(asked)) => {
                let files = Readable {
                    places: self.setup.places.clone(),
                    may_read: may_read(&self.setup.security),
                    client: request.principal,
                };
                let told = calls::answer(asked, &self.setup.flags, &files, ctx);
                return told.map(move |told| answer(told.map(common::to_response), media)).into();
            }
        }
        if kind == call::Type::ReadLog {
            return self.read_log(call.read_log, request, media, ctx);
        }
        if kind == call::Type::GetMaintenanceStatus {
            let status = self.maintenance_status(permissions, ctx);
            let said = status.map(|status| Said {
                r#type: Some(response::Type::GetMaintenanceStatus.into()),
                get_maintenance_status: Some(response::GetMaintenanceStatus { status }),
                ..Default::default()
            });
            return said.map(move |said| answer(Ok(Some(said)), media)).into();
        }
        if kind == call::Type::Subscribe {
            return self.subscribe_operator(media, permissions, ctx);
        }
        if kind == call::Type::GetState {
            return self.read(state::document(media), request, ctx);
        }
        if let Some(read) = reads::reader(kind) {
            let snapshot = self.snapshot();
            if reads::is_of_registry(kind) {
                return answer(Ok(Some(read(&Snapshot { permissions, ..snapshot }))), media).into();
            }
            return ctx
                .try_blocking(move || answer(Ok(Some(read(&snapshot.limited_to(permissions)))), media))
                .into();
        }
        let status: fn(&OperatorError) -> StatusCode = match kind {
            call::Type::MarkAgentGone => status_when_gone,
            call::Type::SetQuota => operator::status_of_set_quota,
            _ => operator::status_of,
        };
        match changes::request_of(call) {
            Ok(change) => self.change(&request, change, status, ctx),
            Err(error) => Response::text(error.status(), error.to_string()).into(),
        }
    }

    /// Clusterd's `READ_LOG`, which is `READ_FILE` for the master's log.
    fn read_log(
        &self,
        asked: Option<call::ReadLog>,
        request: Request,
        media: Media,
        ctx: &mut Context<Self>,
    ) -> Answer {
        let Some(asked) = asked else {
            return Response::text(StatusCode::BAD_REQUEST, expected("read_log")).into();
        };
        let (places, may_read) = (self.setup.places.clone(), may_read(&self.setup.security));
        let files = Readable { places, may_read, client: request.principal };
        let read = ctx.try_blocking(move || {
            let read = mesos_http::files::read(&files, "/master/log", asked.offset(), asked.length);
            let said = read.map(|(size, data)| Said {
                r#type: Some(response::Type::ReadLog.into()),
                read_log: Some(response::ReadLog { size, data }),
                ..Default::default()
            });
            answer(said.map(Some).map_err(|error| (error.status(), error.to_string())), media)
        });
        read.into()
    }

    /// The machines in maintenance, with the frameworks' inverse offer responses from the allocator.
    pub(super) fn maintenance_status(
        &self,
        permissions: Permissions,
        ctx: &mut Context<Self>,
    ) -> Future<mesos_api::v1::maintenance::ClusterStatus> {
        let snapshot = Snapshot { permissions, ..self.snapshot() };
        let Some(allocator) = &self.allocator else {
            return Future::ready(reads::maintenance(&snapshot, &reads::InverseOfferStatuses::new()));
        };
        let answers = ctx.dispatch(allocator, |allocator, _| allocator.state().inverse_offer_statuses());
        answers.map(move |answers| reads::maintenance(&snapshot, &answers))
    }
}

fn answer(said: Result<Option<Said>, (StatusCode, String)>, media: Media) -> Response {
    match said {
        Ok(None) => Response::ok(),
        Ok(Some(said)) => Response::ok().header("Content-Type", media.name()).body(media.encode(&said)),
        Err((status, why)) => Response::text(status, why),
    }
}

fn may_ask(permissions: &Permissions, asked: &calls::CommonCall) -> bool {
    use calls::CommonCall;
    match asked {
        CommonCall::Flags => permissions.allow(Action::ViewFlags, None),
        CommonCall::SetLoggingLevel { .. } => permissions.allow(Action::SetLogLevel, None),
        // Metrics name the roles and frameworks of all teams. Apache Mesos does not authorize this call.
        CommonCall::Metrics(_) if permissions.directory().is_some() => {
            permissions.allow(Action::GetEndpoint, Some("/metrics/snapshot"))
        }
        _ => true,
    }
}

fn status_when_gone(error: &OperatorError) -> StatusCode {
    match error {
        OperatorError::Unknown(_) => StatusCode::NOT_FOUND,
        OperatorError::WritePending(_) => StatusCode::SERVICE_UNAVAILABLE,
        other => operator::status_of(other),
    }
}

/// The error message for a call that lacks a required field.
pub(super) fn expected(part: &str) -> String {
    format!("Failed to validate master::Call: Expecting '{part}' to be present")
}

fn check(request: &Request) -> Result<(Call, Media), Response> {
    if request.method != Method::POST {
        return Err(Response::method_not_allowed(&[Method::POST], &request.method));
    }
    let bad = |why: String| Response::text(StatusCode::BAD_REQUEST, why);
    let call: Call =
        Media::of_body(request)?.decode(&request.body).map_err(|error| bad(error.to_string()))?;
    if call.r#type.is_none() {
        return Err(bad(expected("type")));
    }
    Ok((call, Media::accepted(request)?))
}
