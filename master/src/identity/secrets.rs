//! `/secrets`: lists, sets and removes secrets. No request returns a value.

use libprocess::Context;
use libprocess::http::{Answer, Method, Request, Response, StatusCode};
use mesos_auth::directory::secrets::{CLUSTER_OWNER, SecretError, SecretName, SecretRecord, SetSecret};
use mesos_auth::directory::teams::Level;
use mesos_auth::keyring::Keyring;
use serde_json::json;

use super::Identity;
use super::directory::EditError;
use crate::LeaderRequest;

impl Identity {
    /// `GET /secrets` lists the secrets of the client's teams. `POST /secrets/TEAM/NAME` sets a secret, and
    /// `DELETE` removes it. `GET /secrets?fingerprint_key=TEAM` returns that team's key for fingerprints.
    pub(super) fn secrets(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let LeaderRequest { request, permissions, cluster } = call;
        let (Some(managed), Some(keyring)) = (self.security.managed.clone(), self.keyring()) else {
            return EditError::NotManaged.response(status).into();
        };
        if request.method != Method::GET {
            let changed = self.change_secret(keyring, &request, cluster.faults.no_space(&cluster.info), ctx);
            return changed.unwrap_or_else(|error| EditError::Rejected(error).response(status).into());
        }
        if !request.rest.is_empty() {
            let why = "only tasks receive the value of a secret; GET /secrets lists the names";
            return Response::text(StatusCode::METHOD_NOT_ALLOWED, why)
                .header("Allow", "POST, DELETE")
                .into();
        }
        if let Some(team) = request.query.get("fingerprint_key") {
            if !permissions.has_level(team, Level::Member) {
                return members_only(team).into();
            }
            return request.json(json!(keyring.get().fingerprint_key(team)).to_string()).into();
        }
        let rows = ctx.try_blocking(move || {
            let rows = managed.directory.get().secret_rows(|team| permissions.has_level(team, Level::Viewer));
            request.json(json!(rows).to_string())
        });
        rows.into()
    }

    fn change_secret(
        &mut self,
        keyring: Keyring,
        request: &Request,
        full_disk: Option<String>,
        ctx: &mut Context<Self>,
    ) -> Result<Answer, SecretError> {
        let name: SecretName = request.rest.join("/").parse()?;
        let permissions = self.security.permissions(request.principal.clone());
        if !permissions.has_level(name.team(), Level::Member) {
            return Ok(members_only(name.team()).into());
        }
        let edited = if request.method == Method::DELETE {
            self.edit_directory(ctx, move |directory| directory.remove_secret(name))
        } else {
            let (value, updated_at) =
                (SetSecret::parse(&request.body)?, ctx.wall_time().as_secs_f64() as u64);
            name.check_value(&keyring.get().fingerprint_key(name.team()), &value)?;
            if let Some(why) = full_disk {
                return Ok(Response::text(StatusCode::INSUFFICIENT_STORAGE, why).into());
            }
            let updated_by = permissions.name().unwrap_or_default().to_owned();
            // Inside the edit, so that no secret gets a key that an earlier edit in the queue retires.
            self.edit_directory(ctx, move |directory| {
                let ciphertext = keyring.get().encrypt(directory, &name, value)?.into();
                directory.set_secret(name, SecretRecord { ciphertext, updated_at, updated_by })
            })
        };
        let response = edited.map(|edited| match edited {
            Ok(()) => Response::new(StatusCode::OK),
            Err(error) => error.response(status),
        });
        Ok(response.into())
    }
}

fn members_only(team: &str) -> Response {
    let why = match team {
        CLUSTER_OWNER => "only cluster admins may change the secrets outside your teams".to_owned(),
        _ => format!("only members of the team `{}` may change its secrets", libprocess::quoted(team)),
    };
    Response::text(StatusCode::FORBIDDEN, why)
}

fn status(error: &SecretError) -> StatusCode {
    match error {
        SecretError::InvalidName(_) | SecretError::InvalidBody | SecretError::InvalidSize => {
            StatusCode::BAD_REQUEST
        }
        SecretError::OtherTeam { .. } => StatusCode::FORBIDDEN,
        SecretError::NoTeam(_) | SecretError::NotFound(_) => StatusCode::NOT_FOUND,
        SecretError::Full { .. } | SecretError::OtherValue(_) => StatusCode::CONFLICT,
        SecretError::Encrypt | SecretError::Decrypt(_) => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
