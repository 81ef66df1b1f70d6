//! Handlers for `/v2/rollouts`. Not part of Marathon's API.

use libprocess::http::{Method, Response, StatusCode};

use super::apps::path_id;
use super::{ApiError, ApiResult, Call, ok};

impl Call<'_, '_> {
    pub(super) fn rollouts(&mut self, path: &[&str]) -> ApiResult {
        match (path, &self.request.method) {
            (id, &Method::GET) => {
                let id = path_id(id)?;
                let managed = self.find(&id).filter(|it| !it.is_being_deleted);
                let managed = managed.ok_or_else(|| ApiError::no_app(id.as_str()))?;
                ok(&managed.rollout_status(
                    &id,
                    self.marathon.services.deployments.iter().find(|it| it.affects(&id)),
                ))
            }
            ([id @ .., "promote"], &Method::POST) => {
                let id = path_id(id)?;
                self.check_change(&id)?;
                if !self.exists(&id) {
                    return Err(ApiError::no_app(id.as_str()));
                }
                let force = self.has("force");
                let promoted = self.marathon.services.promote(&id, force, self.now);
                promoted.map_err(|why| ApiError::new(409, format!("{id} {why}")))?;
                Ok(Response::new(StatusCode::ACCEPTED))
            }
            ([id @ .., "run"], &Method::POST) => {
                let id = path_id(id)?;
                self.check_change(&id)?;
                if !self.exists(&id) {
                    return Err(ApiError::no_app(id.as_str()));
                }
                let started = self.marathon.services.start_run(&id, self.now);
                started.map_err(|why| ApiError::new(409, format!("{id} {why}")))?;
                Ok(Response::new(StatusCode::ACCEPTED))
            }
            _ => self.method_not_allowed(),
        }
    }
}
