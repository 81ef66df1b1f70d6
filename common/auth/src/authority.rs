//! The certificate authority (CA) of a managed cluster, and the X.509 certificates (RFC 5280) that it issues to nodes.
//!
//! All times are in seconds since the Unix epoch.

use std::fmt;
use std::time::Duration;

use rcgen::{
    CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    Issuer, KeyPair, PublicKey, PublicKeyData,
};
use x509_parser::pem::{Pem, parse_x509_pem};

use crate::directory::nodes::{NodeRole, sha256_hex};

/// Certificates are backdated to allow for clock skew.
const BACKDATE_SECS: u64 = 24 * 3600;

/// Why a certificate or key cannot be used.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum CertificateError {
    #[error("expected exactly one X.509 certificate in PEM format")]
    Malformed,
    #[error("the certificate was not issued by the CA of this cluster")]
    ForeignIssuer,
    #[error("the private key does not belong to the certificate")]
    KeyMismatch,
    #[error(transparent)]
    Crypto(#[from] rcgen::Error),
}

/// Rejects a bundle, because a trust store would also accept the certificates that no fingerprint covers.
fn decode(pem: &str) -> Result<Pem, CertificateError> {
    match parse_x509_pem(pem.as_bytes()) {
        Ok((_, block)) if pem.matches("-----BEGIN").count() == 1 => Ok(block),
        _ => Err(CertificateError::Malformed),
    }
}

/// Returns the SHA-256 fingerprint of a certificate, in lowercase hex.
///
/// # Errors
///
/// `Malformed` unless `pem` holds exactly one PEM block.
pub fn fingerprint(pem: &str) -> Result<String, CertificateError> {
    Ok(sha256_hex(&decode(pem)?.contents))
}

/// A public key whose owner has proven possession of the private key.
#[derive(Clone, Debug)]
pub struct NodeKey(PublicKey);

impl NodeKey {
    /// Verifies a certificate signing request (RFC 2986). Its subject and extensions are ignored.
    ///
    /// # Errors
    ///
    /// `Crypto` if the request is malformed or its signature is wrong.
    pub fn from_csr(pem: &str) -> Result<NodeKey, CertificateError> {
        Ok(NodeKey(CertificateSigningRequestParams::from_pem(pem)?.public_key))
    }

    /// Returns the node's common name. It is a hash of the key, so a node cannot choose another node's name.
    pub fn name(&self, role: NodeRole) -> String {
        format!("{role}:{}", &sha256_hex(self.0.der_bytes())[..32])
    }
}

/// The subject and validity of a node's certificate.
#[derive(Clone, Debug)]
pub struct NodeCertificate {
    /// The common name.
    pub name: String,
    /// When the certificate was signed.
    pub issued_at: u64,
    /// The `notAfter` time.
    pub expires_at: u64,
}

impl NodeCertificate {
    /// Parses a certificate without verifying it.
    ///
    /// # Errors
    ///
    /// `Malformed` unless `pem` is one certificate with a common name.
    pub fn parse(pem: &str) -> Result<NodeCertificate, CertificateError> {
        let block = decode(pem)?;
        let certificate = block.parse_x509().map_err(|_| CertificateError::Malformed)?;
        let name = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
        let secs = |time: x509_parser::time::ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
        Ok(NodeCertificate {
            name: name.ok_or(CertificateError::Malformed)?.to_owned(),
            issued_at: secs(certificate.validity().not_before) + BACKDATE_SECS,
            expires_at: secs(certificate.validity().not_after),
        })
    }

    /// Returns whether a third of the lifetime has passed, or the certificate is not valid yet.
    pub fn needs_renewal(&self, now: u64) -> bool {
        let renew_at = self.issued_at + self.expires_at.saturating_sub(self.issued_at) / 3;
        now >= renew_at || now + BACKDATE_SECS < self.issued_at
    }
}

/// The CA, with its private key. Every master has it.
pub struct Authority {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
    lifetime: Duration,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("lifetime", &self.lifetime).finish_non_exhaustive()
    }
}

impl Authority {
    /// Loads a CA from PEM. It issues certificates that are valid for `lifetime`.
    ///
    /// # Errors
    ///
    /// Fails if the certificate or the key is malformed, or if they do not belong together.
    pub fn new(certificate: String, key: &str, lifetime: Duration) -> Result<Authority, CertificateError> {
        let (key, block) = (KeyPair::from_pem(key)?, decode(&certificate)?);
        let parsed = block.parse_x509().map_err(|_| CertificateError::Malformed)?;
        if *parsed.public_key().subject_public_key.data != *key.der_bytes() {
            return Err(CertificateError::KeyMismatch);
        }
        Ok(Authority { issuer: Issuer::from_ca_cert_pem(&certificate, key)?, certificate, lifetime })
    }

    /// The CA certificate, as PEM.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// The CA's private key, as PEM, for a joining master.
    pub fn private_key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Returns when a certificate issued at `now` expires.
    pub fn expiry(&self, now: u64) -> u64 {
        now + self.lifetime.as_secs()
    }

    /// Issues a client and server certificate for the DNS names and IP addresses in `hosts`. Returns PEM.
    ///
    /// # Errors
    ///
    /// `Crypto` if a host is not ASCII.
    pub fn issue(
        &self,
        key: &NodeKey,
        role: NodeRole,
        hosts: &[String],
        now: u64,
    ) -> Result<String, CertificateError> {
        let at = |secs| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(secs);
        let mut params = CertificateParams::new(hosts)?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, key.name(role));
        // rcgen would derive the serial number from the key, and browsers reject a reused serial number.
        params.serial_number = Some(uuid::Uuid::new_v4().as_bytes().to_vec().into());
        params.not_before = at(now.saturating_sub(BACKDATE_SECS));
        params.not_after = at(self.expiry(now));
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(params.signed_by(&key.0, &self.issuer)?.pem())
    }

    /// Verifies that this CA issued `pem` to the agent with `key`. The certificate may have expired.
    ///
    /// # Errors
    ///
    /// `Malformed`, `ForeignIssuer` or `KeyMismatch`.
    pub fn verify_agent(&self, pem: &str, key: &NodeKey) -> Result<NodeCertificate, CertificateError> {
        let (own, presented) = (decode(&self.certificate)?, decode(pem)?);
        let (Ok(own), Ok(presented)) = (own.parse_x509(), presented.parse_x509()) else {
            return Err(CertificateError::Malformed);
        };
        presented.verify_signature(Some(own.public_key())).map_err(|_| CertificateError::ForeignIssuer)?;
        let certificate = NodeCertificate::parse(pem)?;
        if certificate.name == key.name(NodeRole::Agent) {
            Ok(certificate)
        } else {
            Err(CertificateError::KeyMismatch)
        }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, IsCa};

    use super::*;

    const NOW: u64 = 1_000_000_000;

    fn authority() -> Authority {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::default().self_signed(&key).unwrap().pem();
        Authority::new(certificate, &key.serialize_pem(), Duration::from_secs(300)).unwrap()
    }

    fn key(params: &CertificateParams) -> NodeKey {
        NodeKey::from_csr(&params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap())
            .unwrap()
    }

    #[test]
    fn a_csr_contributes_only_its_key() {
        let mut hostile = CertificateParams::new(["m1".to_owned()]).unwrap();
        hostile.distinguished_name.push(DnType::CommonName, "master:1");
        hostile.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = authority().issue(&key(&hostile), NodeRole::Agent, &[], NOW).unwrap();
        assert_eq!(NodeRole::of(&NodeCertificate::parse(&pem).unwrap().name), Some(NodeRole::Agent));
        let block = decode(&pem).unwrap();
        let certificate = block.parse_x509().unwrap();
        assert!(!certificate.is_ca() && certificate.subject_alternative_name().unwrap().is_none());
    }

    #[test]
    fn renewal_needs_a_certificate_of_this_ca_and_its_key() {
        let (ca, own, other) = (authority(), key(&Default::default()), key(&Default::default()));
        let pem = ca.issue(&own, NodeRole::Agent, &[], NOW).unwrap();
        assert!(matches!(ca.verify_agent(&pem, &other), Err(CertificateError::KeyMismatch)));
        assert!(matches!(authority().verify_agent(&pem, &own), Err(CertificateError::ForeignIssuer)));
        let certificate = ca.verify_agent(&pem, &own).unwrap();
        assert_eq!(
            [0, NOW - 60, NOW + 99, NOW + 100].map(|now| certificate.needs_renewal(now)),
            [true, false, false, true]
        );
    }

    #[test]
    fn a_bundle_has_no_fingerprint() {
        let (genuine, smuggled) = (authority(), authority());
        assert_eq!(fingerprint(genuine.certificate()).unwrap().len(), 64);
        assert!(fingerprint(&[genuine.certificate(), smuggled.certificate()].concat()).is_err());
    }
}
