//! Secrets: their names, encrypted records and limits. `crate::secret_cipher` has the encryption.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use libprocess::quoted;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::Directory;

/// Takes the place of the team in the names of the cluster admins' secrets. It is not a valid team name.
pub const CLUSTER_OWNER: &str = "_cluster";
/// The roles that may use those secrets: the default roles of services outside teams. No team can own them.
const CLUSTER_ROLES: [&str; 2] = ["*", "marathon"];
/// The maximum size of a value, in bytes.
pub const VALUE_MAX: usize = 64 << 10;
/// The maximum length of `TEAM/NAME`.
const NAME_MAX: usize = 255;
/// The number of hexadecimal digits in a fingerprint. See [`fingerprinted`].
const FINGERPRINT_LEN: usize = 16;
/// The maximum number of secrets, and their total size in MiB. Every master keeps all secrets in memory.
const TEAM_MAX: (usize, usize) = (1_000, 2);
const CLUSTER_MAX: (usize, usize) = (20_000, 32);

/// One encrypted secret.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SecretRecord {
    /// The nonce, the encrypted value and the authentication tag.
    #[prost(bytes = "bytes", tag = "1")]
    pub ciphertext: prost::bytes::Bytes,
    /// When the value was set, in seconds since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub updated_at: u64,
    /// The principal that set the value.
    #[prost(string, tag = "3")]
    pub updated_by: String,
}

/// A secret as `GET /secrets` lists it. It reveals nothing about the value, not even its length.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretRow {
    /// `TEAM/NAME`
    pub name: String,
    /// See [`SecretRecord::updated_at`].
    pub updated_at: u64,
    /// See [`SecretRecord::updated_by`].
    pub updated_by: String,
}

/// The JSON body of `POST /secrets/TEAM/NAME`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetSecret {
    /// In Base64.
    value: String,
}

impl SetSecret {
    /// Creates the body that sets `value`.
    pub fn new(value: &[u8]) -> SetSecret {
        SetSecret { value: STANDARD.encode(value) }
    }

    /// Returns the value in a request body.
    ///
    /// # Errors
    ///
    /// `InvalidBody` or `InvalidSize`. The parser's own error is dropped, because it may quote the value.
    pub fn parse(body: &[u8]) -> Result<Vec<u8>, SecretError> {
        let body = serde_json::from_slice::<SetSecret>(body).ok();
        let value = body.and_then(|it| STANDARD.decode(it.value).ok()).ok_or(SecretError::InvalidBody)?;
        if (1..=VALUE_MAX).contains(&value.len()) { Ok(value) } else { Err(SecretError::InvalidSize) }
    }
}

/// Why a secret cannot be stored or used. No variant holds a value, so the error is safe to log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The error messages document the variants.
pub enum SecretError {
    #[error(
        "`{}` is not the name of a secret; expected TEAM/NAME, with at most {NAME_MAX} letters, digits, `-`, `_`, `.` and `/`",
        quoted(.0)
    )]
    InvalidName(String),
    #[error("expected the body {{\"value\": BASE64}}")]
    InvalidBody,
    #[error("the value of a secret must have 1 to {VALUE_MAX} bytes")]
    InvalidSize,
    #[error(
        "`{0}` ends with the fingerprint of another value, because `mesos deploy` has stored it; change the value in the stack's files and deploy them, or use an `external` secret"
    )]
    OtherValue(SecretName),
    #[error("there is no team `{0}`; a cluster admin creates it with `mesos admin teams add {0}`")]
    NoTeam(String),
    #[error("there is no secret `{0}`; see `mesos secrets`")]
    NotFound(SecretName),
    #[error("only tasks of the team `{}` may use the secret `{name}`, not tasks of `{}`", .name.team(), quoted(.role))]
    OtherTeam { name: SecretName, role: String },
    #[error(
        "a {owner} may have at most {count} secrets with {mebibytes} MiB in total; remove unused secrets"
    )]
    Full { owner: &'static str, count: usize, mebibytes: usize },
    #[error("the master failed to encrypt the secret")]
    Encrypt,
    #[error(
        "the secret `{0}` was not encrypted with this master's `token.key`; restore that key, or set the secret again"
    )]
    Decrypt(SecretName),
}

/// A valid `TEAM/NAME`. `NAME` may contain slashes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretName(String);

impl SecretName {
    /// Parses a reference from a task that is allocated to `role`.
    ///
    /// # Errors
    ///
    /// `InvalidName`, or `OtherTeam` unless the secret's team owns `role`.
    pub fn for_role(reference: &str, role: &str) -> Result<SecretName, SecretError> {
        let name: SecretName = reference.parse()?;
        let is_owner = match name.team() {
            CLUSTER_OWNER => CLUSTER_ROLES.contains(&role),
            team => role.split('/').next() == Some(team),
        };
        if !is_owner {
            return Err(SecretError::OtherTeam { name, role: role.to_owned() });
        }
        Ok(name)
    }

    /// Checks that a name that ends with a fingerprint is given the value of that fingerprint. `key` is the team's fingerprint key.
    ///
    /// # Errors
    ///
    /// `OtherValue`.
    pub fn check_value(&self, key: &str, value: &[u8]) -> Result<(), SecretError> {
        let is_fingerprint =
            |it: &str| it.len() == FINGERPRINT_LEN && it.bytes().all(|it| it.is_ascii_hexdigit());
        match self.0.rsplit_once('.') {
            Some((stem, end)) if is_fingerprint(end) && fingerprinted(stem, key, value) != self.0 => {
                Err(SecretError::OtherValue(self.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Returns the team that owns the secret.
    pub fn team(&self) -> &str {
        team_of(&self.0)
    }

    /// Returns `TEAM/NAME`, which needs no escaping in a URL.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Returns `NAME.FINGERPRINT`, a name that can have no other value. A spec that refers to it therefore changes with the value.
/// `key` is the fingerprint key of the team.
pub fn fingerprinted(name: &str, key: &str, value: &[u8]) -> String {
    let parts = [key.as_bytes(), name.as_bytes(), value];
    let hash =
        parts.iter().fold(Sha256::new(), |hash, part| hash.chain_update(part).chain_update([0])).finalize();
    let fingerprint: String =
        hash.iter().take(FINGERPRINT_LEN / 2).map(|byte| format!("{byte:02x}")).collect();
    format!("{name}.{fingerprint}")
}

fn team_of(name: &str) -> &str {
    name.split('/').next().unwrap_or_default()
}

impl FromStr for SecretName {
    type Err = SecretError;

    /// Ignores leading slashes, which Marathon's definitions often have.
    fn from_str(text: &str) -> Result<SecretName, SecretError> {
        let name = text.trim_start_matches('/');
        let has_valid_characters = name.chars().all(|it| it.is_ascii_alphanumeric() || "-_./".contains(it));
        let has_special_part = name.split('/').any(|part| matches!(part, "" | "." | ".."));
        let is_valid =
            name.len() <= NAME_MAX && name.contains('/') && has_valid_characters && !has_special_part;
        if is_valid {
            Ok(SecretName(name.to_owned()))
        } else {
            Err(SecretError::InvalidName(text.to_owned()))
        }
    }
}

impl fmt::Display for SecretName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Directory {
    /// Adds or replaces a secret.
    ///
    /// # Errors
    ///
    /// `NoTeam`, or `Full` if the team or the cluster would exceed its limit.
    pub fn set_secret(&mut self, name: SecretName, record: SecretRecord) -> Result<(), SecretError> {
        if name.team() != CLUSTER_OWNER && !self.teams.contains_key(name.team()) {
            return Err(SecretError::NoTeam(name.team().to_owned()));
        }
        let team = format!("{}/", name.team());
        for (owner, prefix, (count, mebibytes)) in [("team", &*team, TEAM_MAX), ("cluster", "", CLUSTER_MAX)]
        {
            let others = self.secrets.iter().filter(|(key, _)| key.starts_with(prefix) && **key != name.0);
            let sizes = others.map(|(_, other)| other).chain([&record]).map(|it| it.ciphertext.len());
            if sizes.clone().count() > count || sizes.sum::<usize>() > mebibytes << 20 {
                return Err(SecretError::Full { owner, count, mebibytes });
            }
        }
        self.secrets.insert(name.0, record);
        Ok(())
    }

    /// Removes a secret.
    ///
    /// # Errors
    ///
    /// `NotFound`.
    pub fn remove_secret(&mut self, name: SecretName) -> Result<(), SecretError> {
        self.secrets.remove(&name.0).map(drop).ok_or(SecretError::NotFound(name))
    }

    /// Lists the secrets of the teams that `is_visible` accepts, sorted by name.
    pub fn secret_rows(&self, is_visible: impl Fn(&str) -> bool) -> Vec<SecretRow> {
        let visible = self.secrets.iter().filter(|(name, _)| is_visible(team_of(name)));
        let rows = visible.map(|(name, record)| SecretRow {
            name: name.clone(),
            updated_at: record.updated_at,
            updated_by: record.updated_by.clone(),
        });
        rows.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_a_fingerprint_has_one_value() {
        let name: SecretName = fingerprinted("eng/shop/db", "key", b"old").parse().unwrap();
        assert_eq!(name.check_value("key", b"old"), Ok(()));
        assert_eq!(name.check_value("key", b"new"), Err(SecretError::OtherValue(name.clone())));
        assert_eq!("eng/tls.cafe".parse::<SecretName>().unwrap().check_value("key", b"new"), Ok(()));
    }

    #[test]
    fn a_role_may_refer_only_to_the_secrets_of_its_team() {
        for (reference, role, is_allowed) in [
            ("eng/db", "eng", true),
            ("/eng/db/password", "eng/ml", true),
            ("eng/db", "*", false),
            ("_cluster/db", "*", true),
            ("_cluster/db", "marathon", true),
            ("_cluster/db", "eng", false),
            ("eng/db", "engine", false),
            ("eng/db", "ops/eng", false),
            ("eng/../ops/db", "eng", false),
            ("eng/a?b", "eng", false),
            ("eng/", "eng", false),
            ("eng", "eng", false),
        ] {
            assert_eq!(SecretName::for_role(reference, role).is_ok(), is_allowed, "{reference} in {role}");
        }
    }

    #[test]
    fn a_full_team_can_replace_its_secrets_and_does_not_block_other_teams() {
        let teams = ["eng", "engine"].map(|name| (name.to_owned(), Default::default())).into();
        let mut directory = Directory { teams, ..Directory::default() };
        let record = SecretRecord { ciphertext: vec![0; 1 << 20].into(), ..SecretRecord::default() };
        let mut set = |name: &str| directory.set_secret(name.parse().unwrap(), record.clone());
        for name in ["engine/a", "eng/a", "eng/b", "eng/b", "engine/b"] {
            assert_eq!(set(name), Ok(()), "{name}");
        }
        assert!(matches!(set("eng/c"), Err(SecretError::Full { owner: "team", .. })));
        assert_eq!(set("ops/a"), Err(SecretError::NoTeam("ops".to_owned())));
    }

    #[test]
    fn a_value_is_binary_and_bounded() {
        let parsed = |value: &[u8]| SetSecret::parse(&serde_json::to_vec(&SetSecret::new(value)).unwrap());
        assert_eq!(parsed(&[0, 255]), Ok(vec![0, 255]));
        assert_eq!(parsed(&[]), Err(SecretError::InvalidSize));
        assert_eq!(parsed(&vec![0; VALUE_MAX + 1]), Err(SecretError::InvalidSize));
        assert_eq!(SetSecret::parse(br#""hunter2""#), Err(SecretError::InvalidBody));
    }
}
