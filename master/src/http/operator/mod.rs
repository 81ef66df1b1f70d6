//! Endpoints for operators: `/masters`, the calls of `/api/v1`, Mesos's classic endpoints for the same, and the way to agents.

mod api;
mod changes;
mod classic;
mod masters;
mod origin;
pub(crate) mod reads;
mod relay;
pub(crate) mod state;

use auth::Rights;
use auth::gate::forbidden;
use detector::HostPort;
use libprocess::http::{Answer, Method, Request, Response, StatusCode};
use libprocess::{Context, Future, Promise, quoted};

use crate::actor::Master;
use crate::cluster::authorization::in_own_name;
use crate::cluster::{OperatorError, OperatorRequest};

pub(crate) use origin::{ChangesFrom, is_own_page};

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
        if self.is_foreign(request, ctx) {
            return from_elsewhere(request).into();
        }
        let converts = matches!(change, OperatorRequest::Convert(..));
        tracing::info!(?change, peer = ?request.peer, "an operator changes the cluster");
        let allowed = self.allowed_or_known(request, ctx);
        let rights = self.rights(request);
        let (promise, answered) = Promise::new();
        ctx.then(allowed, move |master, allowed, ctx| {
            if let Ok(Err(why)) = allowed {
                return promise.set(Response::text(StatusCode::FORBIDDEN, why));
            }
            if !master.cluster.permits(&rights, &change) {
                return promise.set(forbidden());
            }
            if let Err(why) = in_own_name(&rights, &change) {
                return promise.set(Response::text(StatusCode::BAD_REQUEST, why));
            }
            promise.follow(master.operate(change, ctx).map(move |done| match done {
                // As Apache's masters, whose agents have not written it yet.
                Ok(()) if converts => Response::new(StatusCode::ACCEPTED),
                Ok(()) => Response::ok(),
                Err(error) => Response::text(status(&error), error.to_string()),
            }));
        });
        answered.into()
    }

    /// See [`Reader::admit`](crate::http::Reader::admit).
    pub(crate) fn admit_request(
        &mut self,
        request: Request,
        ctx: &mut Context<Self>,
    ) -> Future<Result<(Request, Rights), Response>> {
        // The redirect comes last: the caller may follow it for the client, and the leader then sees only this master.
        let elsewhere = self.turn_away(&request, ctx);
        let rights = self.rights(&request);
        // `HEAD` arrives as `GET`.
        if request.method == Method::GET {
            return Future::ready(elsewhere.map_or(Ok((request, rights)), Err));
        }
        if self.is_foreign(&request, ctx) {
            return Future::ready(Err(from_elsewhere(&request)));
        }
        let allowed = self.allowed_or_known(&request, ctx);
        allowed.map(move |allowed| match allowed {
            Ok(()) => elsewhere.map_or(Ok((request, rights)), Err),
            Err(why) => Err(Response::text(StatusCode::FORBIDDEN, why)),
        })
    }

    /// What the client may do.
    pub(crate) fn rights(&self, request: &Request) -> Rights {
        self.setup.security.rights(request.principal.clone())
    }

    /// Whether changes are taken from the client's machine. The error says why not.
    fn allowed(&self, request: &Request, ctx: &mut Context<Self>) -> Future<Result<(), String>> {
        let (from, peer, masters) = (self.setup.changes_from.clone(), request.peer, self.addresses(ctx));
        // A request without a peer comes from this program.
        ctx.blocking(move || peer.map_or(Ok(()), |peer| from.allow(peer.ip(), &masters)))
    }

    /// The same for changes of the cluster. An account says more than an address.
    fn allowed_or_known(&self, request: &Request, ctx: &mut Context<Self>) -> Future<Result<(), String>> {
        match &request.principal {
            Some(_) => Future::ready(Ok(())),
            None => self.allowed(request, ctx),
        }
    }

    /// Whether a browser sends the request for a page that is not ours.
    pub(crate) fn is_foreign(&self, request: &Request, ctx: &Context<Self>) -> bool {
        let host = request.header("Host").unwrap_or_default();
        request.header("Origin").is_some_and(|origin| !is_own_page(origin, host, &self.addresses(ctx)))
    }

    /// The addresses of all masters.
    fn addresses(&self, ctx: &Context<Self>) -> Vec<HostPort> {
        let named = format!("[{}]:{}", self.cluster.info.hostname(), ctx.address().port());
        let names = self.leadership.iter().flat_map(|it| &it.masters).chain([&named]);
        names.filter_map(|master| master.parse().ok()).chain([ctx.address().into()]).collect()
    }
}

pub(crate) fn from_elsewhere(request: &Request) -> Response {
    let origin = request.header("Origin").unwrap_or_default();
    let why = format!("Changes are not taken from the web page of '{}'", quoted(origin));
    Response::text(StatusCode::FORBIDDEN, why)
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
