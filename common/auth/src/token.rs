//! Bearer tokens: JSON Web Tokens (RFC 7519), signed with HMAC-SHA-256.
//!
//! | whose | claims |
//! | --- | --- |
//! | a person's or a program's | `sub`, the name of the account, and `exp`, when it ends |
//! | an executor's | as in Mesos: `fid`, `eid` and `cid`, the ids of its framework, itself and its container |

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use libprocess::Time;
use libprocess::http::Principal;
use serde_json::{Map, Value, json};
use sha2::Sha256;
use subtle::ConstantTimeEq;
use uuid::Uuid;

/// The claim with the id of an executor's container.
pub(crate) const CONTAINER: &str = "cid";

/// Signs tokens and checks them. It is never printed.
#[derive(Clone)]
pub struct Key(Arc<[u8]>);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// The token of an executor, as it finds it in its environment. It is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(pub String);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// The environment variable with the token of an executor.
pub const VARIABLE: &str = "MESOS_EXECUTOR_AUTHENTICATION_TOKEN";

/// A file with a key cannot be used.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The texts describe it.
pub enum InvalidKey {
    #[error("could not read the key in `{path}`")]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error(
        "the key in `{path}` has {length} bytes, and can be guessed. Make one with: head -c 32 /dev/urandom > FILE"
    )]
    Short { path: PathBuf, length: usize },
}

/// How much later than this machine's clock that of the signer may be.
const CLOCKS_DIFFER_SECS: f64 = 60.0;

/// The shortest key. Who has a token can try all keys on it.
const KEY_BYTES_MIN: usize = 16;

/// Why a token does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The texts describe it.
pub enum InvalidToken {
    #[error("the token is no JSON Web Token with HS256")]
    Malformed,
    #[error("the token was signed with another key")]
    Forged,
    #[error("the token has expired")]
    Expired,
    #[error("the token is for later")]
    Early,
    #[error("the token names an account, but no time at which it ends")]
    Endless,
    #[error("the token names no account")]
    Nameless,
}

impl Key {
    /// A key of these bytes.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Key {
        Key(bytes.into().into())
    }

    /// A key that nobody else has.
    pub fn random() -> Key {
        let parts: [Uuid; 2] = std::array::from_fn(|_| Uuid::new_v4());
        Key::new(parts.map(Uuid::into_bytes).concat())
    }

    /// The key for another purpose, which everybody can compute who has this one.
    pub fn for_purpose(&self, purpose: &str) -> Key {
        Key::new(self.mac(purpose).finalize().into_bytes().to_vec())
    }

    /// Reads the file of `--jwt_secret_key`. All its bytes are the key, as in Mesos.
    ///
    /// # Errors
    /// Names the file and what is wrong with it.
    pub fn read(path: &Path) -> Result<Key, InvalidKey> {
        let bytes =
            fs::read(path).map_err(|source| InvalidKey::Unreadable { path: path.to_owned(), source })?;
        match bytes.len() {
            KEY_BYTES_MIN.. => Ok(Key::new(bytes)),
            length => Err(InvalidKey::Short { path: path.to_owned(), length }),
        }
    }

    /// The token of an account. It counts until `ends`.
    pub fn of_account(&self, name: &str, ends: Time) -> String {
        self.sign(&json!({ "sub": name, "exp": ends.as_secs_f64() as u64 }).to_string())
    }

    /// The token of an executor. It counts as long as its container runs.
    pub fn of_executor(&self, framework_id: &str, executor_id: &str, container_id: &str) -> String {
        self.sign(&json!({ "fid": framework_id, "eid": executor_id, CONTAINER: container_id }).to_string())
    }

    /// Whether this is the token of that executor.
    pub fn is_of_executor(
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
        let signature = self.mac(&signed).finalize().into_bytes();
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    fn mac(&self, signed: &str) -> Hmac<Sha256> {
        // An HMAC takes keys of any length.
        let mac = Hmac::<Sha256>::new_from_slice(&self.0);
        mac.unwrap_or_else(|_| unreachable!("a key of any length is valid")).chain_update(signed)
    }

    /// Whose token it is. That of an executor has claims, but no name.
    ///
    /// # Errors
    /// Says why it does not count.
    pub fn check(&self, token: &str, now: Time) -> Result<Principal, InvalidToken> {
        let (signed, signature) = token.rsplit_once('.').ok_or(InvalidToken::Malformed)?;
        let signature = URL_SAFE_NO_PAD.decode(signature).map_err(|_| InvalidToken::Malformed)?;
        self.mac(signed).verify_slice(&signature).map_err(|_| InvalidToken::Forged)?;
        // All that follows was written by somebody who has the key.
        let (header, claims) = signed.split_once('.').ok_or(InvalidToken::Malformed)?;
        let header = object(header)?;
        // `crit` names extensions that a reader has to know.
        if header.get("alg").and_then(Value::as_str) != Some("HS256") || header.contains_key("crit") {
            return Err(InvalidToken::Malformed);
        }
        let claims = object(claims)?;
        let time = |name: &str| match claims.get(name) {
            None => Ok(None),
            Some(time) => time.as_f64().map(Some).ok_or(InvalidToken::Malformed),
        };
        let ends = time("exp")?;
        if ends.is_some_and(|ends| ends < now.as_secs_f64()) {
            return Err(InvalidToken::Expired);
        }
        if time("nbf")?.is_some_and(|begins| begins > now.as_secs_f64() + CLOCKS_DIFFER_SECS) {
            return Err(InvalidToken::Early);
        }
        let name = match claims.get("sub") {
            None => None,
            // A stolen token must not count for ever.
            Some(_) if ends.is_none() => return Err(InvalidToken::Endless),
            Some(name) => {
                let name = name.as_str().filter(|name| !name.is_empty());
                Some(name.ok_or(InvalidToken::Malformed)?.to_owned())
            }
        };
        let text = |value: Value| if let Value::String(text) = value { text } else { value.to_string() };
        Ok(Principal { name, claims: claims.into_iter().map(|(name, value)| (name, text(value))).collect() })
    }
}

/// The account that a token names, for the one who has it. It proves nothing.
pub fn named(token: &str) -> Option<String> {
    let claims = object(token.split('.').nth(1)?).ok()?;
    Some(claims.get("sub")?.as_str()?.to_owned())
}

fn object(part: &str) -> Result<Map<String, Value>, InvalidToken> {
    let json = URL_SAFE_NO_PAD.decode(part).map_err(|_| InvalidToken::Malformed)?;
    serde_json::from_slice(&json).map_err(|_| InvalidToken::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// A token that others have made: the example of jwt.io.
    const EXAMPLE: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJzdWIiOiIxMjM0NTY3ODkwIiwibmFtZSI6IkpvaG4gRG9lIiwiaWF0IjoxNTE2MjM5MDIyfQ.SflKxwRJSMeKKF2QT4fwpMeJf36POk6yJV_adQssw5c";

    #[test]
    fn tokens_count_with_the_right_key_until_they_end() {
        let key = Key::new("0123456789abcdef");
        let now = Time::from_secs_f64(1e9);
        let token = key.of_account("alice", now + Duration::from_secs(60));
        assert_eq!(key.check(&token, now).unwrap().name.as_deref(), Some("alice"));
        assert_eq!(named(&token).as_deref(), Some("alice"));
        assert_eq!(key.check(&token, now + Duration::from_secs(61)), Err(InvalidToken::Expired));
        assert_eq!(Key::new("another").check(&token, now), Err(InvalidToken::Forged));
        // The signature is right, but the token would never end.
        assert_eq!(Key::new("your-256-bit-secret").check(EXAMPLE, now), Err(InvalidToken::Endless));

        let executor = key.check(&key.of_executor("f", "e", "c"), now).unwrap();
        assert_eq!((executor.name, executor.claims["cid"].as_str()), (None, "c"));
        let of = |container: &str| key.is_of_executor(&key.of_executor("f", "e", "c"), "f", "e", container);
        assert!(of("c") && !of("d"));
        for (claims, why) in [
            ("", InvalidToken::Malformed),
            ("[]", InvalidToken::Malformed),
            (r#"{"sub":"","exp":2e9}"#, InvalidToken::Malformed),
            (r#"{"sub":"a","exp":"2e9"}"#, InvalidToken::Malformed),
            (r#"{"sub":"a","exp":2e9,"nbf":1000000100}"#, InvalidToken::Early),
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
    fn a_token_without_a_signature_does_not_count() {
        let encode = |text: &str| URL_SAFE_NO_PAD.encode(text);
        let token = format!("{}.{}.", encode(r#"{"alg":"none"}"#), encode(r#"{"sub":"admin","exp":9e9}"#));
        assert_eq!(Key::new("0123456789abcdef").check(&token, Time::EPOCH), Err(InvalidToken::Forged));
    }

    #[test]
    fn a_key_that_can_be_guessed_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        fs::write(&path, "secret").unwrap();
        let error = Key::read(&path).unwrap_err().to_string();
        assert!(error.contains("has 6 bytes"), "{error}");
        assert_eq!(format!("{:?}", Key::new("secret")), "***");
    }
}
