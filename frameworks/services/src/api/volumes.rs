//! The handler for `DELETE /v2/volumes?id=PERSISTENCE_ID`, which destroys a named volume. Not part of Marathon's API.

use libprocess::http::{Method, Response, StatusCode};
use libprocess::quoted;

use super::{ApiError, ApiResult, Call, response};
use crate::access;
use crate::spec::parse_persistence_id;

impl Call<'_, '_> {
    pub(super) fn volumes(&mut self) -> ApiResult {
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
        let Some(volume) = self.scheduler.services.named_volume(&id) else {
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
