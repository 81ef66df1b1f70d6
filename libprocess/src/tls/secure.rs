//! TLS for a running node: performs handshakes, and reloads certificates when their files change.

use std::io;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use actix_rt::ArbiterHandle;
use parking_lot::{Mutex, RwLock};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::configuration::TlsConfigs;
use super::explain::{explain, is_without_tls};
use super::subject::HostnameCache;
use super::{CertificateSubject, ReadAhead, Socket, Tls, TlsError};
use crate::net::recent::RecentAddresses;
use crate::net::{Address, is_within_machine};

/// Interval for polling the certificate files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// A warning is logged daily once the certificate expires within this many seconds, and is in the last quarter of
/// its lifetime.
const EXPIRES_SOON: i64 = 30 * 24 * 3600;
const REPORT_EVERY: u32 = 24 * 3600 / RELOAD_INTERVAL.as_secs() as u32;
/// Timeout for an outgoing handshake. A plaintext peer may just wait for the rest of an HTTP request.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for resolving the hostnames in a peer's certificate. IP addresses and cached names need no lookup.
const DNS_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to keep using plaintext with a peer found to lack TLS.
const PLAINTEXT_TTL: Duration = Duration::from_secs(600);
/// The content type of a TLS handshake record, which is the first byte of a TLS connection. No HTTP request
/// begins with it.
const HANDSHAKE: u8 = 0x16;
/// The response to a plaintext client when TLS is required.
const REFUSAL: &[u8] = b"HTTP/1.1 426 Upgrade Required\r\nUpgrade: TLS/1.2\r\nConnection: Upgrade, close\r\n\
    Content-Type: text/plain\r\nContent-Length: 55\r\n\r\nThis port speaks TLS only: use https:// in front of it.";
/// Timeout for reading a rejected client's request. Closing with unread data sends a reset, which would hide
/// the response.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct TlsContext {
    settings: Tls,
    loaded: RwLock<Arc<TlsConfigs>>,
    /// The file metadata at the last load.
    seen: Mutex<Vec<Option<FileStamp>>>,
    /// Peers known to lack TLS. Plaintext is used with them only where the settings allow it.
    plain: RecentAddresses,
    found: HostnameCache,
}

/// File metadata for detecting changes.
#[derive(PartialEq)]
struct FileStamp {
    modified: Option<SystemTime>,
    size: u64,
    inode: u64,
}

impl FileStamp {
    fn of(path: &Path) -> Option<FileStamp> {
        let file = std::fs::metadata(path).ok()?;
        Some(FileStamp { modified: file.modified().ok(), size: file.len(), inode: file.ino() })
    }
}

/// The peer's certificate is not valid for the peer's address.
#[derive(Debug, thiserror::Error)]
#[error("the certificate of {address} is valid for {machines} only, and none of them matches that address")]
struct AddressMismatch {
    address: Address,
    machines: String,
}

impl TlsContext {
    /// Loads the certificate files, and starts watching them for changes on `watcher`.
    pub(crate) fn start(
        settings: Tls,
        is_client: bool,
        watcher: &ArbiterHandle,
    ) -> Result<Arc<TlsContext>, TlsError> {
        if settings.identity.is_none() && !is_client {
            return Err(TlsError::MissingIdentity);
        }
        let seen = stamps(&settings);
        let loaded = Arc::new(settings.load()?);
        let secure = Arc::new(TlsContext {
            settings,
            loaded: RwLock::new(loaded),
            seen: Mutex::new(seen),
            plain: RecentAddresses::default(),
            found: HostnameCache::default(),
        });
        watcher.spawn(watch_files(Arc::downgrade(&secure)));
        Ok(secure)
    }

    /// Accepts a connection as TLS or plaintext, depending on its first byte.
    pub(crate) async fn accept(&self, mut stream: TcpStream) -> io::Result<Socket> {
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let peer = stream.peer_addr()?;
        if first[0] == HANDSHAKE {
            let loaded = self.loaded.read().clone();
            let server = loaded.server.clone();
            let acceptor =
                TlsAcceptor::from(server.ok_or_else(|| io::Error::other(TlsError::MissingIdentity))?);
            return match acceptor.accept(ReadAhead::new(stream)).await {
                Ok(mut stream) => {
                    let (socket, session) = stream.get_mut();
                    socket.is_distrusted = session.peer_certificates().and(loaded.is_distrusted.clone());
                    Ok(Socket::Tls(Box::new(stream.into())))
                }
                Err(error) => {
                    tracing::warn!(%peer, error = explain(&error), "TLS handshake with a client failed");
                    Err(error)
                }
            };
        }
        if self.allows_plaintext(&stream) {
            return Ok(Socket::Plain(stream));
        }
        tracing::warn!(%peer, "a client without TLS was refused");
        let _ = timeout(DRAIN_TIMEOUT, stream.read(&mut [0; 4096])).await;
        stream.write_all(REFUSAL).await?;
        stream.shutdown().await?;
        Err(io::Error::other("the client speaks no TLS"))
    }

    /// Performs the client handshake. Returns `None` if the peer lacks TLS and downgrading is allowed. The
    /// caller must then reconnect, because the failed handshake has spoiled this connection.
    pub(crate) async fn connect(&self, stream: TcpStream, to: Address) -> io::Result<Option<Socket>> {
        let allows_plaintext = self.allows_plaintext(&stream);
        if allows_plaintext && self.plain.contains(to) {
            return Ok(Some(Socket::Plain(stream)));
        }
        match self.handshake(stream, to).await {
            Err(error) if allows_plaintext && is_without_tls(&error) => {
                self.plain.add(to, PLAINTEXT_TTL);
                Ok(None)
            }
            connected => connected.map(Some),
        }
    }

    async fn handshake(&self, stream: TcpStream, to: Address) -> io::Result<Socket> {
        let within_machine = is_within_machine(&stream);
        let (loaded, mut stream) = (self.loaded.read().clone(), ReadAhead::new(stream));
        stream.is_distrusted.clone_from(&loaded.is_distrusted);
        let connector = TlsConnector::from(loaded.client.clone());
        let name = ServerName::IpAddress(to.ip().into());
        let stream = match timeout(HANDSHAKE_TIMEOUT, connector.connect(name, stream)).await {
            Ok(connected) => Socket::Tls(Box::new(connected?.into())),
            Err(_) => return Err(io::ErrorKind::TimedOut.into()),
        };
        // A local connection cannot be intercepted, and few certificates list loopback addresses.
        if self.settings.verifies()
            && !within_machine
            && let Some(owner) = stream.certificate().and_then(CertificateSubject::of)
            && !timeout(DNS_TIMEOUT, owner.matches_address(to.ip().to_canonical(), &self.found))
                .await
                .unwrap_or(false)
        {
            return Err(io::Error::other(AddressMismatch {
                address: to,
                machines: owner.alt_names().join(", "),
            }));
        }
        Ok(stream)
    }

    /// Records that a client claiming `address` connected in plaintext. Claims from other machines are
    /// ignored, because they would allow a downgrade attack.
    pub(crate) fn record_plaintext_peer(&self, address: Address, client_ip: IpAddr) {
        if client_ip.is_loopback() || client_ip == address.ip().to_canonical() {
            self.plain.add(address, PLAINTEXT_TTL);
        }
    }

    /// Records that a peer requires TLS.
    pub(crate) fn record_tls_peer(&self, address: Address) {
        self.plain.remove(address);
    }

    fn allows_plaintext(&self, stream: &TcpStream) -> bool {
        let is_container = || match (self.settings.is_local_container, stream.peer_addr()) {
            (Some(is_local_container), Ok(peer)) => is_local_container(peer.ip().to_canonical()),
            _ => false,
        };
        self.settings.support_downgrade
            || self.settings.allow_local_plaintext && (is_within_machine(stream) || is_container())
    }

    /// Reloads the files if they have changed. If the new files are invalid, the old certificates stay in
    /// use. If a CA was removed, connections to peers with certificates fail at their next read or write.
    fn reload_if_changed(&self) {
        if !self.settings.reload {
            return;
        }
        let stamps = stamps(&self.settings);
        if *self.seen.lock() == stamps {
            return;
        }
        // Update even if loading fails, so that the error is logged only once.
        *self.seen.lock() = stamps;
        match self.settings.load() {
            Ok(mut loaded) => {
                loaded.replace(&self.loaded.read());
                *self.loaded.write() = Arc::new(loaded);
                let certificate =
                    self.settings.identity.as_ref().map(|it| it.certificate.display().to_string());
                tracing::info!(certificate, "reloaded the certificates for new connections");
            }
            Err(error) => {
                let why = std::error::Error::source(&error).map(ToString::to_string);
                tracing::warn!(%error, why, "failed to reload the certificates; keeping the previous ones");
            }
        }
    }

    #[expect(clippy::disallowed_methods, reason = "certificates expire by wall-clock time")]
    fn report_expiry(&self) {
        let Some(identity) = &self.settings.identity else { return };
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let (valid_from, expires_at) =
            self.loaded.read().own.as_ref().map_or((0, i64::MAX), |own| (own.valid_from, own.expires_at));
        let left = expires_at.saturating_sub_unsigned(now.as_secs());
        let certificate = identity.certificate.display();
        if left <= 0 {
            tracing::error!(%certificate, "the certificate of this node has expired; peers will reject it");
        } else if left < EXPIRES_SOON.min((expires_at - valid_from) / 4) {
            tracing::warn!(%certificate, days = left / 86_400, "the certificate of this node expires soon");
        }
    }
}

fn stamps(settings: &Tls) -> Vec<Option<FileStamp>> {
    let mut files: Vec<_> =
        settings.identity.iter().flat_map(|it| [it.certificate.clone(), it.key.clone()]).collect();
    files.extend(settings.ca.clone());
    // Overwriting a file in place does not change its directory's mtime.
    let ca_dirs = settings.ca.iter().filter_map(|path| std::fs::read_dir(path).ok());
    files.extend(ca_dirs.flatten().flatten().map(|file| file.path()));
    files.sort();
    files.iter().map(|path| FileStamp::of(path)).collect()
}

/// Polls the files until the node shuts down.
async fn watch_files(secure: Weak<TlsContext>) {
    for n in 0_u32.. {
        let Some(current) = secure.upgrade() else { return };
        let looked = tokio::task::spawn_blocking(move || {
            current.reload_if_changed();
            if n.is_multiple_of(REPORT_EVERY) {
                current.report_expiry();
            }
        });
        let _ = looked.await;
        tokio::time::sleep(RELOAD_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    #[test]
    fn a_changed_file_is_read_only_with_reload() {
        let _system = actix_rt::System::new();
        let (watcher, ca) = (actix_rt::Arbiter::new(), tempfile::NamedTempFile::new().unwrap());
        let pem = CertificateParams::default().self_signed(&KeyPair::generate().unwrap()).unwrap().pem();
        for reload in [true, false] {
            std::fs::write(&ca, &pem).unwrap();
            let settings = Tls { reload, ..Tls::anonymous(Some(ca.path().into())) };
            let context = TlsContext::start(settings, true, &watcher.handle()).unwrap();
            let first = context.loaded.read().clone();
            std::fs::write(&ca, pem.repeat(2)).unwrap();
            context.reload_if_changed();
            // The watcher may have seen the change first, and still be loading the file.
            mesos_testkit::eventually_is(mesos_testkit::SOON, "reloaded", reload, || {
                !Arc::ptr_eq(&first, &context.loaded.read())
            });
        }
    }

    #[test]
    fn an_invalid_certificate_does_not_replace_a_valid_one() {
        // This system never runs, so only the test reloads.
        let _system = actix_rt::System::new();
        let directory = tempfile::tempdir().unwrap();
        let (certificate, key) = (directory.path().join("node.crt"), directory.path().join("node.key"));
        let pair = KeyPair::generate().unwrap();
        std::fs::write(&certificate, CertificateParams::default().self_signed(&pair).unwrap().pem()).unwrap();
        std::fs::write(&key, pair.serialize_pem()).unwrap();
        std::fs::copy(&certificate, directory.path().join("ca.crt")).unwrap();
        let settings = Tls { reload: true, ..Tls::new(&certificate, &key, directory.path().join("ca.crt")) };
        let context = TlsContext::start(settings, true, &actix_rt::Arbiter::current()).unwrap();
        let first = context.loaded.read().clone();

        std::fs::write(&certificate, "x").unwrap();
        context.reload_if_changed();
        assert!(*context.seen.lock() == stamps(&context.settings), "the change was noticed");
        assert!(Arc::ptr_eq(&first, &context.loaded.read()));
    }
}
