//! `/authority` and `/nodes/certificate`: the CA's endpoints for machines that have no valid certificate yet.

use std::net::{IpAddr, ToSocketAddrs};
use std::sync::Arc;

use libprocess::http::{Answer, Request, Response, StatusCode};
use libprocess::{Context, Future, quoted};
use mesos_auth::Managed;
use mesos_auth::authority::{CertificateError, NodeKey};
use mesos_auth::directory::nodes::{
    CertificateRequest, CertificateResponse, NodeCredential, NodeError, NodeRecord, NodeRole, is_host,
};
use mesos_auth::keyring::ClusterKeys;
use serde_json::json;

use super::Identity;
use super::nodes::{not_managed, status_of};
use crate::LeaderRequest;

/// The maximum number of authenticated requests in progress. Each may block a thread on DNS.
const REQUESTS_MAX: usize = 32;

#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("expected a certificate request as `mesos join` sends it: {}", quoted(.0))]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    Node(#[from] NodeError),
}

impl RequestError {
    fn status(&self) -> StatusCode {
        match self {
            RequestError::Json(_) => StatusCode::BAD_REQUEST,
            RequestError::Certificate(_) => StatusCode::FORBIDDEN,
            RequestError::Node(error) => status_of(error),
        }
    }

    fn response(&self) -> Response {
        Response::text(self.status(), self.to_string())
    }
}

/// A certificate request whose credential is valid.
struct Applicant {
    request: CertificateRequest,
    key: NodeKey,
    role: NodeRole,
    granted_hosts: Vec<String>,
}

/// What one request needs to be processed off the actor's thread.
#[derive(Clone)]
struct Issuance {
    keys: Arc<ClusterKeys>,
    managed: Managed,
    peer: IpAddr,
    /// Seconds since the Unix epoch.
    now: u64,
}

impl Issuance {
    fn authenticate(&self, body: &[u8]) -> Result<Applicant, RequestError> {
        let request: CertificateRequest = serde_json::from_slice(body)?;
        let (key, directory) = (NodeKey::from_csr(&request.csr)?, self.managed.directory.get());
        let (role, granted_hosts) = match &request.credential {
            NodeCredential::JoinToken(role, secret) => {
                (*role, directory.join_token(secret, *role, self.now)?.hosts.clone())
            }
            NodeCredential::Certificate(pem) => {
                // The request proves the key, and the name follows from the key. So a listed agent needs no more, and its
                // certificate may be from an earlier CA.
                let name = key.name(NodeRole::Agent);
                let old = self.keys.authority.anchor().verify(pem).filter(|old| old.name == name);
                let expires_at = old.map_or(0, |old| old.expires_at);
                (NodeRole::Agent, directory.check_renewal(&name, expires_at, self.now)?.to_vec())
            }
        };
        if !is_host(&request.hostname) {
            return Err(NodeError::InvalidHosts.into());
        }
        Ok(Applicant { request, key, role, granted_hosts })
    }

    /// Blocks on DNS.
    fn sign(&self, applicant: Applicant) -> Result<(NodeRecord, CertificateResponse), RequestError> {
        let Applicant { request, key, role, granted_hosts } = applicant;
        let hosts = match role {
            // A master gets the CA's key, so there is no point in verifying its names.
            NodeRole::Master => vec![request.address.to_string()],
            NodeRole::Agent => {
                let resolved = (request.hostname.as_str(), 0).to_socket_addrs().into_iter().flatten();
                let ips: Vec<_> = resolved.map(|address| address.ip()).collect();
                request.verified_hosts(self.peer, &ips, &granted_hosts)?
            }
        };
        let authority = &self.keys.authority;
        let response = CertificateResponse {
            certificate: authority.issue(&key, role, &hosts, self.now)?,
            authority: authority.anchor().pem().to_owned(),
            keys: (role == NodeRole::Master).then(|| self.keys.files()),
        };
        let record = NodeRecord {
            hostname: request.hostname,
            address: request.address.to_string(),
            granted_hosts,
            expires_at: authority.expiry(self.now),
            key_generation: self.keys.generation(),
            ..NodeRecord::default()
        };
        Ok((record, response))
    }
}

impl Identity {
    /// `GET /authority`: the CA certificate, as PEM. Standbys serve it too.
    pub(super) fn authority(&mut self, _: Request, _: &mut Context<Self>) -> Response {
        self.keyring()
            .map_or_else(not_managed, |it| Response::text(StatusCode::OK, it.get().authority.anchor().pem()))
    }

    /// `POST /nodes/certificate`. Idempotent. The node is in the registry before it gets its certificate, so that
    /// every certificate can be revoked.
    pub(super) fn issue_certificate(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let LeaderRequest { request, .. } = call;
        let (Some(keyring), Some(managed)) = (self.keyring(), self.security.managed.clone()) else {
            return not_managed().into();
        };
        let peer = request.peer.unwrap_or(ctx.address()).ip().to_canonical();
        let issuance =
            Issuance { keys: keyring.get(), managed, peer, now: ctx.wall_time().as_secs_f64() as u64 };
        let authenticated =
            ctx.try_blocking(move || issuance.authenticate(&request.body).map(|it| (issuance, it)));
        let response = ctx.and_then(authenticated, move |this, authenticated, ctx| match authenticated {
            Ok((issuance, applicant)) => this.sign_and_record(issuance, applicant, ctx),
            Err(error) => Future::ready(error.response()),
        });
        response.into()
    }

    fn sign_and_record(
        &mut self,
        issuance: Issuance,
        applicant: Applicant,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        let (name, now) = (applicant.key.name(applicant.role), issuance.now);
        // One request at a time for each node, so that a stolen agent cannot fill the queue of directory edits.
        if self.certificate_requests.len() >= REQUESTS_MAX || !self.certificate_requests.insert(name.clone())
        {
            return Future::ready(Response::text(
                StatusCode::SERVICE_UNAVAILABLE,
                "too many certificate requests; retry",
            ));
        }
        let signed = ctx.try_blocking(move || issuance.sign(applicant));
        let node = name.clone();
        let recorded = ctx.and_then(signed, move |this, signed, ctx| {
            this.edit_directory(ctx, move |directory| {
                let (record, response) = signed?;
                directory.put_node(node, record, now)?;
                Ok::<_, RequestError>(response)
            })
        });
        ctx.map(recorded.outcome(), move |this, recorded, _| {
            this.certificate_requests.remove(&name);
            match recorded {
                Ok(Ok(response)) => Response::json(json!(response).to_string()),
                Ok(Err(error)) => error.response(RequestError::status),
                Err(_) => Response::new(StatusCode::INTERNAL_SERVER_ERROR),
            }
        })
    }
}
