//! `POST /api/v1/scheduler`: the v1 scheduler API. Calls are validated in the same order as in Apache's
//! `src/master/http.cpp`.

use libprocess::http::{Answer, Method, Request, Response, StatusCode};
use libprocess::{Context, quoted};
use mesos_api::v1::scheduler::{Call, call};
use mesos_http::{EventStream, Media};
use uuid::Uuid;

use crate::actor::Master;
use crate::cluster::records::framework::{Connection, OfferOptions, Subscription};
use crate::cluster::validation::call::matching_principal;
use crate::cluster::{UpdateRefused, validation};
use crate::redirect::no_leader;

const STREAM_ID: &str = "Mesos-Stream-Id";

impl Master {
    /// Handles a call from an HTTP scheduler.
    pub(crate) fn scheduler(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.answer_when_allowed(request, ctx, |master, request, ctx| {
            master.try_scheduler(&request, ctx).unwrap_or_else(|refused| refused)
        })
    }

    fn try_scheduler(&mut self, request: &Request, ctx: &mut Context<Self>) -> Result<Response, Response> {
        let bad = |why: String| Response::text(StatusCode::BAD_REQUEST, why);
        if let Some(elsewhere) = self.redirect_if_not_leader(request, ctx) {
            return Err(elsewhere);
        }
        let forbidden = |why: &str| Response::text(StatusCode::FORBIDDEN, why);
        let principal = request.principal.as_ref().map(|it| it.name.clone());
        if principal == Some(None) {
            return Err(forbidden("Schedulers need an account with a name"));
        }
        let principal = principal.flatten();
        if request.method != Method::POST {
            return Err(Response::method_not_allowed(&[Method::POST], &request.method));
        }
        let call =
            Media::of_body(request)?.decode::<Call>(&request.body).map_err(|error| bad(error.to_string()))?;
        validation::call::scheduler(&call, None)
            .map_err(|why| bad(format!("Failed to validate scheduler::Call: {why}")))?;
        // An unknown enum value decodes as UNKNOWN.
        let kind = call.r#type();
        let accepted = match kind {
            call::Type::Subscribe | call::Type::ReconcileOperations => Media::accepted(request)?,
            _ => Media::Json,
        };
        let stream_id = request.header(STREAM_ID);
        if kind == call::Type::Subscribe {
            if stream_id.is_some() {
                return Err(bad("Subscribe calls should not include the 'Mesos-Stream-Id' header".into()));
            }
            let mut subscribe = call.subscribe.unwrap_or_default();
            let claimed = subscribe.framework_info.principal.clone();
            matching_principal(principal.as_deref(), claimed.as_deref())
                .map_err(|error| bad(error.to_string()))?;
            subscribe.framework_info.principal = claimed.or(principal);
            return Ok(self.subscribe(subscribe, accepted, request, ctx));
        }
        let id = call.framework_id.clone().unwrap_or_default();
        let Some(framework) = self.cluster.frameworks.get(&id) else {
            return Err(bad("Framework cannot be found".into()));
        };
        if principal.is_some() {
            matching_principal(principal.as_deref(), framework.info.principal.as_deref().or(Some("")))
                .map_err(|error| bad(error.to_string()))?;
        }
        let current = match &framework.connection {
            None => return Err(forbidden("Framework is not subscribed")),
            Some(Connection::Driver(_)) => return Err(forbidden("Framework is not connected via HTTP")),
            Some(Connection::Stream(stream)) => *stream,
        };
        match stream_id {
            None => {
                return Err(
                    bad("All non-subscribe calls should include the 'Mesos-Stream-Id' header".into()),
                );
            }
            Some(given) if Uuid::parse_str(given).ok() != Some(current) => {
                return Err(bad(format!(
                    "The stream ID '{}' included in this request didn't match the stream ID currently associated with framework ID {id}",
                    quoted(given)
                )));
            }
            Some(_) => {}
        }
        if kind == call::Type::UpdateFramework {
            let update = call.update_framework.unwrap_or_default();
            let options = OfferOptions {
                suppressed_roles: update.suppressed_roles,
                constraints: update.offer_constraints,
            };
            let updated =
                self.act(ctx, |cluster| cluster.update_framework(&id, update.framework_info, options));
            return match updated.ok_or_else(no_leader)? {
                Ok(()) => Ok(Response::ok()),
                Err(UpdateRefused::Unauthorized(why)) => Err(forbidden(&why.to_string())),
                Err(refused) => Err(bad(refused.to_string())),
            };
        }
        if self.act(ctx, |cluster| cluster.call(&id, call)).ok_or_else(no_leader)? {
            Ok(Response::new(StatusCode::ACCEPTED))
        } else {
            Err(Response::text(StatusCode::NOT_IMPLEMENTED, "501 Not Implemented."))
        }
    }

    /// Opens the event stream before validating the subscription, so a rejection arrives as the stream's only
    /// event.
    fn subscribe(
        &mut self,
        subscribe: call::Subscribe,
        media: Media,
        request: &Request,
        ctx: &mut Context<Self>,
    ) -> Response {
        let stream = ctx.uuid();
        let (response, events) = EventStream::open(media);
        let closed = events.closed();
        self.streams.open(stream, events, request.peer.map(|it| it.ip().to_canonical()));
        ctx.then(closed, move |master, result, ctx| {
            // If the master closed the stream itself, the future is abandoned.
            if result.is_ok() {
                master.stream_closed(&stream, ctx);
            }
        });
        let subscription = Subscription {
            connection: Connection::Stream(stream),
            info: subscribe.framework_info,
            force: true,
            options: OfferOptions {
                suppressed_roles: subscribe.suppressed_roles,
                constraints: subscribe.offer_constraints,
            },
        };
        if self.act(ctx, |cluster| cluster.subscribe(subscription)).is_none() {
            self.streams.close(&stream);
            return no_leader();
        }
        response.header(STREAM_ID, &stream.to_string())
    }
}
