//! Accounts: principals and their secrets.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs};

use libprocess::Time;
use mesos_api::v1::{Credential, Credentials};
use parking_lot::RwLock;
use subtle::ConstantTimeEq;

use crate::throttle::LoginThrottle;
use crate::{AccountToken, Managed};

/// Interval for polling the credentials file.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// Minimum length in bytes at which a secret is considered infeasible to brute-force.
const STRONG_SECRET_LEN: usize = 32;

/// An account's secret. Redacted in `Debug` output.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub(crate) String);

impl Secret {
    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// A principal and the secret it authenticates with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    /// The account name.
    pub principal: String,
    /// The shared secret, used for HTTP Basic and CRAM-MD5.
    pub secret: Secret,
}

/// An error loading a credentials file.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The error messages document the variants.
pub enum InvalidAccounts {
    #[error("could not read the accounts in `{path}`")]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("`{path}` is not a valid credentials file: {reason}. Expected {expected}")]
    Malformed { path: PathBuf, reason: CredentialError, expected: &'static str },
}

/// Why the content of a credentials file is invalid.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum CredentialError {
    #[error("an account has no principal")]
    MissingPrincipal,
    #[error("the account `{principal}` has no secret")]
    MissingSecret { principal: String },
    #[error("it has no account")]
    Empty,
    #[error("it has more than one account")]
    Several,
    #[error("it is not JSON, and line {line} is not a principal and a secret with a space between them")]
    TextLine { line: usize },
    #[error(transparent)]
    Json(#[from] mesos_api::json::JsonError),
}

const ONE: &str = r#"{"principal":"NAME","secret":"SECRET"}"#;
const SEVERAL: &str = r#"{"credentials":[{"principal":"NAME","secret":"SECRET"}]}"#;

impl Account {
    /// Creates an account. Neither value is validated.
    pub fn new(principal: impl Into<String>, secret: impl Into<String>) -> Account {
        Account { principal: principal.into(), secret: Secret(secret.into()) }
    }

    /// Returns the `Authorization` header value for HTTP Basic authentication (RFC 7617).
    pub fn basic(&self) -> String {
        use base64::Engine as _;
        let text = format!("{}:{}", self.principal, self.secret.0);
        format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(text))
    }

    /// Reads the `--credential` file.
    ///
    /// # Errors
    ///
    /// `Unreadable` on an I/O error. `Malformed` if the file is invalid, or the principal or secret is empty.
    pub fn read(path: &Path) -> Result<Account, InvalidAccounts> {
        let credential: Credential = parse(path, ONE, |all| {
            <[Credential; 1]>::try_from(all).map(|[only]| only).map_err(|_| CredentialError::Several)
        })?;
        account(credential).map_err(|reason| malformed(path, reason, ONE))
    }
}

/// The accounts that a daemon accepts. Clones are cheap and share one login throttle.
#[derive(Clone, Debug, Default)]
pub struct Accounts {
    secrets: Arc<RwLock<BTreeMap<String, Secret>>>,
    is_watched: bool,
    managed: Option<Managed>,
    throttle: Arc<LoginThrottle>,
}

impl Accounts {
    /// Reads the `--credentials` file.
    ///
    /// # Errors
    ///
    /// `Unreadable` on an I/O error. `Malformed` if the file is invalid, lists no account, or has an empty
    /// principal or secret.
    pub fn read(path: &Path) -> Result<Accounts, InvalidAccounts> {
        let accounts = read_all(path)?;
        if accounts.is_empty() {
            return Err(malformed(path, CredentialError::Empty, SEVERAL));
        }
        Ok(accounts.into_iter().collect())
    }

    /// Like [`read`](Self::read), and reloads the file until the last clone is dropped. While the file is invalid, the
    /// previous accounts stay in effect.
    #[expect(clippy::disallowed_methods, reason = "a thread of its own, which only waits for the file")]
    pub(crate) fn watch(path: &Path) -> Result<Accounts, InvalidAccounts> {
        let accounts = Accounts::read(path)?;
        // A pipe can be read only once.
        if !path.is_file() {
            return Ok(accounts);
        }
        let (secrets, file) = (Arc::downgrade(&accounts.secrets), path.to_owned());
        let watching = std::thread::Builder::new().name("credentials".to_owned()).spawn(move || {
            let mut was_valid = true;
            while let Some(reloaded) = secrets.upgrade().map(|secrets| reload(&file, &secrets)) {
                // Without the parser's message, which may quote a secret.
                if was_valid && reloaded.is_err() {
                    tracing::error!(file = %file.display(), "the credentials file is unreadable or invalid; keeping the previous accounts");
                }
                was_valid = reloaded.is_ok();
                std::thread::sleep(RELOAD_INTERVAL);
            }
        });
        watching
            .map(|_| Accounts { is_watched: true, ..accounts })
            .map_err(|source| InvalidAccounts::Unreadable { path: path.to_owned(), source })
    }

    /// Also accepts the tokens of a managed cluster.
    pub(crate) fn with_tokens(self, managed: Option<Managed>) -> Accounts {
        Accounts { managed, ..self }
    }

    /// Returns true if credentials can be added and revoked while the daemon runs.
    pub fn may_change(&self) -> bool {
        self.is_watched || self.managed.is_some()
    }

    pub(crate) fn has_tokens(&self) -> bool {
        self.managed.is_some()
    }

    /// Returns true if no account is configured.
    pub fn is_empty(&self) -> bool {
        self.managed.is_none() && self.secrets.read().is_empty()
    }

    /// Returns the secret of `principal`, or `None` if the credentials file has no such account.
    pub fn secret_of(&self, principal: &str) -> Option<Secret> {
        self.secrets.read().get(principal).cloned()
    }

    /// Returns whether `account` has a valid token of its principal as its secret.
    pub(crate) fn verify_token(&self, account: &Account, wall_time: Time) -> bool {
        let token = AccountToken::parse(&account.secret.0).filter(|it| it.account == account.principal);
        token
            .zip(self.managed.as_ref())
            .is_some_and(|(token, managed)| managed.directory.get().check_token(&token, wall_time).is_ok())
    }

    /// Returns true if only tokens, which cannot be guessed, authenticate `principal`.
    pub(crate) fn has_only_tokens(&self, principal: &str) -> bool {
        self.managed.is_some() && self.secret_of(principal).is_none()
    }

    /// Returns true unless a credential that was once verified has since been changed, removed or revoked, or has
    /// expired.
    pub fn is_current(&self, verified: &Account, wall_time: Time) -> bool {
        match (&self.managed, AccountToken::parse(&verified.secret.0)) {
            (Some(managed), Some(token)) => managed.directory.get().is_token_valid(token.id, wall_time),
            _ => self.secrets.read().get(&verified.principal) == Some(&verified.secret),
        }
    }

    /// Returns true if `secret` is the secret of `principal`. Secrets of equal length are compared in
    /// constant time.
    pub fn verify(&self, principal: &str, secret: &str) -> bool {
        self.secrets
            .read()
            .get(principal)
            .is_some_and(|known| known.as_bytes().ct_eq(secret.as_bytes()).into())
    }

    /// Runs the credential check `check` under the login throttle. `client` is `None` for in-process clients,
    /// which are not throttled.
    ///
    /// # Errors
    ///
    /// Returns the time to wait if the client has failed too many attempts.
    pub(crate) fn admit<T>(
        &self,
        client: Option<IpAddr>,
        (principal, proof): (&str, &[u8]),
        now: Time,
        check: impl FnOnce() -> Option<T>,
    ) -> Result<Option<T>, Duration> {
        // Secrets of this length cannot be brute-forced. Exempting them keeps an
        // attacker from locking out other clients on the same host.
        let is_long =
            self.secret_of(principal).is_some_and(|secret| secret.as_bytes().len() >= STRONG_SECRET_LEN);
        let Some(client) = client.filter(|_| !is_long) else { return Ok(check()) };
        self.throttle.admit(client, principal, now)?;
        let found = check();
        if found.is_none() {
            self.throttle.count(client, principal, proof, now);
        }
        Ok(found)
    }
}

impl FromIterator<Account> for Accounts {
    fn from_iter<T: IntoIterator<Item = Account>>(accounts: T) -> Accounts {
        let secrets = accounts.into_iter().map(|it| (it.principal, it.secret)).collect();
        Accounts { secrets: Arc::new(RwLock::new(secrets)), ..Accounts::default() }
    }
}

fn read_all(path: &Path) -> Result<Vec<Account>, InvalidAccounts> {
    let all: Credentials = parse(path, SEVERAL, |credentials| Ok(Credentials { credentials }))?;
    let accounts: Result<Vec<_>, _> = all.credentials.into_iter().map(account).collect();
    accounts.map_err(|reason| malformed(path, reason, SEVERAL))
}

/// Accepts an empty list, so that the last account can be locked out too.
fn reload(path: &Path, secrets: &RwLock<BTreeMap<String, Secret>>) -> Result<(), InvalidAccounts> {
    let new: BTreeMap<_, _> = read_all(path)?.into_iter().map(|it| (it.principal, it.secret)).collect();
    if *secrets.read() != new {
        tracing::info!(file = %path.display(), accounts = new.len(), "reloaded the credentials file");
        *secrets.write() = new;
    }
    Ok(())
}

fn account(credential: Credential) -> Result<Account, CredentialError> {
    let secret = credential.secret.unwrap_or_default();
    match credential.principal.as_str() {
        "" => Err(CredentialError::MissingPrincipal),
        _ if secret.is_empty() => Err(CredentialError::MissingSecret { principal: credential.principal }),
        _ => Ok(Account::new(credential.principal, secret)),
    }
}

fn malformed(path: &Path, reason: CredentialError, expected: &'static str) -> InvalidAccounts {
    InvalidAccounts::Malformed { path: path.to_owned(), reason, expected }
}

/// Parses JSON, or else the text format, whose credentials `from_text` converts.
fn parse<M: mesos_api::schema::Described>(
    path: &Path,
    expected: &'static str,
    from_text: fn(Vec<Credential>) -> Result<M, CredentialError>,
) -> Result<M, InvalidAccounts> {
    let bytes =
        fs::read(path).map_err(|source| InvalidAccounts::Unreadable { path: path.to_owned(), source })?;
    // Damaged JSON must not pass as text, where any two words are an account.
    let is_text =
        |text: &&str| !text.trim().is_empty() && !text.trim_start().starts_with(['{', '[', '"', '\u{feff}']);
    let parsed = match str::from_utf8(&bytes).ok().filter(is_text) {
        Some(text) => parse_text(text).and_then(from_text),
        None => mesos_api::json::from_slice(&bytes).map_err(CredentialError::from),
    };
    parsed.map_err(|reason| malformed(path, reason, expected))
}

/// Parses lines of `PRINCIPAL SECRET`, which Apache Mesos reads up to 1.10 (`credentials.hpp`). As there, only spaces and
/// line feeds separate, so that both read the same secret.
fn parse_text(text: &str) -> Result<Vec<Credential>, CredentialError> {
    let credential = |(text, line): (&str, usize)| match text
        .split(' ')
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()[..]
    {
        [principal, secret] => {
            Ok(Credential { principal: principal.to_owned(), secret: Some(secret.to_owned()) })
        }
        _ => Err(CredentialError::TextLine { line }),
    };
    text.split('\n').zip(1..).filter(|(text, _)| !text.is_empty()).map(credential).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reload_revokes_removed_accounts_unless_the_file_is_invalid() {
        let (file, alice) = (tempfile::NamedTempFile::new().unwrap(), Account::new("alice", "s"));
        let accounts = Accounts::from_iter([alice.clone()]);
        for (text, is_valid) in [("", false), (r#"{"credentials":["#, false), (r#"{"credentials":[]}"#, true)]
        {
            fs::write(&file, text).unwrap();
            assert_eq!(reload(file.path(), &accounts.secrets).is_ok(), is_valid, "{text}");
            assert_eq!(accounts.is_current(&alice, Time::EPOCH), !is_valid, "{text}");
        }
    }

    #[test]
    fn accounts_are_read_and_their_secrets_are_not_printed() {
        let directory = tempfile::tempdir().unwrap();
        let file = |text: &str| {
            let path = directory.path().join("accounts");
            fs::write(&path, text).unwrap();
            path
        };
        let accounts = Accounts::read(&file(r#"{"credentials":[{"principal":"a","secret":"s3"}]}"#)).unwrap();
        assert!(accounts.verify("a", "s3"));
        for (principal, secret) in [("a", "s"), ("a", ""), ("b", "s3"), ("b", "")] {
            assert!(!accounts.verify(principal, secret), "{principal} {secret}");
        }
        assert!(!format!("{accounts:?}").contains("s3"));
        let one = Account::read(&file(r#"{"principal":"a","secret":"s"}"#)).unwrap();
        assert_eq!(one, Account::new("a", "s"));
        assert_eq!(Account::read(&file("a s\n")).unwrap(), one);
        assert!(Accounts::read(&file("a s\n\nb  t")).unwrap().verify("b", "t"));
        Account::read(&file("a s\nb t")).unwrap_err();
        for (text, reason) in [
            ("{}", "it has no account"),
            ("a s\nb", "line 2 is not a principal and a secret"),
            (r#"{"credentials": ["#, "not valid JSON"),
            (r#"{"credentials":[{"principal":"a"}]}"#, "the account `a` has no secret"),
        ] {
            let error = Accounts::read(&file(text)).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
            assert!(error.contains("Expected {"), "{error}");
        }
    }
}
