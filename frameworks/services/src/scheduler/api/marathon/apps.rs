//! Handlers for `/v2/apps`.

use std::collections::BTreeMap;

use libprocess::http::Method;
use mesos_services_api::marathon::groups::ReadError;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

use super::definition::{self, App, RequestBudget};
use super::history::Version;
use super::render::{self, Embedded};
use super::{
    ApiError, ApiResult, Call, Dialect, GroupEdits, created, created_by_change, deployed, id_in, is_blank,
    labels, ok, path_id, responses,
};
use crate::core::{ManagedService, Request, Timestamp};
use crate::spec::{Command, Invalid, PathId, ServiceSpec};
use crate::stacks::Cause;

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
                let tasks = apps.iter().flat_map(|&(id, managed)| {
                    managed.instances.values().map(move |it| render::task(id, managed.latest_spec(), it))
                });
                ok(&BTreeMap::from([("tasks", LazySeq(tasks))]))
            }
            ([id @ .., "restart"], &Method::POST) => self.restart(&path_id(id)?),
            ([id @ .., "versions"], &Method::GET) => {
                let id = path_id(id)?;
                self.service(&id)?;
                let versions =
                    self.scheduler.services.versions(&id).rev().map(|(it, _)| it.to_string()).collect();
                ok(&responses::Versions { versions })
            }
            ([id @ .., "versions", version], &Method::GET) => {
                let id = path_id(id)?;
                ok(&json!(self.dialect().shown(&id, self.version(&id, version)?, &self.permissions)))
            }
            ([id @ .., "tasks"], _) if !id.is_empty() => self.tasks_of(&path_id(id)?, None),
            ([id @ .., "tasks", task], _) if !id.is_empty() => {
                // Some clients derive the app ID from the task ID and get it wrong.
                let owner = self.scheduler.services.instance(task).map(|(owner, _)| owner.clone());
                let id = owner.filter(|id| self.find(id).is_some()).map_or_else(|| path_id(id), Ok)?;
                self.tasks_of(&id, Some(task))
            }
            (id, &Method::GET) => {
                let id = path_id(id)?;
                let embedded =
                    Embedded::read(&self.request, &self.permissions).with(&["tasks", "lastTaskFailure"]);
                let (managed, _) = self.service(&id)?;
                ok(&json!({"app": render::app(&self.scheduler.services, &id, managed, &embedded, self.now)}))
            }
            (id, &Method::PUT | &Method::PATCH) => self.change(&path_id(id)?),
            (id, &Method::DELETE) => {
                let id = path_id(id)?;
                self.service(&id)?;
                // In Marathon, `force` defaults to true for this request only.
                let force = self.dialect() == Dialect::Marathon && !self.request.query.contains_key("force");
                let request =
                    Request { services: [(id, None)].into(), cause: Cause::Remove, ..Request::default() };
                let started = self.update_unless_locked(request, &GroupEdits::new(), force)?;
                deployed(&started)
            }
            _ => self.method_not_allowed(),
        }
    }

    /// Returns the apps that the client may see in `group` and its subgroups.
    fn apps_in<'a>(&'a self, group: &'a PathId) -> Result<Vec<(&'a PathId, &'a ManagedService)>, ApiError> {
        let services = &self.scheduler.services;
        if !self.scheduler.adapter.groups.is_visible(services, group, &self.permissions) {
            return Err(ApiError::new(404, format!("Group '{group}' does not exist")));
        }
        Ok(services.visible_within(group, &self.permissions).collect())
    }

    pub(super) fn render_apps_in<'a>(
        &'a self,
        group: &'a PathId,
        embedded: &'a Embedded,
    ) -> Result<impl Serialize, ApiError> {
        let (services, now) = (&self.scheduler.services, self.now);
        let apps = self.apps_in(group)?.into_iter();
        Ok(LazySeq(apps.map(move |(id, managed)| render::app(services, id, managed, embedded, now))))
    }

    fn list_apps(&self) -> ApiResult {
        let query = &self.request.query;
        let embedded = Embedded::read(&self.request, &self.permissions);
        let selector = query.get("label").map(|text| labels::Selector::parse(text)).transpose();
        let selector = selector.map_err(|error| ApiError::new(400, error.to_string()))?;
        let has = |name: &str, text: &str| {
            query.get(name).is_none_or(|part| text.to_lowercase().contains(&part.to_lowercase()))
        };
        let is_selected = |(id, managed): &(&PathId, &ManagedService)| {
            let template = &managed.latest_spec().template;
            let line = if let Some(Command::Shell(line)) = &template.process.command { line } else { "" };
            let has_labels = selector.as_ref().is_none_or(|it| it.selects(&template.labels));
            !managed.is_being_deleted && has_labels && has("id", id.as_str()) && has("cmd", line)
        };
        let apps: Vec<_> = self.visible().filter(is_selected).collect();
        let shown = apps
            .iter()
            .map(|(id, managed)| render::app(&self.scheduler.services, id, managed, &embedded, self.now));
        ok(&BTreeMap::from([("apps", LazySeq(shown))]))
    }

    fn create(&mut self, definition: Map<String, Value>, group: &PathId) -> ApiResult {
        self.check_change(&id_in(&definition, group)?)?;
        let mut budget = RequestBudget::default();
        let (id, app) = definition::read_within(definition, group, &mut budget)?;
        let warn = self.dialect().warnings(budget)?;
        if self.exists(&id) {
            return Err(ApiError::already_exists(format!("An app with id [{id}] already exists.")));
        }
        let started =
            self.update(Request { services: [(id.clone(), Some(app))].into(), ..Request::default() })?;
        let embedded = Embedded::read(&self.request, &self.permissions).with(&["tasks"]);
        let body = render::app(&self.scheduler.services, &id, self.service(&id)?.0, &embedded, self.now);
        let respond = if self.request.method == Method::PUT { created_by_change } else { created };
        respond(&started, body).map(warn)
    }

    /// Updates or creates an app. Omitted fields keep their values unless `partialUpdate=false`.
    fn change(&mut self, id: &PathId) -> ApiResult {
        self.check_change(id)?;
        let mut definition = self.object()?;
        let is_same = |base: PathId| id_in(&definition, &base).is_ok_and(|named| named == *id);
        let has_id = definition.get("id").is_some_and(|it| !is_blank(it));
        if has_id && !is_same(PathId::root()) && !is_same(id.parent()) {
            return Err(Invalid::value(
                "/id",
                format!("must be {id}, as in the path: an app cannot be renamed"),
            )
            .into());
        }
        definition.insert("id".to_owned(), id.as_str().into());
        if self.service(id).is_err() {
            if self.request.method == Method::PATCH {
                return Err(self.no_service(id));
            }
            return self.create(definition, &PathId::root());
        }
        let (mut request, mut budget) = (Request::default(), RequestBudget::default());
        self.add_change(&mut request, id, definition, &mut budget)?;
        let warn = self.dialect().warnings(budget)?;
        deployed(&self.update(request)?).map(warn)
    }

    /// Adds an update of the app `id` to `request`.
    fn add_change(
        &self,
        request: &mut Request,
        id: &PathId,
        mut definition: Map<String, Value>,
        budget: &mut RequestBudget,
    ) -> Result<(), ApiError> {
        if let Some(version) = requested_version(&definition) {
            let version = self.version(id, version)?;
            budget.specs.charge(crate::spec::length_of(&version.1.written))?;
            request.restore(id, version);
            return Ok(());
        }
        let is_partial =
            self.request.query.get("partialUpdate").is_none_or(|it| !it.eq_ignore_ascii_case("false"));
        if is_partial && let Ok((_, latest)) = self.service(id) {
            // The other fields apply to the version that the client names, if that is kept.
            let named =
                definition.get("version").and_then(Value::as_str).and_then(|it| self.version(id, it).ok());
            definition =
                definition::merged(&App::of(id, named.map_or(latest, |(_, it)| &it.written)), definition);
        }
        self.dialect().keep_extensions(&self.scheduler.services, id, &mut definition);
        request
            .services
            .insert(id.clone(), Some(definition::read_within(definition, &PathId::root(), budget)?.1));
        Ok(())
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
                self.service(&id)?;
            }
            self.add_change(&mut request, &id, definition, &mut budget)
                .map_err(|failure| failure.within(&format!("/{n}")))?;
        }
        let warn = self.dialect().warnings(budget)?;
        deployed(&self.update(request)?).map(warn)
    }

    fn restart(&mut self, id: &PathId) -> ApiResult {
        let service = ServiceSpec::clone(self.service(id)?.0.latest_spec());
        let services = [(id.clone(), Some(service))].into();
        let started = self.update(Request { services, cause: Cause::Restart, ..Request::default() })?;
        deployed(&started)
    }

    fn version<'a>(&'a self, id: &'a PathId, version: &str) -> Result<Version<'a>, ApiError> {
        self.service(id)?;
        let mut kept = self.scheduler.services.versions(id);
        kept.find(|(it, spec)| Some(*it) == Timestamp::parse(version) && self.may_view(&spec.written))
            .ok_or_else(|| ApiError::new(404, format!("App '{id}' has no version {version}")))
    }
}
