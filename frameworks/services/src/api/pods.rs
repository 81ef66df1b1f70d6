//! Handlers for `/v2/pods`. A subresource follows the pod ID after `::`.

use std::collections::BTreeSet;

use libprocess::http::{Method, Response, StatusCode};
use serde_json::{Map, Value};

use super::{ApiError, ApiResult, Call, deployed, id_in, ok, pod_status, response};
use crate::core::{ManagedService, Request, StartedDeployment, Timestamp};
use crate::definition;
use crate::definition::{Invalid, PathId, Pod, RequestBudget, Service};

impl Call<'_, '_> {
    pub(super) fn pods(&mut self, path: &[&str]) -> ApiResult {
        let path = path.join("/");
        let (id, subresource) = path.split_once("::").unwrap_or((&path, ""));
        let subresource: Vec<_> = subresource.split('/').filter(|part| !part.is_empty()).collect();
        let method = self.request.method.clone();
        if id.is_empty() {
            return match (&subresource[..], method) {
                // Clients use this to detect pod support.
                ([], Method::HEAD) => Ok(Response::new(StatusCode::OK)),
                ([], Method::GET) => {
                    ok(&self.all_pods().map(|(_, pod)| self.dialect().render(pod)).collect::<Vec<_>>())
                }
                ([], Method::POST) => self.create_pod(),
                (["status"], Method::GET) => ok(&self
                    .all_pods()
                    .map(|(managed, pod)| self.pod_status(managed, pod))
                    .collect::<Vec<_>>()),
                _ => self.method_not_allowed(),
            };
        }
        let id = PathId::resolve(&format!("/{id}"), &PathId::root()).map_err(|_| no_pod(id))?;
        match (&subresource[..], method) {
            ([], Method::GET) => ok(&self.dialect().render(self.pod(&id)?.1)),
            ([], Method::PUT) => self.change_pod(&id),
            ([], Method::DELETE) => {
                self.pod(&id)?;
                let event = self.event("pod_deleted_event");
                let audience = self.marathon.services.audience(&id);
                let started = self.update_services([(id, None)].into())?;
                self.marathon.publish_when_stored(event, audience);
                Ok(Response::new(StatusCode::ACCEPTED).header("Marathon-Deployment-Id", &started.id))
            }
            (["status"], Method::GET) => {
                let (managed, pod) = self.pod(&id)?;
                ok(&self.pod_status(managed, pod))
            }
            (["restart"], Method::POST) => self.restart_pod(&id),
            (["versions"], Method::GET) => ok(&self.pod(&id)?.0.versions.keys().rev().collect::<Vec<_>>()),
            (["versions", version], Method::GET) => {
                let versions = &self.pod(&id)?.0.versions;
                let found = Timestamp::parse(version)
                    .and_then(|version| versions.get(&version))
                    .filter(|pod| self.may_view(pod));
                let missing = || ApiError::new(404, format!("Pod '{id}' has no version {version}"));
                ok(&self.dialect().render(&**found.ok_or_else(missing)?))
            }
            (["instances"], Method::DELETE) => {
                let ids = serde_json::from_value(self.body()?);
                let ids: BTreeSet<String> = ids.map_err(|_| Invalid::json("/", "expected a list of ids"))?;
                let ids = Vec::from_iter(ids);
                let killed = self.kill_instances(&id, &ids)?;
                ok(&killed)
            }
            (["instances", instance], Method::DELETE) => {
                let killed = self.kill_instances(&id, &[(*instance).to_owned()])?;
                ok(&killed.first())
            }
            _ => self.method_not_allowed(),
        }
    }

    fn all_pods(&self) -> impl Iterator<Item = (&ManagedService, &Pod)> {
        let services = self.visible().map(|(_, managed)| managed).filter(|managed| !managed.is_being_deleted);
        services.filter_map(|managed| Some((managed, managed.service().as_pod()?)))
    }

    fn pod(&self, id: &PathId) -> Result<(&ManagedService, &Pod), ApiError> {
        let managed = self.find(id);
        // A deleted pod has a status until its last instance has terminated.
        let found = managed.and_then(|managed| Some((managed, managed.service().as_pod()?)));
        found.ok_or_else(|| no_pod(id.as_str()))
    }

    fn pod_status(&self, managed: &ManagedService, pod: &Pod) -> Value {
        let mut status = pod_status::of(managed, pod, self.marathon.is_held());
        status["spec"] = self.dialect().render(pod);
        status
    }

    fn read_pod(&mut self, definition: Map<String, Value>) -> Result<(PathId, Pod), Invalid> {
        let mut budget = RequestBudget::default();
        let read = definition::read_pod_within(definition, &PathId::root(), &mut budget)?;
        self.check_ignored(budget).map(|()| read)
    }

    fn create_pod(&mut self) -> ApiResult {
        let definition = self.object()?;
        self.check_change(&id_in(&definition, &PathId::root())?)?;
        let (id, pod) = self.read_pod(definition)?;
        if self.exists(&id) {
            return Err(ApiError::already_exists(format!("An app or pod with id [{id}] already exists.")));
        }
        let event = self.event("pod_created_event");
        let started = self.update_services([(id.clone(), Some(Service::Pod(Box::new(pod))))].into())?;
        self.marathon.publish_when_stored(event, self.marathon.services.audience(&id));
        Ok(self.changed_pod(&id, &started, StatusCode::CREATED)?.header("Location", &format!("/v2/pods{id}")))
    }

    fn change_pod(&mut self, id: &PathId) -> ApiResult {
        self.check_change(id)?;
        self.pod(id)?;
        self.check_rollback_dialect()?;
        let mut definition = self.object()?;
        definition.entry("id").or_insert_with(|| id.as_str().into());
        self.dialect().keep_extensions(&self.marathon.services, id, &mut definition);
        let (own, pod) = self.read_pod(definition)?;
        if own != *id {
            return Err(ApiError::new(400, format!("'{id}' does not match definition's id ('{own}')")));
        }
        let event = self.event("pod_updated_event");
        let started = self.update_services([(id.clone(), Some(Service::Pod(Box::new(pod))))].into())?;
        self.marathon.publish_when_stored(event, self.marathon.services.audience(id));
        self.changed_pod(id, &started, StatusCode::OK)
    }

    /// Replaces the instances with a rolling restart. Marathon offers this only for apps.
    fn restart_pod(&mut self, id: &PathId) -> ApiResult {
        self.check_change(id)?;
        let (managed, _) = self.pod(id)?;
        if managed.is_being_deleted {
            return Err(no_pod(id.as_str()));
        }
        let services = [(id.clone(), Some(Service::clone(managed.service())))].into();
        deployed(&self.update(Request { services, restarts: true, ..Request::default() })?)
    }

    /// Builds the response to a change, which contains the new definition.
    fn changed_pod(&self, id: &PathId, started: &StartedDeployment, status: StatusCode) -> ApiResult {
        let (_, pod) = self.pod(id)?;
        Ok(response(status, &self.dialect().render(pod)).header("Marathon-Deployment-Id", &started.id))
    }

    /// Kills instances, which are then replaced. Returns their last status.
    fn kill_instances(&mut self, id: &PathId, ids: &[String]) -> Result<Vec<Value>, ApiError> {
        self.check_change(id)?;
        let (managed, pod) = self.pod(id)?;
        let status = |instance: &String| {
            let found = managed.instances.get(instance).map(|it| pod_status::of_instance(managed, pod, it));
            found.ok_or_else(|| ApiError::new(404, format!("Instance '{instance}' does not exist")))
        };
        let killed = ids.iter().map(status).collect::<Result<_, _>>()?;
        for instance in ids {
            match self.has("wipe") {
                true => self.marathon.services.wipe(instance, self.now),
                false => self.marathon.services.kill(instance, self.now),
            }
        }
        self.marathon.services.resume_one(id, self.now);
        Ok(killed)
    }
}

fn no_pod(id: &str) -> ApiError {
    ApiError::new(404, format!("Pod '{id}' does not exist"))
}
