//! The authentication hook, called for each request before its body is read.

use std::net::SocketAddr;
use std::sync::Arc;

use super::{HeaderMap, Method, Principal, Realm, Response};
use crate::time::Time;

/// The request metadata passed to a [`Guard`].
#[derive(Debug)]
pub struct RequestInfo<'a> {
    /// The route's authentication realm, or `None` if the route is public.
    pub realm: Option<Realm>,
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
    /// The time on the node's wall clock, for the expiry of credentials.
    pub wall_time: Time,
    /// The name in the client's certificate, if it presented a valid one.
    pub certificate: Option<&'a str>,
    /// The reason that the node's [`AccessPolicy`](crate::access::AccessPolicy) does not trust this request,
    /// if any. The guard must then authenticate the client, or return a [`refusal`](crate::access::refusal)
    /// with this text.
    pub untrusted: Option<&'a str>,
}

/// Authenticates a request. Returns the client's principal, `None` for an anonymous client, or an error
/// response that rejects the request.
pub type Guard = Arc<dyn Fn(&RequestInfo<'_>) -> Result<Option<Principal>, Response> + Send + Sync>;
