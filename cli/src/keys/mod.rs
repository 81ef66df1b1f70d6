//! The keys of a small cluster, in one directory: certificates, accounts, and who may do what.
//!
//! | file | who needs it |
//! | --- | --- |
//! | `authority.crt` | everybody |
//! | `authority.key` | `mesos keys`, to sign certificates |
//! | `daemon.crt`, `daemon.key`, `daemon.json` | masters and agents: their certificate, and the account of agents |
//! | `accounts.json`, `acls.json` | masters and agents |
//! | `client.crt`, `client.key`, `client.json` | people and frameworks: their certificate and account |

mod make;

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use auth::Account;
use auth::flags::HttpFlags;
use libprocess::Tls;
use libprocess::tls::machines;

use crate::http;
pub(crate) use make::{init, renew};

/// A directory that `mesos keys init` has made.
#[derive(Debug, Clone)]
pub(crate) struct Keys(PathBuf);

impl Keys {
    pub(crate) fn open(dir: &Path) -> anyhow::Result<Keys> {
        let dir = std::path::absolute(dir)?;
        let shown = dir.display();
        ensure!(
            dir.join("authority.crt").is_file(),
            "`{shown}` has no keys; `mesos keys init {shown}` makes them"
        );
        Ok(Keys(dir))
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.0
    }

    /// Whether the certificate of daemons is for all of these hosts.
    pub(crate) fn name(&self, hosts: &[String]) -> bool {
        let named = machines(&self.path("daemon.crt")).unwrap_or_default();
        hosts.iter().all(|host| named.contains(host))
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.join(file)
    }

    fn tls(&self, owner: &str) -> anyhow::Result<Tls> {
        let [certificate, key] = ["crt", "key"].map(|kind| self.path(&format!("{owner}.{kind}")));
        Ok(Tls::new(certificate, key, self.path("authority.crt")).with_env()?)
    }

    /// For the node of a master, or of `mesos service`.
    pub(crate) fn of_master(&self) -> anyhow::Result<Tls> {
        self.tls("daemon")
    }

    /// For the node of an agent. Its executors are on the same machine and have no certificates.
    pub(crate) fn of_agent(&self) -> anyhow::Result<Tls> {
        Ok(Tls { plain_on_this_machine: true, ..self.tls("daemon")? })
    }

    /// Everybody needs an account, except where the flags say something else.
    pub(crate) fn protect_master(&self, flags: &mut master::Flags) {
        let security = &mut flags.security;
        security.credentials.get_or_insert_with(|| self.path("accounts.json"));
        security.http.acls.get_or_insert_with(|| self.path("acls.json").display().to_string());
        security.authenticate_agents = true;
        security.authenticate_frameworks = true;
        security.authenticate_http_frameworks = true;
        security.http.authenticate_http_readonly = true;
        security.http.authenticate_http_readwrite = true;
    }

    /// The same for the API of `mesos service`.
    pub(crate) fn protect_service(&self, credentials: &mut Option<PathBuf>, http: &mut HttpFlags) {
        credentials.get_or_insert_with(|| self.path("accounts.json"));
        http.acls.get_or_insert_with(|| self.path("acls.json").display().to_string());
        http.authenticate_http_readonly = true;
    }

    /// See [`protect_master`](Self::protect_master).
    pub(crate) fn protect_agent(&self, flags: &mut agent::Flags) {
        let security = &mut flags.security;
        security.credential.get_or_insert_with(|| self.path("daemon.json"));
        security.http_credentials.get_or_insert_with(|| self.path("accounts.json"));
        security.http.acls.get_or_insert_with(|| self.path("acls.json").display().to_string());
        security.http.authenticate_http_readonly = true;
        security.http.authenticate_http_readwrite = true;
    }
}

/// Uses the keys in `--keys`, and the account in `--credential`, for all that this program asks of a cluster from now on. Without
/// keys, the variables `LIBPROCESS_SSL_…` count.
pub(crate) fn sign_in(keys: Option<&Path>, credential: Option<&Path>) -> anyhow::Result<()> {
    let keys = keys.map(Keys::open).transpose()?;
    let of_keys = keys.as_ref().map(|keys| keys.path("client.json"));
    if let Some(path) = credential.or(of_keys.as_deref()) {
        http::sign_in(&Account::read(path)?);
    }
    let tls = match &keys {
        Some(keys) => Some(keys.tls("client")?),
        None => Tls::from_env()?,
    };
    match tls {
        Some(tls) => http::use_tls(tls).context("this program cannot use TLS"),
        None => Ok(()),
    }
}
