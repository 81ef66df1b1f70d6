//! Authorizes and applies the requests of operators.

use libprocess::Context;
use libprocess::http::{Answer, Request, Response, StatusCode};
use mesos_api::error::ErrorCode;
use mesos_auth::Permissions;
use mesos_auth::directory::teams::Level;

use crate::actor::Master;
use crate::cluster::authorization::check_own_principal;
use crate::cluster::{OperatorError, OperatorRequest};

impl Master {
    /// Authorizes and applies an operator request, and responds once it has taken effect. `status` maps
    /// errors to this endpoint's status codes.
    pub(super) fn change(
        &mut self,
        request: &Request,
        change: OperatorRequest,
        status: fn(&OperatorError) -> StatusCode,
        ctx: &mut Context<Self>,
    ) -> Answer {
        let converts = matches!(change, OperatorRequest::Convert(..));
        tracing::info!(?change, peer = ?request.peer, "processing an operator request");
        let permissions = self.permissions(request);
        if !self.cluster.permits(&permissions, &change) {
            let is_for_members = converts || matches!(change, OperatorRequest::Teardown(_));
            let refusal =
                if is_for_members { permissions.only_team(Level::Member) } else { permissions.only_admins() };
            return refusal.into();
        }
        if let Err(why) = check_own_principal(&permissions, &change) {
            return Response::text(StatusCode::BAD_REQUEST, why.to_string()).into();
        }
        let answer = self.operate(change, ctx).map(move |done| match done {
            // 202 as in Apache Mesos, where the agent has not checkpointed the operation at this point.
            Ok(()) if converts => Response::new(StatusCode::ACCEPTED),
            Ok(()) => Response::ok(),
            Err(error) => {
                let response = Response::text(status(&error), error.to_string());
                match code_of(&error) {
                    Some(code) => response.header(ErrorCode::HEADER, &code.name()),
                    None => response,
                }
            }
        });
        answer.into()
    }

    /// The permissions of the request's principal.
    pub(crate) fn permissions(&self, request: &Request) -> Permissions {
        self.setup.security.permissions(request.principal.clone())
    }
}

/// Returns the code of an error that clients cannot identify by its HTTP status.
fn code_of(error: &OperatorError) -> Option<ErrorCode> {
    match error {
        OperatorError::InMaintenance(..) => Some(ErrorCode::InMaintenance),
        OperatorError::ExceedsCapacity { .. }
        | OperatorError::ExceedsLimits { .. }
        | OperatorError::UnknownRole(_)
        | OperatorError::UnknownResource(_) => Some(ErrorCode::QuotaNeedsForce),
        _ => None,
    }
}

pub(super) fn status_of(error: &OperatorError) -> StatusCode {
    match error {
        OperatorError::WritePending(_)
        | OperatorError::InUse { .. }
        | OperatorError::AlreadyOffered(_)
        | OperatorError::Failed { .. }
        | OperatorError::ReactivatedLater(_) => StatusCode::CONFLICT,
        OperatorError::OverLimit(_) => StatusCode::FORBIDDEN,
        OperatorError::Unconfirmed(_) => StatusCode::ACCEPTED,
        _ => StatusCode::BAD_REQUEST,
    }
}

/// The legacy quota calls report insufficient cluster capacity as 409 Conflict.
pub(super) fn status_of_set_quota(error: &OperatorError) -> StatusCode {
    if matches!(error, OperatorError::ExceedsCapacity { .. } | OperatorError::UnknownResource(_)) {
        StatusCode::CONFLICT
    } else {
        status_of(error)
    }
}
