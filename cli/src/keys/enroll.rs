//! The client of the cluster's CA: requests certificates for nodes.

use std::time::Duration;

use anyhow::Context;
use mesos_auth::directory::nodes::{CertificateRequest, CertificateResponse, NodeCredential, NodeRole};
use mesos_cli::trust::Membership;
use mesos_client::{Error, HttpClient};
use mesos_detector::HostPort;

use super::NodeKeys;
use crate::client::classify;
use crate::error::CommandError;
use crate::keys::token::JoinToken;

/// How long a request is retried while the masters elect a leader or are busy.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Sends an idempotent request to each master until one serves it, and returns the body. Unlike
/// [`mesos_client::Client`], this needs no permission to look for the leader.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for an election")]
pub(crate) fn send_to_any(
    http: &HttpClient,
    masters: &[HostPort],
    method: &str,
    path: &str,
    body: &str,
) -> anyhow::Result<String> {
    let start = std::time::Instant::now();
    loop {
        let (mut failures, mut unavailable) = (Vec::new(), None);
        for master in masters {
            match http.send(master, method, path, body) {
                Ok(response) if response.status == 503 => unavailable = Some(response.body),
                Ok(response) if response.status == 307 => {
                    unavailable.get_or_insert_with(|| {
                        format!("{master} is a standby, and its leader does not answer")
                    });
                }
                Ok(response) => return response.into_ok_body().map_err(classify),
                Err(error) => failures.push(error),
            }
        }
        match unavailable {
            None => return Err(classify(Error::Unreachable(failures))),
            Some(why) if start.elapsed() > RETRY_TIMEOUT => return Err(CommandError::Starting(why).into()),
            Some(_) => std::thread::sleep(RETRY_INTERVAL.max(start.elapsed() / 10)),
        }
    }
}

/// Asks the `known` masters for the current members of their Raft group.
pub(crate) fn members(http: &HttpClient, known: &[HostPort]) -> anyhow::Result<Vec<HostPort>> {
    let leader: Membership = serde_json::from_str(&send_to_any(http, known, "GET", "/master/leader", "")?)?;
    Ok(leader.masters.iter().map(|master| master.parse()).collect::<Result<_, _>>()?)
}

/// The names that a node reports for its machine.
#[derive(Debug, Clone)]
pub(crate) struct MachineNames {
    pub(crate) hostname: String,
    pub(crate) address: std::net::IpAddr,
}

impl MachineNames {
    /// `hostname` defaults to this machine's.
    pub(crate) fn new(hostname: Option<String>, address: std::net::IpAddr) -> anyhow::Result<MachineNames> {
        let own = nix::unistd::gethostname()?.to_string_lossy().into_owned();
        Ok(MachineNames { hostname: hostname.unwrap_or(own), address })
    }
}

impl NodeKeys {
    /// Requests a certificate for the node's key from the leader among `masters`.
    pub(crate) fn request_certificate(
        &self,
        masters: &[HostPort],
        credential: NodeCredential,
        names: &MachineNames,
    ) -> anyhow::Result<CertificateResponse> {
        let MachineNames { hostname, address } = names.clone();
        let body = serde_json::to_string(&CertificateRequest {
            credential,
            csr: self.csr(&self.anchor()?)?,
            hostname,
            address,
        })?;
        let response =
            send_to_any(&self.anonymous_client()?, masters, "POST", "/master/nodes/certificate", &body)?;
        serde_json::from_str(&response).context("the master's response is not a certificate")
    }

    /// Requests a certificate for `node`, a daemon on this master's machine, with a token that this master creates.
    pub(crate) fn vouch_for(
        &self,
        node: &NodeKeys,
        role: NodeRole,
        names: &MachineNames,
        masters: &[HostPort],
    ) -> anyhow::Result<CertificateResponse> {
        let (http, hosts) = (self.client()?, vec![names.address.to_string(), names.hostname.clone()]);
        let token = JoinToken::create(&http, masters, role, Duration::from_secs(300), hosts)?;
        let response =
            node.request_certificate(masters, NodeCredential::JoinToken(role, token.secret.clone()), names)?;
        token.revoke(&http)?;
        Ok(response)
    }

    /// Completes the keys of an `agent` on this master's machine.
    pub(crate) fn enroll_agent(
        &self,
        agent: &NodeKeys,
        names: &MachineNames,
        masters: &[HostPort],
    ) -> anyhow::Result<()> {
        agent.write("authority.crt", self.read("authority.crt")?)?;
        agent.ensure_private_key()?;
        agent.store(&self.vouch_for(agent, NodeRole::Agent, names, masters)?)
    }

    /// Stores the keys of a response, and then its certificate.
    pub(crate) fn store(&self, response: &CertificateResponse) -> anyhow::Result<()> {
        response.keys.iter().try_for_each(|files| self.store_cluster_keys(files))?;
        self.store_certificate(&response.certificate, &response.authority)
    }
}
