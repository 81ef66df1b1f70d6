//! Flags of masters and agents for HTTP clients.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::parts::Parts;
use clap::{ArgAction, Args, ValueEnum};
use libprocess::http::Realm;
use libprocess::quoted;
use serde::Serialize;

use crate::access::AccessFlags;
use crate::extend;
use crate::limits::Limits;
use crate::token::Key;
use crate::{Accounts, Acls, Gate, gate};

/// How HTTP clients prove who they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Authenticator {
    /// With the secret of their account, by HTTP Basic.
    Basic,
    /// With a token that ends.
    Jwt,
}

impl Authenticator {
    /// The first word of the header `Authorization`.
    pub(crate) fn scheme(self) -> &'static str {
        match self {
            Authenticator::Basic => "Basic",
            Authenticator::Jwt => "Bearer",
        }
    }
}

/// Who has to prove who it is, and who may do what.
#[derive(Clone, Debug, Default, Args, Serialize)]
#[command(rename_all = "snake_case")]
pub struct HttpFlags {
    /// Who may do what: JSON, or the path of a file with it (docs/security.md). Without it, everybody may do everything.
    #[arg(long, value_name = "JSON|FILE")]
    pub acls: Option<String>,
    /// Endpoints that nobody may use: {"disabled_endpoints":{"paths":["/state"]}}.
    #[arg(long, value_name = "JSON")]
    pub firewall_rules: Option<String>,
    /// Reading over HTTP needs an account.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub authenticate_http_readonly: bool,
    /// The operator API, and changes over HTTP, need an account.
    #[arg(long, alias = "authenticate_http", default_value_t = false, action = ArgAction::Set)]
    pub authenticate_http_readwrite: bool,
    /// How HTTP clients prove who they are: by default in every way for which there is a file.
    #[arg(long, value_name = "LIST", value_delimiter = ',', action = ArgAction::Set)]
    pub http_authenticators: Vec<Authenticator>,
    /// The key of tokens: a file with at least 16 random bytes. `mesos accounts token` makes tokens for people.
    #[arg(long, alias = "executor_secret_key", value_name = "FILE")]
    pub jwt_secret_key: Option<PathBuf>,
    /// Who is served without authentication.
    #[command(flatten)]
    #[serde(flatten)]
    pub access: AccessFlags,
    /// More ways to know clients, of the program around the daemon.
    #[arg(skip)]
    #[serde(skip)]
    pub own_authenticators: Parts<dyn extend::Authenticator>,
    /// Who decides before the lists.
    #[arg(skip)]
    #[serde(skip)]
    pub own_authorizers: Parts<dyn extend::Authorizer>,
}

/// A flag that cannot be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidFlag {
    /// Its name.
    pub flag: &'static str,
    /// What was given. Empty if it is missing.
    pub value: String,
    /// What is wrong with it.
    pub why: String,
}

/// What masters and agents have of their own.
#[derive(Debug)]
pub struct Daemon<'a> {
    /// What the names of its realms begin with: `mesos-master`.
    pub realms: &'static str,
    /// The process that answers paths without one.
    pub delegate: &'a str,
    /// The flag for the file of accounts.
    pub credentials: &'static str,
    /// Its value.
    pub accounts: Option<&'a Path>,
    /// Whether others than HTTP clients need accounts.
    pub needs_accounts: bool,
    /// More realms that need an account. Without an authenticator they have those of `--http_authenticators`.
    pub closed: Vec<(Realm, Vec<Authenticator>)>,
}

impl HttpFlags {
    /// Whether both reads and changes need an account.
    pub fn authenticates_operators(&self) -> bool {
        self.authenticate_http_readonly && self.authenticate_http_readwrite
    }

    /// Reads the files.
    ///
    /// # Errors
    /// Names the flag and what is wrong with it.
    pub fn read(&self, daemon: Daemon<'_>) -> Result<Gate, InvalidFlag> {
        let missing = |flag, why: &str| Err(InvalidFlag { flag, value: String::new(), why: why.to_owned() });
        let accounts =
            daemon.accounts.map(|path| file(daemon.credentials, path, Accounts::read)).transpose()?;
        let key =
            self.jwt_secret_key.as_deref().map(|path| file("jwt_secret_key", path, Key::read)).transpose()?;
        let there_are = [(Authenticator::Basic, accounts.is_some()), (Authenticator::Jwt, key.is_some())];
        let there_are: Vec<_> = there_are.into_iter().filter_map(|(way, is)| is.then_some(way)).collect();
        let ways = |own: Vec<Authenticator>| {
            let named = if own.is_empty() { self.http_authenticators.clone() } else { own };
            if named.is_empty() { there_are.clone() } else { named }
        };
        let own = [
            (self.authenticate_http_readonly, Realm::ReadOnly),
            (self.authenticate_http_readwrite, Realm::ReadWrite),
        ];
        let own = own.into_iter().filter_map(|(is, realm)| is.then_some((realm, Vec::new())));
        let closed: std::collections::BTreeMap<_, _> =
            own.chain(daemon.closed).map(|(realm, own)| (realm, ways(own))).collect();
        let wants = |way| closed.values().any(|ways| ways.contains(&way));
        let nothing = closed.values().any(Vec::is_empty) && self.own_authenticators.is_empty();
        if accounts.is_none() && (daemon.needs_accounts || nothing || wants(Authenticator::Basic)) {
            return missing(daemon.credentials, "the flags `--authenticate_…` need a file with accounts");
        }
        if key.is_none() && wants(Authenticator::Jwt) {
            return missing("jwt_secret_key", "tokens need a file with a key");
        }
        let acls =
            text("acls", self.acls.as_deref(), |acls| Acls::read(acls).map_err(|why| why.to_string()))?;
        let acls = match &self.own_authorizers {
            own if own.is_empty() => acls,
            own => Some(acls.unwrap_or(Acls::OPEN).after(own.clone())),
        };
        if acls.is_some() && closed.is_empty() {
            tracing::warn!("the --acls go by names that nobody has to prove: set the flags --authenticate_…");
        }
        let disabled = text("firewall_rules", self.firewall_rules.as_deref(), |rules| {
            gate::disabled(rules, daemon.delegate)
        })?;
        Ok(Gate {
            realms: daemon.realms,
            closed,
            own: self.own_authenticators.clone(),
            accounts: accounts.unwrap_or_default(),
            key,
            sessions: None,
            has_executors: false,
            limits: None,
            acls: acls.map(Arc::new),
            disabled: disabled.unwrap_or_default(),
        })
    }
}

/// Reads the value of `--rate_limits`.
///
/// # Errors
/// Says what is wrong with it.
pub fn limits(value: Option<&str>) -> Result<Option<Arc<Limits>>, InvalidFlag> {
    Ok(text("rate_limits", value, Limits::parse)?.map(Arc::new))
}

fn text<T>(
    flag: &'static str,
    value: Option<&str>,
    read: impl FnOnce(&str) -> Result<T, String>,
) -> Result<Option<T>, InvalidFlag> {
    let Some(value) = value else { return Ok(None) };
    read(value).map(Some).map_err(|why| InvalidFlag { flag, value: quoted(value).to_string(), why })
}

fn file<T, E: Error>(
    flag: &'static str,
    path: &Path,
    read: impl FnOnce(&Path) -> Result<T, E>,
) -> Result<T, InvalidFlag> {
    read(path).map_err(|error| {
        let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
        InvalidFlag { flag, value: path.display().to_string(), why: format!("{error}{cause}") }
    })
}
