//! Forwards requests from the services port of a standby master to the leader, as Marathon does. Many Marathon clients do not follow redirects.

use libprocess::daemon::DaemonContext;
use libprocess::http::{HeaderValue, Method, Outgoing, Request, Response, StatusCode, header};
use libprocess::{Address, Context, Future, Process};
use mesos_detector::Leader;
use mesos_driver::store::percent_encode;

use super::responses::{EXTENSIONS_HEADER, unavailable};

/// The `Via` header value that marks a proxied request.
const VIA: &str = "1.1 mesos-standby";

/// The address of the node that runs the active scheduler.
#[derive(Clone)]
pub(super) struct LeaderAddress {
    address: Address,
    /// The base URL for redirects.
    url: String,
}

impl LeaderAddress {
    /// Returns the leading master's address. The URL is scheme-relative, so that a client keeps its own
    /// scheme.
    pub(super) fn of_leader(leader: &Leader) -> LeaderAddress {
        let (address, name) = (leader.pid.address(), &leader.hostname);
        let is_name = !name.is_empty() && !name.contains(':');
        let url = if is_name { format!("//{name}:{}", address.port()) } else { format!("//{address}") };
        LeaderAddress { address, url }
    }
}

/// A request to forward to another node. Send it only after this node has admitted the client, because the
/// other node sees neither the client's address nor its origin.
pub(super) struct Proxied {
    to: LeaderAddress,
    outgoing: Outgoing,
    was_proxied: bool,
    has_account: bool,
    /// Set if the request is for a stream, or if the client authenticated with a certificate or cookie, which
    /// only the client can present.
    needs_redirect: bool,
}

impl Proxied {
    /// `route` is the route's path on the other node.
    pub(super) fn new(to: LeaderAddress, route: &str, request: &Request) -> Proxied {
        let rest = request.rest.iter().map(|part| percent_encode(part).replace('/', "%2F"));
        let path = rest.fold(route.to_owned(), |path, part| path + "/" + &part);
        let query = if request.query_string.is_empty() { "" } else { "?" };
        let path = format!("{path}{query}{}", request.query_string);
        let mut outgoing =
            Outgoing { method: request.method.clone(), body: request.body.clone(), ..Outgoing::get(path) };
        outgoing.headers.insert(header::VIA, HeaderValue::from_static(VIA));
        // Without this header, the client would be authenticated by this node's certificate.
        outgoing.headers.insert(header::AUTHORIZATION, HeaderValue::from_static("None"));
        let extensions = header::HeaderName::from_static(EXTENSIONS_HEADER);
        for name in [header::ACCEPT, header::CONTENT_TYPE, header::AUTHORIZATION, extensions] {
            if let Some(value) = request.headers.get(&name) {
                outgoing.headers.insert(name, value.clone());
            }
        }
        let is_stream = request.rest == ["events"]
            || request.header("Accept").is_some_and(|it| it.contains("text/event-stream"));
        let has_account = request.principal.is_some();
        let needs_redirect = is_stream || has_account && request.header("Authorization").is_none();
        Proxied { to, outgoing, was_proxied: request.header("Via") == Some(VIA), has_account, needs_redirect }
    }

    pub(super) fn send<P: Process>(self, ctx: &mut Context<P>) -> Future<Response> {
        let Proxied { to, outgoing, was_proxied, has_account, needs_redirect } = self;
        let changing = || unavailable("another scheduler is taking over; try again");
        if was_proxied {
            return Future::ready(changing());
        }
        // Many clients change the method to `GET` after a 302.
        let status =
            if outgoing.method == Method::GET { StatusCode::FOUND } else { StatusCode::TEMPORARY_REDIRECT };
        let redirect = Response::new(status).header("Location", &format!("{}{}", to.url, outgoing.path));
        if needs_redirect {
            return Future::ready(redirect);
        }
        ctx.forward(to.address, outgoing).map(move |answer| match answer.status {
            // The other node may accept writes from the client's host but not from this one.
            StatusCode::FORBIDDEN if !has_account => redirect,
            StatusCode::TEMPORARY_REDIRECT => changing(),
            _ => answer,
        })
    }
}

/// Rewrites the `Host` header of a proxied request to the address in `url`, because responses report the
/// leader from that header.
pub(super) fn receive(request: &mut Request, url: &str) {
    if request.header("Via") == Some(VIA)
        && let Some(Ok(host)) = url.split_once("://").map(|(_, host)| HeaderValue::from_str(host))
    {
        request.headers.insert(header::HOST, host);
    }
}
