//! The certificate authority (CA) of a managed cluster, and the X.509 certificates (RFC 5280) that it issues to nodes.
//!
//! A CA is replaced by its [successor](Authority::successor), which it cross-signs (RFC 4210, section 4.4). Every
//! certificate of the successor carries that cross-certificate. A client that still trusts the old CA thus accepts the
//! nodes, and can ask them for the new CA. A node that trusts the new CA accepts nothing from the old one.
//!
//! All times are in seconds since the Unix epoch.

use std::fmt;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType, DnValue,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKey, PublicKeyData, SigningKey,
};
use ring::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use x509_parser::pem::{Pem, parse_x509_pem};

use crate::directory::nodes::{NodeRole, sha256_hex};

/// Certificates are backdated to allow for clock skew.
const BACKDATE_SECS: u64 = 24 * 3600;
const CA_LIFETIME_SECS: u64 = 10 * 365 * 24 * 3600;
/// How many rotations a client may miss.
const CROSS_CERTIFICATES_MAX: usize = 4;

/// Generates an ECDSA key on the curve P-256 (FIPS 186-5). rcgen's default, P-384, adds milliseconds to each handshake.
///
/// # Errors
///
/// `Crypto` if the OS provides no random numbers.
pub fn generate_key() -> Result<KeyPair, CertificateError> {
    Ok(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)
}

/// Why a certificate or key cannot be used.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum CertificateError {
    #[error("expected exactly one X.509 certificate in PEM format")]
    Malformed,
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

/// Splits a bundle into its PEM blocks.
fn blocks(bundle: &str) -> impl Iterator<Item = String> {
    bundle.split("-----BEGIN").skip(1).map(|block| format!("-----BEGIN{block}"))
}

/// Decodes the first certificate of a chain.
fn decode_leaf(chain: &str) -> Result<Pem, CertificateError> {
    decode(&blocks(chain).next().ok_or(CertificateError::Malformed)?)
}

/// Returns the parameters that all certificates share.
fn params(
    name: &str,
    hosts: &[String],
    now: u64,
    expires_at: u64,
) -> Result<CertificateParams, rcgen::Error> {
    let at = |secs| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(secs);
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // rcgen would derive the serial number from the key, and browsers reject a reused serial number.
    params.serial_number = Some(uuid::Uuid::new_v4().as_bytes().to_vec().into());
    params.not_before = at(now.saturating_sub(BACKDATE_SECS));
    params.not_after = at(expires_at);
    params.use_authority_key_identifier_extension = true;
    Ok(params)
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
pub struct NodeKey {
    key: PublicKey,
    challenge: Option<String>,
}

impl NodeKey {
    /// Verifies a certificate signing request (RFC 2986). No certificate takes its subject or extensions.
    ///
    /// # Errors
    ///
    /// `Crypto` if the request is malformed or its signature is wrong.
    pub fn from_csr(pem: &str) -> Result<NodeKey, CertificateError> {
        let request = CertificateSigningRequestParams::from_pem(pem)?;
        let challenge = match request.params.distinguished_name.get(&DnType::CommonName) {
            Some(DnValue::Utf8String(name)) => Some(name.clone()),
            _ => None,
        };
        Ok(NodeKey { key: request.public_key, challenge })
    }

    /// Returns a certificate signing request for the private key `key`. Both are PEM. The request names the fingerprint of
    /// `authority`, so that it proves nothing to a later CA.
    ///
    /// # Errors
    ///
    /// Fails if the key or the certificate is malformed.
    pub fn csr(key: &str, authority: &Anchor) -> Result<String, CertificateError> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, authority.fingerprint());
        Ok(params.serialize_request(&KeyPair::from_pem(key)?)?.pem()?)
    }

    /// Returns whether the request was made for `authority`.
    pub fn is_for(&self, authority: &Anchor) -> bool {
        self.challenge.as_deref() == Some(authority.fingerprint())
    }

    /// Returns the node's common name. It is a hash of the key, so a node cannot choose another node's name.
    pub fn name(&self, role: NodeRole) -> String {
        format!("{role}:{}", &sha256_hex(self.key.der_bytes())[..32])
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
    /// `Malformed` unless `pem` starts with a certificate that has a common name.
    pub fn parse(pem: &str) -> Result<NodeCertificate, CertificateError> {
        let block = decode_leaf(pem)?;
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

/// The certificate of a CA that a node trusts: a trust anchor (RFC 5280, section 6.1.1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Anchor {
    pem: String,
    fingerprint: String,
    public_key: Vec<u8>,
}

impl Anchor {
    /// Parses a CA certificate.
    ///
    /// # Errors
    ///
    /// `Malformed` unless `pem` is exactly one certificate.
    pub fn parse(pem: String) -> Result<Anchor, CertificateError> {
        let block = decode(&pem)?;
        let parsed = block.parse_x509().map_err(|_| CertificateError::Malformed)?;
        let public_key = parsed.public_key().subject_public_key.data.to_vec();
        Ok(Anchor { fingerprint: fingerprint(&pem)?, pem, public_key })
    }

    /// The certificate, as PEM.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// See [`fingerprint`].
    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    /// Returns whether the CA's key has signed `message`, with one of the algorithms that rcgen chooses for a key.
    pub(crate) fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        let algorithms: [&dyn VerificationAlgorithm; 4] = [
            &signature::ECDSA_P256_SHA256_ASN1,
            &signature::ECDSA_P384_SHA384_ASN1,
            &signature::ED25519,
            &signature::RSA_PKCS1_2048_8192_SHA256,
        ];
        algorithms
            .into_iter()
            .any(|it| UnparsedPublicKey::new(it, &self.public_key).verify(message, signature).is_ok())
    }

    /// Returns the first certificate of the chain `pem`, if this CA has issued it. It may have expired.
    pub fn verify(&self, pem: &str) -> Option<NodeCertificate> {
        let block = decode_leaf(pem).ok()?;
        let leaf = block.parse_x509().ok()?;
        self.has_signed(leaf.tbs_certificate.as_ref(), &leaf.signature_value.data)
            .then(|| NodeCertificate::parse(pem).ok())?
    }
}

/// The CA, with its private key. Every master has it.
pub struct Authority {
    anchor: Anchor,
    issuer: Issuer<'static, KeyPair>,
    /// This CA as signed by its predecessor, then that CA as signed by its own, and so on. PEM.
    cross_certificates: Vec<String>,
    lifetime: Duration,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("lifetime", &self.lifetime).finish_non_exhaustive()
    }
}

impl Authority {
    /// Generates a CA. It issues certificates that are valid for `lifetime`.
    ///
    /// # Errors
    ///
    /// `Crypto` if the OS provides no random numbers.
    pub fn generate(now: u64, lifetime: Duration) -> Result<Authority, CertificateError> {
        Authority::generate_after(None, now, lifetime)
    }

    /// Generates the CA that replaces this one.
    ///
    /// # Errors
    ///
    /// `Crypto` if the OS provides no random numbers.
    pub fn successor(&self, now: u64) -> Result<Authority, CertificateError> {
        Authority::generate_after(Some(self), now, self.lifetime)
    }

    fn generate_after(
        previous: Option<&Authority>,
        now: u64,
        lifetime: Duration,
    ) -> Result<Authority, CertificateError> {
        let key = generate_key()?;
        // A unique name lets an error message tell two CAs apart.
        let name = format!("Mesos cluster {}", &sha256_hex(key.der_bytes())[..8]);
        let mut params = params(&name, &[], now, now + CA_LIFETIME_SECS)?;
        // The cross-certificates of its successors lengthen the path.
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let mut bundle = key.serialize_pem() + &params.self_signed(&key)?.pem();
        if let Some(previous) = previous {
            bundle += &params.signed_by(&key, &previous.issuer)?.pem();
            bundle.extend(previous.cross_certificates.iter().take(CROSS_CERTIFICATES_MAX - 1).cloned());
        }
        Authority::from_bundle(&bundle, lifetime)
    }

    /// Loads a CA from its [`bundle`](Self::bundle).
    ///
    /// # Errors
    ///
    /// Fails if the certificate or the key is malformed, or if they do not belong together.
    pub fn from_bundle(bundle: &str, lifetime: Duration) -> Result<Authority, CertificateError> {
        let mut blocks = blocks(bundle);
        let key = KeyPair::from_pem(&blocks.next().unwrap_or_default())?;
        let anchor = Anchor::parse(blocks.next().unwrap_or_default())?;
        if anchor.public_key != key.der_bytes() {
            return Err(CertificateError::KeyMismatch);
        }
        let issuer = Issuer::from_ca_cert_pem(&anchor.pem, key)?;
        Ok(Authority { anchor, issuer, cross_certificates: blocks.collect(), lifetime })
    }

    /// Returns the private key, the CA certificate and the cross-certificates, as PEM. They change together, so they
    /// are stored in one file.
    pub fn bundle(&self) -> String {
        self.issuer.key().serialize_pem() + &self.anchor.pem + &self.cross_certificates.concat()
    }

    /// The CA certificate.
    pub fn anchor(&self) -> &Anchor {
        &self.anchor
    }

    /// How long the certificates that this CA issues are valid.
    pub fn lifetime(&self) -> Duration {
        self.lifetime
    }

    /// Signs a message that cannot be mistaken for a certificate.
    pub(crate) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, CertificateError> {
        Ok(self.issuer.key().sign(message)?)
    }

    /// Returns when a certificate issued at `now` expires.
    pub fn expiry(&self, now: u64) -> u64 {
        now + self.lifetime.as_secs()
    }

    /// Issues a client and server certificate for the DNS names and IP addresses in `hosts`. Returns its chain, as PEM.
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
        let mut params = params(&key.name(role), hosts, now, self.expiry(now))?;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(params.signed_by(&key.key, &self.issuer)?.pem() + &self.cross_certificates.concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_000_000_000;

    fn authority() -> Authority {
        Authority::generate(NOW, Duration::from_secs(300)).unwrap()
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
    fn a_certificate_is_verified_only_by_its_ca_and_is_due_after_a_third_of_its_lifetime() {
        let ca = authority();
        let pem = ca.issue(&key(&Default::default()), NodeRole::Agent, &[], NOW).unwrap();
        assert!(ca.successor(NOW).unwrap().anchor().verify(&pem).is_none());
        let certificate = ca.anchor().verify(&pem).unwrap();
        assert_eq!(
            [0, NOW - 60, NOW + 99, NOW + 100].map(|now| certificate.needs_renewal(now)),
            [true, false, false, true]
        );
    }

    #[test]
    fn a_bundle_has_no_fingerprint() {
        let (genuine, smuggled) = (authority(), authority());
        assert_eq!(fingerprint(genuine.anchor().pem()).unwrap().len(), 64);
        assert!(fingerprint(&[genuine.anchor().pem(), smuggled.anchor().pem()].concat()).is_err());
    }

    #[test]
    fn a_chain_leads_to_the_latest_predecessors() {
        let mut history = vec![authority()];
        for _ in 0..=CROSS_CERTIFICATES_MAX {
            let bundle = history.last().unwrap().successor(NOW).unwrap().bundle();
            history.push(Authority::from_bundle(&bundle, Duration::from_secs(300)).unwrap());
        }
        let chain =
            history.last().unwrap().issue(&key(&Default::default()), NodeRole::Master, &[], NOW).unwrap();
        assert_eq!(blocks(&chain).count(), 1 + CROSS_CERTIFICATES_MAX);
        assert!(blocks(&chain).zip(history.iter().rev()).all(|(pem, ca)| ca.anchor().verify(&pem).is_some()));
    }

    #[test]
    fn a_request_is_for_one_ca() {
        let (old, new) = (authority(), authority());
        let csr = NodeKey::csr(&KeyPair::generate().unwrap().serialize_pem(), old.anchor()).unwrap();
        let key = NodeKey::from_csr(&csr).unwrap();
        assert!(key.is_for(old.anchor()) && !key.is_for(new.anchor()));
    }
}
