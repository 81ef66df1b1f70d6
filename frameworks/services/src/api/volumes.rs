//! The handler for `DELETE /v2/volumes?id=PERSISTENCE_ID`, which destroys a named volume. Not part of Marathon's API.

use libprocess::http::{Method, Response, StatusCode};
use libprocess::quoted;

use super::{ApiError, ApiResult, Call};
use crate::access;
use crate::definition::extensions::volumes::parse_persistence_id;

impl Call<'_, '_> {
    pub(super) fn volumes(&mut self) -> ApiResult {
        if self.request.method != Method::DELETE {
            return self.method_not_allowed();
        }
        let id = self.request.query.get("id").map(ToString::to_string).unwrap_or_default();
        let unknown =
            || ApiError::new(404, format!("there is no named volume with the id `{}`", quoted(&id)));
        let (group, name) = parse_persistence_id(&id).ok_or_else(unknown)?;
        self.check_change(&group)?;
        let volume = self.marathon.services.named_volume(&id).ok_or_else(unknown)?;
        access::check_run(&self.permissions, Some(&volume.role), volume.user.as_deref())?;
        let destroyed = self.marathon.services.destroy_named_volume(&group, name, self.now);
        destroyed.map_err(|why| ApiError::new(409, why.to_string()))?;
        Ok(Response::new(StatusCode::ACCEPTED))
    }
}
