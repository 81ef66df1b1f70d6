//! What one client may do.

use std::sync::{Arc, OnceLock};

use libprocess::http::{Principal, Request, Response, StatusCode};
use libprocess::quoted;
use serde_json::json;

use crate::acls::Scope;
use crate::token;
use crate::{Acls, Action};

/// The rights of a client: its name, and the lists that say what it may do. Without lists everybody may do everything.
#[derive(Clone, Debug, Default)]
pub struct Rights {
    acls: Option<Arc<Acls>>,
    principal: Option<Principal>,
    /// Found when it is first needed.
    limited: OnceLock<bool>,
}

impl Rights {
    /// The rights of a client; `None` if it did not say who it is.
    pub fn new(acls: Option<Arc<Acls>>, principal: Option<Principal>) -> Rights {
        Rights { acls, principal, limited: OnceLock::new() }
    }

    /// The rights of a client with that name.
    pub fn named(acls: Option<Arc<Acls>>, name: Option<&str>) -> Rights {
        let principal = name.map(|name| Principal { name: Some(name.to_owned()), ..Principal::default() });
        Rights::new(acls, principal)
    }

    /// Its name, if it has one.
    pub fn name(&self) -> Option<&str> {
        self.principal.as_ref()?.name.as_deref()
    }

    /// The token of an executor, which has no name. It is for its own containers, whatever the lists say.
    fn executor(&self) -> Option<&Principal> {
        self.principal.as_ref().filter(|principal| principal.name.is_none())
    }

    /// The container of an executor that signed in with its token. It may do nothing but work with containers inside it.
    pub fn own_container(&self) -> Option<&str> {
        self.executor().map(|it| it.claims.get(token::CONTAINER).map_or("", String::as_str))
    }

    /// Whether there may be something that the client may not do.
    pub fn are_limited(&self) -> bool {
        let forbid = |acls: &Arc<Acls>| !acls.allow_all(self.name());
        *self.limited.get_or_init(|| self.executor().is_some() || self.acls.as_ref().is_some_and(forbid))
    }

    /// What the lists say about the client. It is the same for all clients with the same rights.
    pub fn scope(&self) -> Scope {
        match &self.acls {
            _ if self.executor().is_some() => Scope::nothing(),
            Some(acls) if self.are_limited() => acls.scope(self.name()),
            _ => Scope::default(),
        }
    }

    /// What the client may do to at least one object, by the names of the lists.
    pub fn actions(&self) -> Vec<&'static str> {
        let is_executor = self.principal.as_ref().is_some_and(|principal| principal.name.is_none());
        match &self.acls {
            Some(_) if is_executor => Vec::new(),
            acls => acls.as_deref().unwrap_or(&Acls::OPEN).actions(self.name()),
        }
    }

    /// Whether the client may do that. `object` is what it wants to do it to: a role, a user, a principal.
    pub fn allow(&self, action: Action, object: Option<&str>) -> bool {
        // An agent runs a task with an empty user name as its own user, which is usually root.
        let object = if action == Action::RunTask && object == Some("") { Some("root") } else { object };
        let lists_allow = |acls: &Arc<Acls>| acls.allow(action, self.name(), object);
        self.executor().is_none() && self.acls.as_ref().is_none_or(lists_allow)
    }

    /// Whether the client may do that to every object.
    pub(crate) fn allow_all(&self, action: Action) -> bool {
        let lists_allow = |acls: &Arc<Acls>| acls.allow_every(action, self.name());
        self.executor().is_none() && self.acls.as_ref().is_none_or(lists_allow)
    }

    /// Whether the client may do that to at least one object, for a request that names the object only later.
    pub fn allow_some(&self, action: Action) -> bool {
        let lists_allow = |acls: &Arc<Acls>| acls.allow_some(action, self.name());
        self.executor().is_none() && self.acls.as_ref().is_none_or(lists_allow)
    }

    /// Answers `/authorized?action=update_quotas&object=dev`: whether the client may do that. Without an action it tells all
    /// that the client may do to at least one object.
    pub fn answer(&self, request: &Request) -> Response {
        let Some(name) = request.query.get("action") else {
            let all = json!({ "principal": self.name(), "actions": self.actions() });
            return request.json(all.to_string());
        };
        let Some(action) = Action::all().find(|action| action.name() == name) else {
            let why = format!(
                "There is no action `{}`. Actions have the names of the lists in --acls, such as `update_quotas`.",
                quoted(name)
            );
            return Response::text(StatusCode::BAD_REQUEST, why);
        };
        let object = request.query.get("object").map(String::as_str);
        let allowed = self.allow(action, object);
        let told =
            json!({ "principal": self.name(), "action": name, "object": object, "authorized": allowed });
        request.json(told.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_may_do_everything_is_not_limited_by_the_lists() {
        let acls = r#"{"run_tasks":[{"principals":{"values":["b"]},"users":{"values":["root"]}},
                                    {"principals":{"values":["b"]},"users":{"type":"NONE"}}]}"#;
        let limited =
            |acls: &str, name| Rights::named(Some(Arc::new(acls.parse().unwrap())), Some(name)).are_limited();
        assert_eq!((limited(acls, "a"), limited(acls, "b")), (false, true));
        assert!(limited(&acls.replacen('{', r#"{"permissive":false,"#, 1), "a"));
        let b = Rights::named(Some(Arc::new(acls.parse().unwrap())), Some("b"));
        assert!(b.allow_some(Action::RunTask) && !b.allow(Action::RunTask, None));
    }

    #[test]
    fn run_tasks_also_limits_containers_on_agents_unless_their_own_list_decides() {
        let acls = r#"{"run_tasks":[{"principals":{"values":["a","ops"]},"users":{"values":["nobody"]}},
                                    {"principals":{"values":["a","ops"]},"users":{"type":"NONE"}}],
            "launch_nested_container_sessions_as_user":[{"principals":{"values":["ops"]},"users":{"type":"ANY"}}]}"#;
        let acls: Arc<Acls> = Arc::new(acls.parse().unwrap());
        for (name, action, user, allowed) in [
            ("a", Action::LaunchSession, Some("nobody"), true),
            ("a", Action::LaunchSession, Some("root"), false),
            ("a", Action::LaunchNested, Some(""), false),
            ("a", Action::LaunchNestedUnder, Some("daemon"), false),
            ("a", Action::KillNested, Some("daemon"), false),
            ("a", Action::LaunchStandalone, None, false),
            ("ops", Action::LaunchSession, Some("root"), true),
            ("admin", Action::LaunchStandalone, None, true),
        ] {
            let rights = Rights::named(Some(acls.clone()), Some(name));
            assert_eq!(rights.allow(action, user), allowed, "{name} {action:?} {user:?}");
        }
    }

    #[test]
    fn an_executor_may_only_use_its_own_container() {
        let claims = [("cid".to_owned(), "c".to_owned())].into();
        let executor = Rights::new(None, Some(Principal { name: None, claims }));
        assert_eq!(executor.own_container(), Some("c"));
        assert!(executor.are_limited() && !executor.allow(Action::ViewTask, None));
        // Who sees nothing must not share a view with those who see everything.
        assert_ne!(executor.scope(), Rights::default().scope());
        let person = Rights::named(None, Some("alice"));
        assert!(person.own_container().is_none() && person.allow(Action::ViewTask, None));
    }
}
