//! Named volumes. Not part of Marathon's API.
//!
//! | request | effect |
//! | --- | --- |
//! | `GET /v2/volumes` | returns each volume's [state](crate::stacks::VolumeState) by persistence ID |
//! | `POST /v2/volumes?moved=STACK/NAME&task=ID` | completes an import or a move |
//! | `POST /v2/volumes?attach=ID` | attaches a detached volume |
//! | `DELETE /v2/volumes?id=ID` | destroys a volume |

use std::collections::BTreeMap;

use libprocess::http::{Method, Response, StatusCode};
use libprocess::quoted;
use mesos_auth::Action;

use super::{ApiError, ApiResult, Call, response};
use crate::access;
use crate::core::named_volumes::NamedVolume;
use crate::spec::{PathId, parse_persistence_id};

impl Call<'_, '_> {
    /// Splits a volume's path into its group, which the client must be allowed to change, and its name.
    pub(super) fn volume_at<'p>(&self, path: &'p str) -> Result<(PathId, &'p str), ApiError> {
        let (group, name) = path.rsplit_once('/').unwrap_or_default();
        let group = super::stacks::changes::parse_id(group)?;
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
        let states = self.scheduler.services.named_volume_states();
        let visible = states.filter(|(it, _)| self.permissions.allow(Action::ViewRole, Some(&it.role)));
        let states: BTreeMap<_, _> = visible.map(|(it, state)| (&it.id, state)).collect();
        response(StatusCode::OK, &serde_json::json!(states))
    }

    /// Checks that the client may change the data of the services that mount the volume.
    fn check_mounting(&self, group: &PathId, name: &str) -> Result<(), ApiError> {
        self.check_change(group)?;
        self.scheduler.services.mounting(group, name).try_for_each(|(_, it)| self.check_users(it.service()))
    }

    fn commit_move(&mut self, path: &str, task_id: &str) -> ApiResult {
        let (group, name) = self.volume_at(path)?;
        self.check_mounting(&group, name)?;
        let moved = self.scheduler.services.commit_move(&group, name, task_id, self.now);
        moved.map_err(|why| ApiError::new(409, why.to_string()))?;
        Ok(Response::new(StatusCode::NO_CONTENT))
    }

    fn attach_volume(&mut self, id: &str) -> ApiResult {
        let (group, name) = parse_volume_id(id)?;
        self.check_mounting(&group, name)?;
        if self.requested_volume(id).is_none() {
            return Err(ApiError::new(
                404,
                format!("no service of {group} mounts a volume with that name and role"),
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
        if self.scheduler.services.is_releasing(&id) {
            return Ok(accepted);
        }
        let Some(volume) = self.requested_volume(&id) else {
            return Ok(Response::new(StatusCode::NO_CONTENT));
        };
        let user = volume.user.as_deref().filter(|_| !access::is_team(&self.permissions, &volume.role));
        access::check_run(&self.permissions, Some(&volume.role), user)?;
        if let Some(limits) = &self.scheduler.services.settings.limits {
            limits.check_deletion(&format!("the volume {name}"))?;
        }
        let destroyed = self.scheduler.services.destroy_named_volume(&id, self.now);
        destroyed.map_err(|why| ApiError::new(409, why.to_string()))?;
        Ok(accepted)
    }
}

fn parse_volume_id(id: &str) -> Result<(PathId, &str), ApiError> {
    let invalid = || format!("`{}` is not the id of a named volume; `mesos volumes` lists them", quoted(id));
    parse_persistence_id(id).ok_or_else(|| ApiError::new(400, invalid()))
}
