//! Handlers for `/v2/apps`.

use std::collections::{BTreeMap, BTreeSet};

use libprocess::http::Method;
use mesos_api::store::Size;
use mesos_auth::share::ShareExceeded;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

use super::render::{self, Embedded};
use super::{ApiError, ApiResult, Call, Dialect, created, created_by_change, deployed, id_in, labels, ok};
use crate::access::Audience;
use crate::core::{Group, ManagedService, Request, StartedDeployment, Timestamp};
use crate::definition;
use crate::definition::{App, Invalid, PathId, RequestBudget, length_of};
use mesos_host::{FULL, Hosted as _};

/// Serializes a sequence lazily. As `Value`s, 10,000 apps would take 100 MB.
pub(super) struct LazySeq<I>(pub(super) I);

impl<I: Iterator<Item = Value> + Clone> Serialize for LazySeq<I> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.clone())
    }
}

/// Returns the version if the definition names nothing else, which is Marathon's request for a rollback.
pub(super) fn requested_version(definition: &Map<String, Value>) -> Option<&str> {
    definition
        .get("version")?
        .as_str()
        .filter(|_| definition.keys().all(|key| key == "version" || key == "id"))
}

/// Rejects a `version` that would have no effect. It is allowed in a complete definition, because clients send back the
/// definitions that they have read.
pub(super) fn check_version_is_used(
    definition: &Map<String, Value>,
    is_complete: bool,
) -> Result<(), Invalid> {
    if !is_complete && definition.get("version").is_some_and(|it| !definition::is_blank(it)) {
        let why = "may only be combined with `id`. Roll back first, and send the other fields in a second request, or omit `version`";
        return Err(Invalid::value("/version", why));
    }
    Ok(())
}

impl Call<'_, '_> {
    /// Routes by the trailing path segments, because an app ID can have any number of segments.
    pub(super) fn apps(&mut self, path: &[&str]) -> ApiResult {
        match (path, &self.request.method) {
            ([], &Method::GET) => self.list_apps(),
            ([], &Method::POST) => {
                let definition = self.object()?;
                self.create(definition, &PathId::root())
            }
            ([], &Method::PUT | &Method::PATCH) => self.change_several(),
            ([group @ .., "*"], &Method::GET) => {
                let embedded = Embedded::read(&self.request).with(&["tasks", "lastTaskFailure"]);
                ok(&BTreeMap::from([("*", self.render_apps_in(&path_id(group)?, &embedded)?)]))
            }
            ([group @ .., "*", "tasks"], &Method::GET) => {
                let group = path_id(group)?;
                let apps = self.apps_in(&group)?;
                let tasks = apps.iter().flat_map(|&(id, managed, app)| {
                    managed.instances.values().map(move |it| render::task(id, app, it))
                });
                ok(&BTreeMap::from([("tasks", LazySeq(tasks))]))
            }
            ([id @ .., "restart"], &Method::POST) => self.restart(&path_id(id)?),
            ([id @ .., "versions"], &Method::GET) => {
                let versions =
                    self.app(&path_id(id)?)?.0.versions.keys().rev().map(ToString::to_string).collect();
                ok(&crate::responses::Versions { versions })
            }
            ([id @ .., "versions", version], &Method::GET) => {
                let id = path_id(id)?;
                let app = self.version(&id, version)?;
                ok(&self.dialect().render(&app))
            }
            ([id @ .., "tasks"], _) if !id.is_empty() => self.tasks_of(&path_id(id)?, None),
            ([id @ .., "tasks", task], _) if !id.is_empty() => {
                // Some clients derive the app ID from the task ID and get it wrong.
                let owner = self.marathon.services.instance(task).map(|(owner, _)| owner.clone());
                let id = owner.filter(|id| self.find(id).is_some()).map_or_else(|| path_id(id), Ok)?;
                self.tasks_of(&id, Some(task))
            }
            (id, &Method::GET) => {
                let id = path_id(id)?;
                let embedded = Embedded::read(&self.request).with(&["tasks", "lastTaskFailure"]);
                let (managed, app) = self.app(&id)?;
                ok(
                    &json!({"app": render::app(&self.marathon.services, &id, managed, app, &embedded, self.now)}),
                )
            }
            (id, &Method::PUT | &Method::PATCH) => self.change(&path_id(id)?),
            (id, &Method::DELETE) => {
                let id = path_id(id)?;
                self.app(&id)?;
                // In Marathon, `force` defaults to true for this request only.
                let force = self.dialect() == Dialect::Marathon && !self.request.query.contains_key("force");
                let started =
                    self.update(Request { services: [(id, None)].into(), force, ..Request::default() })?;
                deployed(&started)
            }
            _ => self.method_not_allowed(),
        }
    }

    pub(super) fn app(&self, id: &PathId) -> Result<(&ManagedService, &App), ApiError> {
        let found = self.find(id).and_then(|managed| Some((managed, managed.app()?)));
        found.ok_or_else(|| ApiError::no_app(id.as_str()))
    }

    /// Returns the apps that the client may see in `group` and its subgroups.
    fn apps_in<'a>(
        &'a self,
        group: &'a PathId,
    ) -> Result<Vec<(&'a PathId, &'a ManagedService, &'a App)>, ApiError> {
        let services = &self.marathon.services;
        if !services.has_visible_group(group, &self.permissions) {
            return Err(ApiError::new(404, format!("Group '{group}' does not exist")));
        }
        Ok(services
            .visible_within(group, &self.permissions)
            .filter_map(|(id, managed)| Some((id, managed, managed.app()?)))
            .collect())
    }

    pub(super) fn render_apps_in<'a>(
        &'a self,
        group: &'a PathId,
        embedded: &'a Embedded,
    ) -> Result<impl Serialize, ApiError> {
        let (services, now) = (&self.marathon.services, self.now);
        let apps = self.apps_in(group)?.into_iter();
        Ok(LazySeq(
            apps.map(move |(id, managed, app)| render::app(services, id, managed, app, embedded, now)),
        ))
    }

    pub(super) fn exists(&self, id: &PathId) -> bool {
        self.marathon.services.all.get(id).is_some_and(|managed| !managed.is_being_deleted)
    }

    pub(super) fn update_services(
        &mut self,
        services: BTreeMap<PathId, Option<App>>,
    ) -> Result<StartedDeployment, ApiError> {
        self.update(Request { services, ..Request::default() })
    }

    /// Assigns roles and users. Then checks that the client is authorized for the change, and that the store has room.
    pub(super) fn check(&mut self, request: &mut Request) -> Result<(), ApiError> {
        self.assign_owners(request)?;
        request.force |= self.marathon.services.corrects_failure(request);
        // `force` cancels whole deployments, including their other services.
        let deployments = self.marathon.services.deployments.iter();
        let cancelled =
            deployments.filter(|it| request.force && request.services.keys().any(|id| it.affects(id)));
        for id in request.groups.keys().chain(cancelled.flat_map(|it| it.before.keys())) {
            self.check_change(id)?;
        }
        // A group's settings determine the role and the start order of every service in it.
        let services = &self.marathon.services;
        let effect = |group: Option<&Group>| {
            group.map_or((false, Vec::new()), |it| (it.enforce_role, it.dependencies.clone()))
        };
        for (id, new) in &request.groups {
            if self.permissions.are_limited() && effect(new.as_ref()) != effect(services.groups.get(id)) {
                services.within(id).try_for_each(|(_, managed)| self.check_users(managed.service()))?;
            }
        }
        let mut needed = Size::default();
        for (id, service) in &request.services {
            self.check_change(id)?;
            let Some(service) = service else { continue };
            self.admit(id, service)?;
            self.check_users(service)?;
            let length = length_of(service);
            // A large change is staged next to the old entries, and its deployment keeps the old definitions.
            let old =
                self.marathon.services.all.get(id).map_or(0, |it| length_of(it) + length_of(&**it.service()));
            needed = Size { entries: needed.entries + 1, bytes: needed.bytes + (length + old) as u64 };
        }
        self.check_isolation(request)?;
        // Not `request.force`, which Marathon implies for the deletion of an app.
        if let Some((blocked, failed)) =
            self.marathon.services.released_by(request).filter(|_| !request.reverts && !self.has("force"))
        {
            let why = format!(
                "{blocked} waits for {failed}, and would be deployed without it. Remove {blocked} first, or force this change"
            );
            return Err(ApiError::new(409, why));
        }
        if needed.entries > 0 && !self.marathon.pending_writes().has_room_for(needed) {
            return Err(ApiError::new(507, FULL));
        }
        self.check_shares(request, needed).map_err(|error| ApiError::new(507, error.to_string()))
    }

    /// Keeps each team that the request adds to within its share. `needed` is what the request takes of the store.
    fn check_shares(&mut self, request: &Request, needed: Size) -> Result<(), ShareExceeded> {
        let groups: BTreeSet<_> =
            request.services.keys().chain(request.groups.keys()).filter_map(|id| id.first(1)).collect();
        for group in groups {
            let team = group.joined("/");
            if crate::access::is_team(&self.permissions, &team) {
                self.marathon.services.check_share(&group, request)?;
                // The keys of services and of instances.
                let (prefixes, store) =
                    ([format!("{group}/"), format!("{team}_")], self.marathon.pending_writes());
                store.check_share(
                    &team,
                    store.size_of(|key| prefixes.iter().any(|it| key.starts_with(it))),
                    needed,
                )?;
            }
        }
        Ok(())
    }

    /// Rejects a rollback that would delete persistent volumes. The client only names a version or a
    /// deployment, and may not know about the volumes.
    pub(super) fn check_rollback(&self, services: &BTreeMap<PathId, Option<App>>) -> Result<(), ApiError> {
        let has_data = |id: &PathId| {
            let mut instances =
                self.marathon.services.all.get(id).into_iter().flat_map(|it| it.instances.values());
            self.exists(id) && instances.any(|it| !it.volumes.is_empty() && (it.has_run() || it.is_waiting()))
        };
        let Some((id, _)) = services.iter().find(|(id, service)| service.is_none() && has_data(id)) else {
            return Ok(());
        };
        self.check_change(id)?;
        let why = format!(
            "The rollback would delete {id} with the data in its persistent volumes. If you want that, delete {id} first."
        );
        Err(ApiError::new(409, why))
    }

    /// Extends a rollback, so that it drops the upgrades and deletions that wait for its failed services.
    pub(super) fn drop_blocked_changes(&self, rollback: &mut Request) -> Result<(), ApiError> {
        rollback.services.keys().try_for_each(|id| self.check_change(id))?;
        self.marathon.services.drop_blocked_changes(rollback).map_err(|(new, failed)| {
            let why = format!(
                "{new} waits for {failed}, and would start beside its old version. Remove {new} first"
            );
            ApiError::new(409, why)
        })
    }

    /// Starts a deployment that applies `request`.
    pub(super) fn update(&mut self, request: Request) -> Result<StartedDeployment, ApiError> {
        let mut request = Request { force: request.force || self.has("force"), ..request };
        if self.has("rollback") {
            self.drop_blocked_changes(&mut request)?;
        }
        self.check(&mut request)?;
        let id = self.calls.uuid().to_string();
        let event = match &request.services.values().collect::<Vec<_>>()[..] {
            [Some(app)] => {
                let mut event = self.event("api_post_event");
                event["appDefinition"] = Dialect::Marathon.render(app);
                Some((event, Audience::of([app])))
            }
            _ => None,
        };
        let started = self.marathon.services.update(request, id, self.now)?;
        if let Some((event, audience)) = event {
            self.marathon.publish_when_stored(event, audience);
        }
        Ok(started)
    }

    /// Builds an API event with the request's URI and client IP.
    pub(super) fn event(&self, kind: &str) -> Value {
        let uri = self.request.path.split_once("/v2/").map_or("", |(_, rest)| rest);
        json!({
            "eventType": kind, "timestamp": self.now, "uri": format!("/v2/{uri}"),
            "clientIp": self.request.peer.map(|peer| peer.ip().to_string()).unwrap_or_default(),
        })
    }

    fn list_apps(&self) -> ApiResult {
        let query = &self.request.query;
        let embedded = Embedded::read(&self.request);
        let selector = query.get("label").map(|text| labels::Selector::parse(text)).transpose();
        let selector = selector.map_err(|error| ApiError::new(400, error.to_string()))?;
        let mut apps = Vec::new();
        for (id, managed) in self.visible() {
            let Some(app) = managed.app() else { continue };
            let has = |name: &str, text: &str| {
                query.get(name).is_none_or(|part| text.to_lowercase().contains(&part.to_lowercase()))
            };
            if selector.as_ref().is_none_or(|it| it.selects(&app.labels))
                && has("id", id.as_str())
                && has("cmd", app.cmd.as_deref().unwrap_or_default())
            {
                apps.push((id, managed, app));
            }
        }
        let shown = apps.iter().map(|(id, managed, app)| {
            render::app(&self.marathon.services, id, managed, app, &embedded, self.now)
        });
        ok(&BTreeMap::from([("apps", LazySeq(shown))]))
    }

    fn create(&mut self, definition: Map<String, Value>, group: &PathId) -> ApiResult {
        self.check_change(&id_in(&definition, group)?)?;
        let mut budget = RequestBudget::default();
        let (id, app) = definition::read_within(definition, group, &mut budget)?;
        self.check_ignored(budget)?;
        if self.exists(&id) {
            return Err(ApiError::already_exists(format!("An app with id [{id}] already exists.")));
        }
        let started = self.update_services([(id.clone(), Some(app))].into())?;
        let (managed, app) = self.app(&id)?;
        let embedded = Embedded::read(&self.request).with(&["tasks"]);
        let body = render::app(&self.marathon.services, &id, managed, app, &embedded, self.now);
        if self.request.method == Method::PUT {
            created_by_change(&started, body)
        } else {
            created(&started, &body)
        }
    }

    /// Updates or creates an app. Omitted fields keep their values unless `partialUpdate=false`.
    fn change(&mut self, id: &PathId) -> ApiResult {
        self.check_change(id)?;
        let mut definition = self.object()?;
        let is_same = |base: PathId| id_in(&definition, &base).is_ok_and(|named| named == *id);
        let has_id = definition.get("id").is_some_and(|it| !definition::is_blank(it));
        if has_id && !is_same(PathId::root()) && !is_same(id.parent()) {
            return Err(Invalid::value(
                "/id",
                format!("must be {id}, as in the path: an app cannot be renamed"),
            )
            .into());
        }
        definition.insert("id".to_owned(), id.as_str().into());
        if self.app(id).is_err() {
            if self.request.method == Method::PATCH {
                return Err(ApiError::no_app(id.as_str()));
            }
            return self.create(definition, &PathId::root());
        }
        let mut budget = RequestBudget::default();
        let is_rollback = requested_version(&definition).is_some();
        let app = self.changed(id, definition, &mut budget)?;
        self.check_ignored(budget)?;
        let mut request = Request { services: [(id.clone(), Some(app))].into(), ..Request::default() };
        if is_rollback {
            self.drop_blocked_changes(&mut request)?;
        }
        deployed(&self.update(request)?)
    }

    /// Returns the definition that results from an update.
    fn changed(
        &self,
        id: &PathId,
        mut definition: Map<String, Value>,
        budget: &mut RequestBudget,
    ) -> Result<App, ApiError> {
        if let Some(version) = requested_version(&definition) {
            let service = self.version(id, version)?;
            budget.charge(&service)?;
            return Ok(service);
        }
        self.check_rollback_dialect()?;
        let is_partial = !self.has("rollback")
            && self
                .request
                .query
                .get("partialUpdate")
                .is_none_or(|value| !value.eq_ignore_ascii_case("false"));
        let current = self.app(id).ok().map(|(managed, _)| managed.latest());
        if definition.get("version").and_then(Value::as_str).and_then(Timestamp::parse) != current {
            let has = |field: &str| definition.contains_key(field);
            let is_complete = ["cmd", "args", "container"].into_iter().any(has)
                && (!is_partial || current.is_none() || has("cpus") && has("mem"));
            check_version_is_used(&definition, is_complete)?;
        }
        if is_partial && let Ok((_, app)) = self.app(id) {
            definition = definition::merged(app, definition);
        }
        self.dialect().keep_extensions(&self.marathon.services, id, &mut definition);
        Ok(definition::read_within(definition, &PathId::root(), budget)?.1)
    }

    fn change_several(&mut self) -> ApiResult {
        let (mut request, mut budget) = (Request::default(), RequestBudget::default());
        // The entries that are not rollbacks.
        let mut updates = BTreeMap::new();
        for (n, definition) in self.list()?.into_iter().enumerate() {
            let within = |invalid: Invalid| invalid.within(&format!("/{n}"));
            let id = id_in(&definition, &PathId::root()).map_err(within)?;
            self.check_change(&id)?;
            if request.services.contains_key(&id) || updates.contains_key(&id) {
                return Err(within(Invalid::value("/id", format!("`{id}` is listed twice"))).into());
            }
            if self.request.method == Method::PATCH {
                self.app(&id)?;
            }
            let changes =
                if requested_version(&definition).is_some() { &mut request.services } else { &mut updates };
            let app = self
                .changed(&id, definition, &mut budget)
                .map_err(|failure| failure.within(&format!("/{n}")))?;
            changes.insert(id, Some(app));
        }
        self.check_ignored(budget)?;
        if !request.services.is_empty() {
            self.drop_blocked_changes(&mut request)?;
        }
        // An update builds on the latest definition, so it would bring back the change that the rollback drops.
        if let Some(blocked) = updates.keys().find(|id| request.services.contains_key(*id)) {
            let why = format!(
                "The rollback drops the pending change of {blocked}. Roll back first, and change {blocked} in a second request"
            );
            return Err(ApiError::new(409, why));
        }
        request.services.extend(updates);
        deployed(&self.update(request)?)
    }

    fn restart(&mut self, id: &PathId) -> ApiResult {
        let service = App::clone(self.app(id)?.0.service());
        let services = [(id.clone(), Some(service))].into();
        let started = self.update(Request { services, restarts: true, ..Request::default() })?;
        deployed(&started)
    }

    fn version(&self, id: &PathId, version: &str) -> Result<App, ApiError> {
        let versions = &self.app(id)?.0.versions;
        let service = Timestamp::parse(version).and_then(|version| versions.get(&version));
        service
            .filter(|service| self.may_view(service))
            .map(|service| App::clone(service))
            .ok_or_else(|| ApiError::new(404, format!("App '{id}' has no version {version}")))
    }
}

pub(super) fn path_id(parts: &[&str]) -> Result<PathId, ApiError> {
    let id = PathId::resolve(&format!("/{}", parts.join("/")), &PathId::root());
    id.map_err(|_| ApiError::no_app(&format!("/{}", parts.join("/"))))
}
