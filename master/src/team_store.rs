//! The entries of the store that belong to a team, and who may use them. See [`mesos_api::actors`].

use std::collections::BTreeMap;

use libprocess::http::{Response, StatusCode};
use libprocess::quoted;
use mesos_api::actors::{KEY_SECRET, NO_TEAM};
use mesos_api::store::StoreError;
use mesos_auth::AuthPolicy;
use mesos_auth::directory::nodes::sha256_hex;
use mesos_auth::directory::secrets::{SecretError, SecretName};
use mesos_auth::directory::teams::Level;
use serde::Serialize;

/// How long a key still opens the store after it was replaced, so that the instances which have it can save when they stop. It is the
/// longest grace period of a team's task.
const REPLACED_KEY_SECS: u64 = 120;

/// No account has a `/` in its name.
pub(crate) fn owner(team: &str) -> String {
    format!("team/{team}")
}

/// Returns whose turn a write of `owner` takes: that of the first team that the account may write for, or else its own.
pub(crate) fn turn_of(security: &AuthPolicy, owner: &str) -> String {
    let Some(managed) = &security.managed else { return owner.to_owned() };
    let directory = managed.directory.get();
    let team = directory.teams.keys().find(|team| directory.level(owner, team) >= Some(Level::Member));
    team.map_or_else(|| owner.to_owned(), |team| self::owner(team))
}

pub(crate) fn key_secret(team: &str) -> Result<SecretName, SecretError> {
    format!("{team}/{KEY_SECRET}").parse()
}

/// Returns the key of a team's actors in a cluster from `mesos init`, once it has been created.
pub(crate) fn key(security: &AuthPolicy, team: &str) -> Option<String> {
    let managed = security.managed.as_ref()?;
    let directory = managed.directory.get();
    // A member can name a secret `eng/x/actors-key`, which must not open another store.
    if team != NO_TEAM && !directory.teams.contains_key(team) {
        return None;
    }
    let value = managed.keyring()?.get().decrypt(&directory, &key_secret(team).ok()?).ok()?;
    String::from_utf8(value).ok()
}

/// The keys with which deployed actors have used the store. Only hashes are compared, so that the time says nothing about a key.
#[derive(Default)]
pub(crate) struct SeenKeys(BTreeMap<String, KeyHashes>);

struct KeyHashes {
    current: String,
    replaced: Option<String>,
}

impl SeenKeys {
    /// `now` is in seconds since the Unix epoch. A cluster that asks nobody to authenticate needs no key either.
    pub(crate) fn accepts(&mut self, security: &AuthPolicy, team: &str, presented: &str, now: u64) -> bool {
        if is_open(security) {
            return true;
        }
        let Some(key) = key(security, team) else { return false };
        let current = sha256_hex(key.as_bytes());
        let seen =
            self.0.entry(team.to_owned()).or_insert(KeyHashes { current: current.clone(), replaced: None });
        if seen.current != current {
            seen.replaced = Some(std::mem::replace(&mut seen.current, current));
        }
        let presented = sha256_hex(presented.as_bytes());
        let is_in_grace = key_set_at(security, team).is_some_and(|set_at| now < set_at + REPLACED_KEY_SECS);
        presented == seen.current || is_in_grace && Some(presented) == seen.replaced
    }
}

fn key_set_at(security: &AuthPolicy, team: &str) -> Option<u64> {
    let directory = security.managed.as_ref()?.directory.get();
    Some(directory.secrets.get(&key_secret(team).ok()?.to_string())?.updated_at)
}

pub(crate) fn is_open(security: &AuthPolicy) -> bool {
    security.closed.is_empty() && security.acls.is_none()
}

pub(crate) fn members_only(team: &str) -> Response {
    Response::text(
        StatusCode::FORBIDDEN,
        format!("only members of the team `{}` may use its actors", quoted(team)),
    )
}

/// Returns the response to a request of the store.
pub(crate) fn answer(outcome: Result<impl Serialize, StoreError>) -> Response {
    let (status, why) = match outcome {
        // Serializing strings and numbers cannot fail.
        Ok(answer) => return Response::json(serde_json::to_vec(&answer).unwrap_or_default()),
        Err(StoreError::Conflict(why)) => (StatusCode::CONFLICT, why),
        Err(StoreError::Refused(why)) => (StatusCode::BAD_REQUEST, why),
        Err(StoreError::Unavailable(why)) => (StatusCode::SERVICE_UNAVAILABLE, why),
    };
    Response::text(status, why)
}
