//! The keys directory of one daemon.
//!
//! | file | contents |
//! | --- | --- |
//! | `authority.crt` | the CA certificate |
//! | `authority.key` | on masters, the CA: see [`Authority::bundle`] |
//! | `node.crt`, `node.key` | the daemon's certificate, and its private key, which never leaves the machine |
//! | `token.key` | on masters, the cluster keys |
//! | `directory` | on masters, a copy of the [`Directory`], so that no restore undoes a revocation |
//! | `directory.N` | the copy as it was at its version N, before a restore |
//! | `joined` | empty; marks the daemon's setup as complete |

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use libprocess::Tls;
use mesos_auth::Managed;
use mesos_auth::authority::{Anchor, Authority, NodeCertificate, NodeKey, generate_key};
use mesos_auth::directory::nodes::{KeyFiles, NodeRole};
use mesos_auth::directory::{Directory, SharedDirectory};
use mesos_auth::keyring::{AgentKeys, ClusterKeys, DaemonKeys, KeyStore, Keyring};
use mesos_cli::trust::{client_of_masters, node_tls};
use mesos_client::HttpClient;
use nix::ifaddrs::getifaddrs;

use crate::output::now;
use crate::output_file::write_durably;

/// The default of `--certificate_lifetime`.
const CERTIFICATE_LIFETIME: Duration = Duration::from_hours(7 * 24);

/// A node's keys directory, which may be missing or incomplete.
#[derive(Debug, Clone)]
pub(crate) struct NodeKeys(PathBuf);

impl NodeKeys {
    pub(crate) fn at(dir: &Path) -> NodeKeys {
        NodeKeys(dir.to_owned())
    }

    /// Opens a daemon's `--keys`.
    pub(crate) fn open(dir: &Path) -> anyhow::Result<NodeKeys> {
        let keys = NodeKeys(std::path::absolute(dir)?);
        ensure!(
            keys.has_certificate(),
            "`{}` has no keys that this user can read; `mesos init` and `mesos join` create them",
            keys.0.display()
        );
        Ok(keys)
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.0
    }

    fn has(&self, file: &str) -> bool {
        self.0.join(file).exists()
    }

    pub(crate) fn has_certificate(&self) -> bool {
        self.has("node.crt")
    }

    /// Returns whether the directory is bound to a cluster. A refused `mesos join` leaves only `authority.crt` and
    /// `node.key`, which do not count.
    pub(crate) fn has_cluster(&self) -> bool {
        self.has_certificate() || self.has("authority.key") || self.has("token.key")
    }

    pub(crate) fn has_joined(&self) -> bool {
        self.has("joined")
    }

    pub(crate) fn mark_joined(&self) -> anyhow::Result<()> {
        self.write("joined", "")
    }

    pub(crate) fn read(&self, file: &str) -> anyhow::Result<String> {
        let path = self.0.join(file);
        fs::read_to_string(&path).with_context(|| format!("could not read `{}`", path.display()))
    }

    /// Replaces a file, with mode 0600 unless it is a certificate. Creates the directory, with mode 0700, if it is missing.
    pub(crate) fn write(&self, file: &str, contents: impl AsRef<[u8]>) -> anyhow::Result<()> {
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        created.with_context(|| format!("could not create `{}`", self.0.display()))?;
        write_durably(&self.0.join(file), if file.ends_with(".crt") { 0o644 } else { 0o600 }, contents)
    }

    pub(crate) fn certificate(&self) -> anyhow::Result<NodeCertificate> {
        NodeCertificate::parse(&self.read("node.crt")?)
            .with_context(|| format!("`{}/node.crt` is damaged", self.0.display()))
    }

    /// Gives a master this identity, and makes it authenticate everyone. It issues certificates for `lifetime`.
    pub(crate) fn secure_master(
        &self,
        flags: &mut mesos_master::Flags,
        lifetime: Option<Duration>,
    ) -> anyhow::Result<Tls> {
        flags.has_joined = self.has_joined();
        let security = &mut flags.security;
        security.http.managed = Some(self.identity(NodeRole::Master, lifetime)?);
        security.authenticate_agents = true;
        security.authenticate_frameworks = true;
        security.authenticate_http_frameworks = true;
        security.http.authenticate_http_readonly = true;
        security.http.authenticate_http_readwrite = true;
        Ok(self.tls().with_env()?)
    }

    /// Gives an agent this identity, and makes it authenticate everyone.
    pub(crate) fn secure_agent(&self, flags: &mut mesos_agent::Flags) -> anyhow::Result<Tls> {
        let security = &mut flags.security;
        security.http.managed = Some(self.identity(NodeRole::Agent, None)?);
        security.authenticate_http_executors = true;
        security.http.authenticate_http_readonly = true;
        security.http.authenticate_http_readwrite = true;
        Ok(super::admit_executors(self.tls().with_env()?))
    }

    pub(super) fn tls(&self) -> Tls {
        node_tls(&self.0)
    }

    fn identity(&self, role: NodeRole, lifetime: Option<Duration>) -> anyhow::Result<Managed> {
        let name = self.certificate()?.name;
        ensure!(
            NodeRole::of(&name) == Some(role),
            "`{}` has the keys of {name}; each {role} needs its own keys, from `mesos join`",
            self.0.display()
        );
        let keys = match role {
            NodeRole::Agent => DaemonKeys::Agent(AgentKeys::new(&self.read("node.key")?, self.anchor()?)),
            NodeRole::Master => DaemonKeys::Master(Keyring::new(self.cluster_keys(lifetime)?, self.clone())),
        };
        Ok(Managed { name, keys, directory: SharedDirectory::with_copies(self.directories()?) })
    }

    /// Returns all stored copies of the directory.
    fn directories(&self) -> anyhow::Result<Vec<Directory>> {
        let mut copies = Vec::new();
        for file in fs::read_dir(&self.0).with_context(|| format!("could not list `{}`", self.0.display()))? {
            let name = file?.file_name().to_string_lossy().into_owned();
            let is_earlier = name.strip_prefix("directory.").is_some_and(|it| it.parse::<u64>().is_ok());
            if name == "directory" || is_earlier {
                copies.push(self.directory(&name)?);
            }
        }
        Ok(copies)
    }

    fn directory(&self, file: &str) -> anyhow::Result<Directory> {
        let path = self.0.join(file);
        let bytes = fs::read(&path).with_context(|| format!("could not read `{}`", path.display()))?;
        Directory::decode_copy(&bytes).with_context(|| {
            format!("could not use `{}`. It only protects a restore, so you can delete it", path.display())
        })
    }

    /// Writes only a change, because the disk may be full.
    fn store_directory(&self, directory: &Directory) -> anyhow::Result<()> {
        if let Ok(stored) = self.directory("directory") {
            // After a restart, a master first sees an older version, until it learns what is committed.
            if stored.restored_as == directory.restored_as && stored.version >= directory.version {
                return Ok(());
            }
            // Only the old copy knows what was revoked after a newer backup, which may be restored next.
            if stored.restored_as != directory.restored_as {
                self.write(&format!("directory.{}", stored.version), stored.encode_copy())?;
            }
        }
        self.write("directory", directory.encode_copy())
    }

    /// Generates the node's private key, unless it exists.
    pub(crate) fn ensure_private_key(&self) -> anyhow::Result<()> {
        if self.has("node.key") { Ok(()) } else { self.write("node.key", generate_key()?.serialize_pem()) }
    }

    /// Completes the keys of a cluster's first master. Returns the CA certificate, as PEM.
    pub(crate) fn found_cluster(&self) -> anyhow::Result<String> {
        self.ensure_cluster_keys()?;
        self.ensure_private_key()?;
        let authority = self.cluster_keys(None)?.authority;
        self.sign_own(&authority, &[])?;
        Ok(authority.anchor().pem().to_owned())
    }

    /// Generates the CA and the cluster key, unless an interrupted `mesos init` or the operator has put them here.
    fn ensure_cluster_keys(&self) -> anyhow::Result<()> {
        if self.has_cluster() {
            return Ok(());
        }
        let keys = ClusterKeys::new(Authority::generate(now() as u64, CERTIFICATE_LIFETIME)?);
        self.store_cluster_keys(&keys.files())?;
        self.write("authority.crt", keys.authority.anchor().pem())
    }

    /// The CA comes last, so that a master that serves it has the cluster key too.
    pub(super) fn store_cluster_keys(&self, files: &KeyFiles) -> anyhow::Result<()> {
        self.write("token.key", &files.token_key)?;
        self.write("authority.key", &files.authority_key)
    }

    pub(crate) fn cluster_keys(&self, lifetime: Option<Duration>) -> anyhow::Result<ClusterKeys> {
        let path = self.0.join("token.key");
        let token_key = fs::read(&path).with_context(|| format!("could not read `{}`", path.display()))?;
        let files = KeyFiles { authority_key: self.read("authority.key")?, token_key };
        ClusterKeys::parse(&files, lifetime.unwrap_or(CERTIFICATE_LIFETIME))
            .map_err(|error| anyhow::anyhow!("in `{}`, {error}", self.0.display()))
    }

    /// Returns the CA that the node trusts.
    pub(super) fn anchor(&self) -> anyhow::Result<Anchor> {
        Anchor::parse(self.read("authority.crt")?)
            .with_context(|| format!("`{}/authority.crt` is damaged", self.0.display()))
    }

    /// Returns a certificate signing request for the node's key, as PEM.
    pub(crate) fn csr(&self, authority: &Anchor) -> anyhow::Result<String> {
        NodeKey::csr(&self.read("node.key")?, authority).context("`node.key` is not a key")
    }

    /// Stores a certificate, and trusts only its CA from now on.
    pub(super) fn store_certificate(&self, certificate: &str, authority: &str) -> anyhow::Result<()> {
        self.write("node.crt", certificate)?;
        if self.read("authority.crt").is_ok_and(|it| it == authority) {
            Ok(())
        } else {
            self.write("authority.crt", authority)
        }
    }

    /// Issues a master's own certificate, for this machine's names and `hosts`.
    pub(crate) fn sign_own(&self, authority: &Authority, hosts: &[String]) -> anyhow::Result<()> {
        let (key, hosts) = (NodeKey::from_csr(&self.csr(authority.anchor())?)?, with_local_names(hosts)?);
        self.store_certificate(
            &authority.issue(&key, NodeRole::Master, &hosts, now() as u64)?,
            authority.anchor().pem(),
        )
    }

    /// A client of the masters that presents no certificate.
    pub(crate) fn anonymous_client(&self) -> anyhow::Result<HttpClient> {
        client_of_masters(Tls::anonymous(Some(self.0.join("authority.crt"))))
    }

    /// A client of the masters that presents the node's certificate.
    pub(crate) fn client(&self) -> anyhow::Result<HttpClient> {
        client_of_masters(self.tls())
    }
}

impl KeyStore for NodeKeys {
    fn store(&mut self, files: &KeyFiles) -> std::io::Result<()> {
        self.store_cluster_keys(files).map_err(std::io::Error::other)
    }

    fn store_copy(&mut self, directory: &Directory) -> std::io::Result<()> {
        self.store_directory(directory).map_err(|error| std::io::Error::other(format!("{error:#}")))
    }

    fn load(&self) -> std::io::Result<Option<ClusterKeys>> {
        // A master signs its own certificate when it starts.
        let keys = self.cluster_keys(None).and_then(|keys| self.csr(keys.authority.anchor()).map(|_| keys));
        keys.map(Some).map_err(|error| std::io::Error::other(format!("{error:#}")))
    }
}

/// Returns this host's names and addresses, followed by `hosts`.
fn with_local_names(hosts: &[String]) -> anyhow::Result<Vec<String>> {
    let name = nix::unistd::gethostname()?.to_string_lossy().into_owned();
    let addresses = getifaddrs()?.filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::from(it.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|it| it.ip().into()))
    });
    // Link-local addresses are useless to other hosts.
    let is_link_local = |ip: &IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    let addresses = addresses.filter(|ip| !is_link_local(ip)).map(|ip| ip.to_string());
    let mut all: Vec<String> = Vec::new();
    for host in ["localhost".to_owned(), name].into_iter().chain(addresses).chain(hosts.iter().cloned()) {
        if !all.contains(&host) {
            all.push(host);
        }
    }
    Ok(all)
}
