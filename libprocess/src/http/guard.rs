//! The authentication hook, called for each request before its body is read.

use std::net::SocketAddr;
use std::sync::Arc;

use super::{HeaderMap, Method, Principal, Realm, Response};
use crate::base::time::Time;

/// The request metadata passed to a [`Guard`].
#[derive(Debug)]
pub struct RequestInfo<'a> {
    /// The route's authentication realm, or `None` if the route is public.
    pub realm: Option<Realm>,
    /// [`Process::AUTHORIZES_REQUESTS`](crate::Process::AUTHORIZES_REQUESTS) of the process that serves the route.
    pub is_authorized_by_route: bool,
    /// The request method.
    pub method: &'a Method,
    /// The matched route's path, prefixed with the process ID.
    pub path: &'a str,
    /// The request headers.
    pub headers: &'a HeaderMap,
    /// The client's address. `None` in a simulation.
    pub peer: Option<SocketAddr>,
    /// The time on the node's monotonic clock, for rate limits.
    pub now: Time,
    /// When the request arrived by the node's wall clock, for the expiry of credentials.
    pub wall_time: Time,
    /// The name in the client's certificate, if it presented a valid one.
    pub certificate: Option<&'a str>,
    /// The reason that the node's [`AccessPolicy`](crate::access::AccessPolicy) does not trust this request,
    /// if any. The guard must then authenticate the client, or return a [`refusal`](crate::access::refusal)
    /// with this text.
    pub untrusted: Option<&'a str>,
    /// Whether the guard has admitted this request before. A recheck should not count against rate limits.
    pub recheck: bool,
}

/// Authenticates a request. Returns the client's principal, `None` for an anonymous client, or an error
/// response that rejects the request.
///
/// While an authenticated client sends a request body, reads a streaming response or holds a WebSocket, the guard
/// [rechecks](RequestInfo::recheck) the request every second. The connection is reset unless the guard returns the same
/// principal, so revoking a credential also closes its streams.
pub type Guard = Arc<dyn Fn(&RequestInfo<'_>) -> Result<Option<Principal>, Response> + Send + Sync>;

/// Called with each request that the guard has admitted, and its client, before the route's handler runs. The function that it
/// returns may replace the handler's response. Both run on an HTTP thread, and must not block.
pub type ResponseFilter =
    Arc<dyn Fn(&RequestInfo<'_>, Option<&Principal>) -> Option<FilterResponse> + Send + Sync>;

/// The part of a [`ResponseFilter`] that gets the response.
pub type FilterResponse = Box<dyn FnOnce(Response) -> Response + Send>;
