//! Who may send requests: asked for each, before the body is read.

use std::net::SocketAddr;
use std::sync::Arc;

use super::{HeaderMap, Method, Principal, Realm, Response};
use crate::time::Time;

/// What a [`Guard`] sees of a request.
#[derive(Debug)]
pub struct Visitor<'a> {
    /// The realm of the route; `None` if it is open to all.
    pub realm: Option<Realm>,
    /// The method.
    pub method: &'a Method,
    /// The path of the route that answers, with the id of the process in front.
    pub path: &'a str,
    /// The headers.
    pub headers: &'a HeaderMap,
    /// The client's address. `None` in a simulation.
    pub peer: Option<SocketAddr>,
    /// The time on the node's clock.
    pub now: Time,
    /// The name in the client's certificate, if it has shown a valid one.
    pub certificate: Option<&'a str>,
    /// Why the node's [`AccessPolicy`](crate::access::AccessPolicy) does not trust this request, if it does not. The guard must
    /// then authenticate the client, or answer with a [`refusal`](crate::access::refusal) that has this text.
    pub untrusted: Option<&'a str>,
}

/// Says who a client is, or refuses its request. `None`: it may do what strangers may.
pub type Guard = Arc<dyn Fn(&Visitor<'_>) -> Result<Option<Principal>, Response> + Send + Sync>;
