//! HTTP authentication and authorization flags shared by masters and agents.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{ArgAction, Args};
use libprocess::access::{AccessPolicy, PeerPolicy, Senders};
use libprocess::http::Realm;
use libprocess::quoted;
use mesos_api::parts::Extensions;
use serde::Serialize;

use crate::access::AccessFlags;
pub use crate::gate::Authenticator;
use crate::limits::Limits;
use crate::token::Key;
use crate::{Accounts, Acls, AuthPolicy, Managed, extend, gate};

/// HTTP authentication and authorization settings.
#[derive(Clone, Debug, Default, Args, Serialize)]
#[command(rename_all = "snake_case")]
pub struct HttpFlags {
    /// ACLs, as JSON or the path of a JSON file (see docs/apache-security.md). By default, all requests are
    /// authorized.
    #[arg(long, value_name = "JSON|FILE")]
    pub acls: Option<String>,
    /// Endpoints to disable, for example {"disabled_endpoints":{"paths":["/state"]}}.
    #[arg(long, value_name = "JSON")]
    pub firewall_rules: Option<String>,
    /// Require authentication for read-only HTTP endpoints.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub authenticate_http_readonly: bool,
    /// Require authentication for the operator API and read-write HTTP endpoints.
    #[arg(long, alias = "authenticate_http", default_value_t = false, action = ArgAction::Set)]
    pub authenticate_http_readwrite: bool,
    /// HTTP authentication schemes to accept. Defaults to every scheme whose credentials or key file is set.
    #[arg(long, value_name = "LIST", value_delimiter = ',', action = ArgAction::Set)]
    pub http_authenticators: Vec<Authenticator>,
    /// File with the key that signs tokens (at least 16 random bytes). Issue user tokens with `mesos admin accounts
    /// token`.
    #[arg(long, alias = "executor_secret_key", value_name = "FILE")]
    pub jwt_secret_key: Option<PathBuf>,
    /// Clients that are served without authentication.
    #[command(flatten)]
    #[serde(flatten)]
    pub access: AccessFlags,
    /// The daemon's identity, if `--keys` names a directory from `mesos init` or `mesos join`.
    #[arg(skip)]
    #[serde(skip)]
    pub managed: Option<Managed>,
    /// Custom authenticators installed by the embedding program.
    #[arg(skip)]
    #[serde(skip)]
    pub own_authenticators: Extensions<dyn extend::Authenticator>,
    /// Custom authorizers, consulted before the ACLs.
    #[arg(skip)]
    #[serde(skip)]
    pub own_authorizers: Extensions<dyn extend::Authorizer>,
}

/// An invalid or missing flag value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidFlag {
    /// The flag name, without leading dashes.
    pub flag: &'static str,
    /// The value given. Empty if the flag is missing.
    pub value: String,
    /// Why the value is invalid.
    pub reason: String,
}

/// The authentication settings that differ between masters and agents.
#[derive(Debug)]
pub struct DaemonAuthConfig<'a> {
    /// Prefix of the daemon's realm names, such as `mesos-master`.
    pub realms: &'static str,
    /// The process that serves paths without a process ID.
    pub delegate: &'a str,
    /// The name of the flag for the credentials file.
    pub credentials: &'static str,
    /// The path of the credentials file.
    pub accounts: Option<&'a Path>,
    /// Whether non-HTTP clients must authenticate, which makes the credentials file mandatory.
    pub needs_accounts: bool,
    /// Additional realms that require authentication. An empty list of schemes falls back to
    /// `--http_authenticators`.
    pub closed: Vec<(Realm, Vec<Authenticator>)>,
}

impl HttpFlags {
    /// Returns true if both read-only and read-write endpoints require authentication.
    pub fn authenticates_operators(&self) -> bool {
        self.authenticate_http_readonly && self.authenticate_http_readwrite
    }

    /// Like [`AccessFlags::policy`]. In a managed cluster, certificates instead of addresses decide who sends what.
    pub fn access_policy(&self, senders: Senders, names: impl IntoIterator<Item = String>) -> AccessPolicy {
        let peers = self.managed.clone().map(|it| Arc::new(it) as Arc<dyn PeerPolicy>);
        let senders = if peers.is_some() { Senders::Anyone } else { senders };
        AccessPolicy { peers, ..self.access.policy(senders, names) }
    }

    /// Loads the credentials, key and ACLs, and builds the daemon's policy.
    ///
    /// # Errors
    ///
    /// Fails if a file or value is invalid, or if an enabled scheme lacks its credentials or key.
    pub fn read(&self, daemon: DaemonAuthConfig<'_>) -> Result<AuthPolicy, InvalidFlag> {
        let missing =
            |flag, reason: &str| Err(InvalidFlag { flag, value: String::new(), reason: reason.to_owned() });
        let accounts =
            daemon.accounts.map(|path| file(daemon.credentials, path, Accounts::watch)).transpose()?;
        let key =
            self.jwt_secret_key.as_deref().map(|path| file("jwt_secret_key", path, Key::read)).transpose()?;
        let managed_agent = self.managed.as_ref().and_then(Managed::agent_keys);
        let key = key.or_else(|| managed_agent.map(|it| it.executors.clone()));
        let has_directory = self.managed.is_some() && managed_agent.is_none();
        let (has_accounts, has_tokens) =
            (accounts.is_some() || has_directory, key.is_some() || has_directory);
        let available = [(Authenticator::Basic, has_accounts), (Authenticator::Jwt, has_tokens)];
        let available: Vec<_> =
            available.into_iter().filter_map(|(authenticator, is)| is.then_some(authenticator)).collect();
        let schemes = |own: Vec<Authenticator>| {
            let named = if own.is_empty() { self.http_authenticators.clone() } else { own };
            if named.is_empty() { available.clone() } else { named }
        };
        let own = [
            (self.authenticate_http_readonly, Realm::ReadOnly),
            (self.authenticate_http_readwrite, Realm::ReadWrite),
        ];
        let own = own.into_iter().filter_map(|(is, realm)| is.then_some((realm, Vec::new())));
        let closed: std::collections::BTreeMap<_, _> =
            own.chain(daemon.closed).map(|(realm, own)| (realm, schemes(own))).collect();
        let wants = |authenticator| closed.values().any(|schemes| schemes.contains(&authenticator));
        let nothing = closed.values().any(Vec::is_empty) && self.own_authenticators.is_empty();
        if !has_accounts && (daemon.needs_accounts || nothing || wants(Authenticator::Basic)) {
            return missing(daemon.credentials, "the flags `--authenticate_…` need a credentials file");
        }
        if !has_tokens && wants(Authenticator::Jwt) {
            return missing("jwt_secret_key", "token authentication requires a key file");
        }
        let acls = text("acls", self.acls.as_deref(), Acls::read)?;
        let acls = match &self.own_authorizers {
            own if own.is_empty() => acls,
            own => Some(acls.unwrap_or(Acls::OPEN).with_authorizers(own.clone())),
        };
        if self.acls.is_some() && closed.is_empty() {
            tracing::warn!(
                "--acls is set but principals are not authenticated: set the --authenticate_… flags"
            );
        }
        let acls = match &self.managed {
            Some(managed) => Some(acls.unwrap_or(Acls::OPEN).with_teams(managed.directory.clone())),
            None => acls,
        };
        let disabled = text("firewall_rules", self.firewall_rules.as_deref(), |rules| {
            gate::disabled(rules, daemon.delegate)
        })?;
        Ok(AuthPolicy {
            realms: daemon.realms,
            closed,
            // A managed agent accepts no accounts, because only the masters know which have been removed.
            own: if managed_agent.is_some() {
                Extensions::default()
            } else {
                self.own_authenticators.clone()
            },
            accounts: accounts.unwrap_or_default().with_tokens(self.managed.clone()),
            managed: self.managed.clone(),
            key,
            sessions: None,
            has_executors: false,
            limits: None,
            acls: acls.map(Arc::new),
            audit: Default::default(),
            disabled: disabled.unwrap_or_default(),
        })
    }
}

/// Parses the value of `--rate_limits`.
///
/// # Errors
///
/// Fails if `Limits::parse` rejects the value.
pub fn limits(value: Option<&str>) -> Result<Option<Arc<Limits>>, InvalidFlag> {
    Ok(text("rate_limits", value, Limits::parse)?.map(Arc::new))
}

fn text<T, E: Error>(
    flag: &'static str,
    value: Option<&str>,
    read: impl FnOnce(&str) -> Result<T, E>,
) -> Result<Option<T>, InvalidFlag> {
    let Some(value) = value else { return Ok(None) };
    read(value).map(Some).map_err(|reason| InvalidFlag {
        flag,
        value: quoted(value).to_string(),
        reason: reason.to_string(),
    })
}

fn file<T, E: Error>(
    flag: &'static str,
    path: &Path,
    read: impl FnOnce(&Path) -> Result<T, E>,
) -> Result<T, InvalidFlag> {
    read(path).map_err(|error| {
        let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
        InvalidFlag { flag, value: path.display().to_string(), reason: format!("{error}{cause}") }
    })
}
