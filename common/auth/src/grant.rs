//! Grants: short-lived tokens with which a master lets a client access one object on one agent.
//!
//! A grant is signed with the CA's key and names its agent, so no other node accepts it. It has no subject, so it has no
//! [`Permissions`](crate::Permissions): a handler that does not look for the grant denies the request.
//!
//! Masters and the CLI never send a client's own credentials to a managed agent.

use std::time::Duration;

use libprocess::Time;
use libprocess::http::Principal;
use serde::{Deserialize, Serialize};

/// How long a grant is valid. Agents do not learn of removed accounts, so this bounds the delay of a revocation.
pub const LIFETIME: Duration = Duration::from_secs(30);

const CLAIM: &str = "grant";
const EXPIRY: &str = "exp";

/// What the holder of the token may do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
#[allow(missing_docs)] // Each variant describes its fields.
pub enum Grant {
    /// Read the agent's log.
    Log,
    /// Read the sandboxes of one executor, and with `volumes` the persistent volumes that are mounted in them.
    Sandbox { framework_id: String, executor_id: String, volumes: bool },
    /// Run commands in one task's container, and attach to its terminal.
    Exec { framework_id: String, task_id: String },
    /// Launch and manage a team's standalone containers, with the team's users and privileges.
    Standalone { team: String, users: Vec<String>, privileges: Vec<String> },
}

impl Grant {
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
                matches!(
                    path,
                    "/files/browse"
                        | "/files/read"
                        | "/files/download"
                        | "/files/part"
                        | "/files/tree"
                        | "/files/search"
                        | "/slave(1)/api/v1"
                )
            }
        }
    }
}

#[cfg(feature = "server")]
mod signed {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;

    use super::*;
    use crate::authority::{Anchor, Authority, CertificateError};
    use crate::token::InvalidToken;

    /// No certificate starts like this, so a signature of the CA has one meaning.
    const PREFIX: &str = "grant.";

    #[derive(Serialize, Deserialize)]
    struct Claims {
        agent: String,
        grant: Grant,
        expires_at: u64,
    }

    impl Grant {
        /// Issues a token for the agent whose common name is `agent`. It expires [`LIFETIME`] after the wall time `now`.
        ///
        /// # Errors
        ///
        /// `Crypto` if the OS provides no random numbers.
        pub fn sign(self, authority: &Authority, agent: &str, now: Time) -> Result<String, CertificateError> {
            let expires_at = (now + LIFETIME).as_secs_f64() as u64;
            let claims = serde_json::json!(Claims { agent: agent.to_owned(), grant: self, expires_at });
            let signed = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(claims.to_string()));
            Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(authority.sign(signed.as_bytes())?)))
        }

        /// Verifies a token on the agent `agent`. Without `now`, its expiry time is ignored and omitted from the principal.
        ///
        /// # Errors
        ///
        /// `Forged` or `Expired`.
        pub fn verify(
            authority: &Anchor,
            agent: &str,
            token: &str,
            now: Option<Time>,
        ) -> Result<Principal, InvalidToken> {
            let verified = || {
                let (signed, signature) = token.rsplit_once('.')?;
                let claims = URL_SAFE_NO_PAD.decode(signed.strip_prefix(PREFIX)?).ok()?;
                let is_signed =
                    authority.has_signed(signed.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).ok()?);
                is_signed.then(|| serde_json::from_slice::<Claims>(&claims).ok())?
            };
            let Claims { grant, expires_at, .. } =
                verified().filter(|it| it.agent == agent).ok_or(InvalidToken::Forged)?;
            if now.is_some_and(|now| (expires_at as f64) < now.as_secs_f64()) {
                return Err(InvalidToken::Expired);
            }
            let expiry = now.map(|_| (EXPIRY.to_owned(), expires_at.to_string()));
            let claims = [(CLAIM.to_owned(), serde_json::json!(grant).to_string())].into_iter().chain(expiry);
            Ok(Principal { name: None, claims: claims.collect() })
        }
    }
}
