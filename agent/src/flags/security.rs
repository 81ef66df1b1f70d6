//! Authentication and authorization flags, and the agent's own credential.

use std::path::PathBuf;

use clap::{ArgAction, Args};
use libprocess::http::{Principal, Realm};
use mesos_api::error::with_causes;
use mesos_auth::flags::{Authenticator, DaemonAuthConfig, HttpFlags, InvalidFlag};
use mesos_auth::token::Key;
use mesos_auth::{Account, AuthPolicy, Permissions};
use serde::Serialize;

use crate::error::StartError;

/// See [`Flags::security`](super::Flags::security).
#[derive(Clone, Debug, Default, Args, Serialize)]
#[command(rename_all = "snake_case")]
pub struct SecurityFlags {
    /// File with the credential for authenticating with the master: {"principal":"node","secret":"…"}.
    #[arg(long, value_name = "FILE")]
    pub credential: Option<PathBuf>,
    /// File with the credentials of HTTP clients: {"credentials":[{"principal":"alice","secret":"…"}]}.
    #[arg(long, value_name = "FILE")]
    pub http_credentials: Option<PathBuf>,
    /// HTTP flags shared with the master.
    #[command(flatten)]
    #[serde(flatten)]
    pub http: HttpFlags,
    /// Require executors to authenticate to the v1 API with a token. The agent issues one to each, signed
    /// with --jwt_secret_key.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub authenticate_http_executors: bool,
    /// Mechanism for authenticating with the master.
    #[arg(long, default_value = "crammd5", value_parser = ["crammd5"])]
    pub authenticatee: String,
    /// Authorizer to use. `local` enforces --acls.
    #[arg(long, default_value = "local", value_parser = ["local"])]
    pub authorizer: String,
}

/// The security configuration loaded from the flags.
#[derive(Clone, Debug, Default)]
pub(crate) struct Security {
    /// The agent's own credential.
    pub(crate) account: Option<Account>,
    pub(crate) gate: AuthPolicy,
}

impl Security {
    /// Returns an HTTP client's permissions.
    pub(crate) fn permissions(&self, client: Option<Principal>) -> Permissions {
        self.gate.permissions(client)
    }

    /// Returns the key that signs executor tokens, if executor authentication is enabled.
    pub(crate) fn executor_key(&self) -> Option<Key> {
        self.gate.key.clone().filter(|_| self.gate.has_executors)
    }
}

impl SecurityFlags {
    /// Loads the credential, key and ACL files.
    pub(crate) fn read(&self) -> Result<Security, StartError> {
        if self.credential.is_some() && self.http.managed.is_some() {
            let reason = "an agent that has joined a cluster authenticates with its certificate".to_owned();
            return Err(StartError::Flag { flag: "credential", reason });
        }
        let account = self.credential.as_deref().map(Account::read).transpose();
        let account =
            account.map_err(|error| StartError::Flag { flag: "credential", reason: with_causes(&error) })?;
        let executors = (Realm::Of("executor"), vec![Authenticator::Jwt]);
        let gate = self.http.read(DaemonAuthConfig {
            realms: "mesos-agent",
            delegate: "slave(1)",
            credentials: "http_credentials",
            accounts: self.http_credentials.as_deref(),
            needs_accounts: false,
            closed: self.authenticate_http_executors.then_some(executors).into_iter().collect(),
        })?;
        Ok(Security { account, gate: AuthPolicy { has_executors: self.authenticate_http_executors, ..gate } })
    }
}

impl From<InvalidFlag> for StartError {
    fn from(invalid: InvalidFlag) -> StartError {
        StartError::Flag { flag: invalid.flag, reason: invalid.reason }
    }
}
