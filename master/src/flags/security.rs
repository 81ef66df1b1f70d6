//! Flags that say who has to prove who it is, and who may do what.

use std::path::PathBuf;
use std::sync::Arc;

use auth::flags::{Authenticator, Daemon, HttpFlags, limits};
use auth::token::Key;
use auth::{Action, Gate, Rights};
use clap::{ArgAction, Args};
use libprocess::http::Realm;
use serde::Serialize;
use web::files::MayRead;

use super::InvalidFlag;
use crate::PROCESS_ID;

/// See [`Flags::security`](super::Flags::security).
#[derive(Clone, Debug, Default, Args, Serialize)]
#[command(rename_all = "snake_case")]
pub struct SecurityFlags {
    /// The accounts: a file such as {"credentials":[{"principal":"alice","secret":"…"}]}.
    #[arg(long, value_name = "FILE")]
    pub credentials: Option<PathBuf>,
    /// Those that agents have, too.
    #[command(flatten)]
    #[serde(flatten)]
    pub http: HttpFlags,
    /// Schedulers need an account for the v1 API.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub authenticate_http_frameworks: bool,
    /// Schedulers with a driver need an account.
    #[arg(long, alias = "authenticate", default_value_t = false, action = ArgAction::Set)]
    pub authenticate_frameworks: bool,
    /// Agents need an account: their --credential.
    #[arg(long, alias = "authenticate_slaves", default_value_t = false, action = ArgAction::Set)]
    pub authenticate_agents: bool,
    /// Agents and drivers of Apache Mesos may authenticate. Their messages are known only by name and IP address, so another
    /// program on their machine can speak for them. Set it to false if the cluster has none.
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    pub trust_apache_wire: bool,
    /// How schedulers prove who they are in the v1 API: by default as other HTTP clients do.
    #[arg(long, value_name = "LIST", value_delimiter = ',', action = ArgAction::Set)]
    pub http_framework_authenticators: Vec<Authenticator>,
    /// How agents and drivers do.
    #[arg(long, default_value = "crammd5", value_parser = ["crammd5"])]
    pub authenticators: String,
    /// Who decides what is allowed: the --acls.
    #[arg(long, default_value = "local", value_parser = ["local"])]
    pub authorizers: String,
    /// How many HTTP requests a second, and messages of drivers, each principal may send:
    /// {"limits":[{"principal":"ci","qps":20,"capacity":100}],"aggregate_default_qps":50}.
    #[arg(long, value_name = "JSON")]
    pub rate_limits: Option<String>,
}

/// Who may read the log of a master, its only file.
pub(crate) fn may_read(gate: &Gate) -> MayRead {
    let acls = gate.acls.clone();
    Arc::new(move |client, _| Rights::new(acls.clone(), client.cloned()).allow(Action::AccessLog, None))
}

impl SecurityFlags {
    /// Whether every kind of client must authenticate.
    pub fn authenticates_all(&self) -> bool {
        self.http.authenticates_operators()
            && self.authenticate_http_frameworks
            && self.authenticate_frameworks
            && self.authenticate_agents
    }

    /// Reads the files.
    pub(crate) fn read(&self) -> Result<Gate, InvalidFlag> {
        let schedulers = (Realm::Of("scheduler"), self.http_framework_authenticators.clone());
        let gate = self.http.read(Daemon {
            realms: "mesos-master",
            delegate: PROCESS_ID,
            credentials: "credentials",
            accounts: self.credentials.as_deref(),
            needs_accounts: self.authenticate_agents || self.authenticate_frameworks,
            closed: self.authenticate_http_frameworks.then_some(schedulers).into_iter().collect(),
        })?;
        if self.trust_apache_wire && (self.authenticate_agents || self.authenticate_frameworks) {
            tracing::info!(
                "accounts count on Apache's wire, too, which proves no sender; --trust_apache_wire=false refuses that"
            );
        }
        let limits = limits(self.rate_limits.as_deref())?;
        // Masters with the same key for tokens know who is signed in at another one, or was before they started again.
        let sessions = gate.key.as_ref().map_or_else(Key::random, |key| key.for_purpose("sessions"));
        Ok(Gate { limits, sessions: Some(sessions), ..gate })
    }
}

impl From<auth::flags::InvalidFlag> for InvalidFlag {
    fn from(invalid: auth::flags::InvalidFlag) -> InvalidFlag {
        InvalidFlag { flag: invalid.flag, value: invalid.value, expected: invalid.why }
    }
}
