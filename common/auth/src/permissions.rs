//! The permissions of one client.

use std::sync::Arc;

use libprocess::http::{Principal, Request, Response, StatusCode};
use libprocess::quoted;
use serde_json::json;

use crate::acls::Scope;
use crate::directory::Directory;
use crate::directory::teams::Level;
use crate::{Acls, Action, token};

/// A client's permissions: its principal and the ACLs to evaluate. Without ACLs, every client except an
/// executor is authorized for everything. In a managed cluster, every decision uses the current directory.
#[derive(Clone, Debug, Default)]
pub struct Permissions {
    acls: Option<Arc<Acls>>,
    principal: Option<Principal>,
    /// See [`pinned`](Self::pinned).
    pinned: Option<Arc<Acls>>,
    pinned_view_panics: Option<u64>,
}

impl Permissions {
    /// Creates the permissions of `principal`, which is `None` for an anonymous client.
    pub fn new(acls: Option<Arc<Acls>>, principal: Option<Principal>) -> Permissions {
        Permissions { acls, principal, pinned: None, pinned_view_panics: None }
    }

    /// Creates the permissions of the principal `name`, with no claims.
    pub fn named(acls: Option<Arc<Acls>>, name: Option<&str>) -> Permissions {
        let principal = name.map(|name| Principal { name: Some(name.to_owned()), ..Principal::default() });
        Permissions::new(acls, principal)
    }

    /// Returns the permissions of the principal `name` under the same ACLs, for a route that authenticates its clients itself.
    pub fn of_principal(&self, name: Option<&str>) -> Permissions {
        Permissions::named(self.acls.clone(), name)
    }

    /// Returns the principal's name. Anonymous clients and executors have none.
    pub fn name(&self) -> Option<&str> {
        self.principal.as_ref()?.name.as_deref()
    }

    /// Returns the principal if it is an executor token. Such a token has no name and grants access only to
    /// the executor's own containers, regardless of the ACLs.
    fn executor(&self) -> Option<&Principal> {
        self.principal.as_ref().filter(|principal| principal.name.is_none())
    }

    /// Returns the container ID if the client authenticated with an executor token. An executor may act only
    /// on containers nested in that container.
    pub fn own_container(&self) -> Option<&str> {
        self.executor().map(|it| it.claims.get(token::CONTAINER).map_or("", String::as_str))
    }

    /// Returns a copy whose ACL entries no longer follow the directory. Use it to compute a result that is cached
    /// under its [`scope`](Self::scope), so that the key and the result cannot disagree.
    pub fn pinned(&self) -> Permissions {
        let pinned = self.pinned.clone().or_else(|| self.acls.as_ref()?.compiled_for(self.name()));
        Permissions { pinned, pinned_view_panics: Some(self.view_panics()), ..self.clone() }
    }

    /// Returns how often a custom authorizer has panicked while it decided what the client may view.
    pub(crate) fn view_panics(&self) -> u64 {
        let current = || Some(self.acls.as_ref()?.custom.as_ref()?.view_panics(self.name()));
        self.pinned_view_panics.or_else(current).unwrap_or_default()
    }

    /// Evaluates the ACLs that apply to the client.
    fn evaluate<T>(&self, evaluate: impl FnOnce(&Acls) -> T) -> T {
        match self.pinned.as_deref().or(self.acls.as_deref()) {
            Some(acls) => evaluate(acls.compiled_for(self.name()).as_deref().unwrap_or(acls)),
            None => evaluate(&Acls::OPEN),
        }
    }

    /// Returns the current directory, or `None` if the cluster is not managed.
    pub fn directory(&self) -> Option<Arc<Directory>> {
        self.acls.as_ref()?.directory()
    }

    /// Returns false if the daemon has neither ACLs nor teams, so that everything is allowed by default.
    pub fn has_acls(&self) -> bool {
        self.acls.is_some()
    }

    /// Returns true if some request of this client might be denied.
    pub fn are_limited(&self) -> bool {
        self.executor().is_some() || !self.evaluate(|acls| acls.allow_all(self.name()))
    }

    /// Returns the ACL entries that apply to the client. Clients with the same permissions have equal scopes.
    pub fn scope(&self) -> Scope {
        if self.executor().is_some() {
            return Scope::nothing();
        }
        self.evaluate(|acls| match acls.allow_all(self.name()) {
            true => Scope::default(),
            false => acls.scope(self.name()).with_view_panics(self.view_panics()),
        })
    }

    /// Returns the ACL names of the actions that the client may perform on at least one object.
    pub fn actions(&self) -> Vec<&'static str> {
        if self.executor().is_some() {
            return Vec::new();
        }
        self.evaluate(|acls| acls.actions(self.name()))
    }

    /// Returns true if the client may perform `action` on `object`: a role, user or principal.
    pub fn allow(&self, action: Action, object: Option<&str>) -> bool {
        self.allow_owned(action, object, None)
    }

    /// Like [`allow`](Self::allow), for a task, framework, sandbox or volume. ACL files match its `object`, which is
    /// a user or principal. Teams match its `role`.
    pub fn allow_owned(&self, action: Action, object: Option<&str>, role: Option<&str>) -> bool {
        // An agent runs a task with an empty user name as its own user, which is usually root.
        let object = if action == Action::RunTask && object == Some("") { Some("root") } else { object };
        self.executor().is_none() && self.evaluate(|acls| acls.allow_owned(action, self.name(), object, role))
    }

    /// Returns true if the client is a cluster admin. In a managed cluster, those are the admin accounts and the
    /// masters.
    ///
    /// Elsewhere, an admin may see every task, change every service, destroy every volume and mark agents
    /// gone. Backups and restores imply all of these. They have no ACL of their own, because a permissive ACL file
    /// that does not mention it would grant it to every tenant.
    pub fn is_administrator(&self) -> bool {
        if let Some(directory) = self.directory() {
            return self.name().is_some_and(|name| directory.is_cluster_admin(name));
        }
        let implied = [Action::ViewTask, Action::DestroyVolume, Action::MarkGone];
        implied.into_iter().all(|action| self.allow_all(action))
            && self.allow(Action::DeployService, Some("/"))
    }

    /// Returns true if the client's account is meant for monitoring, and so may read all metrics.
    pub fn is_monitor(&self) -> bool {
        let of_account =
            |(name, directory): (&str, Arc<Directory>)| Some(directory.accounts.get(name)?.monitor);
        self.name().zip(self.directory()).and_then(of_account).unwrap_or(false)
    }

    /// Returns true if the client has at least `level` in `team`, or is a cluster admin.
    pub fn has_level(&self, team: &str, level: Level) -> bool {
        let own = self.directory().and_then(|directory| directory.level(self.name()?, team));
        own >= Some(level) || self.is_administrator()
    }

    /// Returns true if the Unix user `user` [belongs to](Directory::owner_of_user) another account, and the client is not a
    /// cluster admin.
    pub fn is_barred_from_user(&self, user: &str) -> bool {
        let is_of_another = |it: Arc<Directory>| {
            it.teams
                .values()
                .filter_map(|team| it.owner_of_user(team, user))
                .any(|owner| self.name() != Some(owner))
        };
        !self.is_administrator() && self.directory().is_some_and(is_of_another)
    }

    /// Returns true if the client may perform `action` on every object.
    pub(crate) fn allow_all(&self, action: Action) -> bool {
        self.executor().is_none() && self.evaluate(|acls| acls.allow_every(action, self.name()))
    }

    /// Returns true if the client may perform `action` on at least one object. For requests whose object is
    /// not known yet.
    pub fn allow_some(&self, action: Action) -> bool {
        self.executor().is_none() && self.evaluate(|acls| acls.allow_some(action, self.name()))
    }

    /// Serves `/authorized?action=update_quotas&object=dev`, which reports whether the request would be
    /// authorized. Without `action`, lists the actions that the client may perform on at least one object.
    /// `role` names the role that owns the object.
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
        let allowed = self.allow_owned(action, object, request.query.get("role").map(String::as_str));
        let told =
            json!({ "principal": self.name(), "action": name, "object": object, "authorized": allowed });
        request.json(told.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fully_authorized_principal_is_not_limited() {
        let acls = r#"{"run_tasks":[{"principals":{"values":["b"]},"users":{"values":["root"]}},
                                    {"principals":{"values":["b"]},"users":{"type":"NONE"}}]}"#;
        let limited = |acls: &str, name| {
            Permissions::named(Some(Arc::new(acls.parse().unwrap())), Some(name)).are_limited()
        };
        assert_eq!((limited(acls, "a"), limited(acls, "b")), (false, true));
        assert!(limited(&acls.replacen('{', r#"{"permissive":false,"#, 1), "a"));
        let b = Permissions::named(Some(Arc::new(acls.parse().unwrap())), Some("b"));
        assert!(b.allow_some(Action::RunTask));
        assert!(!b.allow(Action::RunTask, None));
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
            let permissions = Permissions::named(Some(acls.clone()), Some(name));
            assert_eq!(permissions.allow(action, user), allowed, "{name} {action:?} {user:?}");
        }
    }

    #[test]
    fn an_executor_may_only_use_its_own_container() {
        let claims = [("cid".to_owned(), "c".to_owned())].into();
        let executor = Permissions::new(None, Some(Principal { name: None, claims }));
        assert_eq!(executor.own_container(), Some("c"));
        assert!(executor.are_limited());
        assert!(!executor.allow(Action::ViewTask, None));
        // A client that may view nothing must not share a cached view with unrestricted clients.
        assert_ne!(executor.scope(), Permissions::default().scope());
        let person = Permissions::named(None, Some("alice"));
        assert!(person.own_container().is_none());
        assert!(person.allow(Action::ViewTask, None));
    }
}
