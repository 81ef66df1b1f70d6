//! Extension points for custom authentication and authorization.

use libprocess::http::RequestInfo;

use crate::Action;

/// Identifies an HTTP client, for example from a header set by a proxy.
///
/// Called for each request that requires authentication, before the body arrives. It must not block: do slow
/// lookups on a separate thread and cache the results. A panic is treated as `None`.
///
/// An open stream is [rechecked](RequestInfo::recheck) every second, and closed unless its principal is the same.
pub trait Authenticator: Send + Sync + 'static {
    /// Returns the client's principal. `None` defers to the next authenticator, and finally to the built-in
    /// accounts and tokens. The names `services` and `jobs` are ignored. So is, in a cluster from `mesos init`, any name that
    /// `mesos admin accounts add` would refuse as invalid or as that of a removed account.
    fn identify(&self, client: &RequestInfo<'_>) -> Option<String>;
}

/// Authorizes clients and frameworks before the ACLs are consulted. Must not block.
pub trait Authorizer: Send + Sync + 'static {
    /// Decides whether `client` may perform `action` on `object`: a role, user or principal, as in the
    /// action's ACL. A `None` object means all objects. Returning `None` defers to the next authorizer, and
    /// finally to the ACLs. A panic is a denial. If it would leave objects out of a list, the request fails with status 500.
    ///
    /// Decisions may be cached per client for 10 seconds.
    fn allows(&self, client: Option<&str>, action: Action, object: Option<&str>) -> Option<bool>;
}
