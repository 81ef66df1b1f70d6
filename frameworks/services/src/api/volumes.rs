//! `DELETE /v2/volumes?id=PERSISTENCE_ID` destroys a named volume, and `POST /v2/volumes?moved=STACK/NAME` completes its move. Not
//! part of Marathon's API.

use libprocess::http::{Method, Response, StatusCode};
use libprocess::quoted;

use super::{ApiError, ApiResult, Call, response};
use crate::access;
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
        if let Some(path) =
            self.request.query.get("moved").filter(|_| self.request.method == Method::POST).cloned()
        {
            let (group, name) = self.volume_at(&path)?;
            self.scheduler
                .services
                .mounting(&group, name)
                .try_for_each(|(_, it)| self.check_users(it.service()))?;
            let moved = self.scheduler.services.commit_move(&group, name, self.now);
            moved.map_err(|why| ApiError::new(409, why.to_string()))?;
            return Ok(Response::new(StatusCode::NO_CONTENT));
        }
        if self.request.method != Method::DELETE {
            return self.method_not_allowed();
        }
        let id = self.request.query.get("id").map(ToString::to_string).unwrap_or_default();
        let invalid = || {
            ApiError::new(
                400,
                format!("`{}` is not the id of a named volume; `mesos volumes` lists them", quoted(&id)),
            )
        };
        let (group, name) = parse_persistence_id(&id).ok_or_else(invalid)?;
        self.check_change(&group)?;
        let accepted = response(StatusCode::ACCEPTED, &serde_json::json!({"id": id}));
        if self.scheduler.services.is_releasing(&id) {
            return Ok(accepted);
        }
        // Another role, or another machine, can have a volume with the same ID.
        let is = |key, value: &str| self.request.query.get(key).is_none_or(|it| it == value);
        let volume = self.scheduler.services.named_volume(&id);
        let Some(volume) = volume.filter(|it| is("role", &it.role) && is("host", &it.host)) else {
            return Ok(Response::new(StatusCode::NO_CONTENT));
        };
        let user = volume.user.as_deref().filter(|_| !access::is_team(&self.permissions, &volume.role));
        access::check_run(&self.permissions, Some(&volume.role), user)?;
        if let Some(limits) = &self.scheduler.services.settings.limits {
            limits.check_deletion(&format!("the volume {name}"))?;
        }
        let destroyed = self.scheduler.services.destroy_named_volume(&group, name, self.now);
        destroyed.map_err(|why| ApiError::new(409, why.to_string()))?;
        Ok(accepted)
    }
}
