//! Flags that select the clients a daemon serves without authentication. libprocess enforces them: see
//! [`AccessPolicy`].

use clap::{ArgAction, Args};
use libprocess::access::{AccessPolicy, Denied, Network, Senders};
use serde::Serialize;

/// The networks and web origins that a daemon trusts.
#[derive(Clone, Debug, Default, Args, Serialize)]
#[command(rename_all = "snake_case")]
pub struct AccessFlags {
    /// Serve these networks without authentication, for example 10.1.0.0/16,10.2.3.4. Any host in them can
    /// run commands on the cluster. Meant for migrations from Apache Mesos; `mesos init` sets up a secure cluster.
    #[arg(long, value_name = "CIDR,…", value_delimiter = ',', action = ArgAction::Set)]
    pub trusted_networks: Vec<Network>,
    /// Additional DNS names at which unauthenticated clients reach this daemon, such as an alias or a reverse
    /// proxy: mesos.example.org,proxy.example.org:8443. Requests from these web origins are accepted.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', action = ArgAction::Set, value_parser = site)]
    pub allowed_hosts: Vec<String>,
    /// Enable ?jsonp=, as in Apache Mesos. Any web page can then read cluster state and sandboxes through a
    /// visitor's browser.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub jsonp: bool,
}

/// An invalid value of `--allowed_hosts`.
#[derive(Debug, thiserror::Error)]
#[error("expected a host name with an optional port, such as mesos.example.org or proxy.example.org:8443")]
struct InvalidHost;

fn site(text: &str) -> Result<String, InvalidHost> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || ".-_:[]".contains(c);
    if text.is_empty() || !text.chars().all(is_valid) { Err(InvalidHost) } else { Ok(text.to_owned()) }
}

impl AccessFlags {
    /// Builds the access policy for the daemon's libprocess nodes. `names` are the daemon's own DNS names,
    /// taken from its other flags.
    pub fn policy(&self, senders: Senders, names: impl IntoIterator<Item = String>) -> AccessPolicy {
        AccessPolicy {
            networks: self.trusted_networks.clone(),
            senders,
            hosts: Some(names.into_iter().collect()),
            origins: self.allowed_hosts.clone(),
            jsonp: self.jsonp,
            advice,
            ..AccessPolicy::this_machine()
        }
    }

    /// Logs which clients are served without authentication. `is_protected` is true if every client must
    /// authenticate.
    pub fn log(&self, is_protected: bool) {
        let networks: Vec<_> = self.trusted_networks.iter().map(Network::to_string).collect();
        match (networks.join(", "), is_protected) {
            (networks, true) if networks.is_empty() => {}
            (networks, true) => tracing::info!("trusting {networks}; clients there must still authenticate"),
            (networks, false) if networks.is_empty() => tracing::warn!(
                "not all requests need authentication, so any user of this machine may be able to run commands; `mesos init` sets up a secure cluster that other machines can join"
            ),
            (networks, false) => tracing::warn!(
                "trusting {networks} and this machine without authentication: anybody there can run commands; a cluster from `mesos init` prevents that"
            ),
        }
        if self.jsonp {
            tracing::warn!("--jsonp lets any web page read what needs no authentication");
        }
    }
}

fn advice(denied: &Denied) -> String {
    match denied {
        Denied::Address { peer, .. } => format!(
            "Set the cluster up with `mesos init` and `mesos join`, which provide --keys. To migrate from Apache Mesos, use --trusted_networks={peer} or its whole network."
        ),
        Denied::User => {
            "Other users need keys (`mesos local --secure`), or --trusted_networks=127.0.0.0/8.".to_owned()
        }
        Denied::Host(name) => format!("Use its IP address, or start it with --allowed_hosts={name}."),
        Denied::Origin(_) => {
            "If that is a reverse proxy of this daemon, name it in --allowed_hosts.".to_owned()
        }
        Denied::Jsonp => "--jsonp enables it.".to_owned(),
    }
}
