//! Mutual TLS 1.3 between the holders of a job's secret.
//!
//! Workers run as the job's user, and have no certificate of the cluster. Instead, both sides derive the same Ed25519 key
//! from the secret, and accept only that raw public key (RFC 7250).

use std::sync::Arc;

use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, ring, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, InconsistentKeys,
    NamedGroup, PeerIncompatible, ServerConfig, SignatureScheme,
};
use sha2::{Digest, Sha256};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The DER encoding of an Ed25519 private key, up to its 32-byte seed. See RFC 8410, section 7.
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

pub(super) fn acceptor(secret: &str) -> Result<TlsAcceptor, Error> {
    let key = JobKey::derive(secret)?;
    let mut config = ServerConfig::builder_with_provider(key.provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(key.clone())
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(key.pair.clone())));
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config).into())
}

pub(super) fn connector(secret: &str) -> Result<TlsConnector, Error> {
    let key = JobKey::derive(secret)?;
    let config = ClientConfig::builder_with_provider(key.provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(key.clone())
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(key.pair.clone())));
    Ok(Arc::new(config).into())
}

#[derive(Debug)]
struct JobKey {
    pair: Arc<CertifiedKey>,
    public: SubjectPublicKeyInfoDer<'static>,
    provider: Arc<CryptoProvider>,
}

impl JobKey {
    fn derive(secret: &str) -> Result<Arc<JobKey>, Error> {
        let seed = Sha256::new().chain_update("mesos batch steps\0").chain_update(secret).finalize();
        let private = ring::sign::any_eddsa_type(&[PKCS8_PREFIX, &seed[..]].concat().into())?;
        let public = private.public_key().ok_or(InconsistentKeys::Unknown)?.into_owned();
        let pair = Arc::new(CertifiedKey::new(vec![public.to_vec().into()], private));
        #[expect(deprecated, reason = "the provider with post-quantum algorithms takes minutes to compile")]
        let mut provider = ring::default_provider();
        // The default, P-384, takes milliseconds for each of a step's three handshakes.
        provider.kx_groups.retain(|group| group.name() == NamedGroup::X25519);
        Ok(Arc::new(JobKey { pair, public, provider: Arc::new(provider) }))
    }

    fn verify_key(&self, presented: &[u8]) -> Result<(), Error> {
        if *presented == *self.public { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) }
    }
}

/// The methods that the verifiers of clients and of servers have in common.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOfferedOrEnabled.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            _: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.provider.signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(message, &self.public, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for JobKey {
    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_key(key).map(|()| ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for JobKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_key(key).map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!();
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The server shows the public key to everyone who connects.
    #[tokio::test]
    async fn a_client_that_knows_only_the_public_key_is_refused() {
        let (job, own) = (JobKey::derive("secret").unwrap(), JobKey::derive("guess").unwrap());
        let forged = Arc::new(CertifiedKey::new(job.pair.cert.clone(), own.pair.key.clone()));
        for (pair, is_accepted) in [(job.pair.clone(), true), (own.pair.clone(), false), (forged, false)] {
            let mut config = ClientConfig::clone(connector("secret").unwrap().config());
            config.client_auth_cert_resolver = Arc::new(AlwaysResolvesClientRawPublicKeys::new(pair));
            let (near, far) = tokio::io::duplex(4096);
            let client = TlsConnector::from(Arc::new(config)).connect("node".try_into().unwrap(), near);
            let (_client, server) = tokio::join!(client, acceptor("secret").unwrap().accept(far));
            assert_eq!(server.is_ok(), is_accepted);
        }
    }
}
