//! Asks the guard about a request, and again while the request is open.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use crate::actor::node::NodeInner;
use crate::actor::upid::Id;
use crate::base::panic::catch_panic;
use crate::base::time::Time;
use crate::http::{HeaderMap, Method, Principal, Realm, RequestInfo, Response, StatusCode};

impl NodeInner {
    /// Authenticates a request with the node's guard. Without a guard, rejects untrusted peers, and routes that name a realm.
    pub(super) fn identify(&self, request: &RequestInfo<'_>) -> Result<Option<Principal>, Response> {
        match (self.guard(), request.untrusted) {
            (Some(guard), _) => guard(request),
            (None, Some(why)) => Err(crate::access::refusal(why)),
            (None, None)
                if request.realm.is_some() && !self.are_realms_open() && !is_built_in(request.path) =>
            {
                Err(Response::text(StatusCode::FORBIDDEN, NO_GUARD))
            }
            (None, None) => Ok(None),
        }
    }
}

const NO_GUARD: &str =
    "This route requires authentication, and this node has no guard that could authenticate a client.";

/// A built-in process names realms for the guard that its node may have. Without a guard, the access policy protects it.
fn is_built_in(path: &str) -> bool {
    let process = path.trim_start_matches('/').split('/').next().unwrap_or_default();
    Id::from(process).checked().is_err()
}

/// A request that the guard has authenticated, kept for rechecks.
pub(crate) struct AdmittedRequest {
    /// Weak, because a connection must not keep its node alive.
    node: Weak<NodeInner>,
    principal: Principal,
    realm: Option<Realm>,
    is_authorized_by_route: bool,
    method: Method,
    path: String,
    headers: HeaderMap,
    peer: Option<SocketAddr>,
    wall_time: Time,
    untrusted: Option<String>,
}

impl AdmittedRequest {
    pub(super) fn new(
        node: &Arc<NodeInner>,
        request: &RequestInfo<'_>,
        principal: Principal,
    ) -> AdmittedRequest {
        AdmittedRequest {
            node: Arc::downgrade(node),
            principal,
            realm: request.realm,
            is_authorized_by_route: request.is_authorized_by_route,
            method: request.method.clone(),
            path: request.path.to_owned(),
            headers: request.headers.clone(),
            peer: request.peer,
            wall_time: request.wall_time,
            untrusted: request.untrusted.map(str::to_owned),
        }
    }

    /// Asks the guard again. `certificate` is the name in the connection's client certificate.
    pub(super) fn is_revoked(&self, certificate: Option<&str>) -> bool {
        let Some(node) = self.node.upgrade() else { return false };
        let request = RequestInfo {
            realm: self.realm,
            is_authorized_by_route: self.is_authorized_by_route,
            method: &self.method,
            path: &self.path,
            headers: &self.headers,
            peer: self.peer,
            now: node.environment().now(),
            wall_time: self.wall_time,
            certificate,
            untrusted: self.untrusted.as_deref(),
            recheck: true,
        };
        // A panic must not stop the timer that all connections of this thread share.
        let identified = catch_panic(|| node.identify(&request).ok().flatten());
        !matches!(identified, Ok(Some(principal)) if principal == self.principal)
    }
}
