//! `/v2/groups`: apps and pods by the parts of their paths. A group exists while something is in it, or it has settings.

use std::collections::BTreeMap;

use libprocess::http::{Method, Response, StatusCode};
use serde_json::{Map, Value, json};

use super::apps::path_id;
use super::shapes::{self, Embedded};
use super::{Answered, Call, Failure, created_by_change, deployed, ok};
use crate::services::core::{Group, Moment, Request, Started};
use crate::services::definition::{self, Invalid, PathId, Service};

/// Groups within groups.
const DEPTH_MAX: usize = 32;

impl Call<'_, '_> {
    pub(super) fn groups(&mut self, path: &[&str]) -> Answered {
        if let [id @ .., "versions"] = path
            && self.request.method == Method::GET
        {
            let versions = self.marathon.services.versions_of_group(&path_id(id)?);
            return ok(&versions.into_iter().rev().collect::<Vec<_>>());
        }
        let group = path_id(path)?;
        let missing = || Failure::new(404, format!("Group '{group}' does not exist"));
        let exists = self.marathon.services.has_group(&group);
        match self.request.method {
            Method::POST => self.put_group(&group, true),
            Method::PUT => self.put_group(&group, false),
            _ if !exists => Err(missing()),
            Method::GET => ok(&self.group(&group)),
            Method::PATCH => self.patch_group(&group),
            Method::DELETE => {
                let started = self.update_group(&group, self.nothing_in(&group))?;
                deployed(&started)
            }
            _ => self.other_method(),
        }
    }

    /// The request that deletes everything in a group.
    fn nothing_in(&self, group: &PathId) -> Request {
        let services = &self.marathon.services;
        let groups = services.groups.keys().filter(|id| id.is_within(group));
        Request {
            services: services.within(group).map(|(id, _)| (id.clone(), None)).collect(),
            groups: groups.map(|id| (id.clone(), None)).collect(),
            ..Request::default()
        }
    }

    fn update_group(&mut self, group: &PathId, request: Request) -> Result<Started, Failure> {
        let started = self.update(request);
        let mut event = match &started {
            Ok(started) => json!({"eventType": "group_change_success", "version": started.version}),
            Err(why) => json!({
                "eventType": "group_change_failed", "version": self.now, "reason": why.body["message"],
            }),
        };
        (event["groupId"], event["timestamp"]) = (json!(group), json!(self.now));
        self.marathon.when_stored(move |marathon, _| marathon.tell(&event));
        started
    }

    /// A group as clients read it. `embed` says which parts they want.
    fn group(&self, group: &PathId) -> Value {
        let query = &self.request.query_string;
        let embedded = Embedded::read(query);
        let parts: Vec<_> = query.split('&').filter_map(|pair| pair.strip_prefix("embed=group.")).collect();
        let wants = |part: &str| parts.is_empty() || parts.iter().any(|it| it.starts_with(part));
        let services = &self.marathon.services;
        let own = || services.within(group).filter(|(id, _)| id.parent() == *group && *id != group);
        let apps = own().filter_map(|(id, managed)| Some((id, managed, managed.app()?)));
        let apps =
            apps.map(|(id, managed, app)| shapes::app(services, id, managed, app, &embedded, self.now));
        let pods = own().filter_map(|(_, managed)| managed.service().as_pod());
        let groups = services.groups_in(group);
        let settings = services.groups.get(group).cloned().unwrap_or_default();
        let version = services.versions_of_group(group).last().copied().unwrap_or_default();
        let mut shown = json!({
            "id": group, "dependencies": settings.dependencies, "version": version,
            "enforceRole": settings.enforce_role, "apps": [], "pods": [], "groups": [],
        });
        if wants("apps") {
            shown["apps"] = apps.collect();
        }
        if wants("pods") {
            shown["pods"] = pods.map(|pod| json!(pod)).collect();
        }
        if wants("groups") {
            shown["groups"] = groups.iter().map(|group| self.group(group)).collect();
        }
        shown
    }

    /// Says whether new services get the name of the group as their role.
    fn patch_group(&mut self, group: &PathId) -> Answered {
        let definition = self.object()?;
        let enforce_role = definition.get("enforceRole").and_then(Value::as_bool);
        let enforce_role =
            enforce_role.ok_or_else(|| Invalid::json("/enforceRole", "expected true or false"))?;
        check_role(group, enforce_role)?;
        let settings = self.marathon.services.groups.get(group).cloned().unwrap_or_default();
        let groups = [(group.clone(), Some(Group { enforce_role, ..settings }))].into();
        self.update_group(group, Request { groups, ..Request::default() })?;
        Ok(Response::new(StatusCode::OK))
    }

    /// Replaces a group: what it does not list is stopped, unless `partialUpdate=true`. Two bodies are special: one changes the number of all instances,
    /// the other goes back to an earlier version.
    fn put_group(&mut self, group: &PathId, is_new: bool) -> Answered {
        let definition = self.object()?;
        let services = &self.marathon.services;
        if let Some(factor) = definition.get("scaleBy") {
            let factor = factor.as_f64().filter(|it| *it >= 0.0);
            let factor = factor
                .ok_or_else(|| Invalid::value("/scaleBy", "must be a number that is not less than 0"))?;
            let scaled =
                |service: &Service| (service.instances() as f64 * factor).ceil().min(100_000.0) as usize;
            let changes = services.within(group).map(|(id, managed)| {
                let service = managed.service();
                (id.clone(), Some(service.with_instances(scaled(service))))
            });
            let request = Request { services: changes.collect(), ..Request::default() };
            return self.put(group, request, false);
        }
        if let Some(version) = definition.get("version").and_then(Value::as_str)
            && definition.keys().all(|key| key == "version" || key == "id")
        {
            let at = Moment::parse(version).ok_or_else(|| Invalid::value("/version", "is no time"))?;
            if services.versions_of_group(group).first().is_none_or(|first| at < *first) {
                return Err(Failure::new(404, format!("Group '{group}' has no version {version}")));
            }
            let request = Request { services: services.back_to(group, at), ..Request::default() };
            return self.put(group, request, false);
        }
        let group = match definition.get("id").and_then(Value::as_str) {
            Some(id) => PathId::resolve(id, group).map_err(|why| Invalid::value("/id", why))?,
            None => group.clone(),
        };
        if is_new && group != PathId::root() && services.has_group(&group) {
            let why = format!("Group {group} is already created. Use PUT to change this group.");
            return Err(Failure::new(409, why));
        }
        if self.exists(&group) {
            return Err(Failure::new(409, format!("{group} is an app or a pod, not a group.")));
        }
        let mut request = Request::default();
        read_group(&definition, &group, &services.groups, "", 0, &mut request)?;
        if self.has("partialUpdate") && !definition.contains_key("dependencies") {
            // The root group stays as it is, so this needs no right to change it.
            request.groups.remove(&PathId::root());
        }
        // A body without a list says nothing about what should go.
        if !is_new
            && !self.has("partialUpdate")
            && ["apps", "pods", "groups"].iter().any(|name| definition.contains_key(*name))
        {
            let Request { services, groups, .. } = self.nothing_in(&group);
            services.into_iter().for_each(|(id, none)| _ = request.services.entry(id).or_insert(none));
            groups.into_iter().for_each(|(id, none)| _ = request.groups.entry(id).or_insert(none));
        }
        self.put(&group, request, is_new)
    }

    fn put(&mut self, group: &PathId, request: Request, is_new: bool) -> Answered {
        if self.has("dryRun") {
            let request = Request { force: self.has("force"), ..request };
            self.check(&request)?;
            return ok(&json!({"steps": self.marathon.services.dry_run(&request)?}));
        }
        let started = self.update_group(group, request)?;
        if is_new { created_by_change(&started, self.group(group)) } else { deployed(&started) }
    }
}

fn check_role(group: &PathId, enforce_role: bool) -> Result<(), Invalid> {
    if enforce_role && group.parts().count() != 1 {
        return Err(Invalid::value("/enforceRole", "is only for groups that are in no other one"));
    }
    Ok(())
}

/// Reads a group with everything in it. `path` is where it is in the body.
pub(in crate::services) fn read_group(
    definition: &Map<String, Value>,
    group: &PathId,
    old: &BTreeMap<PathId, Group>,
    path: &str,
    depth: usize,
    request: &mut Request,
) -> Result<(), Failure> {
    if depth > DEPTH_MAX {
        return Err(Invalid::value("/groups", format!("must not be deeper than {DEPTH_MAX}")).into());
    }
    let wrong = |name: &str, what: &str| Failure::from(Invalid::json(format!("{path}/{name}"), what));
    let list = |name: &str| match definition.get(name) {
        None | Some(Value::Null) => Ok([].as_slice()),
        Some(Value::Array(list)) => Ok(list.as_slice()),
        Some(_) => Err(wrong(name, "expected a list")),
    };
    let mut settings = old.get(group).cloned().unwrap_or_default();
    if definition.contains_key("dependencies") {
        let resolve = |need: &Value| {
            let need = need.as_str().ok_or_else(|| wrong("dependencies", "expected texts"))?;
            let invalid = |why| Invalid::value(format!("{path}/dependencies"), why);
            Ok::<_, Failure>(PathId::resolve(need, &group.parent()).map_err(invalid)?)
        };
        settings.dependencies = list("dependencies")?.iter().map(resolve).collect::<Result<_, _>>()?;
    }
    if let Some(enforce_role) = definition.get("enforceRole").filter(|it| !it.is_null()) {
        settings.enforce_role =
            enforce_role.as_bool().ok_or_else(|| wrong("enforceRole", "expected true or false"))?;
        check_role(group, settings.enforce_role).map_err(|invalid| invalid.within(path))?;
    }
    request.groups.insert(group.clone(), Some(settings));
    for kind in ["apps", "pods"] {
        for (n, definition) in list(kind)?.iter().enumerate() {
            let path = format!("{path}/{kind}/{n}");
            let Value::Object(definition) = definition.clone() else {
                return Err(wrong(kind, "expected objects"));
            };
            let read = if kind == "apps" {
                definition::read(definition, group).map(|(id, app)| (id, Service::App(Box::new(app))))
            } else {
                definition::read_pod(definition, group).map(|(id, pod)| (id, Service::Pod(Box::new(pod))))
            };
            let (id, service) = read.map_err(|invalid| invalid.within(&path))?;
            if !id.is_within(group) || id == *group {
                return Err(Invalid::value(
                    format!("{path}/id"),
                    format!("`{id}` is not in the group {group}"),
                )
                .into());
            }
            if request.services.insert(id.clone(), Some(service)).is_some() {
                return Err(Invalid::value(format!("{path}/id"), format!("`{id}` is there twice")).into());
            }
        }
    }
    for (n, inner) in list("groups")?.iter().enumerate() {
        let path = format!("{path}/groups/{n}");
        let Value::Object(inner) = inner else { return Err(wrong("groups", "expected objects")) };
        let id = inner.get("id").and_then(Value::as_str).unwrap_or_default();
        let id = PathId::resolve(id, group).map_err(|why| Invalid::value(format!("{path}/id"), why))?;
        if !id.is_within(group) || id == *group {
            return Err(
                Invalid::value(format!("{path}/id"), format!("`{id}` is not in the group {group}")).into()
            );
        }
        read_group(inner, &id, old, &path, depth + 1, request)?;
    }
    Ok(())
}
