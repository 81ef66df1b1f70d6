//! Endpoints for operators: `/masters`, the calls of `/api/v1`, Mesos's classic endpoints for the same, and the way to agents.

mod admin_address;
mod api;
mod changes;
mod classic;
mod masters;
pub(crate) mod reads;
mod relay;
pub(crate) mod state;

use auth::Rights;
use auth::gate::forbidden;
use libprocess::Context;
use libprocess::http::{Answer, Request, Response, StatusCode};

use crate::actor::Master;
use crate::cluster::authorization::in_own_name;
use crate::cluster::{OperatorError, OperatorRequest};

impl Master {
    /// Changes the cluster, if the client may. The answer comes when the change is in effect; `status` says what a refusal
    /// means here.
    fn change(
        &mut self,
        request: &Request,
        change: OperatorRequest,
        status: fn(&OperatorError) -> StatusCode,
        ctx: &mut Context<Self>,
    ) -> Answer {
        let converts = matches!(change, OperatorRequest::Convert(..));
        tracing::info!(?change, peer = ?request.peer, "an operator changes the cluster");
        let rights = self.rights(request);
        if !self.cluster.permits(&rights, &change) {
            return forbidden().into();
        }
        if let Err(why) = in_own_name(&rights, &change) {
            return Response::text(StatusCode::BAD_REQUEST, why).into();
        }
        let answer = self.operate(change, ctx).map(move |done| match done {
            // As Apache's masters, whose agents have not written it yet.
            Ok(()) if converts => Response::new(StatusCode::ACCEPTED),
            Ok(()) => Response::ok(),
            Err(error) => Response::text(status(&error), error.to_string()),
        });
        answer.into()
    }

    /// See [`Reader::admit`](crate::http::Reader::admit).
    pub(crate) fn admit_request(
        &mut self,
        request: Request,
        ctx: &mut Context<Self>,
    ) -> Result<(Request, Rights), Response> {
        let rights = self.rights(&request);
        self.turn_away(&request, ctx).map_or(Ok((request, rights)), Err)
    }

    /// What the client may do.
    pub(crate) fn rights(&self, request: &Request) -> Rights {
        self.setup.security.rights(request.principal.clone())
    }
}

fn status_of(error: &OperatorError) -> StatusCode {
    match error {
        OperatorError::Changing(_)
        | OperatorError::InUse { .. }
        | OperatorError::Taken(_)
        | OperatorError::Failed { .. }
        | OperatorError::ReactivatedLater(_) => StatusCode::CONFLICT,
        OperatorError::Unconfirmed(_) => StatusCode::ACCEPTED,
        _ => StatusCode::BAD_REQUEST,
    }
}

/// The old calls for quotas say in this way that the cluster is too small.
fn status_of_set_quota(error: &OperatorError) -> StatusCode {
    if matches!(error, OperatorError::TooMuch { .. }) { StatusCode::CONFLICT } else { status_of(error) }
}
