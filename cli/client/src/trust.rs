//! Which masters a command trusts, and the credentials that it presents to them.

use std::path::Path;

use anyhow::{Context, ensure};
use libprocess::Tls;
use mesos_api::error::with_causes;
use mesos_auth::Account;
use mesos_auth::authority::{self, Anchor};
use mesos_client::HttpClient;
use mesos_detector::HostPort;
use serde::Deserialize;

use crate::error::CommandError;
use crate::http;

/// Where `mesos init` and `mesos join` list the masters, if root runs them.
pub const SYSTEM_MASTERS_FILE: &str = "/etc/mesos/masters";
/// The keys of such a machine's master, with which root is the cluster's admin.
pub const SYSTEM_MASTER_KEYS: &str = "/etc/mesos/master-keys";

/// Installs the TLS keys from `--keys` and the credential from `--credential` for all subsequent requests.
/// Without keys, TLS is configured by the `LIBPROCESS_SSL_…` variables.
pub fn install_credentials(keys: Option<&Path>, credential: Option<&Path>) -> anyhow::Result<()> {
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
    let ca = dir.join("authority.crt");
    ensure!(
        ca.is_file(),
        "`{}` has no `authority.crt` that this user can read; `mesos login` stores the cluster's CA for you",
        dir.display()
    );
    if dir.join("node.crt").exists() {
        http::use_certificate_only();
        return Ok(node_tls(&dir).with_env()?);
    }
    Ok(anonymous_tls(&ca).with_env()?)
}

/// Returns the TLS configuration of a person, who has only the CA's certificate. An agent cannot pose as a master.
pub fn anonymous_tls(ca: &Path) -> Tls {
    Tls { rejected_servers: Some(mesos_auth::peers::AGENT_PREFIX), ..Tls::anonymous(Some(ca.to_owned())) }
}

/// Returns the TLS configuration of the node whose keys are in `dir`.
pub fn node_tls(dir: &Path) -> Tls {
    Tls::new(dir.join("node.crt"), dir.join("node.key"), dir.join("authority.crt"))
}

/// An agent on a master's machine has a certificate for the same address, and must not see a join token.
pub fn client_of_masters(tls: Tls) -> anyhow::Result<HttpClient> {
    Ok(HttpClient::new().with_tls(&Tls { rejected_servers: Some(mesos_auth::peers::AGENT_PREFIX), ..tls })?)
}

/// Downloads the CA certificate, as PEM, over a connection that is not verified and carries no secret. Without a
/// `fingerprint`, the caller must verify the result.
pub fn fetch_authority(masters: &[HostPort], fingerprint: Option<&str>) -> anyhow::Result<String> {
    let http = HttpClient::new().with_tls(&Tls::anonymous(None))?;
    let (mut failures, mut refusal) = (Vec::new(), None);
    for master in masters {
        let pem = match http.send(master, "GET", "/master/authority", "") {
            Ok(response) => response.body,
            Err(error) => {
                failures.push(with_causes(&error));
                continue;
            }
        };
        refusal = Some(match (authority::fingerprint(&pem), fingerprint) {
            (Err(_), _) => format!("{master} is not a master of a cluster that `mesos init` created"),
            (Ok(actual), Some(expected)) if !actual.eq_ignore_ascii_case(expected) => format!(
                "the CA of {master} does not have the fingerprint {expected}: it is another cluster, or the connection is intercepted"
            ),
            (Ok(_), _) => return Ok(pem),
        });
    }
    Err(refusal.map_or(CommandError::AuthorityUnreachable(failures), CommandError::NotAllowed).into())
}

/// Returns the CA of a master that `http` verifies. After a rotation, that is a successor of the CA that `http` trusts.
pub fn current_authority(http: &HttpClient, master: &HostPort) -> Option<Anchor> {
    Anchor::parse(http.send(master, "GET", "/master/authority", "").ok()?.into_ok_body().ok()?).ok()
}

/// The part of the response to `/leader` that lists the Raft group.
#[derive(Deserialize)]
pub struct Membership {
    pub masters: Vec<String>,
}
