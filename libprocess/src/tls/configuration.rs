//! Reads certificates and keys, and configures rustls with them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{
    CipherSuite, ClientConfig, Error, NamedGroup, RootCertStore, ServerConfig, SupportedCipherSuite,
    SupportedProtocolVersion,
};
use x509_parser::x509::X509Version;

use super::verifier::PeerVerifier;
use super::{CertificateSubject, Identity, Tls};

/// An error in the TLS configuration.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The texts describe it.
pub enum TlsError {
    #[error("could not read `{path}`")]
    Unreadable { path: PathBuf, source: pem::Error },
    #[error("`{path}` has no {what} in PEM form")]
    Missing { path: PathBuf, what: &'static str },
    #[error("the certificate in `{certificate}` cannot be used with the key in `{key}`")]
    Unusable { certificate: PathBuf, key: PathBuf, source: Error },
    #[error(
        "the certificate in `{0}` has X.509 version 1; issue one with a subjectAltName extension, which has version 3"
    )]
    Version1(PathBuf),
    #[error("the CA certificates in `{path}` cannot be used")]
    InvalidCa { path: PathBuf, source: VerifierBuilderError },
    #[error(
        "none of the ciphers `{0}` is secure enough; use ECDHE-RSA-AES128-GCM-SHA256, or \
         ECDHE-ECDSA-AES128-GCM-SHA256 for an elliptic-curve key"
    )]
    Ciphers(String),
    #[error("client certificates require your own CA: specify its certificate (LIBPROCESS_SSL_CA_FILE)")]
    MissingCa,
    #[error(
        "a node that accepts connections needs a certificate (LIBPROCESS_SSL_CERT_FILE and LIBPROCESS_SSL_KEY_FILE)"
    )]
    MissingIdentity,
    #[error("TLS 1.2 and TLS 1.3 are both disabled, and older versions are not secure")]
    Versions,
}

/// The rustls configurations built from the certificate files.
pub(super) struct TlsConfigs {
    /// `None` without a certificate.
    pub(super) server: Option<Arc<ServerConfig>>,
    /// For connections to other nodes. Skips hostname verification, which
    /// `CertificateSubject::matches_address` does separately.
    pub(super) client: Arc<ClientConfig>,
    pub(super) own: Option<CertificateSubject>,
    roots: Option<Arc<RootCertStore>>,
    /// Closes the connections whose peers `roots` has verified. `None` on a node without a certificate, whose connections
    /// give its peers no rights.
    pub(super) is_distrusted: Option<Arc<AtomicBool>>,
}

impl TlsConfigs {
    /// Takes over the connections of `old`, or closes them if one of its CAs is no longer trusted.
    pub(super) fn replace(&mut self, old: &TlsConfigs) {
        let (Some(before), Some(after)) = (&old.roots, &self.roots) else { return };
        if before.roots.iter().all(|root| after.roots.contains(root)) {
            self.is_distrusted.clone_from(&old.is_distrusted);
        } else if let Some(is_distrusted) = &old.is_distrusted {
            is_distrusted.store(true, Ordering::Relaxed);
        }
    }
}

impl Identity {
    fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        PrivateKeyDer::from_pem_file(&self.key).map_err(|error| unreadable(&self.key, "key", error))
    }

    fn unusable(&self, source: Error) -> TlsError {
        let is_version_1 = |der: &CertificateDer<'_>| {
            x509_parser::parse_x509_certificate(der).is_ok_and(|(_, it)| it.version() == X509Version::V1)
        };
        if certificates(&self.certificate).is_ok_and(|chain| chain.first().is_some_and(is_version_1)) {
            return TlsError::Version1(self.certificate.clone());
        }
        TlsError::Unusable { certificate: self.certificate.clone(), key: self.key.clone(), source }
    }
}

impl Tls {
    /// Loads the certificate, key and CA files.
    pub(super) fn load(&self) -> Result<TlsConfigs, TlsError> {
        let provider = self.provider()?;
        let Some(identity) = &self.identity else {
            let client = self.client(provider, self.root_store()?, false)?;
            return Ok(TlsConfigs {
                server: None,
                client: Arc::new(client),
                own: None,
                roots: None,
                is_distrusted: None,
            });
        };
        let chain = certificates(&identity.certificate)?;
        let own = chain.first().and_then(|own| CertificateSubject::of(own));
        let roots = self.root_store()?;
        let server = ServerConfig::builder_with_provider(without_p384(&provider))
            .with_protocol_versions(&self.versions())
            .map_err(|_| TlsError::Versions)?;
        let server = match &roots {
            // A client certificate's name authenticates the client, so the system's CAs must not be trusted
            // for this.
            _ if self.ca.is_none() && self.require_client_certificate => {
                return Err(TlsError::MissingCa);
            }
            Some(roots) if self.ca.is_some() => {
                let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
                let clients = match self.require_client_certificate {
                    true => clients,
                    false => clients.allow_unauthenticated(),
                };
                server.with_client_cert_verifier(clients.build().map_err(|error| self.invalid_ca(error))?)
            }
            _ => server.with_no_client_auth(),
        };
        let server = server
            .with_single_cert(chain, identity.private_key()?)
            .map_err(|error| identity.unusable(error))?;
        let client = self.client(provider, roots.clone(), false)?;
        Ok(TlsConfigs {
            server: Some(Arc::new(server)),
            client: Arc::new(client),
            own,
            roots,
            is_distrusted: Some(Arc::default()),
        })
    }

    /// Builds a rustls configuration for HTTP clients. If verification is enabled, it includes hostname
    /// verification.
    ///
    /// # Errors
    ///
    /// Fails if a certificate, key or CA file is unusable, or if no cipher or TLS version is enabled.
    pub fn http_client(&self) -> Result<Arc<ClientConfig>, TlsError> {
        Ok(Arc::new(self.client(self.provider()?, self.root_store()?, true)?))
    }

    fn client(
        &self,
        provider: Arc<CryptoProvider>,
        roots: Option<Arc<RootCertStore>>,
        checks_names: bool,
    ) -> Result<ClientConfig, TlsError> {
        let webpki = roots
            .map(|roots| WebPkiServerVerifier::builder_with_provider(roots, provider.clone()).build())
            .transpose()
            .map_err(|error| self.invalid_ca(error))?;
        let algorithms = provider.signature_verification_algorithms;
        let client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&self.versions())
            .map_err(|_| TlsError::Versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(PeerVerifier {
                webpki,
                algorithms,
                checks_names,
                rejected: self.rejected_servers,
            }));
        let Some(identity) = &self.identity else { return Ok(client.with_no_client_auth()) };
        client
            .with_client_auth_cert(certificates(&identity.certificate)?, identity.private_key()?)
            .map_err(|error| identity.unusable(error))
    }

    fn invalid_ca(&self, source: VerifierBuilderError) -> TlsError {
        TlsError::InvalidCa { path: self.ca.clone().unwrap_or_default(), source }
    }

    /// Loads the trusted CA certificates. Returns `None` if verification is disabled.
    fn root_store(&self) -> Result<Option<Arc<RootCertStore>>, TlsError> {
        if !self.verifies() {
            return Ok(None);
        }
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(match &self.ca {
            Some(path) if path.is_dir() => in_directory(path)?,
            Some(path) => certificates(path)?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        Ok(Some(Arc::new(store)))
    }

    fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let versions = [(self.tls_1_3, &TLS13), (self.tls_1_2, &TLS12)];
        versions.into_iter().filter_map(|(is_on, version)| is_on.then_some(version)).collect()
    }

    fn provider(&self) -> Result<Arc<CryptoProvider>, TlsError> {
        #[expect(deprecated, reason = "the provider with post-quantum algorithms takes minutes to compile")]
        let mut provider = ring::default_provider();
        // Prefer X25519 (RFC 7748), as OpenSSL does. A key exchange with P-384 takes milliseconds.
        provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519);
        // Prefer AES-128-GCM, the one suite that RFC 8446 §9.1 requires. It is as strong as X25519, and has 10 rounds, not 14.
        provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
        if let Some(names) = &self.ciphers {
            let named: Vec<CipherSuite> = names.split(':').filter_map(cipher).collect();
            if named.is_empty() {
                return Err(TlsError::Ciphers(names.clone()));
            }
            let is_tls_1_3 = |suite: &SupportedCipherSuite| suite.tls13().is_some();
            provider.cipher_suites.retain(|suite| is_tls_1_3(suite) || named.contains(&suite.suite()));
        }
        Ok(Arc::new(provider))
    }
}

/// A rustls server chooses P-384 whenever a client supports it, whichever key share the client has sent. That costs a second
/// round trip and milliseconds of CPU. Every client supports P-256 (RFC 8446, section 9.1).
fn without_p384(provider: &CryptoProvider) -> Arc<CryptoProvider> {
    let mut provider = provider.clone();
    provider.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
    Arc::new(provider)
}

/// Maps an OpenSSL cipher name to a cipher suite. Returns `None` for unsupported or insecure ciphers.
fn cipher(name: &str) -> Option<CipherSuite> {
    Some(match name.trim() {
        "ECDHE-ECDSA-AES128-GCM-SHA256" => CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        "ECDHE-ECDSA-AES256-GCM-SHA384" => CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        "ECDHE-ECDSA-CHACHA20-POLY1305" => CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
        "ECDHE-RSA-AES128-GCM-SHA256" => CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        "ECDHE-RSA-AES256-GCM-SHA384" => CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        "ECDHE-RSA-CHACHA20-POLY1305" => CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
        _ => return None,
    })
}

fn unreadable(path: &Path, what: &'static str, source: pem::Error) -> TlsError {
    match source {
        pem::Error::NoItemsFound => TlsError::Missing { path: path.to_owned(), what },
        source => TlsError::Unreadable { path: path.to_owned(), source },
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match read {
        Ok(read) if read.is_empty() => Err(unreadable(path, "certificate", pem::Error::NoItemsFound)),
        read => read.map_err(|error| unreadable(path, "certificate", error)),
    }
}

/// Returns the DNS names and IP addresses for which the certificate file is valid.
///
/// # Errors
///
/// Fails if the file is unreadable or contains no certificate.
pub fn subject_alt_names(certificate: &Path) -> Result<Vec<String>, TlsError> {
    let owner =
        certificates(certificate)?.first().and_then(|certificate| CertificateSubject::of(certificate));
    Ok(owner.map(|owner| owner.alt_names()).unwrap_or_default())
}

/// Loads all certificates in a directory, skipping files that contain none.
fn in_directory(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let files =
        std::fs::read_dir(path).map_err(|error| unreadable(path, "certificate", pem::Error::Io(error)))?;
    let all: Vec<_> =
        files.flatten().flat_map(|file| certificates(&file.path()).unwrap_or_default()).collect();
    if all.is_empty() { Err(unreadable(path, "certificate", pem::Error::NoItemsFound)) } else { Ok(all) }
}
