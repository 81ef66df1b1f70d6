//! Bearer tokens: JSON Web Tokens (RFC 7519), signed with HMAC-SHA-256.
//!
//! | Holder | Claims |
//! | --- | --- |
//! | user or service | `sub` (the principal) and `exp` (the expiry time) |
//! | executor | `fid`, `eid` and `cid` (framework, executor and container ID), as in Apache Mesos |

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use libprocess::Time;
use libprocess::http::Principal;
use serde_json::{Map, Value, json};
use sha2::Sha256;
use subtle::ConstantTimeEq;
use uuid::Uuid;

/// The claim that holds an executor's container ID.
pub(crate) const CONTAINER: &str = "cid";

/// An HMAC key that signs and verifies tokens. Redacted in `Debug` output.
#[derive(Clone)]
pub struct Key(Arc<[u8]>);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// An executor's token, as passed in its environment. Redacted in `Debug` output.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(pub String);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// The environment variable that holds an executor's token.
pub const VARIABLE: &str = "MESOS_EXECUTOR_AUTHENTICATION_TOKEN";

/// An error loading a key file.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The error messages document the variants.
pub enum InvalidKey {
    #[error("could not read the key in `{path}`")]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error(
        "the key in `{path}` has {length} bytes, which is too short. Generate one with: head -c 32 /dev/urandom > FILE"
    )]
    Short { path: PathBuf, length: usize },
}

/// Tolerated clock skew: how far the signer's clock may be ahead of the local clock.
const CLOCK_SKEW_SECS: f64 = 60.0;

/// Minimum key length. Anyone who holds a token can brute-force the key offline.
const KEY_BYTES_MIN: usize = 16;

/// Why a token was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The error messages document the variants.
pub enum InvalidToken {
    #[error("the token is not an HS256 JSON Web Token")]
    Malformed,
    #[error("the token is wrong, or was signed with another key")]
    Forged,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    NotYetValid,
    #[error("the token has a subject (`sub`), but no expiry time (`exp`)")]
    MissingExp,
    #[error("the token has no subject (`sub`)")]
    MissingSubject,
    #[error("the token was revoked or has expired")]
    Revoked,
    #[error("this master has not received the token from the leader yet")]
    NotReplicated,
    #[error(
        "the secret must be a token of this account, from `mesos admin accounts token`; a password works only with `mesos login`"
    )]
    Password,
}

impl Key {
    /// Creates a key from raw bytes, without checking the length.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Key {
        Key(bytes.into().into())
    }

    /// Returns the raw key.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Generates a random key.
    pub fn random() -> Key {
        let parts: [Uuid; 2] = std::array::from_fn(|_| Uuid::new_v4());
        Key::new(parts.map(Uuid::into_bytes).concat())
    }

    /// Derives a key for another purpose. Anyone who holds this key can derive the same one.
    pub fn for_purpose(&self, purpose: &str) -> Key {
        Key::new(self.mac(purpose).finalize().into_bytes().to_vec())
    }

    /// Reads the `--jwt_secret_key` file. As in Apache Mesos, the entire content is the key.
    ///
    /// # Errors
    ///
    /// `Unreadable` on an I/O error. `Short` if the file has fewer than 16 bytes.
    pub fn read(path: &Path) -> Result<Key, InvalidKey> {
        let bytes =
            fs::read(path).map_err(|source| InvalidKey::Unreadable { path: path.to_owned(), source })?;
        match bytes.len() {
            KEY_BYTES_MIN.. => Ok(Key::new(bytes)),
            length => Err(InvalidKey::Short { path: path.to_owned(), length }),
        }
    }

    /// Issues a token for the account `name` that expires at `expires`.
    pub fn account_token(&self, name: &str, expires: Time) -> String {
        self.sign(&json!({ "sub": name, "exp": expires.as_secs_f64() as u64 }).to_string())
    }

    /// Issues an executor token. It has no `exp` claim and is valid while the container runs.
    pub fn of_executor(&self, framework_id: &str, executor_id: &str, container_id: &str) -> String {
        self.sign(&json!({ "fid": framework_id, "eid": executor_id, CONTAINER: container_id }).to_string())
    }

    /// Returns true if `token` is this executor's token. Compares in constant time.
    pub fn verify_executor_token(
        &self,
        token: &str,
        framework_id: &str,
        executor_id: &str,
        container_id: &str,
    ) -> bool {
        let expected = self.of_executor(framework_id, executor_id, container_id);
        bool::from(expected.as_bytes().ct_eq(token.as_bytes()))
    }

    pub(crate) fn sign(&self, claims: &str) -> String {
        let header = URL_SAFE_NO_PAD.encode(r#"{"alg":"HS256","typ":"JWT"}"#);
        let signed = format!("{header}.{}", URL_SAFE_NO_PAD.encode(claims));
        format!("{signed}.{}", self.tag(&signed))
    }

    /// Returns the HMAC of `text` in URL-safe Base64.
    pub(crate) fn tag(&self, text: &str) -> String {
        URL_SAFE_NO_PAD.encode(self.mac(text).finalize().into_bytes())
    }

    fn mac(&self, signed: &str) -> Hmac<Sha256> {
        // HMAC accepts keys of any length.
        let mac = Hmac::<Sha256>::new_from_slice(&self.0);
        mac.unwrap_or_else(|_| unreachable!("a key of any length is valid")).chain_update(signed)
    }

    /// Verifies a token and returns its principal. An executor's principal has claims but no name.
    ///
    /// # Errors
    ///
    /// `Forged` if the signature is wrong, `Expired` or `NotYetValid` outside the validity period,
    /// `MissingExp` if there is a `sub` but no `exp`, and `Malformed` if the token is not an HS256 JWT.
    pub fn check(&self, token: &str, now: Time) -> Result<Principal, InvalidToken> {
        let (signed, signature) = token.rsplit_once('.').ok_or(InvalidToken::Malformed)?;
        let signature = URL_SAFE_NO_PAD.decode(signature).map_err(|_| InvalidToken::Malformed)?;
        self.mac(signed).verify_slice(&signature).map_err(|_| InvalidToken::Forged)?;
        // The signature is valid, so the rest was written by a holder of the key.
        let (header, claims) = signed.split_once('.').ok_or(InvalidToken::Malformed)?;
        let header = object(header)?;
        // `crit` lists extensions that a verifier must understand (RFC 7515, section 4.1.11). None is
        // supported.
        if header.get("alg").and_then(Value::as_str) != Some("HS256") || header.contains_key("crit") {
            return Err(InvalidToken::Malformed);
        }
        let claims = object(claims)?;
        let time = |name: &str| match claims.get(name) {
            None => Ok(None),
            Some(time) => time.as_f64().map(Some).ok_or(InvalidToken::Malformed),
        };
        let expires = time("exp")?;
        if expires.is_some_and(|expires| expires < now.as_secs_f64()) {
            return Err(InvalidToken::Expired);
        }
        if time("nbf")?.is_some_and(|begins| begins > now.as_secs_f64() + CLOCK_SKEW_SECS) {
            return Err(InvalidToken::NotYetValid);
        }
        let name = match claims.get("sub") {
            None => None,
            // Require an expiry, so that a stolen token is not valid forever.
            Some(_) if expires.is_none() => return Err(InvalidToken::MissingExp),
            Some(name) => {
                let name = name.as_str().filter(|name| !name.is_empty());
                Some(name.ok_or(InvalidToken::Malformed)?.to_owned())
            }
        };
        let text = |value: Value| if let Value::String(text) = value { text } else { value.to_string() };
        Ok(Principal { name, claims: claims.into_iter().map(|(name, value)| (name, text(value))).collect() })
    }
}

/// Returns the `sub` claim without verifying the signature. For display only.
pub fn unverified_subject(token: &str) -> Option<String> {
    let claims = object(token.split('.').nth(1)?).ok()?;
    Some(claims.get("sub")?.as_str()?.to_owned())
}

fn object(part: &str) -> Result<Map<String, Value>, InvalidToken> {
    let json = URL_SAFE_NO_PAD.decode(part).map_err(|_| InvalidToken::Malformed)?;
    serde_json::from_slice(&json).map_err(|_| InvalidToken::Malformed)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A token from an independent implementation: the example on jwt.io.
    const EXAMPLE: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJzdWIiOiIxMjM0NTY3ODkwIiwibmFtZSI6IkpvaG4gRG9lIiwiaWF0IjoxNTE2MjM5MDIyfQ.SflKxwRJSMeKKF2QT4fwpMeJf36POk6yJV_adQssw5c";

    #[test]
    fn tokens_are_valid_with_the_right_key_until_they_expire() {
        let key = Key::new("0123456789abcdef");
        let now = Time::from_secs_f64(1e9);
        let token = key.account_token("alice", now + Duration::from_secs(60));
        assert_eq!(key.check(&token, now).unwrap().name.as_deref(), Some("alice"));
        assert_eq!(unverified_subject(&token).as_deref(), Some("alice"));
        assert_eq!(key.check(&token, now + Duration::from_secs(61)), Err(InvalidToken::Expired));
        assert_eq!(Key::new("another").check(&token, now), Err(InvalidToken::Forged));
        // The signature is valid, but the token has no `exp` claim.
        assert_eq!(Key::new("your-256-bit-secret").check(EXAMPLE, now), Err(InvalidToken::MissingExp));

        let executor = key.check(&key.of_executor("f", "e", "c"), now).unwrap();
        assert_eq!((executor.name, executor.claims["cid"].as_str()), (None, "c"));
        let of =
            |container: &str| key.verify_executor_token(&key.of_executor("f", "e", "c"), "f", "e", container);
        assert!(of("c"));
        assert!(!of("d"));
        for (claims, why) in [
            ("", InvalidToken::Malformed),
            ("[]", InvalidToken::Malformed),
            (r#"{"sub":"","exp":2e9}"#, InvalidToken::Malformed),
            (r#"{"sub":"a","exp":"2e9"}"#, InvalidToken::Malformed),
            (r#"{"sub":"a","exp":2e9,"nbf":1000000100}"#, InvalidToken::NotYetValid),
        ] {
            assert_eq!(key.check(&key.sign(claims), now), Err(why), "{claims}");
        }
        for (wrong, why) in [
            ("", InvalidToken::Malformed),
            ("a.b.c", InvalidToken::Malformed),
            ("a.b.", InvalidToken::Forged),
        ] {
            assert_eq!(key.check(wrong, now), Err(why), "{wrong}");
        }
    }

    #[test]
    fn unsigned_token_is_rejected() {
        let encode = |text: &str| URL_SAFE_NO_PAD.encode(text);
        let token = format!("{}.{}.", encode(r#"{"alg":"none"}"#), encode(r#"{"sub":"admin","exp":9e9}"#));
        assert_eq!(Key::new("0123456789abcdef").check(&token, Time::EPOCH), Err(InvalidToken::Forged));
    }

    #[test]
    fn short_key_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        fs::write(&path, "secret").unwrap();
        let error = Key::read(&path).unwrap_err().to_string();
        assert!(error.contains("has 6 bytes"), "{error}");
        assert_eq!(format!("{:?}", Key::new("secret")), "***");
    }
}
