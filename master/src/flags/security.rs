//! The master's authentication and authorization flags.

use std::path::PathBuf;
use std::sync::Arc;

use clap::{ArgAction, Args};
use libprocess::http::Realm;
use mesos_auth::flags::{Authenticator, DaemonAuthConfig, HttpFlags, limits};
use mesos_auth::session::Sessions;
use mesos_auth::token::Key;
use mesos_auth::{Action, AuthPolicy, Permissions};
use mesos_http::files::MayRead;
use serde::Serialize;

use super::InvalidFlag;

/// See [`Flags::security`](super::Flags::security).
#[derive(Clone, Debug, Default, Args, Serialize)]
#[command(rename_all = "snake_case")]
pub struct SecurityFlags {
    /// File with the accepted credentials, such as {"credentials":[{"principal":"alice","secret":"…"}]}.
    #[arg(long, value_name = "FILE")]
    pub credentials: Option<PathBuf>,
    /// The HTTP flags shared with agents.
    #[command(flatten)]
    #[serde(flatten)]
    pub http: HttpFlags,
    /// Require schedulers to authenticate to the v1 HTTP API.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub authenticate_http_frameworks: bool,
    /// Require scheduler drivers to authenticate.
    #[arg(long, alias = "authenticate", default_value_t = false, action = ArgAction::Set)]
    pub authenticate_frameworks: bool,
    /// Require agents to authenticate with their --credential.
    #[arg(long, alias = "authenticate_slaves", default_value_t = false, action = ArgAction::Set)]
    pub authenticate_agents: bool,
    /// Allow Apache Mesos agents and drivers to authenticate. Their messages are identified only by name and
    /// IP address, so another process on their host can impersonate them. Set to false if the cluster has
    /// none.
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    pub trust_apache_wire: bool,
    /// HTTP authentication schemes for the v1 scheduler API. Defaults to the schemes of other HTTP clients.
    #[arg(long, value_name = "LIST", value_delimiter = ',', action = ArgAction::Set)]
    pub http_framework_authenticators: Vec<Authenticator>,
    /// Authentication mechanism for agents and drivers.
    #[arg(long, default_value = "crammd5", value_parser = ["crammd5"])]
    pub authenticators: String,
    /// Authorizer to use. `local` enforces --acls.
    #[arg(long, default_value = "local", value_parser = ["local"])]
    pub authorizers: String,
    /// Per-principal rate limits for HTTP requests and driver messages, for example
    /// {"limits":[{"principal":"ci","qps":20,"capacity":100}],"aggregate_default_qps":50}.
    #[arg(long, value_name = "JSON")]
    pub rate_limits: Option<String>,
}

/// Builds the authorization check for the master's log, the only file it serves.
pub(crate) fn may_read(gate: &AuthPolicy) -> MayRead {
    let acls = gate.acls.clone();
    Arc::new(move |client, _, _| {
        Permissions::new(acls.clone(), client.cloned()).allow(Action::AccessLog, None)
    })
}

impl SecurityFlags {
    /// Returns true if every kind of client must authenticate.
    pub fn authenticates_all(&self) -> bool {
        self.http.authenticates_operators()
            && self.authenticate_http_frameworks
            && self.authenticate_frameworks
            && self.authenticate_agents
    }

    /// Loads the credentials, key, ACLs and rate limits.
    pub(crate) fn read(&self) -> Result<AuthPolicy, InvalidFlag> {
        let schedulers = (Realm::Of("scheduler"), self.http_framework_authenticators.clone());
        let gate = self.http.read(DaemonAuthConfig {
            realms: "mesos-master",
            delegate: mesos_api::MASTER_ID,
            credentials: "credentials",
            accounts: self.credentials.as_deref(),
            needs_accounts: self.authenticate_agents || self.authenticate_frameworks,
            closed: self.authenticate_http_frameworks.then_some(schedulers).into_iter().collect(),
        })?;
        if self.trust_apache_wire && (self.authenticate_agents || self.authenticate_frameworks) {
            tracing::info!(
                "accepting authentication over Apache's protocol, which does not verify senders; disable with --trust_apache_wire=false"
            );
        }
        let limits = limits(self.rate_limits.as_deref())?;
        // Deriving the session key from the token key keeps sessions valid on other masters and across
        // restarts.
        let sessions = gate.key.as_ref().map_or_else(Key::random, |key| key.for_purpose("sessions"));
        Ok(AuthPolicy { limits, sessions: Some(Sessions::new(sessions)), ..gate })
    }
}

impl From<mesos_auth::flags::InvalidFlag> for InvalidFlag {
    fn from(invalid: mesos_auth::flags::InvalidFlag) -> InvalidFlag {
        InvalidFlag { flag: invalid.flag, value: invalid.value, expected: invalid.reason }
    }
}
