//! Handlers for `/v2/groups`, the tree of apps by ID path. A group exists while it has members or
//! settings.

use std::collections::{BTreeMap, BTreeSet};

use libprocess::http::{Method, Response, StatusCode};
use mesos_auth::Permissions;
use mesos_services_api::marathon::groups::{GroupChanges, GroupReader, check_role};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

use super::apps::LazySeq;
use super::definition::refuse_other_fields;
use super::history::{HistoryError, Version};
use super::render::{self, Embedded};
use super::{
    ApiError, ApiResult, Call, Group, GroupEdits, Groups, Submitted, deployed, id_in, is_blank, ok, path_id,
    response,
};
use crate::access::{self, Audience, may_view_group};
use crate::core::{Request, Services, Timestamp};
use crate::spec::{INSTANCES_MAX, Invalid, PathId};
use crate::stacks::Cause;

impl Call<'_, '_> {
    pub(super) fn groups(&mut self, path: &[&str]) -> ApiResult {
        if let [id @ .., "versions"] = path
            && self.request.method == Method::GET
        {
            let versions = self.scheduler.adapter.groups.versions(
                &self.scheduler.services,
                &path_id(id)?,
                &self.permissions,
            );
            return ok(&versions.into_iter().rev().collect::<Vec<_>>());
        }
        if let [id @ .., "versions", version] = path
            && self.request.method == Method::GET
            && let Some(at) = Timestamp::parse(version)
        {
            return self.group_version(&path_id(id)?, at);
        }
        let group = path_id(path)?;
        let missing = || ApiError::new(404, format!("Group '{group}' does not exist"));
        if matches!(self.request.method, Method::PATCH | Method::DELETE) {
            self.check_group(&group)?;
        }
        let exists =
            self.scheduler.adapter.groups.is_visible(&self.scheduler.services, &group, &self.permissions);
        match self.request.method {
            Method::GET if !exists && path.last() == Some(&"apps") => {
                ok(&self
                    .render_apps_in(&group.parent(), &Embedded::read(&self.request, &self.permissions))?)
            }
            Method::POST => self.put_group(&group, true),
            Method::PUT => self.put_group(&group, false),
            _ if !exists => Err(missing()),
            Method::GET => ok(&GroupView { tree: &self.tree(), id: &group, deployment: None }),
            Method::PATCH => self.patch_group(&group),
            Method::DELETE => self.delete_group(&group),
            _ => self.method_not_allowed(),
        }
    }

    fn group_version(&self, group: &PathId, at: Timestamp) -> ApiResult {
        let (services, groups) = (&self.scheduler.services, &self.scheduler.adapter.groups);
        let is_visible =
            groups.versions(services, group, &self.permissions).first().is_some_and(|it| *it <= at);
        if !is_visible || !groups.has_version(services, group, at) {
            return Err(ApiError::new(404, format!("Group '{group}' has no version {at}")));
        }
        let members =
            groups.members_at(services, group, at, &self.permissions).map_err(|error| not_kept(error, at))?;
        ok(&PastGroupView {
            tree: &self.tree(),
            id: group.clone(),
            at,
            members: members.into_iter().collect(),
        })
    }

    /// Deletes everything in `group`.
    fn delete_group(&mut self, group: &PathId) -> ApiResult {
        let services = self.scheduler.services.within(group).map(|(id, _)| (id.clone(), None)).collect();
        let groups = self.scheduler.adapter.groups.within(group).map(|(id, _)| (id.clone(), None)).collect();
        deployed(&self.update_group(
            group,
            Request { services, cause: Cause::Remove, ..Request::default() },
            &groups,
        )?)
    }

    /// Checks that the client may change these groups, and with their settings the role and the start order of their members.
    pub(in crate::scheduler::api) fn authorize_groups(&self, edits: &GroupEdits) -> Result<(), ApiError> {
        for (id, new) in edits {
            self.check_change(id)?;
            let old = self.scheduler.adapter.groups.settings.get(id);
            if self.permissions.are_limited() && Group::effect(new.as_ref()) != Group::effect(old) {
                self.scheduler
                    .services
                    .within(id)
                    .try_for_each(|(_, managed)| self.check_users(managed.latest_spec()))?;
            }
            let is_new = |need: &&PathId| !old.is_some_and(|old| old.dependencies.contains(need));
            let needs = new.iter().flat_map(|it| &it.dependencies).filter(is_new);
            needs
                .filter(|_| access::is_tenant(&self.permissions))
                .try_for_each(|need| self.check_dependency(need))?;
        }
        Ok(())
    }

    fn update_group(
        &mut self,
        group: &PathId,
        request: Request,
        edits: &GroupEdits,
    ) -> Result<Submitted, ApiError> {
        let started = self.update_unless_locked(request, edits, false);
        let mut event = match &started {
            Ok(started) => json!({"eventType": "group_change_success", "version": started.version}),
            Err(why) => json!({
                "eventType": "group_change_failed", "version": self.now, "reason": why.body.message,
            }),
        };
        (event["groupId"], event["timestamp"]) = (json!(group), json!(self.now));
        self.scheduler.publish_when_stored(event, Audience::Group(group.clone()));
        started
    }

    fn tree(&self) -> Tree<'_> {
        let query = &self.request.query_string;
        let parts: Vec<_> = query.split('&').filter_map(|pair| pair.strip_prefix("embed=group.")).collect();
        let wants = |part: &str| parts.is_empty() || parts.iter().any(|it| it.starts_with(part));
        Tree {
            services: &self.scheduler.services,
            groups: &self.scheduler.adapter.groups,
            permissions: &self.permissions,
            embedded: Embedded::read(&self.request, &self.permissions),
            has_apps: wants("apps"),
            has_groups: wants("groups"),
            now: self.now,
        }
    }

    /// Sets `enforceRole`, which makes the group's name the role of its new services.
    fn patch_group(&mut self, group: &PathId) -> ApiResult {
        self.check_change(group)?;
        let definition = self.object()?;
        refuse_other_fields(&definition, &["enforceRole"])?;
        group.check_size()?;
        let enforce_role = definition.get("enforceRole").and_then(Value::as_bool);
        let enforce_role =
            enforce_role.ok_or_else(|| Invalid::json("/enforceRole", "expected true or false"))?;
        check_role(group, enforce_role)?;
        let settings = self.scheduler.adapter.groups.settings.get(group).cloned().unwrap_or_default();
        let groups = [(group.clone(), Some(Group { enforce_role, ..settings }))].into();
        self.update_group(group, Request::default(), &groups)?;
        Ok(Response::new(StatusCode::OK))
    }

    /// Creates or updates a group. An `apps` or `groups` list replaces the current members unless
    /// `partialUpdate=true`. An absent list changes nothing. Two bodies are
    /// special: `scaleBy` scales every service, and `version` rolls back to an earlier version.
    fn put_group(&mut self, group: &PathId, is_new: bool) -> ApiResult {
        let definition = self.object()?;
        let (services, groups) = (&self.scheduler.services, &self.scheduler.adapter.groups);
        if let Some(factor) = definition.get("scaleBy").filter(|it| !it.is_null()) {
            self.check_group(group)?;
            refuse_other_fields(&definition, &["id", "scaleBy"])?;
            let request = self.scaled(group, factor)?;
            return self.put(group, request, &GroupEdits::new(), false);
        }
        if let Some(version) = super::apps::requested_version(&definition) {
            self.check_group(group)?;
            let at = Timestamp::parse(version)
                .ok_or_else(|| Invalid::value("/version", "is not a valid timestamp"))?;
            if !groups.has_version(services, group, at) {
                return Err(ApiError::new(404, format!("Group '{group}' has no version {version}")));
            }
            let request = groups.rollback_to(services, group, at).map_err(|error| not_kept(error, at))?;
            self.check_rollback(&request.services)?;
            return self.put(group, request, &GroupEdits::new(), false);
        }
        let lists_members = ["apps", "groups"].iter().any(|it| definition.contains_key(*it));
        if !is_new && !lists_members && definition.get("version").is_some_and(|it| !is_blank(it)) {
            let why = "may only be combined with `id`. Roll back first, and send the other fields in a second request";
            return Err(Invalid::value("/version", why).into());
        }
        let has_id = definition.get("id").is_some_and(|it| !it.is_null());
        let named = if has_id { id_in(&definition, group)? } else { group.clone() };
        if !named.is_within(group) {
            return Err(
                Invalid::value("/id", format!("must be within {group}, the group in the path")).into()
            );
        }
        let group = named;
        if group != PathId::root() || !self.has("partialUpdate") {
            self.check_group(&group)?;
        }
        if is_new && group != PathId::root() && groups.exists(services, &group) {
            let why = format!("Group {group} is already created. Use PUT to change this group.");
            return Err(ApiError::new(409, why));
        }
        if self.exists(&group) {
            return Err(ApiError::new(409, format!("{group} is an app, not a group.")));
        }
        let prepare = |id: &PathId, member: &mut Map<String, Value>| {
            self.check_change(id).map(|()| self.dialect().keep_extensions(services, id, member))
        };
        let mut reader = GroupReader::new(&groups.settings, &prepare);
        reader.read(&definition, &group)?;
        if !is_new && !self.has("partialUpdate") {
            reader.delete_unlisted(services.within(&group).map(|(id, _)| id), &group);
        }
        let GroupChanges { services, groups: mut edits, budget } = reader.finish();
        let request = Request { services, ..Request::default() };
        let warn = self.dialect().warnings(budget)?;
        if self.has("partialUpdate") && !definition.contains_key("dependencies") {
            // The root group is unchanged, so the client needs no permission for it.
            edits.remove(&PathId::root());
        }
        self.put(&group, request, &edits, is_new).map(warn)
    }

    /// Builds a request that multiplies the instance count of every service in `group` by `factor`.
    fn scaled(&self, group: &PathId, factor: &Value) -> Result<Request, ApiError> {
        let factor = factor.as_f64().filter(|it| *it >= 0.0);
        let factor = factor.ok_or_else(|| Invalid::value("/scaleBy", "must be a non-negative number"))?;
        if !self.scheduler.adapter.groups.exists(&self.scheduler.services, group) {
            return Err(ApiError::new(404, format!("Group '{group}' does not exist")));
        }
        let mut request = Request::default();
        for (id, managed) in self.scheduler.services.within(group) {
            self.check_change(id)?;
            let instances = (managed.latest_spec().instances as f64 * factor).ceil() as usize;
            if instances > INSTANCES_MAX {
                let why = format!("would give {id} more than {INSTANCES_MAX} instances");
                return Err(Invalid::value("/scaleBy", why).into());
            }
            request.services.insert(id.clone(), Some(managed.latest_spec().with_instances(instances)));
        }
        Ok(request)
    }

    fn put(&mut self, group: &PathId, mut request: Request, edits: &GroupEdits, is_new: bool) -> ApiResult {
        if self.has("dryRun") {
            self.check(&mut request, edits)?;
            let services = &self.scheduler.services;
            let edits = services.plan(&request)?;
            let levels =
                services.dependency_levels(request.services.keys(), &request.services).unwrap_or_default();
            let actions = edits.values().flatten().map(|(id, edit)| (id, edit.action));
            return ok(
                &json!({"steps": super::plans::steps(actions, |id| levels.get(id).copied().unwrap_or(0))}),
            );
        }
        let started = self.update_group(group, request, edits)?;
        if !is_new {
            return deployed(&started);
        }
        let view = GroupView { tree: &self.tree(), id: group, deployment: Some(&started) };
        Ok(response(StatusCode::CREATED, &view)
            .header("Location", &format!("/v2/groups{group}"))
            .header("Marathon-Deployment-Id", &started.id))
    }
}

/// The group tree, and which parts of it the client requested.
struct Tree<'a> {
    services: &'a Services,
    groups: &'a Groups,
    permissions: &'a Permissions,
    embedded: Embedded,
    has_apps: bool,
    has_groups: bool,
    now: Timestamp,
}

impl Tree<'_> {
    fn settings(&self, group: &PathId) -> Group {
        let settings = self.groups.settings.get(group).filter(|_| may_view_group(self.permissions, group));
        settings.cloned().unwrap_or_default()
    }
}

/// The JSON representation of a group. It is serialized directly, because a `Value` tree would take many
/// times the size of its text.
struct GroupView<'a> {
    tree: &'a Tree<'a>,
    id: &'a PathId,
    /// The deployment that just created the group.
    deployment: Option<&'a Submitted>,
}

impl Serialize for GroupView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (tree, group, services) = (self.tree, self.id, self.tree.services);
        let own: Vec<_> = services
            .visible_within(group, tree.permissions)
            .filter(|(id, _)| id.parent() == *group)
            .collect();
        let apps = own.iter().filter(|_| tree.has_apps);
        let apps = apps.map(|(id, managed)| render::app(services, id, managed, &tree.embedded, tree.now));
        let groups = if tree.has_groups {
            tree.groups.children(services, group, tree.permissions)
        } else {
            BTreeSet::new()
        };
        let groups = groups.iter().map(|id| GroupView { tree, id, deployment: None });
        let settings = tree.settings(group);
        let last_change =
            || tree.groups.versions(services, group, tree.permissions).last().copied().unwrap_or_default();
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("id", group)?;
        map.serialize_entry("dependencies", &settings.dependencies)?;
        map.serialize_entry("enforceRole", &settings.enforce_role)?;
        map.serialize_entry("version", &self.deployment.map_or_else(last_change, |it| it.version))?;
        if let Some(started) = self.deployment {
            map.serialize_entry("deploymentId", &started.id)?;
        }
        map.serialize_entry("apps", &LazySeq(apps))?;
        map.serialize_entry("pods", &json!([]))?;
        map.serialize_entry("groups", &groups.collect::<Vec<_>>())?;
        map.end()
    }
}

/// A group with the definitions of an earlier version. Settings have no history, so it shows the current settings.
struct PastGroupView<'a> {
    tree: &'a Tree<'a>,
    id: PathId,
    at: Timestamp,
    /// Includes the members of subgroups.
    members: Vec<(&'a PathId, Version<'a>)>,
}

impl Serialize for PastGroupView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (tree, at) = (self.tree, self.at);
        let depth = self.id.parts().count();
        let (mut own, mut groups) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for &(id, service) in &self.members {
            match id.parent().first(depth + 1) {
                Some(subgroup) => groups.entry(subgroup).or_default().push((id, service)),
                None => own.push((id, service)),
            }
        }
        let apps = own.iter().filter(|_| tree.has_apps);
        let groups = groups.into_iter().filter(|_| tree.has_groups).map(|(id, members)| PastGroupView {
            tree,
            id,
            at,
            members,
        });
        let settings = tree.settings(&self.id);
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("id", &self.id)?;
        map.serialize_entry("dependencies", &settings.dependencies)?;
        map.serialize_entry("enforceRole", &settings.enforce_role)?;
        map.serialize_entry("version", &at)?;
        map.serialize_entry(
            "apps",
            &LazySeq(apps.map(|(id, version)| tree.embedded.definition(id, *version))),
        )?;
        map.serialize_entry("pods", &json!([]))?;
        map.serialize_entry("groups", &groups.collect::<Vec<_>>())?;
        map.end()
    }
}

fn not_kept(error: HistoryError, version: Timestamp) -> ApiError {
    let why = match error {
        HistoryError::DefinitionEvicted(app) => format!(
            "App '{app}' has changed too often since {version}, or was changed and deleted: that version is not kept"
        ),
        HistoryError::DeletionsEvicted => format!(
            "Too many services have been deleted since {version} to tell which apps the group had: that version is not kept"
        ),
    };
    ApiError::new(404, why)
}
