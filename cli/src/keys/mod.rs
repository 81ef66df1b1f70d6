//! The keys directory of a small cluster: certificates, credentials and ACLs.
//!
//! | file | needed by |
//! | --- | --- |
//! | `authority.crt` | everyone: the CA certificate |
//! | `authority.key` | `mesos keys`, to sign certificates |
//! | `daemon.crt`, `daemon.key`, `daemon.json` | masters and agents: their certificate, and the agents' credential |
//! | `accounts.json`, `acls.json` | masters and agents |
//! | `client.crt`, `client.key`, `client.json` | users and frameworks: their certificate and credential |
//!
//! The daemons of a cluster from `mesos init` have [`NodeKeys`] instead.

pub(crate) mod enroll;
mod make;
mod node;
pub(crate) mod renewal;
mod sharing;

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
pub(crate) use enroll::fetch_authority;
use libprocess::Tls;
use libprocess::tls::subject_alt_names;
pub(crate) use make::{init, renew};
use mesos_auth::Account;
use mesos_auth::flags::HttpFlags;
pub(crate) use node::NodeKeys;

use crate::http;

/// A directory created by `mesos init`, `mesos join` or `mesos keys init`.
#[derive(Debug, Clone)]
pub(crate) struct Keys(PathBuf);

/// Allows plaintext within the machine and from its built-in container network, because executors have no certificates.
pub(crate) fn admit_executors(tls: Tls) -> Tls {
    Tls { allow_local_plaintext: true, is_local_container: Some(mesos_agent::is_on_bridge), ..tls }
}

impl Keys {
    pub(crate) fn open(dir: &Path) -> anyhow::Result<Keys> {
        let dir = std::path::absolute(dir)?;
        let shown = dir.display();
        ensure!(
            dir.join("authority.crt").is_file(),
            "`{shown}` has no keys that this user can read; `mesos init` and `mesos join` create them, or `mesos keys init {shown}`"
        );
        Ok(Keys(dir))
    }

    /// Returns whether the directory belongs to a node of a managed cluster.
    pub(crate) fn is_managed(&self) -> bool {
        NodeKeys::at(&self.0).has_certificate()
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.0
    }

    /// Returns whether the daemon certificate covers all of these hosts.
    pub(crate) fn name(&self, hosts: &[String]) -> bool {
        let named = subject_alt_names(&self.path("daemon.crt")).unwrap_or_default();
        hosts.iter().all(|host| named.contains(host))
    }

    /// Returns the command that adds `ip` to the daemon certificate, or `None` if the certificate covers it.
    pub(crate) fn renewal_for(&self, ip: IpAddr) -> Option<String> {
        (!self.is_managed() && !self.name(&[ip.to_string()]))
            .then(|| format!("mesos keys renew {} --host {ip}", self.0.display()))
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.join(file)
    }

    fn tls(&self, owner: &str) -> anyhow::Result<Tls> {
        let owner = if self.is_managed() { "node" } else { owner };
        let [certificate, key] = ["crt", "key"].map(|kind| self.path(&format!("{owner}.{kind}")));
        Ok(Tls::new(certificate, key, self.path("authority.crt")).with_env()?)
    }

    /// Returns the TLS configuration for a master or `mesos service`.
    pub(crate) fn of_master(&self) -> anyhow::Result<Tls> {
        self.tls("daemon")
    }

    /// Returns the TLS configuration for an agent.
    pub(crate) fn of_agent(&self) -> anyhow::Result<Tls> {
        self.tls("daemon").map(admit_executors)
    }

    /// Requires authentication everywhere. Uses this directory's credentials and ACLs unless flags name
    /// others.
    pub(crate) fn protect_master(&self, flags: &mut mesos_master::Flags) {
        let security = &mut flags.security;
        if !self.is_managed() {
            security.credentials.get_or_insert_with(|| self.path("accounts.json"));
            security.http.acls.get_or_insert_with(|| self.path("acls.json").display().to_string());
        }
        security.authenticate_agents = true;
        security.authenticate_frameworks = true;
        security.authenticate_http_frameworks = true;
        security.http.authenticate_http_readonly = true;
        security.http.authenticate_http_readwrite = true;
    }

    /// Like `protect_master`, for the API of `mesos service`.
    pub(crate) fn protect_service(&self, credentials: &mut Option<PathBuf>, http: &mut HttpFlags) {
        credentials.get_or_insert_with(|| self.path("accounts.json"));
        http.acls.get_or_insert_with(|| self.path("acls.json").display().to_string());
        http.authenticate_http_readonly = true;
    }

    /// See [`protect_master`](Self::protect_master).
    pub(crate) fn protect_agent(&self, flags: &mut mesos_agent::Flags) {
        let security = &mut flags.security;
        if self.is_managed() {
            security.authenticate_http_executors = true;
        } else {
            security.credential.get_or_insert_with(|| self.path("daemon.json"));
            security.http_credentials.get_or_insert_with(|| self.path("accounts.json"));
            security.http.acls.get_or_insert_with(|| self.path("acls.json").display().to_string());
        }
        security.http.authenticate_http_readonly = true;
        security.http.authenticate_http_readwrite = true;
    }
}

/// Installs the TLS keys from `--keys` and the credential from `--credential` for all subsequent requests.
/// Without keys, TLS is configured by the `LIBPROCESS_SSL_…` variables.
pub(crate) fn install_credentials(keys: Option<&Path>, credential: Option<&Path>) -> anyhow::Result<()> {
    let keys = keys.map(Keys::open).transpose()?;
    let file = |name: &str| keys.as_ref().map(|keys| keys.path(name)).filter(|path| path.exists());
    if let Some(path) = credential.or(file("client.json").as_deref()) {
        http::install_credentials(&Account::read(path)?);
    }
    let tls = match &keys {
        Some(keys) if file("node.crt").is_some() => {
            http::use_certificate_only();
            Some(keys.tls("node")?)
        }
        Some(keys) if file("client.crt").is_some() => Some(keys.tls("client")?),
        Some(keys) => Some(anonymous_tls(&keys.path("authority.crt")).with_env()?),
        None => Tls::from_env()?,
    };
    match tls {
        Some(tls) => http::use_tls(tls).context("could not set up TLS"),
        None => Ok(()),
    }
}

/// Returns the TLS configuration of a person, who has only the CA's certificate. An agent cannot pose as a master.
pub(crate) fn anonymous_tls(ca: &Path) -> Tls {
    Tls { rejected_servers: Some(mesos_auth::peers::AGENT_PREFIX), ..Tls::anonymous(Some(ca.to_owned())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_address_needs_a_renewal() {
        let dir = tempfile::tempdir().unwrap();
        init(dir.path(), &[]).unwrap();
        let (keys, ip) = (Keys::open(dir.path()).unwrap(), IpAddr::from([203, 0, 113, 7]));
        assert!(keys.renewal_for(ip).unwrap().ends_with("--host 203.0.113.7"));
        renew(dir.path(), &[ip.to_string()]).unwrap();
        assert_eq!(keys.renewal_for(ip), None);
    }
}
