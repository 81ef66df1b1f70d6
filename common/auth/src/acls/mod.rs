//! Access control lists (ACLs), in the format of Apache Mesos's `--acls`
//! (`include/mesos/authorizer/acls.proto`).
//!
//! Each entry names principals and objects. The first entry that matches a request decides it. If none
//! matches, `permissive` decides.

mod custom;
mod teams;

use std::collections::BTreeMap;
use std::fs;
use std::str::FromStr;
use std::sync::Arc;

use mesos_api::parts::Extensions;
use serde_json::{Map, Value};

use self::custom::CustomAuthorizers;
use self::teams::TeamAcls;
use crate::action::{Action, LISTS, ObjectKind};
use crate::directory::teams::is_allocated_uid;
use crate::directory::{Directory, SharedDirectory};
use crate::extend::Authorizer;

/// The paths that `get_endpoints` can name.
pub(crate) const ENDPOINTS: [&str; 6] = [
    "/logging/toggle",
    "/metrics/snapshot",
    "/monitor/statistics",
    "/containers",
    "/containerizer/debug",
    "/files/debug",
];

/// The principals or objects of an ACL entry: `SOME`, `ANY` or `NONE`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Entity {
    Some(Vec<String>),
    Any,
    None,
    /// Every object in one of the team's roles, unless its user is a UID that was allocated to another team, such as a removed team
    /// of the same name. Files cannot express this or the next variant.
    OwnedBy {
        team: String,
        allocated_uids: std::sync::Arc<[u32]>,
    },
    /// The team's Unix users, unless the request names a role outside the team.
    UsersOf {
        team: String,
        users: Vec<String>,
    },
}

impl Entity {
    /// Returns true if this entity matches `to`, where `None` means any object or an anonymous client.
    /// `role` is the role that owns the object, if known.
    fn applies(&self, to: Option<&str>, role: Option<&str>, kind: ObjectKind) -> bool {
        let owner = || role?.split('/').next();
        match (self, to) {
            (Entity::OwnedBy { team, allocated_uids }, _) => {
                owner() == Some(team.as_str())
                    && to.is_none_or(|user| {
                        !is_allocated_uid(user) || user.parse().is_ok_and(|uid| allocated_uids.contains(&uid))
                    })
            }
            (Entity::UsersOf { team, users }, _) => {
                owner().is_none_or(|owner| owner == team)
                    && users.iter().any(|user| Some(user.as_str()) == to)
            }
            (Entity::Any | Entity::None, _) => true,
            (Entity::Some(_), None) => false,
            (Entity::Some(names), Some(to)) if kind == ObjectKind::Groups => names.iter().any(|group| {
                let rest = to.strip_prefix(group.trim_end_matches('/'));
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            }),
            (Entity::Some(names), Some(to)) => names.iter().any(|name| match name.strip_suffix("/%") {
                Some(above) if kind == ObjectKind::Roles => {
                    to.strip_prefix(above).is_some_and(|rest| rest.starts_with('/'))
                }
                _ => name == to,
            }),
        }
    }
}

/// An error parsing ACLs.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum InvalidAcls {
    #[error("could not read the file `{value}`: {error}")]
    Unreadable { value: String, error: std::io::Error },
    #[error("it is not a JSON object: {error}")]
    Json { error: serde_json::Error },
    #[error("`permissive` is neither true nor false")]
    Permissive,
    #[error("there is no list `{name}`; correct the name, or remove the list, which Apache Mesos ignores")]
    UnknownList { name: String },
    #[error("entry {number} of `{name}`: {reason}")]
    Entry { number: usize, name: String, reason: AclEntryError },
}

/// The ACL entries that apply to one client. Usable as a cache key: clients with equal scopes may share a
/// response.
///
/// Without custom authorizers there is at most one scope per principal named in the ACLs or a team, plus one for all
/// other clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope {
    /// The client is denied everything, regardless of the ACLs.
    nothing: bool,
    /// Requests that match no entry are denied.
    restrictive: bool,
    /// The client's principal, set only if custom authorizers are installed.
    client: Option<String>,
    /// Changes with each panic of a custom authorizer, so that the incomplete view is not served from a cache.
    view_panics: u64,
    lists: Vec<(Action, Vec<(Entity, bool)>)>,
}

impl Scope {
    pub(crate) fn with_view_panics(self, view_panics: u64) -> Scope {
        Scope { view_panics, ..self }
    }

    /// The scope of a client with no permissions.
    pub(crate) fn nothing() -> Scope {
        Scope { nothing: true, ..Scope::default() }
    }
}

/// Parsed ACLs, together with any custom authorizers.
#[derive(Clone, Debug, PartialEq)]
pub struct Acls {
    /// Custom authorizers, consulted before the ACLs.
    pub(crate) custom: Option<Arc<CustomAuthorizers>>,
    permissive: bool,
    /// The `(principals, objects)` entries of each action, in evaluation order.
    lists: BTreeMap<Action, Vec<(Entity, Entity)>>,
    /// Set in a managed cluster. [`Permissions`](crate::Permissions) then appends the teams' entries to `lists`.
    teams: Option<Arc<TeamAcls>>,
}

impl Acls {
    /// Allows every request.
    pub(crate) const OPEN: Acls =
        Acls { custom: None, permissive: true, lists: BTreeMap::new(), teams: None };

    /// Adds the entries that the teams in `directory` grant, and denies whatever matches no entry.
    pub fn with_teams(self, directory: SharedDirectory) -> Acls {
        Acls { permissive: false, teams: Some(Arc::new(TeamAcls::new(directory))), ..self }
    }

    /// Returns the current directory of a managed cluster.
    pub(crate) fn directory(&self) -> Option<Arc<Directory>> {
        self.teams.as_ref().map(|teams| teams.directory.get())
    }

    /// In a managed cluster, returns these ACLs together with the entries that `principal` has right now.
    pub(crate) fn compiled_for(&self, principal: Option<&str>) -> Option<Arc<Acls>> {
        Some(self.teams.as_ref()?.of(principal?, self))
    }

    /// Installs custom authorizers, which are consulted before the ACLs.
    pub(crate) fn with_authorizers(self, own: Extensions<dyn Authorizer>) -> Acls {
        Acls { custom: Some(Arc::new(CustomAuthorizers::new(own))), ..self }
    }

    /// Returns the ACL names of the actions that `principal` may perform on at least one object.
    pub(crate) fn actions(&self, principal: Option<&str>) -> Vec<&'static str> {
        let allowed = LISTS.iter().filter(|(action, ..)| self.allow_some(*action, principal));
        allowed.map(|(_, name, ..)| *name).collect()
    }

    /// Returns true if `principal` may perform `action` on at least one object. Always true with custom
    /// authorizers, whose decisions cannot be enumerated.
    pub(crate) fn allow_some(&self, action: Action, principal: Option<&str>) -> bool {
        if self.custom.is_some() {
            return true;
        }
        // An entry that denies specific objects leaves the other objects to later entries.
        let mut entries = self.entries_for(action, principal);
        let decides = entries.find(|(objects, allowed)| *allowed || !matches!(objects, Entity::Some(_)));
        decides.map_or(self.permissive, |(_, allowed)| allowed)
    }

    /// Parses the value of `--acls`: inline JSON, or the absolute path of a JSON file.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read or the ACLs are invalid. The message names the ACL and the entry.
    pub fn read(value: &str) -> Result<Acls, InvalidAcls> {
        if !value.starts_with('/') {
            return value.parse();
        }
        let text = fs::read_to_string(value)
            .map_err(|error| InvalidAcls::Unreadable { value: value.to_owned(), error })?;
        text.parse()
    }

    /// Returns true if `principal` may perform `action` on `object`. A `None` principal is an anonymous
    /// client; a `None` object means any object.
    pub fn allow(&self, action: Action, principal: Option<&str>, object: Option<&str>) -> bool {
        self.allow_owned(action, principal, object, None)
    }

    /// Like [`allow`](Self::allow), for an object that belongs to `role`.
    pub(crate) fn allow_owned(
        &self,
        action: Action,
        principal: Option<&str>,
        object: Option<&str>,
        role: Option<&str>,
    ) -> bool {
        if let Some(allowed) = self.custom.as_ref().and_then(|it| it.decide(principal, action, object)) {
            return allowed;
        }
        let kind = action.kind();
        let applying =
            self.entries_for(action, principal).find(|(objects, _)| objects.applies(object, role, kind));
        let by_default = || self.permissive && !self.run_tasks_forbids(action, principal, object);
        applying.map_or_else(by_default, |(_, allowed)| allowed)
    }

    /// Returns true if `action` launches, attaches to or kills a process of a user that `run_tasks` denies to
    /// the principal. Without this check the agent API would bypass that ACL. A missing user is treated as
    /// root.
    fn run_tasks_forbids(&self, action: Action, principal: Option<&str>, user: Option<&str>) -> bool {
        use Action::*;
        let controls_process = matches!(
            action,
            LaunchNested
                | LaunchNestedUnder
                | LaunchSession
                | LaunchSessionUnder
                | LaunchStandalone
                | AttachInput
                | AttachOutput
                | KillNested
                | KillStandalone
                | RemoveNested
                | RemoveStandalone
        );
        let user = user.filter(|user| !user.is_empty()).unwrap_or("root");
        let mut entries = self.entries_for(RunTask, principal);
        controls_process
            && entries
                .find(|(users, _)| users.applies(Some(user), None, ObjectKind::Names))
                .is_some_and(|(_, allowed)| !allowed)
    }

    /// Yields the objects of each entry that matches `principal`, and whether the entry allows them.
    fn entries_for(&self, action: Action, principal: Option<&str>) -> impl Iterator<Item = (&Entity, bool)> {
        let entries = self.lists.get(&action).into_iter().flatten();
        entries
            .filter(move |(principals, _)| principals.applies(principal, None, ObjectKind::Names))
            .map(|(principals, objects)| (objects, *principals != Entity::None && *objects != Entity::None))
    }

    /// Returns true if `principal` may perform `action` on every object: `ANY` is allowed, and no earlier
    /// entry denies specific objects.
    pub(crate) fn allow_every(&self, action: Action, principal: Option<&str>) -> bool {
        let mut exceptions =
            self.entries_for(action, principal).take_while(|(objects, _)| matches!(objects, Entity::Some(_)));
        // The first match decides, so an earlier entry may allow everything that an exception denies.
        let is_overridden = |objects: &Entity| match objects {
            Entity::Some(names) => names.iter().all(|name| self.allow(action, principal, Some(name))),
            _ => false,
        };
        exceptions.all(|(objects, allowed)| allowed || is_overridden(objects))
            && self.allow(action, principal, None)
    }

    /// Returns true if `principal` may perform every action on every object.
    pub(crate) fn allow_all(&self, principal: Option<&str>) -> bool {
        if self.custom.is_some() {
            return false;
        }
        let allows = |action: &Action| {
            let mut entries = self.entries_for(*action, principal);
            let decides = entries.find(|(objects, allowed)| !allowed || **objects == Entity::Any);
            decides.map_or(self.permissive, |(_, allowed)| allowed)
        };
        (self.permissive || self.lists.len() == LISTS.len()) && self.lists.keys().all(allows)
    }

    /// Collects the ACL entries that apply to `principal`.
    pub(crate) fn scope(&self, principal: Option<&str>) -> Scope {
        let about = |action: &Action| {
            let entries = self.entries_for(*action, principal);
            (*action, entries.map(|(objects, allowed)| (objects.clone(), allowed)).collect())
        };
        let client = principal.filter(|_| self.custom.is_some()).map(str::to_owned);
        Scope {
            nothing: false,
            restrictive: !self.permissive,
            client,
            view_panics: 0,
            lists: self.lists.keys().map(about).collect(),
        }
    }
}

/// Lists that Apache's `acls.proto` lacks, but that its older versions or its `acls_template.json` have. Each is paired with
/// the list that authorizes the action. Apache's parser ignores any unknown name; here a misspelled name is an error.
const OBSOLETE_LISTS: [(&str, &str); 4] = [
    ("get_weights", "view_roles"),
    ("remove_quotas", "update_quotas"),
    ("set_quotas", "update_quotas"),
    ("shutdown_frameworks", "teardown_frameworks"),
];

/// Returns the elements of a repeated field. Like Apache's `stout/protobuf.hpp`, accepts null, and one element without brackets.
fn repeated(value: &Value) -> &[Value] {
    match value {
        Value::Array(all) => all,
        Value::Null => &[],
        one => std::slice::from_ref(one),
    }
}

impl FromStr for Acls {
    type Err = InvalidAcls;

    fn from_str(text: &str) -> Result<Acls, InvalidAcls> {
        let fields: Map<String, Value> =
            serde_json::from_str(text).map_err(|error| InvalidAcls::Json { error })?;
        let mut acls = Acls::OPEN;
        for (name, value) in fields {
            if name == "permissive" {
                let quoted = || value.as_str()?.parse::<bool>().ok();
                acls.permissive = value.as_bool().or_else(quoted).ok_or(InvalidAcls::Permissive)?;
                continue;
            }
            if let Some((_, successor)) = OBSOLETE_LISTS.iter().find(|(list, _)| *list == name) {
                tracing::warn!(
                    "the ACL `{name}` has no effect, as in Apache Mesos 1.4 and later; use `{successor}`"
                );
                continue;
            }
            let known = LISTS.iter().find(|(_, list, ..)| *list == name);
            let Some((action, _, objects, kind)) = known else {
                return Err(InvalidAcls::UnknownList { name });
            };
            let entries = repeated(&value).iter().enumerate().map(|(n, entry)| {
                let wrong = |reason| InvalidAcls::Entry { number: n + 1, name: name.clone(), reason };
                parse_entry(entry, objects, *kind).map_err(wrong)
            });
            acls.lists.insert(*action, entries.collect::<Result<_, _>>()?);
        }
        Ok(acls)
    }
}

/// Why one entry of an ACL is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum AclEntryError {
    #[error("it is not an object")]
    NotAnObject,
    #[error("`{other}` is unknown; expected `principals` and `{objects}`")]
    UnknownField { other: String, objects: String },
    #[error("`{name}` is missing")]
    MissingField { name: String },
    #[error("`{name}`: {reason}")]
    Field { name: String, reason: Box<AclEntryError> },
    #[error("`{name}` is not a group; `/shop` matches that group and everything in it")]
    InvalidGroup { name: String },
    #[error("`{objects}` can only have the type ANY or NONE")]
    NamesNotAllowed { objects: String },
    #[error("`{path}` is not one of {}", ENDPOINTS.join(", "))]
    UnknownEndpoint { path: String },
    #[error("`values` is not a list of strings")]
    InvalidValues,
    #[error("the type is one of SOME, ANY and NONE")]
    InvalidType,
}

fn parse_entry(entry: &Value, objects: &str, kind: ObjectKind) -> Result<(Entity, Entity), AclEntryError> {
    let fields = entry.as_object().ok_or(AclEntryError::NotAnObject)?;
    if let Some(other) = fields.keys().find(|key| *key != "principals" && *key != objects) {
        return Err(AclEntryError::UnknownField { other: other.clone(), objects: objects.to_owned() });
    }
    let part = |name: &str| {
        let value = fields.get(name).ok_or_else(|| AclEntryError::MissingField { name: name.to_owned() })?;
        parse_entity(value)
            .map_err(|reason| AclEntryError::Field { name: name.to_owned(), reason: Box::new(reason) })
    };
    let (principals, those) = (part("principals")?, part(objects)?);
    let Entity::Some(names) = &those else { return Ok((principals, those)) };
    if kind == ObjectKind::Groups
        && let Some(name) = names.iter().find(|name| !name.starts_with('/') || name.contains(['%', '*']))
    {
        return Err(AclEntryError::InvalidGroup { name: name.clone() });
    }
    match names.iter().find(|name| !ENDPOINTS.contains(&name.as_str())) {
        _ if kind == ObjectKind::Whole => Err(AclEntryError::NamesNotAllowed { objects: objects.to_owned() }),
        Some(path) if objects == "paths" => Err(AclEntryError::UnknownEndpoint { path: path.clone() }),
        _ => Ok((principals, those)),
    }
}

fn parse_entity(value: &Value) -> Result<Entity, AclEntryError> {
    let fields = value.as_object().ok_or(AclEntryError::NotAnObject)?;
    let names = fields.get("values").into_iter().flat_map(repeated).map(|it| it.as_str().map(str::to_owned));
    let names = names.collect::<Option<Vec<_>>>().ok_or(AclEntryError::InvalidValues)?;
    match fields.get("type").map_or(Some("SOME"), Value::as_str) {
        Some("SOME") => Ok(Entity::Some(names)),
        Some("ANY") => Ok(Entity::Any),
        Some("NONE") => Ok(Entity::None),
        _ => Err(AclEntryError::InvalidType),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Allows everyone to view public objects, and abstains on frameworks.
    struct Public;

    impl Authorizer for Public {
        fn allows(&self, client: Option<&str>, action: Action, object: Option<&str>) -> Option<bool> {
            assert_ne!(action, Action::Drain, "not today");
            (action == Action::ViewRole).then(|| client == Some("a") || object == Some("public"))
        }
    }

    #[test]
    fn custom_authorizers_take_precedence_over_acls() {
        let mut own = Extensions::<dyn Authorizer>::default();
        own.add(Arc::new(Public));
        let lists = r#"{"run_tasks":[{"principals":{"type":"ANY"},"users":{"type":"NONE"}}],
                        "view_roles":[{"principals":{"type":"ANY"},"roles":{"type":"NONE"}}]}"#;
        let acls = lists.parse::<Acls>().unwrap().with_authorizers(own);
        for (action, client, object, allowed) in [
            (Action::ViewRole, "a", "eng", true),
            (Action::ViewRole, "b", "eng", false),
            (Action::ViewRole, "b", "public", true),
            (Action::RunTask, "a", "root", false),
            (Action::ViewTask, "a", "root", true),
            (Action::Drain, "a", "", false),
        ] {
            assert_eq!(
                acls.allow(action, Some(client), Some(object)),
                allowed,
                "{action:?} {client} {object}"
            );
        }
        // Clients must not share cached views.
        assert!(acls.scope(Some("a")) != acls.scope(Some("b")));
        assert!(!acls.allow_all(Some("a")));
    }

    #[test]
    fn the_first_entry_that_applies_decides() {
        let acls = Acls::read(
            r#"{"permissive":false,
                "run_tasks":[{"principals":{"values":["a"]},"users":{"values":["nobody"]}},
                             {"principals":{"values":["a"]},"users":{"type":"NONE"}},
                             {"principals":{"type":"ANY"},"users":{"values":["root"]}}],
                "view_roles":[{"principals":{"values":["a"]},"roles":{"values":["eng/%","ops"]}}]}"#,
        )
        .unwrap();
        for (action, principal, object, allowed) in [
            (Action::RunTask, Some("a"), Some("nobody"), true),
            (Action::RunTask, Some("a"), Some("root"), false),
            (Action::RunTask, Some("b"), Some("root"), true),
            (Action::RunTask, None, Some("root"), true),
            (Action::RunTask, Some("b"), Some("nobody"), false),
            (Action::RunTask, Some("b"), None, false),
            (Action::ViewRole, Some("a"), Some("eng/ml"), true),
            (Action::ViewRole, Some("a"), Some("eng"), false),
            (Action::ViewRole, Some("a"), Some("engineer/x"), false),
            (Action::ViewRole, Some("a"), Some("ops"), true),
            (Action::ViewFlags, Some("a"), None, false),
        ] {
            assert_eq!(acls.allow(action, principal, object), allowed, "{action:?} {principal:?} {object:?}");
        }
        assert!(Acls::read("{}").unwrap().allow(Action::ViewFlags, None, None));
        assert_eq!(acls.actions(Some("a")), ["run_tasks", "view_roles"]);
        assert_eq!(acls.actions(None), ["run_tasks"]);
        assert_eq!(Acls::OPEN.actions(None).len(), LISTS.len());
    }

    #[test]
    fn clients_with_equal_acl_entries_share_a_scope() {
        let acls = Acls::read(
            r#"{"run_tasks":[{"principals":{"values":["a","b"]},"users":{"type":"NONE"}}],
                "view_roles":[{"principals":{"values":["a","b"]},"roles":{"values":["ops"]}},
                              {"principals":{"values":["c"]},"roles":{"values":["ops"]}}]}"#,
        )
        .unwrap();
        let scope = |name| acls.scope(Some(name));
        assert_eq!(scope("a"), scope("b"));
        assert_ne!(scope("a"), scope("c"));
        assert_eq!(scope("x"), scope("y"));
        assert_ne!(scope("x"), scope("c"));
    }

    #[test]
    fn the_lenient_forms_of_apache_are_read() {
        let lenient = r#"{"permissive":"false","get_weights":[],"run_tasks":{"principals":{"values":"a"},"users":{"type":"ANY"}}}"#;
        let strict =
            r#"{"permissive":false,"run_tasks":[{"principals":{"values":["a"]},"users":{"type":"ANY"}}]}"#;
        assert_eq!(Acls::read(lenient).unwrap(), Acls::read(strict).unwrap());
    }

    #[test]
    fn an_error_names_the_list_and_the_entry() {
        for (text, reason) in [
            ("[]", "it is not a JSON object"),
            (r#"{"permissive":1}"#, "`permissive` is neither true nor false"),
            (r#"{"run_task":[]}"#, "there is no list `run_task`"),
            (
                r#"{"run_tasks":[{"users":{"type":"ANY"}}]}"#,
                "entry 1 of `run_tasks`: `principals` is missing",
            ),
            (
                r#"{"view_flags":[{"principals":{"type":"ANY"},"flags":{"values":["x"]}}]}"#,
                "entry 1 of `view_flags`: `flags` can only have the type ANY or NONE",
            ),
            (
                r#"{"get_endpoints":[{"principals":{"type":"ANY"},"paths":{"values":["/state"]}}]}"#,
                "entry 1 of `get_endpoints`: `/state` is not one of /logging/toggle",
            ),
            (
                r#"{"run_tasks":[{"principals":{"type":"ALL"},"users":{"type":"ANY"}}]}"#,
                "entry 1 of `run_tasks`: `principals`: the type is one of SOME, ANY and NONE",
            ),
            (
                r#"{"deploy_services":[{"principals":{"type":"ANY"},"groups":{"values":["shop"]}}]}"#,
                "entry 1 of `deploy_services`: `shop` is not a group",
            ),
            ("/nowhere/acls", "could not read the file `/nowhere/acls`"),
        ] {
            let error = Acls::read(text).unwrap_err().to_string();
            assert!(error.starts_with(reason), "{error}");
        }
    }
}
