//! `/v2/apps`.

use std::collections::BTreeMap;

use api::store::Size;
use libprocess::http::Method;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

use super::shapes::{self, Embedded};
use super::{Answered, Call, Failure, created, created_by_change, deployed, id_in, labels, ok};
use crate::host::{FULL, Hosted as _};
use crate::services::core::{Group, Managed, Moment, Request, Started};
use crate::services::definition::{self, App, Invalid, PathId, RequestBudget, Service, length_of};

/// A list whose items are made while it is written. As values, ten thousand apps would take a hundred megabytes.
pub(super) struct OneByOne<I>(pub(super) I);

impl<I: Iterator<Item = Value> + Clone> Serialize for OneByOne<I> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.clone())
    }
}

impl Call<'_, '_> {
    /// Paths are matched by their last parts, because an id has any number of them.
    pub(super) fn apps(&mut self, path: &[&str]) -> Answered {
        match (path, &self.request.method) {
            ([], &Method::GET) => self.list_apps(),
            ([], &Method::POST) => {
                let definition = self.object()?;
                self.create(definition, &PathId::root())
            }
            ([], &Method::PUT | &Method::PATCH) => self.change_several(),
            ([id @ .., "restart"], &Method::POST) => self.restart(&path_id(id)?),
            ([id @ .., "versions"], &Method::GET) => {
                let versions = self.app(&path_id(id)?)?.0.versions.keys().rev().collect::<Vec<_>>();
                ok(&json!({"versions": versions}))
            }
            ([id @ .., "versions", version], &Method::GET) => {
                let id = path_id(id)?;
                let app = self.version(&id, version)?;
                ok(&app)
            }
            ([id @ .., "tasks"], _) if !id.is_empty() => self.tasks_of(&path_id(id)?, None),
            ([id @ .., "tasks", task], _) if !id.is_empty() => {
                // Some clients derive the app from the id of the task, and get it wrong.
                let owner = self.marathon.services.instance(task).map(|(owner, _)| owner.clone());
                let id = owner.map_or_else(|| path_id(id), Ok)?;
                self.tasks_of(&id, Some(task))
            }
            (id, &Method::GET) => {
                let id = path_id(id)?;
                let embedded = Embedded::read(&self.request.query_string).with(&["tasks", "lastTaskFailure"]);
                let (managed, app) = self.app(&id)?;
                ok(
                    &json!({"app": shapes::app(&self.marathon.services, &id, managed, app, &embedded, self.now)}),
                )
            }
            (id, &Method::PUT | &Method::PATCH) => self.change(&path_id(id)?),
            (id, &Method::DELETE) => {
                let id = path_id(id)?;
                self.app(&id)?;
                let started = self.update_services([(id, None)].into())?;
                deployed(&started)
            }
            _ => self.other_method(),
        }
    }

    pub(super) fn app(&self, id: &PathId) -> Result<(&Managed, &App), Failure> {
        let managed = self.marathon.services.all.get(id);
        let found = managed.and_then(|managed| Some((managed, managed.app()?)));
        found.ok_or_else(|| Failure::no_app(id.as_str()))
    }

    pub(super) fn exists(&self, id: &PathId) -> bool {
        self.marathon.services.all.get(id).is_some_and(|managed| !managed.is_leaving)
    }

    pub(super) fn update_services(
        &mut self,
        services: BTreeMap<PathId, Option<Service>>,
    ) -> Result<Started, Failure> {
        self.update(Request { services, ..Request::default() })
    }

    /// Whether the client may make a change, and the store has room for it.
    pub(super) fn check(&mut self, request: &Request) -> Result<(), Failure> {
        // Force cancels whole deployments, also for their other services.
        let deployments = self.marathon.services.deployments.iter();
        let cancelled =
            deployments.filter(|it| request.force && request.services.keys().any(|id| it.affects(id)));
        for id in request.groups.keys().chain(cancelled.flat_map(|it| it.before.keys())) {
            self.check_change(id)?;
        }
        // The settings of a group decide the role and the start of every service in it.
        let services = &self.marathon.services;
        let effect = |group: Option<&Group>| {
            group.map_or((false, Vec::new()), |it| (it.enforce_role, it.dependencies.clone()))
        };
        for (id, new) in &request.groups {
            if self.rights.are_limited() && effect(new.as_ref()) != effect(services.groups.get(id)) {
                services.within(id).try_for_each(|(_, managed)| self.check_users(managed.service()))?;
            }
        }
        let mut needed = Size::default();
        for (id, service) in &request.services {
            self.check_change(id)?;
            let Some(service) = service else { continue };
            self.check_users(service)?;
            let length = length_of(service);
            // A large change is written beside the old entries at first, and its deployment keeps the old definitions.
            let old =
                self.marathon.services.all.get(id).map_or(0, |it| length_of(it) + length_of(&**it.service()));
            needed = Size { entries: needed.entries + 1, bytes: needed.bytes + (length + old) as u64 };
        }
        if needed.entries > 0 && !self.marathon.unstored().has_room_for(needed) {
            return Err(Failure::new(507, FULL));
        }
        Ok(())
    }

    /// Refuses a rollback that would delete data. Its client names a version or a deployment, and may not know of the volumes.
    pub(super) fn check_rollback(&self, services: &BTreeMap<PathId, Option<Service>>) -> Result<(), Failure> {
        let has_data = |id: &PathId| {
            let mut instances =
                self.marathon.services.all.get(id).into_iter().flat_map(|it| it.instances.values());
            self.exists(id) && instances.any(|it| !it.volumes.is_empty() && it.has_run())
        };
        let Some((id, _)) = services.iter().find(|(id, service)| service.is_none() && has_data(id)) else {
            return Ok(());
        };
        let why = format!(
            "The rollback would delete {id} with the data in its persistent volumes. If you want that, delete {id} first."
        );
        Err(Failure::new(409, why))
    }

    /// Replaces definitions, as a deployment.
    pub(super) fn update(&mut self, request: Request) -> Result<Started, Failure> {
        let request = Request { force: request.force || self.has("force"), ..request };
        self.check(&request)?;
        let id = self.calls.uuid().to_string();
        let event = match &request.services.values().collect::<Vec<_>>()[..] {
            [Some(Service::App(app))] => {
                let mut event = self.event("api_post_event");
                event["appDefinition"] = json!(app);
                Some(event)
            }
            _ => None,
        };
        let started = self.marathon.services.update(request, id, self.now)?;
        if let Some(event) = event {
            self.marathon.when_stored(move |marathon, _| marathon.tell(&event));
        }
        Ok(started)
    }

    /// An event that tells who has changed something.
    pub(super) fn event(&self, kind: &str) -> Value {
        let uri = self.request.path.split_once("/v2/").map_or("", |(_, rest)| rest);
        json!({
            "eventType": kind, "timestamp": self.now, "uri": format!("/v2/{uri}"),
            "clientIp": self.request.peer.map(|peer| peer.ip().to_string()).unwrap_or_default(),
        })
    }

    fn list_apps(&self) -> Answered {
        let query = &self.request.query;
        let embedded = Embedded::read(&self.request.query_string);
        let selector = query.get("label").map(|text| labels::Selector::parse(text)).transpose();
        let selector = selector.map_err(|error| Failure::new(400, error.to_string()))?;
        let mut apps = Vec::new();
        for (id, managed) in &self.marathon.services.all {
            let Some(app) = managed.app() else { continue };
            let has =
                |name: &str, text: &str| query.get(name).is_none_or(|part| text.contains(part.as_str()));
            if selector.as_ref().is_none_or(|it| it.selects(&app.labels))
                && has("id", id.as_str())
                && has("cmd", app.cmd.as_deref().unwrap_or_default())
            {
                apps.push((id, managed, app));
            }
        }
        let shown = apps.iter().map(|(id, managed, app)| {
            shapes::app(&self.marathon.services, id, managed, app, &embedded, self.now)
        });
        ok(&BTreeMap::from([("apps", OneByOne(shown))]))
    }

    fn create(&mut self, definition: Map<String, Value>, group: &PathId) -> Answered {
        self.check_change(&id_in(&definition, group)?)?;
        let (id, app) = definition::read(definition, group)?;
        if self.exists(&id) {
            return Err(Failure::new(409, format!("An app with id [{id}] already exists.")));
        }
        let started = self.update_services([(id.clone(), Some(Service::App(Box::new(app))))].into())?;
        let (managed, app) = self.app(&id)?;
        let embedded = Embedded::default().with(&["tasks"]);
        let body = shapes::app(&self.marathon.services, &id, managed, app, &embedded, self.now);
        if self.request.method == Method::PUT {
            created_by_change(&started, body)
        } else {
            created(&started, &body)
        }
    }

    /// Changes an app, or creates it. Fields that are not named stay as they are, unless `partialUpdate=false`.
    fn change(&mut self, id: &PathId) -> Answered {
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
                return Err(Failure::no_app(id.as_str()));
            }
            return self.create(definition, &PathId::root());
        }
        let app = self.changed(id, definition, &mut RequestBudget::default())?;
        let started = self.update_services([(id.clone(), Some(app))].into())?;
        deployed(&started)
    }

    /// The definition after a change.
    fn changed(
        &self,
        id: &PathId,
        mut definition: Map<String, Value>,
        budget: &mut RequestBudget,
    ) -> Result<Service, Failure> {
        if let Some(version) = definition.get("version").and_then(Value::as_str)
            && definition.keys().all(|key| key == "version" || key == "id")
        {
            let service = self.version(id, version)?;
            budget.charge(&service)?;
            return Ok(service);
        }
        let is_partial =
            self.request.query.get("partialUpdate").is_none_or(|value| !value.eq_ignore_ascii_case("false"));
        if is_partial && let Ok((_, app)) = self.app(id) {
            definition = definition::merged(app, definition);
        }
        Ok(Service::App(Box::new(definition::read_within(definition, &PathId::root(), budget)?.1)))
    }

    fn change_several(&mut self) -> Answered {
        let (mut changes, mut budget) = (BTreeMap::new(), RequestBudget::default());
        for (n, definition) in self.list()?.into_iter().enumerate() {
            let within = |invalid: Invalid| invalid.within(&format!("/{n}"));
            let id = id_in(&definition, &PathId::root()).map_err(within)?;
            self.check_change(&id)?;
            if changes.contains_key(&id) {
                return Err(within(Invalid::value("/id", format!("`{id}` is there twice"))).into());
            }
            if self.request.method == Method::PATCH {
                self.app(&id)?;
            }
            let app = self
                .changed(&id, definition, &mut budget)
                .map_err(|failure| failure.within(&format!("/{n}")))?;
            changes.insert(id, Some(app));
        }
        let started = self.update_services(changes)?;
        deployed(&started)
    }

    fn restart(&mut self, id: &PathId) -> Answered {
        let service = Service::clone(self.app(id)?.0.service());
        let services = [(id.clone(), Some(service))].into();
        let started = self.update(Request { services, restarts: true, ..Request::default() })?;
        deployed(&started)
    }

    fn version(&self, id: &PathId, version: &str) -> Result<Service, Failure> {
        let versions = &self.app(id)?.0.versions;
        let service = Moment::parse(version).and_then(|version| versions.get(&version));
        service
            .map(|service| Service::clone(service))
            .ok_or_else(|| Failure::new(404, format!("App '{id}' has no version {version}")))
    }
}

pub(super) fn path_id(parts: &[&str]) -> Result<PathId, Failure> {
    let id = PathId::resolve(&format!("/{}", parts.join("/")), &PathId::root());
    id.map_err(|_| Failure::no_app(&format!("/{}", parts.join("/"))))
}
