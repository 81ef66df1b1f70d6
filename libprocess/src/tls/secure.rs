//! The TLS of a running node: accepts and opens connections, and follows changes of the files.

use std::io;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, RwLock};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::configuration::Loaded;
use super::explain::is_without_tls;
use super::owner::Found;
use super::{Owner, Tls, TlsError, explain};
use crate::host::runtime::Runtime;
use crate::recent::RecentAddresses;
use crate::socket::Socket;
use crate::socket::is_within_machine;
use crate::upid::Address;

/// How often the files are looked at.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// A certificate that expires within this time is reported once a day.
const EXPIRES_SOON: i64 = 30 * 24 * 3600;
const REPORT_EVERY: u32 = 24 * 3600 / LOOK_INTERVAL.as_secs() as u32;
/// Time for the handshake of a connection that this node opens. A peer without TLS may wait for the end of a request.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(2);
/// Time to look up the names in the certificate of a peer. Addresses need none, nor do names that were found within a day.
const LOOK_UP_WITHIN: Duration = Duration::from_secs(10);
/// How long a peer that has shown no TLS is called without it.
const PLAIN_FOR: Duration = Duration::from_secs(600);
/// The first byte of a TLS connection. No request begins with it.
const HANDSHAKE: u8 = 0x16;
/// The answer to a client without TLS, if this node wants it.
const REFUSAL: &[u8] = b"HTTP/1.1 426 Upgrade Required\r\nUpgrade: TLS/1.2\r\nConnection: Upgrade, close\r\n\
    Content-Type: text/plain\r\nContent-Length: 55\r\n\r\nThis port speaks TLS only: use https:// in front of it.";
/// Time for the request of a refused client. If it stayed unread, the client would see a reset instead of the answer.
const REFUSED_WITHIN: Duration = Duration::from_secs(1);

pub(crate) struct Secure {
    settings: Tls,
    loaded: RwLock<Arc<Loaded>>,
    /// The files as they were when they were read.
    seen: Mutex<Vec<Option<Stamp>>>,
    /// Peers that speak no TLS. They are called without it only where that is allowed.
    plain: RecentAddresses,
    found: Found,
}

/// Tells two versions of a file apart.
#[derive(PartialEq)]
struct Stamp {
    modified: Option<SystemTime>,
    size: u64,
    inode: u64,
}

impl Stamp {
    fn of(path: &Path) -> Option<Stamp> {
        let file = std::fs::metadata(path).ok()?;
        Some(Stamp { modified: file.modified().ok(), size: file.len(), inode: file.ino() })
    }
}

/// An error that names the machines of a certificate.
#[derive(Debug, thiserror::Error)]
#[error("the certificate of {address} is valid for {machines} only, and none of them is there")]
struct OtherMachine {
    address: Address,
    machines: String,
}

impl Secure {
    /// Reads the files, and again whenever they change.
    pub(crate) fn start(settings: Tls, runtime: &Runtime) -> Result<Arc<Secure>, TlsError> {
        let seen = stamps(&settings);
        let loaded = Arc::new(settings.load()?);
        let secure = Arc::new(Secure {
            settings,
            loaded: RwLock::new(loaded),
            seen: Mutex::new(seen),
            plain: RecentAddresses::default(),
            found: Found::default(),
        });
        runtime.arbiter(0).spawn(follow_files(Arc::downgrade(&secure)));
        Ok(secure)
    }

    /// Accepts a connection as what its first byte shows it to be.
    pub(crate) async fn accept(&self, mut stream: TcpStream) -> io::Result<Socket> {
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let peer = stream.peer_addr()?;
        if first[0] == HANDSHAKE {
            let acceptor = TlsAcceptor::from(self.loaded.read().server.clone());
            return match acceptor.accept(stream).await {
                Ok(stream) => Ok(Socket::Tls(Box::new(stream.into()))),
                Err(error) => {
                    tracing::warn!(%peer, error = explain(&error), "no secure connection with a client");
                    Err(error)
                }
            };
        }
        if self.may_be_plain(&stream) {
            return Ok(Socket::Plain(stream));
        }
        tracing::warn!(%peer, "a client without TLS was refused");
        let _ = timeout(REFUSED_WITHIN, stream.read(&mut [0; 4096])).await;
        stream.write_all(REFUSAL).await?;
        stream.shutdown().await?;
        Err(io::Error::other("the client speaks no TLS"))
    }

    /// Secures a connection that this node has opened. `None` if the peer has no TLS and needs none: then it needs a new
    /// connection, because it did not understand the beginning of this one.
    pub(crate) async fn connect(&self, stream: TcpStream, to: Address) -> io::Result<Option<Socket>> {
        let may_be_plain = self.may_be_plain(&stream);
        if may_be_plain && self.plain.contains(to) {
            return Ok(Some(Socket::Plain(stream)));
        }
        match self.handshake(stream, to).await {
            Err(error) if may_be_plain && is_without_tls(&error) => {
                self.plain.add(to, PLAIN_FOR);
                Ok(None)
            }
            connected => connected.map(Some),
        }
    }

    async fn handshake(&self, stream: TcpStream, to: Address) -> io::Result<Socket> {
        let within_machine = is_within_machine(&stream);
        let connector = TlsConnector::from(self.loaded.read().client.clone());
        let name = ServerName::IpAddress(to.ip().into());
        let stream = match timeout(HANDSHAKE_WITHIN, connector.connect(name, stream)).await {
            Ok(connected) => Socket::Tls(Box::new(connected?.into())),
            Err(_) => return Err(io::ErrorKind::TimedOut.into()),
        };
        // Nobody can redirect a connection within this machine, and few certificates name loopback addresses.
        if self.settings.verifies()
            && !within_machine
            && let Some(owner) = stream.certificate().and_then(|certificate| Owner::of(certificate))
            && !timeout(LOOK_UP_WITHIN, owner.is_at(to.ip().to_canonical(), &self.found))
                .await
                .unwrap_or(false)
        {
            return Err(io::Error::other(OtherMachine {
                address: to,
                machines: owner.machines().join(", "),
            }));
        }
        Ok(stream)
    }

    /// A client that claims this address has connected without TLS. One that is elsewhere could keep two nodes from using TLS.
    pub(crate) fn speaks_plain(&self, address: Address, client_ip: IpAddr) {
        if client_ip.is_loopback() || client_ip == address.ip().to_canonical() {
            self.plain.add(address, PLAIN_FOR);
        }
    }

    /// A peer wants TLS.
    pub(crate) fn speaks_tls(&self, address: Address) {
        self.plain.remove(address);
    }

    fn may_be_plain(&self, stream: &TcpStream) -> bool {
        self.settings.support_downgrade || self.settings.plain_on_this_machine && is_within_machine(stream)
    }

    /// Reads the files again if they have changed. If they cannot be used, the old certificates stay.
    fn look(&self) {
        let stamps = stamps(&self.settings);
        if *self.seen.lock() == stamps {
            return;
        }
        // Set even if the files cannot be used, so that this is reported once.
        *self.seen.lock() = stamps;
        match self.settings.load() {
            Ok(loaded) => {
                *self.loaded.write() = Arc::new(loaded);
                let certificate = self.settings.certificate.display();
                tracing::info!(%certificate, "the certificates have changed; new connections use them");
            }
            Err(error) => {
                let why = std::error::Error::source(&error).map(ToString::to_string);
                tracing::warn!(%error, why, "the certificates have changed, but the old ones stay in use");
            }
        }
    }

    #[expect(clippy::disallowed_methods, reason = "certificates expire by the time of the world")]
    fn report_expiry(&self) {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let expires_at = self.loaded.read().own.as_ref().map_or(i64::MAX, |own| own.expires_at);
        let left = expires_at.saturating_sub_unsigned(now.as_secs());
        let certificate = self.settings.certificate.display();
        if left <= 0 {
            tracing::error!(%certificate, "the certificate of this node has expired, and others refuse it");
        } else if left < EXPIRES_SOON {
            tracing::warn!(%certificate, days = left / 86_400, "the certificate of this node expires soon");
        }
    }
}

fn stamps(settings: &Tls) -> Vec<Option<Stamp>> {
    let mut files = vec![settings.certificate.clone(), settings.key.clone()];
    files.extend(settings.authority.clone());
    // A file that is written in place does not change its directory.
    let authorities = settings.authority.iter().filter_map(|path| std::fs::read_dir(path).ok());
    files.extend(authorities.flatten().flatten().map(|file| file.path()));
    files.sort();
    files.iter().map(|path| Stamp::of(path)).collect()
}

/// Looks at the files until the node has ended.
async fn follow_files(secure: Weak<Secure>) {
    for n in 0_u32.. {
        let Some(current) = secure.upgrade() else { return };
        let looked = tokio::task::spawn_blocking(move || {
            current.look();
            if n.is_multiple_of(REPORT_EVERY) {
                current.report_expiry();
            }
        });
        let _ = looked.await;
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}
