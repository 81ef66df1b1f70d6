//! Groups: the tree of apps by ID path, with the settings that they pass down to their members.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::definition::{self, RequestBudget};
use crate::spec::{Invalid, LONG_LIST_MAX, PathId, ServiceSpec, check_count, length_of};

/// The accepted fields of a group. `version` is included because clients round-trip responses.
const FIELDS: [&str; 7] = ["id", "apps", "pods", "groups", "dependencies", "enforceRole", "version"];

/// The settings of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Group {
    /// Services and groups that must be running before this group's services start.
    pub dependencies: Vec<PathId>,
    /// Whether new services get the group's name as their role. Top-level groups only.
    pub enforce_role: bool,
    /// When the settings last changed.
    pub version: Timestamp,
}

impl Group {
    /// Returns the settings that affect the members of a group, which may have none.
    pub fn effect(group: Option<&Group>) -> Value {
        let Group { dependencies, enforce_role, .. } = group.cloned().unwrap_or_default();
        json!({"dependencies": dependencies, "enforceRole": enforce_role})
    }
}

/// New settings by group. `None` deletes them.
pub type GroupEdits = BTreeMap<PathId, Option<Group>>;

/// What the body of a group asks for.
pub struct GroupChanges {
    /// `None` deletes a service.
    pub services: BTreeMap<PathId, Option<ServiceSpec>>,
    /// The settings of the group and its subgroups.
    pub groups: GroupEdits,
    /// Has the fields that were ignored.
    pub budget: RequestBudget,
}

/// The error of a [`GroupReader`].
pub trait ReadError: From<Invalid> {
    /// Puts `outer` before the path of the field that it names.
    #[must_use]
    fn within(self, outer: &str) -> Self;
}

impl ReadError for Invalid {
    fn within(self, outer: &str) -> Invalid {
        Invalid::within(self, outer)
    }
}

/// Extracts a definition's ID, so that the client can be authorized before the rest is parsed.
pub fn id_in(definition: &Map<String, Value>, group: &PathId) -> Result<PathId, Invalid> {
    let id = match definition.get("id") {
        Some(Value::String(id)) => id,
        None | Some(Value::Null) => return Err(Invalid::value("/id", "must not be empty")),
        Some(_) => return Err(Invalid::json("/id", "expected a string")),
    };
    PathId::resolve(id, group).map_err(|why| Invalid::value("/id", why.to_string()))
}

/// Fails if a group below the top level enforces its role.
pub fn check_role(group: &PathId, enforce_role: bool) -> Result<(), Invalid> {
    if enforce_role && group.parts().count() != 1 {
        return Err(Invalid::value("/enforceRole", "is only allowed on top-level groups"));
    }
    Ok(())
}

/// Authorizes the change of an app, and completes its definition before it is parsed.
pub type Prepare<'a, E> = &'a dyn Fn(&PathId, &mut Map<String, Value>) -> Result<(), E>;

/// Parses a group's JSON body into a change request.
pub struct GroupReader<'a, E> {
    old: &'a BTreeMap<PathId, Group>,
    prepare: Prepare<'a, E>,
    budget: RequestBudget,
    services: BTreeMap<PathId, Option<ServiceSpec>>,
    edits: GroupEdits,
    /// The groups whose body has an `apps` list, and those with a `groups` list.
    with_apps: BTreeSet<PathId>,
    with_groups: BTreeSet<PathId>,
}

impl<'a, E: ReadError> GroupReader<'a, E> {
    /// `old` has the current settings of all groups.
    pub fn new(old: &'a BTreeMap<PathId, Group>, prepare: Prepare<'a, E>) -> GroupReader<'a, E> {
        GroupReader {
            old,
            prepare,
            budget: RequestBudget::default(),
            services: BTreeMap::new(),
            edits: GroupEdits::new(),
            with_apps: BTreeSet::new(),
            with_groups: BTreeSet::new(),
        }
    }

    /// Returns what the bodies ask for.
    pub fn finish(self) -> GroupChanges {
        GroupChanges { services: self.services, groups: self.edits, budget: self.budget }
    }

    /// Parses a group and its members. The ID length limit bounds the recursion, because each subgroup has a
    /// longer ID.
    pub fn read(&mut self, definition: &Map<String, Value>, group: &PathId) -> Result<(), E> {
        group.check_size()?;
        self.budget.ignore_unknown(definition::other_fields(definition, &FIELDS))?;
        let settings = self.settings(definition, group)?;
        self.budget.specs.charge(length_of(&settings))?;
        if self.edits.insert(group.clone(), Some(settings)).is_some() {
            return Err(Invalid::value("/id", format!("`{group}` is listed twice")).into());
        }
        if list(definition, "pods")?.is_some_and(|pods| !pods.is_empty()) {
            return Err(Invalid::value("/pods", definition::NO_PODS).into());
        }
        for kind in ["apps", "groups"] {
            let Some(list) = list(definition, kind)? else { continue };
            if kind == "apps" { &mut self.with_apps } else { &mut self.with_groups }.insert(group.clone());
            for (n, member) in list.iter().enumerate() {
                let member = member
                    .as_object()
                    .ok_or_else(|| Invalid::json(format!("/{kind}"), "expected objects"))?;
                self.read_member(kind, member, group)
                    .map_err(|failure| failure.within(&format!("/{kind}/{n}")))?;
            }
        }
        Ok(())
    }

    /// Parses one element of the list named `kind`.
    fn read_member(&mut self, kind: &str, definition: &Map<String, Value>, group: &PathId) -> Result<(), E> {
        let id = id_in(definition, group)?;
        id.check_size()?;
        if !id.is_within(group) || id == *group {
            return Err(Invalid::value("/id", format!("`{id}` is not in the group {group}")).into());
        }
        if kind == "groups" {
            return self.read(definition, &id);
        }
        let mut definition = definition.clone();
        (self.prepare)(&id, &mut definition)?;
        let (_, service) = definition::read_within(definition, group, &mut self.budget)?;
        if self.services.insert(id.clone(), Some(service)).is_some() {
            return Err(Invalid::value("/id", format!("`{id}` is listed twice")).into());
        }
        Ok(())
    }

    /// Returns the group's new settings. Omitted settings keep their values.
    fn settings(&self, definition: &Map<String, Value>, group: &PathId) -> Result<Group, Invalid> {
        let mut settings = self.old.get(group).cloned().unwrap_or_default();
        if let Some(dependencies) = list(definition, "dependencies")? {
            check_count(dependencies.len(), LONG_LIST_MAX, "/dependencies")?;
            let resolve = |need: &Value| {
                let need = need.as_str().ok_or_else(|| Invalid::json("/dependencies", "expected strings"))?;
                PathId::resolve(need, &group.parent())
                    .map_err(|why| Invalid::value("/dependencies", why.to_string()))
            };
            settings.dependencies = dependencies.iter().map(resolve).collect::<Result<_, _>>()?;
        }
        if let Some(enforce_role) = definition.get("enforceRole").filter(|it| !it.is_null()) {
            settings.enforce_role = enforce_role
                .as_bool()
                .ok_or_else(|| Invalid::json("/enforceRole", "expected true or false"))?;
            check_role(group, settings.enforce_role)?;
        }
        Ok(settings)
    }

    /// Deletes the `services` and the groups within `group` that a list in the body omits.
    pub fn delete_unlisted<'s>(&mut self, services: impl Iterator<Item = &'s PathId>, group: &PathId) {
        let mut named: BTreeSet<PathId> = self.edits.keys().cloned().collect();
        for id in self.services.keys().chain(self.edits.keys()) {
            // The ID `data/db` implies the group `data`.
            for ancestor in id.ancestors() {
                if !named.insert(ancestor) {
                    break;
                }
            }
        }
        let is_unlisted =
            |group: &PathId| !named.contains(group) && self.with_groups.contains(&group.parent());
        let is_in_unlisted = |id: &PathId| id.ancestors().any(|ancestor| is_unlisted(&ancestor));
        for id in services {
            if self.with_apps.contains(&id.parent()) || is_in_unlisted(id) {
                self.services.entry(id.clone()).or_insert(None);
            }
        }
        for id in self.old.keys().filter(|id| id.is_within(group)) {
            if is_unlisted(id) || is_in_unlisted(id) {
                self.edits.entry(id.clone()).or_insert(None);
            }
        }
    }
}

/// Returns the list `name` of a group's body, or `None` if it is absent.
fn list<'a>(definition: &'a Map<String, Value>, name: &str) -> Result<Option<&'a [Value]>, Invalid> {
    match definition.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::Array(list)) => Ok(Some(list)),
        Some(_) => Err(Invalid::json(format!("/{name}"), "expected a list")),
    }
}
