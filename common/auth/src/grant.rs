//! Grants: short-lived tokens with which a master lets a client access one object on one agent.
//!
//! A grant is signed with that agent's key, so no other node accepts it. It has no subject, so it has no
//! [`Permissions`](crate::Permissions): a handler that does not look for the grant denies the request.

use std::time::Duration;

use libprocess::Time;
use libprocess::http::Principal;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::token::{InvalidToken, Key};

/// How long a grant is valid. Agents do not learn of removed accounts, so this bounds the delay of a revocation.
pub const LIFETIME: Duration = Duration::from_secs(30);

const PURPOSE: &str = "grants";
const CLAIM: &str = "grant";
const EXPIRY: &str = "exp";

/// What the holder of the token may do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
#[allow(missing_docs)] // Each variant describes its fields.
pub enum Grant {
    /// Read the agent's log.
    Log,
    /// Read the sandboxes of one executor.
    Sandbox { framework_id: String, executor_id: String },
    /// Run commands in one task's container, and attach to its terminal.
    Exec { framework_id: String, task_id: String },
    /// Launch and manage a team's standalone containers, with the team's users and privileges.
    Standalone { team: String, users: Vec<String>, privileges: Vec<String> },
}

impl Grant {
    /// Issues a token for the agent that has `agent_key`. It expires [`LIFETIME`] after the wall time `now`.
    pub fn sign(&self, agent_key: &Key, now: Time) -> String {
        let claims = json!({ CLAIM: self, EXPIRY: (now + LIFETIME).as_secs_f64() as u64 });
        agent_key.for_purpose(PURPOSE).sign(&claims.to_string())
    }

    /// Verifies a token. Without `now`, its expiry time is ignored and omitted from the principal.
    ///
    /// # Errors
    ///
    /// See [`Key::check`].
    pub fn verify(agent_key: &Key, token: &str, now: Option<Time>) -> Result<Principal, InvalidToken> {
        let mut claims = agent_key.for_purpose(PURPOSE).check(token, now.unwrap_or(Time::EPOCH))?.claims;
        claims.retain(|name, _| name == CLAIM || name == EXPIRY && now.is_some());
        Ok(Principal { name: None, claims })
    }

    /// Returns the grant with which a client has authenticated.
    pub fn of(client: Option<&Principal>) -> Option<Grant> {
        serde_json::from_str(client?.claims.get(CLAIM)?).ok()
    }

    /// Returns how long the client's grant stays valid after the wall time `now`, if it expires.
    pub fn time_left(client: Option<&Principal>, now: Time) -> Option<Duration> {
        let expires: u64 = client?.claims.get(EXPIRY)?.parse().ok()?;
        Some(Duration::from_secs(expires.saturating_sub(now.as_secs_f64() as u64)).min(LIFETIME))
    }

    /// Returns whether the grant is for the agent's route `path`, which starts with a process ID.
    pub fn covers_route(&self, path: &str) -> bool {
        match self {
            Grant::Exec { .. } => path == "/slave(1)/exec",
            Grant::Standalone { .. } => path == "/slave(1)/api/v1",
            Grant::Log | Grant::Sandbox { .. } => {
                matches!(path, "/files/browse" | "/files/read" | "/files/download" | "/slave(1)/api/v1")
            }
        }
    }
}
