//! TLS configuration: a node's certificate and the CAs it trusts.
//!
//! Pass a [`Tls`] to [`NodeBuilder::tls`](crate::NodeBuilder::tls), or configure it with the
//! `LIBPROCESS_SSL_*` environment variables.

mod configuration;
mod environment;
mod explain;
mod read_ahead;
mod secure;
mod socket;
mod subject;
mod verifier;

use std::net::IpAddr;
use std::path::PathBuf;

pub use configuration::{TlsError, subject_alt_names};
pub(crate) use environment::Variables;
pub use explain::explain;
pub(crate) use explain::is_tls_error;
pub(crate) use read_ahead::ReadAhead;
pub(crate) use secure::TlsContext;
pub(crate) use socket::Socket;
pub(crate) use subject::CertificateSubject;

/// A node's TLS settings. All files are PEM-encoded.
///
/// The same certificate is used as both server and client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(unpredictable_function_pointer_comparisons, reason = "a clone has the same pointer")]
pub struct Tls {
    /// The node's own certificate. Only a [client](crate::NodeBuilder::client) can do without one.
    pub identity: Option<Identity>,
    /// The trusted CA certificates, as a file or a directory. Defaults to the system's trust store.
    pub ca: Option<PathBuf>,
    /// Verify that a peer's certificate is signed by a trusted CA and that its subject alternative names
    /// match the peer's address. A certificate with no DNS or IP names is accepted from any address, because
    /// a driver may run anywhere.
    pub verify: bool,
    /// Reject servers whose certificate's name starts with this prefix, even if a trusted CA has signed it.
    pub rejected_servers: Option<&'static str>,
    /// Require a client certificate (mutual TLS). Implies `verify`.
    pub require_client_certificate: bool,
    /// Also accept plaintext connections on the same port, and fall back to plaintext for nodes without TLS.
    pub support_downgrade: bool,
    /// Like `support_downgrade`, but only for connections within this machine.
    pub allow_local_plaintext: bool,
    /// Extends `allow_local_plaintext` to peers in other network namespaces of this machine. Called with the peer's
    /// address for each connection, so it must not block. The access policy still treats such a peer as remote.
    pub is_local_container: Option<fn(IpAddr) -> bool>,
    /// The TLS 1.2 cipher suites, as colon-separated OpenSSL names. Defaults to all secure suites.
    pub ciphers: Option<String>,
    /// Whether TLS 1.2 is enabled.
    pub tls_1_2: bool,
    /// Whether TLS 1.3 is enabled.
    pub tls_1_3: bool,
    /// Reload the files when they change, which is the default. Otherwise a node reads them only as it starts.
    pub reload: bool,
}

/// A certificate and its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The certificate chain: the node's certificate, followed by any intermediates.
    pub certificate: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
}

impl Tls {
    /// Creates settings that present `certificate` and verify peer certificates against the CAs in `ca`.
    pub fn new(certificate: impl Into<PathBuf>, key: impl Into<PathBuf>, ca: impl Into<PathBuf>) -> Tls {
        Tls { ca: Some(ca.into()), verify: true, ..Tls::unverified(certificate.into(), key.into()) }
    }

    /// Creates settings without certificate verification, which is Apache Mesos's default.
    fn unverified(certificate: PathBuf, key: PathBuf) -> Tls {
        Tls { identity: Some(Identity { certificate, key }), ..Tls::anonymous(None) }
    }

    /// Creates the settings of a client that has no certificate. It verifies servers against the CAs in `ca`. With
    /// `None` it accepts any server, and must not send credentials.
    pub fn anonymous(ca: Option<PathBuf>) -> Tls {
        Tls {
            identity: None,
            verify: ca.is_some(),
            ca,
            rejected_servers: None,
            require_client_certificate: false,
            support_downgrade: false,
            allow_local_plaintext: false,
            is_local_container: None,
            ciphers: None,
            tls_1_2: true,
            tls_1_3: true,
            reload: true,
        }
    }

    fn verifies(&self) -> bool {
        self.verify || self.require_client_certificate
    }
}
