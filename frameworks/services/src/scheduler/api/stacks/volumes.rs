//! Named volumes.

use std::collections::BTreeMap;

use libprocess::http::{Method, Response, StatusCode};
use libprocess::quoted;
use mesos_auth::Action;

use crate::access;
use crate::core::named_volumes::NamedVolume;
use crate::scheduler::api::{ApiError, ApiResult, Call, response};
use crate::spec::{PathId, parse_persistence_id};
use crate::stacks::VolumeState;

impl Call<'_, '_> {
    /// Splits a volume's path into its group, which the client must be allowed to change, and its name.
    pub(super) fn volume_at<'p>(&self, path: &'p str) -> Result<(PathId, &'p str), ApiError> {
        let (group, name) = path.rsplit_once('/').unwrap_or_default();
        let group = super::changes::parse_id(group)?;
        self.check_change(&group)?;
        Ok((group, name))
    }

    pub(super) fn volumes(&mut self) -> ApiResult {
        let query = |key| self.request.query.get(key).map(ToString::to_string);
        match (&self.request.method, query("moved"), query("attach")) {
            (&Method::GET, ..) => Ok(self.volume_states()),
            (&Method::POST, Some(path), None) => self.commit_move(&path, &query("task").unwrap_or_default()),
            (&Method::POST, None, Some(id)) => self.attach_volume(&id),
            (&Method::DELETE, ..) => self.destroy_volume(query("id").unwrap_or_default()),
            _ => self.method_not_allowed(),
        }
    }

    fn volume_states(&self) -> Response {
        let (services, released) =
            (&self.scheduler.services, self.scheduler.services.releases.reservations());
        let named = services.named_volume_states().map(|(it, state)| (&it.id, &it.role, state));
        let all = named.chain(released.iter().map(|(id, it)| (id, &it.role, VolumeState::Deleting)));
        let visible = all.filter(|(_, role, _)| self.permissions.allow(Action::ViewRole, Some(role)));
        let states = BTreeMap::from_iter(visible.map(|(id, _, state)| (id, state)));
        response(StatusCode::OK, &serde_json::json!(states))
    }

    /// Checks that the client may change the data of a volume.
    pub(super) fn check_volume(&self, volume: &NamedVolume) -> Result<(), ApiError> {
        let user = volume.user.as_deref().filter(|_| !access::is_team(&self.permissions, &volume.role));
        Ok(access::check_run(&self.permissions, Some(&volume.role), user)?)
    }

    /// Checks that the client may give the services that mount `name` another volume.
    fn check_replacement(&self, group: &PathId, name: &str) -> Result<(), ApiError> {
        let services = &self.scheduler.services;
        services.attached_volume(group, name).map_or(Ok(()), |it| self.check_volume(it))?;
        services.mounting(group, name).try_for_each(|(_, it)| self.check_users(it.latest_spec()))
    }

    fn check_deletion(&self, name: &str) -> Result<(), ApiError> {
        let mut limits = self.scheduler.services.settings.limits.iter();
        Ok(limits.try_for_each(|it| it.check_deletion(&format!("the volume {name}")))?)
    }

    fn commit_move(&mut self, path: &str, task_id: &str) -> ApiResult {
        let (group, name) = self.volume_at(path)?;
        self.check_replacement(&group, name)?;
        self.check_deletion(name)?;
        let moved = self.scheduler.services.commit_move(&group, name, task_id, self.now);
        moved.map_err(|why| ApiError::new(409, why.to_string()))?;
        Ok(Response::new(StatusCode::NO_CONTENT))
    }

    fn attach_volume(&mut self, id: &str) -> ApiResult {
        let (group, name) = parse_volume_id(id)?;
        self.check_change(&group)?;
        self.check_replacement(&group, name)?;
        let unknown = || {
            ApiError::new(
                409,
                "the scheduler does not know this volume; deploy a service that mounts its name",
            )
        };
        self.check_volume(self.requested_volume(id).ok_or_else(unknown)?)?;
        if self.scheduler.is_held() {
            return Err(ApiError::new(
                409,
                "a restore awaits review; run `mesos admin masters accept` first",
            ));
        }
        let attached = self.scheduler.services.attach_named_volume(id);
        attached.map_err(|why| ApiError::new(409, why.to_string()))?;
        Ok(Response::new(StatusCode::NO_CONTENT))
    }

    /// Another role, or another machine, can have a volume with the same ID.
    fn requested_volume(&self, id: &str) -> Option<&NamedVolume> {
        let is = |key, value: &str| self.request.query.get(key).is_none_or(|it| it == value);
        self.scheduler.services.named_volume(id).filter(|it| is("role", &it.role) && is("host", &it.host))
    }

    fn destroy_volume(&mut self, id: String) -> ApiResult {
        let (group, name) = parse_volume_id(&id)?;
        self.check_change(&group)?;
        let accepted = response(StatusCode::ACCEPTED, &serde_json::json!({"id": id}));
        if self.scheduler.services.releases.contains(&id) {
            return Ok(accepted);
        }
        let Some(volume) = self.requested_volume(&id) else {
            return Ok(Response::new(StatusCode::NO_CONTENT));
        };
        self.check_volume(volume)?;
        self.check_deletion(name)?;
        let destroyed = match self.has("dry_run") {
            true => self.scheduler.services.check_unused(&id),
            false => self.scheduler.services.destroy_named_volume(&id, self.now),
        };
        destroyed.map_err(|why| ApiError::new(409, why.to_string()))?;
        Ok(accepted)
    }
}

fn parse_volume_id(id: &str) -> Result<(PathId, &str), ApiError> {
    let invalid = || format!("`{}` is not the id of a named volume; `mesos volumes` lists them", quoted(id));
    parse_persistence_id(id).ok_or_else(|| ApiError::new(400, invalid()))
}
