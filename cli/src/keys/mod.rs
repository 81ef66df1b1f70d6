//! Certificates and keys: a daemon's [`NodeKeys`], how it gets and renews them, and the TLS settings of clients.

pub(crate) mod enroll;
mod node;
pub(crate) mod renewal;
mod sharing;

use std::path::Path;

use anyhow::{Context, ensure};
pub(crate) use enroll::fetch_authority;
use libprocess::Tls;
use mesos_auth::Account;
pub(crate) use node::NodeKeys;

use crate::http;

/// Allows plaintext within the machine and from its built-in container network, because executors have no certificates.
pub(crate) fn admit_executors(tls: Tls) -> Tls {
    Tls { allow_local_plaintext: true, is_local_container: Some(mesos_agent::is_on_bridge), ..tls }
}

/// Installs the TLS keys from `--keys` and the credential from `--credential` for all subsequent requests.
/// Without keys, TLS is configured by the `LIBPROCESS_SSL_…` variables.
pub(crate) fn install_credentials(keys: Option<&Path>, credential: Option<&Path>) -> anyhow::Result<()> {
    let tls = keys.map(client_tls).transpose()?;
    if let Some(path) = credential {
        http::install_credentials(&Account::read(path)?);
    }
    match tls.map_or_else(Tls::from_env, |tls| Ok(Some(tls)))? {
        Some(tls) => http::use_tls(tls).context("could not set up TLS"),
        None => Ok(()),
    }
}

/// A client trusts the CA in `dir`, and presents the node's certificate if `dir` has one.
fn client_tls(dir: &Path) -> anyhow::Result<Tls> {
    let dir = std::path::absolute(dir)?;
    let (ca, node) = (dir.join("authority.crt"), NodeKeys::at(&dir));
    ensure!(
        ca.is_file(),
        "`{}` has no `authority.crt` that this user can read; `mesos login` stores the cluster's CA for you",
        dir.display()
    );
    if node.has_certificate() {
        http::use_certificate_only();
        return Ok(node.tls().with_env()?);
    }
    Ok(anonymous_tls(&ca).with_env()?)
}

/// Returns the TLS configuration of a person, who has only the CA's certificate. An agent cannot pose as a master.
pub(crate) fn anonymous_tls(ca: &Path) -> Tls {
    Tls { rejected_servers: Some(mesos_auth::peers::AGENT_PREFIX), ..Tls::anonymous(Some(ca.to_owned())) }
}
