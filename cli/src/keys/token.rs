//! Join tokens, written as `MASTERS/FINGERPRINT/SECRET`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use mesos_auth::directory::nodes::{NewJoinToken, NodeRole, join_token_id};
use mesos_client::HttpClient;
use mesos_detector::HostPort;

use crate::keys::enroll::{members, send_to_any};
use crate::output::shell_word;

/// Everything that a machine needs to find a cluster, verify it and join it.
pub(crate) struct JoinToken {
    pub(crate) masters: Vec<HostPort>,
    /// The SHA-256 fingerprint of the CA certificate.
    pub(crate) fingerprint: String,
    pub(crate) secret: String,
}

impl JoinToken {
    /// Creates a token. `http` must authenticate as a cluster admin.
    pub(crate) fn create(
        http: &HttpClient,
        masters: &[HostPort],
        role: NodeRole,
        lifetime: Duration,
        hosts: Vec<String>,
    ) -> anyhow::Result<JoinToken> {
        let authority = send_to_any(http, masters, "GET", "/master/authority", "")?;
        let masters = members(http, masters)?;
        let body = serde_json::to_string(&NewJoinToken { role, lifetime_secs: lifetime.as_secs(), hosts })?;
        let secret = send_to_any(http, &masters, "POST", "/master/nodes/tokens", &body)?;
        Ok(JoinToken { masters, fingerprint: mesos_auth::authority::fingerprint(&authority)?, secret })
    }

    pub(crate) fn revoke(&self, http: &HttpClient) -> anyhow::Result<()> {
        let path = format!("/master/nodes/revoke?id={}", join_token_id(&self.secret));
        send_to_any(http, &self.masters, "POST", &path, "").map(drop)
    }

    /// Returns the shell command that joins with this token.
    pub(crate) fn command(&self, role: NodeRole) -> String {
        let switch = if role == NodeRole::Master { " --master" } else { "" };
        // Only the brackets of IPv6 addresses are special to a shell.
        let token = self.to_string();
        format!("sudo mesos join {}{switch}", if token.contains('[') { shell_word(&token) } else { token })
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let masters: Vec<_> = self.masters.iter().map(HostPort::to_string).collect();
        write!(f, "{}/{}/{}", masters.join(","), self.fingerprint, self.secret)
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the join token is incomplete; expected MASTERS/FINGERPRINT/SECRET, as `mesos admin nodes token` prints it"
)]
pub(crate) struct InvalidJoinToken;

impl FromStr for JoinToken {
    type Err = InvalidJoinToken;

    fn from_str(text: &str) -> Result<JoinToken, InvalidJoinToken> {
        let is_hex =
            |text: &str, digits| text.len() == digits && text.bytes().all(|it| it.is_ascii_hexdigit());
        match text.trim().split('/').collect::<Vec<_>>()[..] {
            [masters, fingerprint, secret] if is_hex(fingerprint, 64) && is_hex(secret, 32) => {
                Ok(JoinToken {
                    masters: masters
                        .split(',')
                        .map(str::parse)
                        .collect::<Result<_, _>>()
                        .map_err(|_| InvalidJoinToken)?,
                    fingerprint: fingerprint.to_owned(),
                    secret: secret.to_owned(),
                })
            }
            _ => Err(InvalidJoinToken),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_round_trips_and_a_truncated_token_is_refused() {
        let text = format!("m1:5050,[::1]:5050/{}/{}", "a".repeat(64), "b".repeat(32));
        assert_eq!(text.parse::<JoinToken>().unwrap().to_string(), text);
        assert!((0..text.len()).all(|end| text[..end].parse::<JoinToken>().is_err()));
    }
}
