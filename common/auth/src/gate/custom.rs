//! Authorizes the routes of custom actors. They are for cluster admins, unless they say otherwise.

use libprocess::http::{Method, Realm, RequestInfo};

use crate::{Action, Permissions};

/// Marks a request that a master relays to a custom route of an agent. The built-in routes refuse it.
pub const CUSTOM_ROUTE_HEADER: &str = "mesos-custom-route";

/// Who may use a custom route: `RouteOptions::help("…").realm(Access::Accounts)`. Clients authenticate as for the built-in routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Cluster admins. This is the default.
    Admins,
    /// Clients that may perform this action on all objects.
    Action(Action),
    /// Every client that has signed in. The handler decides what it may see and do.
    Accounts,
    /// Anyone who can reach the port.
    Public,
}

impl From<Access> for Realm {
    fn from(access: Access) -> Realm {
        Realm::Of(match access {
            Access::Admins => "admins",
            Access::Action(action) => action.name(),
            Access::Accounts => "accounts",
            Access::Public => "public",
        })
    }
}

impl Access {
    /// Returns `None` for a route that authorizes its requests itself, as the built-in ones do.
    pub(super) fn of(request: &RequestInfo<'_>) -> Option<Access> {
        let named = [Access::Admins, Access::Accounts, Access::Public];
        let mut all = named.into_iter().chain(Action::all().map(Access::Action));
        let declared = || all.find(|access| request.realm == Some((*access).into()));
        let declared = matches!(request.realm, Some(Realm::Of(_))).then(declared).flatten();
        declared.or((!request.is_authorized_by_route).then_some(Access::Admins))
    }

    /// Returns the built-in realm in which the client authenticates.
    pub(super) fn realm(self, method: &Method) -> Option<Realm> {
        match (self, method) {
            (Access::Public, _) => None,
            (_, &Method::GET | &Method::HEAD) => Some(Realm::ReadOnly),
            _ => Some(Realm::ReadWrite),
        }
    }

    pub(super) fn permits(self, client: &Permissions) -> bool {
        match self {
            Access::Admins => client.is_administrator(),
            Access::Action(action) => client.allow_all(action),
            Access::Accounts => client.own_container().is_none(),
            Access::Public => true,
        }
    }
}
