//! `/v2/apps`.

use std::collections::BTreeMap;

use api::store::Size;
use libprocess::http::Method;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

use super::shapes::{self, Embedded};
use super::{Answered, Call, Failure, created, created_by_change, deployed, labels, ok};
use crate::host::{FULL, Hosted as _};
use crate::services::core::{Managed, Moment, Request, Started};
use crate::services::definition::{self, App, Invalid, PathId, Service};

/// The longest definition. Up to 25 versions of an app are stored as one entry, which is limited.
const DEFINITION_MAX: usize = 64 << 10;

/// A list whose items are made while it is written. As values, ten thousand apps would take a hundred megabytes.
struct OneByOne<I>(I);

impl<I: Iterator<Item = Value> + Clone> Serialize for OneByOne<I> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.clone())
    }
}

fn length_of(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |text| text.len())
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
            if length > DEFINITION_MAX {
                let why = format!("must not be longer than {DEFINITION_MAX} bytes");
                return Err(Invalid::value("/", why).into());
            }
        }
        if needed.entries > 0 && !self.marathon.unstored().has_room_for(needed) {
            return Err(Failure::new(507, FULL));
        }
        Ok(())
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
        let mut apps = Vec::new();
        for (id, managed) in &self.marathon.services.all {
            let Some(app) = managed.app() else { continue };
            let has =
                |name: &str, text: &str| query.get(name).is_none_or(|part| text.contains(part.as_str()));
            let selected =
                query.get("label").map_or(Ok(true), |selector| labels::selects(selector, &app.labels));
            if selected.map_err(|why| Failure::new(400, why))?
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
        let mut definition = self.object()?;
        definition.insert("id".to_owned(), id.as_str().into());
        if self.app(id).is_err() {
            if self.request.method == Method::PATCH {
                return Err(Failure::no_app(id.as_str()));
            }
            return self.create(definition, &PathId::root());
        }
        let app = self.changed(id, definition)?;
        let started = self.update_services([(id.clone(), Some(app))].into())?;
        deployed(&started)
    }

    /// The definition after a change.
    fn changed(&self, id: &PathId, mut definition: Map<String, Value>) -> Result<Service, Failure> {
        if let Some(version) = definition.get("version").and_then(Value::as_str)
            && definition.keys().all(|key| key == "version" || key == "id")
        {
            return self.version(id, version);
        }
        let is_partial =
            self.request.query.get("partialUpdate").is_none_or(|value| !value.eq_ignore_ascii_case("false"));
        if is_partial && let Ok((_, app)) = self.app(id) {
            definition = definition::merged(app, definition);
        }
        Ok(Service::App(Box::new(definition::read(definition, &PathId::root())?.1)))
    }

    fn change_several(&mut self) -> Answered {
        let mut changes = BTreeMap::new();
        for (n, definition) in self.list()?.into_iter().enumerate() {
            let within = |invalid: Invalid| invalid.within(&format!("/{n}"));
            let id = definition.get("id").and_then(Value::as_str).unwrap_or_default();
            let id =
                PathId::resolve(id, &PathId::root()).map_err(|why| within(Invalid::value("/id", why)))?;
            if self.request.method == Method::PATCH {
                self.app(&id)?;
            }
            let app = self.changed(&id, definition).map_err(|failure| failure.within(&format!("/{n}")))?;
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
