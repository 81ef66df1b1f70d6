//! Secrets, encrypted at rest.

/// One encrypted secret.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SecretRecord {
    /// The encrypted value.
    #[prost(bytes = "bytes", tag = "1")]
    pub ciphertext: prost::bytes::Bytes,
}
