//! Passes requests on to the scheduler that works, as Marathon does. Many of its clients follow no redirect.

use detector::Leader;
use libprocess::http::{HeaderValue, Method, Outgoing, Request, Response, StatusCode, header};
use libprocess::{Address, Context, Future, Process};

use super::answers::unavailable;
use crate::store::encoded;

/// The value of the header `Via` in a request that was passed on.
const VIA: &str = "1.1 mesos-standby";

/// The node of the scheduler that works.
#[derive(Clone)]
pub(super) struct Elsewhere {
    address: Address,
    /// For redirects.
    url: String,
}

impl Elsewhere {
    pub(super) fn at(url: &str) -> Option<Elsewhere> {
        Some(Elsewhere { address: url.split_once("://")?.1.parse().ok()?, url: url.to_owned() })
    }

    /// The URL has no scheme, so that a client keeps its own.
    pub(super) fn beside(leader: &Leader) -> Elsewhere {
        let (address, name) = (leader.pid.address(), &leader.hostname);
        let is_name = !name.is_empty() && !name.contains(':');
        let url = if is_name { format!("//{name}:{}", address.port()) } else { format!("//{address}") };
        Elsewhere { address, url }
    }
}

/// A request for another node. It may be sent only after this node has admitted the client, whose address and origin the other one
/// does not see.
pub(super) struct Proxied {
    to: Elsewhere,
    outgoing: Outgoing,
    was_passed_on: bool,
    has_account: bool,
    /// It asks for a stream. Or the client is known by a certificate or a cookie, which only the client can show.
    needs_redirect: bool,
}

impl Proxied {
    /// `route` is the path of the route on the other node.
    pub(super) fn new(to: Elsewhere, route: &str, request: &Request) -> Proxied {
        let rest = request.rest.iter().map(|part| encoded(part).replace('/', "%2F"));
        let path = rest.fold(route.to_owned(), |path, part| path + "/" + &part);
        let query = if request.query_string.is_empty() { "" } else { "?" };
        let path = format!("{path}{query}{}", request.query_string);
        let mut outgoing =
            Outgoing { method: request.method.clone(), body: request.body.clone(), ..Outgoing::get(path) };
        outgoing.headers.insert(header::VIA, HeaderValue::from_static(VIA));
        // Without this header the certificate of this node would count for the client.
        outgoing.headers.insert(header::AUTHORIZATION, HeaderValue::from_static("None"));
        for name in [header::ACCEPT, header::CONTENT_TYPE, header::AUTHORIZATION] {
            if let Some(value) = request.headers.get(&name) {
                outgoing.headers.insert(name, value.clone());
            }
        }
        let is_stream = request.rest == ["events"]
            || request.header("Accept").is_some_and(|it| it.contains("text/event-stream"));
        let has_account = request.principal.is_some();
        let needs_redirect = is_stream || has_account && request.header("Authorization").is_none();
        Proxied {
            to,
            outgoing,
            was_passed_on: request.header("Via") == Some(VIA),
            has_account,
            needs_redirect,
        }
    }

    pub(super) fn send<P: Process>(self, ctx: &mut Context<P>) -> Future<Response> {
        let Proxied { to, outgoing, was_passed_on, has_account, needs_redirect } = self;
        let changing = || unavailable("another scheduler is taking over; try again");
        if was_passed_on {
            return Future::ready(changing());
        }
        // After a 302 many clients send `GET`, whatever it was before.
        let status =
            if outgoing.method == Method::GET { StatusCode::FOUND } else { StatusCode::TEMPORARY_REDIRECT };
        let redirect = Response::new(status).header("Location", &format!("{}{}", to.url, outgoing.path));
        if needs_redirect {
            return Future::ready(redirect);
        }
        ctx.forward(to.address, outgoing).map(move |answer| match answer.status {
            // The other node may accept changes from the client's machine, but not from this one.
            StatusCode::FORBIDDEN if !has_account => redirect,
            StatusCode::TEMPORARY_REDIRECT => changing(),
            _ => answer,
        })
    }
}

/// Answers name the leader by the header `Host`. In a request that was passed on, it becomes the address in `url`.
pub(super) fn receive(request: &mut Request, url: &str) {
    if request.header("Via") == Some(VIA)
        && let Some(Ok(host)) = url.split_once("://").map(|(_, host)| HeaderValue::from_str(host))
    {
        request.headers.insert(header::HOST, host);
    }
}
