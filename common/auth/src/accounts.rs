//! Accounts: names with their secrets.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::v1::{Credential, Credentials};
use libprocess::Time;
use subtle::ConstantTimeEq;

use crate::guesses::Guesses;

/// Secrets with so many characters are not guessed.
const LONG: usize = 32;

/// What only the owner of an account knows. It is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Its bytes, for a proof.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// One account, with which a program proves who it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    /// The name.
    pub principal: String,
    /// The secret.
    pub secret: Secret,
}

/// A file with accounts cannot be used.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The texts describe it.
pub enum InvalidAccounts {
    #[error("could not read the accounts in `{path}`")]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("`{path}` is not a file of accounts: {why}. Expected {expected}")]
    Malformed { path: PathBuf, why: String, expected: &'static str },
}

const ONE: &str = r#"{"principal":"NAME","secret":"SECRET"}"#;
const SEVERAL: &str = r#"{"credentials":[{"principal":"NAME","secret":"SECRET"}]}"#;

impl Account {
    /// An account.
    pub fn new(principal: impl Into<String>, secret: impl Into<String>) -> Account {
        Account { principal: principal.into(), secret: Secret(secret.into()) }
    }

    /// The value of the header `Authorization` for HTTP Basic.
    pub fn basic(&self) -> String {
        use base64::Engine as _;
        let text = format!("{}:{}", self.principal, self.secret.0);
        format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(text))
    }

    /// Reads the file of `--credential`.
    ///
    /// # Errors
    /// Names the file and what is wrong with it.
    pub fn read(path: &Path) -> Result<Account, InvalidAccounts> {
        let credential: Credential = parse(path, ONE)?;
        account(credential).map_err(|why| malformed(path, why, ONE))
    }
}

/// The accounts that a daemon knows. Cloning them is cheap.
#[derive(Clone, Debug, Default)]
pub struct Accounts {
    secrets: Arc<BTreeMap<String, Secret>>,
    guesses: Arc<Guesses>,
}

impl Accounts {
    /// Reads the file of `--credentials`.
    ///
    /// # Errors
    /// Names the file and what is wrong with it.
    pub fn read(path: &Path) -> Result<Accounts, InvalidAccounts> {
        let all: Credentials = parse(path, SEVERAL)?;
        let accounts: Result<Vec<_>, _> = all.credentials.into_iter().map(account).collect();
        let accounts = accounts.map_err(|why| malformed(path, why, SEVERAL))?;
        if accounts.is_empty() {
            return Err(malformed(path, "it has no account".to_owned(), SEVERAL));
        }
        Ok(accounts.into_iter().collect())
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.secrets.is_empty()
    }

    /// The secret of an account.
    pub fn secret_of(&self, principal: &str) -> Option<&Secret> {
        self.secrets.get(principal)
    }

    /// Whether this is the secret of that account. Takes as long for a wrong secret as for the right one.
    pub fn know(&self, principal: &str, secret: &str) -> bool {
        let known = self.secrets.get(principal).map_or(&[][..], Secret::as_bytes);
        bool::from(known.ct_eq(secret.as_bytes())) && self.secrets.contains_key(principal)
    }

    /// Checks the proof of a client that it has an account. The error says how long it has to wait, because it has tried too many
    /// wrong ones. A client without an address is in this program.
    pub(crate) fn admit<T>(
        &self,
        client: Option<IpAddr>,
        (principal, proof): (&str, &[u8]),
        now: Time,
        check: impl FnOnce() -> Option<T>,
    ) -> Result<Option<T>, Duration> {
        // Nobody guesses a secret as long as those of `mesos keys`. So who tries cannot keep others on his machine away.
        let is_long = self.secret_of(principal).is_some_and(|secret| secret.as_bytes().len() >= LONG);
        let Some(client) = client.filter(|_| !is_long) else { return Ok(check()) };
        self.guesses.admit(client, principal, now)?;
        let found = check();
        if found.is_none() {
            self.guesses.count(client, principal, proof, now);
        }
        Ok(found)
    }
}

impl FromIterator<Account> for Accounts {
    fn from_iter<T: IntoIterator<Item = Account>>(accounts: T) -> Accounts {
        let secrets = accounts.into_iter().map(|it| (it.principal, it.secret)).collect();
        Accounts { secrets: Arc::new(secrets), guesses: Arc::default() }
    }
}

fn account(credential: Credential) -> Result<Account, String> {
    let secret = credential.secret.unwrap_or_default();
    match &credential.principal {
        name if name.is_empty() => Err("an account has no principal".to_owned()),
        _ if secret.is_empty() => Err(format!("the account `{}` has no secret", credential.principal)),
        _ => Ok(Account::new(credential.principal, secret)),
    }
}

fn malformed(path: &Path, why: String, expected: &'static str) -> InvalidAccounts {
    InvalidAccounts::Malformed { path: path.to_owned(), why, expected }
}

fn parse<M: api::schema::Described>(path: &Path, expected: &'static str) -> Result<M, InvalidAccounts> {
    let text =
        fs::read(path).map_err(|source| InvalidAccounts::Unreadable { path: path.to_owned(), source })?;
    api::json::from_slice(&text).map_err(|error| malformed(path, error.to_string(), expected))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_are_read_and_their_secrets_are_not_printed() {
        let directory = tempfile::tempdir().unwrap();
        let file = |text: &str| {
            let path = directory.path().join("accounts");
            fs::write(&path, text).unwrap();
            path
        };
        let accounts = Accounts::read(&file(r#"{"credentials":[{"principal":"a","secret":"s3"}]}"#)).unwrap();
        assert!(accounts.know("a", "s3"));
        for (principal, secret) in [("a", "s"), ("a", ""), ("b", "s3"), ("b", "")] {
            assert!(!accounts.know(principal, secret), "{principal} {secret}");
        }
        assert!(!format!("{accounts:?}").contains("s3"));
        let one = Account::read(&file(r#"{"principal":"a","secret":"s"}"#)).unwrap();
        assert_eq!(one, Account::new("a", "s"));
        for (text, why) in [
            ("{}", "it has no account"),
            ("a s", "expected"),
            (r#"{"credentials":[{"principal":"a"}]}"#, "the account `a` has no secret"),
        ] {
            let error = Accounts::read(&file(text)).unwrap_err().to_string();
            assert!(error.contains(why) && error.contains("Expected {"), "{error}");
        }
    }
}
