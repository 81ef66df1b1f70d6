//! Handlers for `/v2/apps`.

use std::collections::{BTreeMap, BTreeSet};

use libprocess::http::Method;
use mesos_api::store::Size;
use mesos_auth::share::ShareExceeded;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

use super::render::{self, Embedded};
use super::{
    ApiError, ApiResult, Call, Dialect, StartedDeployment, created, created_by_change, deployed, id_in,
    labels, ok,
};
use crate::access::Audience;
use crate::core::{Group, ManagedService, Request, Timestamp};
use crate::definition;
use crate::definition::{App, Invalid, PathId, RequestBudget, length_of};
use crate::stacks::{Cause, RevisionState};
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
                let embedded =
                    Embedded::read(&self.request, &self.permissions).with(&["tasks", "lastTaskFailure"]);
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
                let id = path_id(id)?;
                self.app(&id)?;
                let versions =
                    self.marathon.services.versions(&id).rev().map(|(it, _)| it.to_string()).collect();
                ok(&crate::responses::Versions { versions })
            }
            ([id @ .., "versions", version], &Method::GET) => {
                let id = path_id(id)?;
                let app = self.version(&id, version)?;
                ok(&self.dialect().render(&app, &self.permissions))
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
                let embedded =
                    Embedded::read(&self.request, &self.permissions).with(&["tasks", "lastTaskFailure"]);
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
                let request =
                    Request { services: [(id, None)].into(), cause: Cause::Remove, ..Request::default() };
                let started = self.update_unless_locked(request, force)?;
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
        self.marathon.services.has_service(id)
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
        request.author = self.permissions.name().map(str::to_owned);
        for id in request.groups.keys() {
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
            // A large change is staged next to the old entries. The stack and the service each store the spec.
            let old = self.marathon.services.all.get(id).map_or(0, length_of);
            needed = Size { entries: needed.entries + 3, bytes: needed.bytes + 2 * (length + old) as u64 };
        }
        needed.bytes += request.source.as_ref().map_or(0, |it| it.len() as u64);
        self.check_isolation(request)?;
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
                // The keys of services, of a stack with the name of the team, and of instances.
                let (prefixes, store) = (
                    [format!("{group}/"), format!("{group}#"), format!("{team}_")],
                    self.marathon.pending_writes(),
                );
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

    /// Applies a request of Marathon's API.
    pub(super) fn update(&mut self, request: Request) -> Result<StartedDeployment, ApiError> {
        self.update_unless_locked(request, false)
    }

    pub(super) fn update_unless_locked(
        &mut self,
        mut request: Request,
        force: bool,
    ) -> Result<StartedDeployment, ApiError> {
        self.check(&mut request)?;
        self.check_locks(&request, force)?;
        self.submit(&request)
    }

    /// As in Marathon, a change of an app that is being deployed needs `force`. A failed revision locks nothing.
    pub(super) fn check_locks(&self, request: &Request, force: bool) -> Result<(), ApiError> {
        let revisions = request.services.keys().filter_map(|id| self.marathon.services.deployment_of(id));
        let locking = revisions.filter(|it| !matches!(it.state, RevisionState::Failed(..)));
        let ids: BTreeSet<_> = locking.map(|it| &it.request_id).collect();
        if ids.is_empty() || force || self.has("force") { Ok(()) } else { Err(ApiError::locked(&ids)) }
    }

    /// Applies a request that has passed [`check`](Self::check).
    pub(super) fn submit(&mut self, request: &Request) -> Result<StartedDeployment, ApiError> {
        let id = self.calls.uuid().to_string();
        let version = self.marathon.services.update(request, &id, self.now)?;
        if let [Some(app)] = request.services.values().collect::<Vec<_>>()[..] {
            let mut event = self.event("api_post_event");
            event["appDefinition"] = json!(Dialect::Marathon.without_unknown_keys(app.redacted()));
            self.marathon.publish_when_stored(event, Audience::of([app]));
        }
        Ok(StartedDeployment { id, version })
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
        let embedded = Embedded::read(&self.request, &self.permissions);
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
        let embedded = Embedded::read(&self.request, &self.permissions).with(&["tasks"]);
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
        let cause = if requested_version(&definition).is_some() { Cause::Rollback } else { Cause::Update };
        let app = self.changed(id, definition, &mut budget)?;
        self.check_ignored(budget)?;
        deployed(&self.update(Request {
            services: [(id.clone(), Some(app))].into(),
            cause,
            ..Request::default()
        })?)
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
        let is_partial =
            self.request.query.get("partialUpdate").is_none_or(|it| !it.eq_ignore_ascii_case("false"));
        if is_partial && let Ok((_, latest)) = self.app(id) {
            // The other fields apply to the version that the client names, if that is kept.
            let named =
                definition.get("version").and_then(Value::as_str).and_then(|it| self.version(id, it).ok());
            definition = definition::merged(named.as_ref().unwrap_or(latest), definition);
        }
        self.dialect().keep_extensions(&self.marathon.services, id, &mut definition);
        Ok(definition::read_within(definition, &PathId::root(), budget)?.1)
    }

    fn change_several(&mut self) -> ApiResult {
        let (mut request, mut budget) = (Request::default(), RequestBudget::default());
        for (n, definition) in self.list()?.into_iter().enumerate() {
            let within = |invalid: Invalid| invalid.within(&format!("/{n}"));
            let id = id_in(&definition, &PathId::root()).map_err(within)?;
            self.check_change(&id)?;
            if request.services.contains_key(&id) {
                return Err(within(Invalid::value("/id", format!("`{id}` is listed twice"))).into());
            }
            if self.request.method == Method::PATCH {
                self.app(&id)?;
            }
            if requested_version(&definition).is_some() {
                request.cause = Cause::Rollback;
            }
            let app = self
                .changed(&id, definition, &mut budget)
                .map_err(|failure| failure.within(&format!("/{n}")))?;
            request.services.insert(id, Some(app));
        }
        self.check_ignored(budget)?;
        deployed(&self.update(request)?)
    }

    fn restart(&mut self, id: &PathId) -> ApiResult {
        let service = App::clone(self.app(id)?.0.service());
        let services = [(id.clone(), Some(service))].into();
        let started = self.update(Request { services, cause: Cause::Restart, ..Request::default() })?;
        deployed(&started)
    }

    fn version(&self, id: &PathId, version: &str) -> Result<App, ApiError> {
        self.app(id)?;
        let mut kept = self.marathon.services.versions(id);
        kept.find(|(it, service)| Some(*it) == Timestamp::parse(version) && self.may_view(service))
            .map(|(_, service)| service.clone())
            .ok_or_else(|| ApiError::new(404, format!("App '{id}' has no version {version}")))
    }
}

pub(super) fn path_id(parts: &[&str]) -> Result<PathId, ApiError> {
    let id = PathId::resolve(&format!("/{}", parts.join("/")), &PathId::root());
    id.map_err(|_| ApiError::no_app(&format!("/{}", parts.join("/"))))
}
