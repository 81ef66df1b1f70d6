//! Access control lists, in the format of Mesos's `--acls`.
//!
//! An entry names principals and objects. The first entry that applies to a request decides; if none does, `permissive`
//! decides.

mod action;

use std::collections::BTreeMap;
use std::fs;
use std::str::FromStr;

use api::parts::Parts;
use serde_json::{Map, Value};

pub use self::action::Action;
use self::action::{Kind, LISTS};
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

/// Some names, all, or none.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Entity {
    Some(Vec<String>),
    Any,
    None,
}

impl Entity {
    /// Whether an entry with this entity applies. `None` stands for any object, or a client without a name.
    fn applies(&self, to: Option<&str>, kind: Kind) -> bool {
        match (self, to) {
            (Entity::Any | Entity::None, _) => true,
            (Entity::Some(_), None) => false,
            (Entity::Some(names), Some(to)) if kind == Kind::Groups => names.iter().any(|group| {
                let rest = to.strip_prefix(group.trim_end_matches('/'));
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            }),
            (Entity::Some(names), Some(to)) => names.iter().any(|name| match name.strip_suffix("/%") {
                Some(above) if kind == Kind::Roles => {
                    to.strip_prefix(above).is_some_and(|rest| rest.starts_with('/'))
                }
                _ => name == to,
            }),
        }
    }
}

/// Why lists cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidAcls(String);

/// What the lists say about one client. Clients with the same rights may share what was made for one of them.
///
/// There are at most as many as the lists name principals, and one for all others.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope {
    /// It may do nothing, whatever the lists say.
    nothing: bool,
    /// Its name, if the program decides first.
    client: Option<String>,
    lists: Vec<(Action, Vec<(Entity, bool)>)>,
}

impl Scope {
    /// That of a client without rights.
    pub(crate) fn nothing() -> Scope {
        Scope { nothing: true, ..Scope::default() }
    }
}

/// Access control lists.
#[derive(Clone, Debug, PartialEq)]
pub struct Acls {
    /// They decide first.
    own: Parts<dyn Authorizer>,
    permissive: bool,
    /// Pairs of principals and objects, in their order.
    lists: BTreeMap<Action, Vec<(Entity, Entity)>>,
}

impl Acls {
    /// Everybody may do everything.
    pub(crate) const OPEN: Acls = Acls { own: Parts::NONE, permissive: true, lists: BTreeMap::new() };

    /// The same lists, with authorizers that are asked before them.
    pub(crate) fn after(self, own: Parts<dyn Authorizer>) -> Acls {
        Acls { own, ..self }
    }

    /// The names of the lists by which a principal may do something to at least one object.
    pub(crate) fn actions(&self, principal: Option<&str>) -> Vec<&'static str> {
        let allowed = LISTS.iter().filter(|(action, ..)| self.allow_some(*action, principal));
        allowed.map(|(_, name, ..)| *name).collect()
    }

    /// Whether a principal may do that to at least one object, as far as the lists know.
    pub(crate) fn allow_some(&self, action: Action, principal: Option<&str>) -> bool {
        if !self.own.is_empty() {
            return true;
        }
        // An entry that forbids some objects leaves the others to later entries.
        let mut entries = self.about(action, principal);
        let decides = entries.find(|(objects, allowed)| *allowed || !matches!(objects, Entity::Some(_)));
        decides.map_or(self.permissive, |(_, allowed)| allowed)
    }

    /// Reads the value of `--acls`: JSON, or the path of a file with it.
    ///
    /// # Errors
    /// Names the list and the entry that is wrong.
    pub fn read(value: &str) -> Result<Acls, InvalidAcls> {
        if !value.starts_with('/') {
            return value.parse();
        }
        let text = fs::read_to_string(value)
            .map_err(|error| InvalidAcls(format!("could not read the file `{value}`: {error}")))?;
        text.parse()
    }

    /// Whether a principal may do that to an object; `None`: a client without a name, and any object.
    pub fn allow(&self, action: Action, principal: Option<&str>, object: Option<&str>) -> bool {
        for answer in self.own.ask(|own| own.allows(principal, action, object)) {
            match answer {
                Some(None) => {}
                Some(Some(allowed)) => return allowed,
                None => return false,
            }
        }
        let kind = LISTS.iter().find(|(of, ..)| *of == action).map_or(Kind::Names, |(.., kind)| *kind);
        let applying = self.about(action, principal).find(|(objects, _)| objects.applies(object, kind));
        let by_default = || self.permissive && !self.run_tasks_forbids(action, principal, object);
        applying.map_or_else(by_default, |(_, allowed)| allowed)
    }

    /// Whether `action` starts, attaches to or kills a process of a user that `run_tasks` forbids to the principal. Otherwise the agent's API
    /// would be a way around that list. Without a user, the process may be root's.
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
        let mut entries = self.about(RunTask, principal);
        controls_process
            && entries
                .find(|(users, _)| users.applies(Some(user), Kind::Names))
                .is_some_and(|(_, allowed)| !allowed)
    }

    /// The objects of each entry that applies to a principal, and whether it allows them.
    fn about(&self, action: Action, principal: Option<&str>) -> impl Iterator<Item = (&Entity, bool)> {
        let entries = self.lists.get(&action).into_iter().flatten();
        entries
            .filter(move |(principals, _)| principals.applies(principal, Kind::Names))
            .map(|(principals, objects)| (objects, *principals != Entity::None && *objects != Entity::None))
    }

    /// Whether a principal may do this to every object: to any, and no earlier entry makes an exception.
    pub(crate) fn allow_every(&self, action: Action, principal: Option<&str>) -> bool {
        let mut exceptions =
            self.about(action, principal).take_while(|(objects, _)| matches!(objects, Entity::Some(_)));
        exceptions.all(|(_, allowed)| allowed) && self.allow(action, principal, None)
    }

    /// Whether a principal may do everything to any object.
    pub(crate) fn allow_all(&self, principal: Option<&str>) -> bool {
        if !self.own.is_empty() {
            return false;
        }
        let allows = |action: &Action| {
            let mut entries = self.about(*action, principal);
            let decides = entries.find(|(objects, allowed)| !allowed || **objects == Entity::Any);
            decides.map_or(self.permissive, |(_, allowed)| allowed)
        };
        (self.permissive || self.lists.len() == LISTS.len()) && self.lists.keys().all(allows)
    }

    /// All that the lists say about a principal.
    pub(crate) fn scope(&self, principal: Option<&str>) -> Scope {
        let about = |action: &Action| {
            let entries = self.about(*action, principal);
            (*action, entries.map(|(objects, allowed)| (objects.clone(), allowed)).collect())
        };
        let client = principal.filter(|_| !self.own.is_empty()).map(str::to_owned);
        Scope { nothing: false, client, lists: self.lists.keys().map(about).collect() }
    }
}

impl FromStr for Acls {
    type Err = InvalidAcls;

    fn from_str(text: &str) -> Result<Acls, InvalidAcls> {
        let fields: Map<String, Value> = serde_json::from_str(text)
            .map_err(|error| InvalidAcls(format!("it is not a JSON object: {error}")))?;
        let mut acls = Acls::OPEN;
        for (name, value) in fields {
            if name == "permissive" {
                let wrong = || InvalidAcls("`permissive` is neither true nor false".to_owned());
                acls.permissive = value.as_bool().ok_or_else(wrong)?;
                continue;
            }
            let known = LISTS.iter().find(|(_, list, ..)| *list == name);
            let Some((action, _, objects, kind)) = known else {
                return Err(InvalidAcls(format!("there is no list `{name}`")));
            };
            let entries = value.as_array().ok_or_else(|| InvalidAcls(format!("`{name}` is not a list")))?;
            let entries = entries.iter().enumerate().map(|(n, entry)| {
                let wrong = |why: String| InvalidAcls(format!("entry {} of `{name}`: {why}", n + 1));
                entry_of(entry, objects, *kind).map_err(wrong)
            });
            acls.lists.insert(*action, entries.collect::<Result<_, _>>()?);
        }
        Ok(acls)
    }
}

fn entry_of(entry: &Value, objects: &str, kind: Kind) -> Result<(Entity, Entity), String> {
    let fields = entry.as_object().ok_or("it is not an object")?;
    if let Some(other) = fields.keys().find(|key| *key != "principals" && *key != objects) {
        return Err(format!("`{other}` is unknown; there are `principals` and `{objects}`"));
    }
    let part = |name: &str| {
        let value = fields.get(name).ok_or_else(|| format!("`{name}` is missing"))?;
        entity_of(value).map_err(|why| format!("`{name}`: {why}"))
    };
    let (principals, those) = (part("principals")?, part(objects)?);
    let Entity::Some(names) = &those else { return Ok((principals, those)) };
    if kind == Kind::Groups
        && let Some(name) = names.iter().find(|name| !name.starts_with('/') || name.contains(['%', '*']))
    {
        return Err(format!("`{name}` is no group; `/shop` stands for that group and all that is in it"));
    }
    match names.iter().find(|name| !ENDPOINTS.contains(&name.as_str())) {
        _ if kind == Kind::Whole => Err(format!("`{objects}` can only have the type ANY or NONE")),
        Some(path) if objects == "paths" => Err(format!("`{path}` is not one of {}", ENDPOINTS.join(", "))),
        _ => Ok((principals, those)),
    }
}

fn entity_of(value: &Value) -> Result<Entity, String> {
    let fields = value.as_object().ok_or("it is not an object")?;
    let names = match fields.get("values") {
        None => Vec::new(),
        Some(values) => {
            let text = |value: &Value| value.as_str().map(str::to_owned);
            let texts = values.as_array().and_then(|it| it.iter().map(text).collect());
            texts.ok_or("`values` is not a list of texts")?
        }
    };
    match fields.get("type").map_or(Some("SOME"), Value::as_str) {
        Some("SOME") => Ok(Entity::Some(names)),
        Some("ANY") => Ok(Entity::Any),
        Some("NONE") => Ok(Entity::None),
        _ => Err("the type is one of SOME, ANY and NONE".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// Lets everybody see what is public, and knows nothing of frameworks.
    struct Public;

    impl Authorizer for Public {
        fn allows(&self, client: Option<&str>, action: Action, object: Option<&str>) -> Option<bool> {
            assert_ne!(action, Action::Drain, "not today");
            (action == Action::ViewRole).then(|| client == Some("a") || object == Some("public"))
        }
    }

    #[test]
    fn the_program_decides_before_the_lists() {
        let mut own = Parts::<dyn Authorizer>::default();
        own.add(Arc::new(Public));
        let lists = r#"{"run_tasks":[{"principals":{"type":"ANY"},"users":{"type":"NONE"}}],
                        "view_roles":[{"principals":{"type":"ANY"},"roles":{"type":"NONE"}}]}"#;
        let acls = lists.parse::<Acls>().unwrap().after(own);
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
        // Two clients share no view.
        assert!(acls.scope(Some("a")) != acls.scope(Some("b")) && !acls.allow_all(Some("a")));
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
    fn clients_have_the_same_scope_if_the_lists_say_the_same_about_them() {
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
    fn an_error_names_the_list_and_the_entry() {
        for (text, why) in [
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
                "entry 1 of `deploy_services`: `shop` is no group",
            ),
            ("/nowhere/acls", "could not read the file `/nowhere/acls`"),
        ] {
            let error = Acls::read(text).unwrap_err().to_string();
            assert!(error.starts_with(why), "{error}");
        }
    }
}
