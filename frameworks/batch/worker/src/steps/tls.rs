//! Mutual TLS 1.3 with raw public keys (RFC 7250).
//!
//! Workers run as the job's user, and have no certificate of the cluster. Each worker and each client generates an Ed25519
//! key, and learns from the queue which other keys to accept.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use mesos_batch_api::protocol::{AttemptId, PublicKey};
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
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The DER encoding of an Ed25519 private key, up to its 32-byte seed. See RFC 8410, section 7.
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// A private key, which only its own machine ever has.
#[derive(Clone)]
pub struct PrivateKey {
    pub(super) seed: [u8; 32],
    pair: Arc<CertifiedKey>,
    public: PublicKey,
    provider: Arc<CryptoProvider>,
}

fn provider() -> CryptoProvider {
    #[expect(deprecated, reason = "the provider with post-quantum algorithms takes minutes to compile")]
    let mut provider = ring::default_provider();
    // The default, P-384, takes milliseconds for each of a step's three handshakes.
    provider.kx_groups.retain(|group| group.name() == NamedGroup::X25519);
    provider
}

/// Returns the key in the `SubjectPublicKeyInfo` of an Ed25519 key. See RFC 8410, section 4.
pub(super) fn public_key(info: &[u8]) -> Option<PublicKey> {
    let key = info.strip_prefix(b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00")?;
    Some(PublicKey(BASE64_STANDARD.encode(key)))
}

impl PrivateKey {
    /// Fails only if the OS provides no random numbers.
    pub fn generate() -> Result<PrivateKey, Error> {
        let mut seed = [0; 32];
        provider().secure_random.fill(&mut seed)?;
        PrivateKey::from_seed(seed)
    }

    pub(super) fn from_seed(seed: [u8; 32]) -> Result<PrivateKey, Error> {
        let private = ring::sign::any_eddsa_type(&[PKCS8_PREFIX, &seed].concat().into())?;
        let info = private.public_key().ok_or(InconsistentKeys::Unknown)?.to_vec();
        let public = public_key(&info).ok_or(InconsistentKeys::Unknown)?;
        let pair = Arc::new(CertifiedKey::new(vec![info.into()], private));
        Ok(PrivateKey { seed, pair, public, provider: Arc::new(provider()) })
    }

    /// What others know this key by.
    pub fn public(&self) -> &PublicKey {
        &self.public
    }

    /// Returns the job token of an attempt of the worker that has this key.
    pub(crate) fn job_token(&self, attempt: &AttemptId) -> Result<String, Error> {
        let signer =
            self.pair.key.choose_scheme(&[SignatureScheme::ED25519]).ok_or(InconsistentKeys::Unknown)?;
        Ok(attempt.token(&BASE64_STANDARD.encode(signer.sign(attempt.message().as_bytes())?)))
    }

    /// Completes the handshake with every client that has the key that it presents. The caller authorizes that key.
    pub(super) fn acceptor(&self) -> Result<TlsAcceptor, Error> {
        let mut config = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(Arc::new(Verifier { server: None, provider: self.provider.clone() }))
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(self.pair.clone())));
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config).into())
    }

    pub(super) fn connector(&self, server: &PublicKey) -> Result<TlsConnector, Error> {
        let verifier = Verifier { server: Some(server.clone()), provider: self.provider.clone() };
        let config = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(self.pair.clone())));
        Ok(Arc::new(config).into())
    }
}

#[derive(Debug)]
struct Verifier {
    /// On a client, the key that the server must have.
    server: Option<PublicKey>,
    provider: Arc<CryptoProvider>,
}

impl Verifier {
    fn verify_key(&self, presented: &[u8]) -> Result<(), Error> {
        let key = public_key(presented).filter(|key| self.server.as_ref().is_none_or(|it| it == key));
        key.map(drop).ok_or(CertificateError::UnknownIssuer.into())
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
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.provider.signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(
                message,
                &SubjectPublicKeyInfoDer::from(&key[..]),
                signature,
                algorithms,
            )
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for Verifier {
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

impl ClientCertVerifier for Verifier {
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

    /// Public keys are in the registry and its backups.
    #[tokio::test]
    async fn each_side_must_have_the_private_key() {
        let [server, client, thief] = [(); 3].map(|()| PrivateKey::generate().unwrap());
        let posing_as = |victim: &PrivateKey| {
            let pair = Arc::new(CertifiedKey::new(victim.pair.cert.clone(), thief.pair.key.clone()));
            PrivateKey { pair, ..thief.clone() }
        };
        for (near, far, is_accepted) in [
            (client.clone(), server.clone(), true),
            (posing_as(&client), server.clone(), false),
            (client.clone(), posing_as(&server), false),
            (client.clone(), thief.clone(), false),
        ] {
            let (one, other) = tokio::io::duplex(4096);
            let connected = near.connector(server.public()).unwrap().connect("node".try_into().unwrap(), one);
            let (_client, accepted) = tokio::join!(connected, far.acceptor().unwrap().accept(other));
            assert_eq!(accepted.is_ok(), is_accepted);
        }
    }
}
