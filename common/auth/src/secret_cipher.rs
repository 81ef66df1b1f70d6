//! Encrypts secrets with ChaCha20-Poly1305 (RFC 8439) and random nonces, under a key derived from the cluster key.
//!
//! The secret's name is the associated data. Someone who can edit a backup therefore cannot move a secret to
//! another team.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::error::Unspecified;
use ring::rand::{SecureRandom, SystemRandom};

use crate::Managed;
use crate::directory::Directory;
use crate::directory::secrets::{SecretError, SecretName};
use crate::token::Key;

impl Managed {
    /// On a master, returns the key with which the members of `team` fingerprint the values that they store, in
    /// hexadecimal. It decrypts nothing.
    pub fn fingerprint_key(&self, team: &str) -> String {
        let key = self.key.for_purpose("secret fingerprints").for_purpose(team);
        key.as_bytes().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// On a master, returns the ciphertext for the record of the secret `name`.
    ///
    /// # Errors
    ///
    /// `Encrypt` if the OS provides no random numbers.
    pub fn encrypt_secret(&self, name: &SecretName, value: Vec<u8>) -> Result<Vec<u8>, SecretError> {
        seal(&self.key, name.as_str(), value).map_err(|Unspecified| SecretError::Encrypt)
    }

    /// On a master, returns the current value of a secret. The caller must have authorized its use.
    ///
    /// # Errors
    ///
    /// `NotFound`, or `Decrypt` if the record was modified or comes from a cluster with another key.
    pub fn decrypt_secret(&self, name: &SecretName) -> Result<Vec<u8>, SecretError> {
        let directory = self.directory.get();
        let record =
            directory.secrets.get(name.as_str()).ok_or_else(|| SecretError::NotFound(name.clone()))?;
        open(&self.key, name.as_str(), &record.ciphertext)
            .map_err(|Unspecified| SecretError::Decrypt(name.clone()))
    }
}

impl Directory {
    /// Returns false if there are secrets, and `key` decrypts none of them. One secret is enough, because a cluster
    /// that has lost an earlier key may still have secrets from that time.
    pub fn matches_cluster_key(&self, key: &Key) -> bool {
        self.secrets.is_empty()
            || self.secrets.iter().any(|(name, it)| open(key, name, &it.ciphertext).is_ok())
    }
}

fn cipher(key: &Key) -> Result<LessSafeKey, Unspecified> {
    UnboundKey::new(&CHACHA20_POLY1305, key.for_purpose("secrets").as_bytes()).map(LessSafeKey::new)
}

fn seal(key: &Key, name: &str, mut value: Vec<u8>) -> Result<Vec<u8>, Unspecified> {
    let mut nonce = [0; NONCE_LEN];
    SystemRandom::new().fill(&mut nonce)?;
    cipher(key)?.seal_in_place_append_tag(
        Nonce::assume_unique_for_key(nonce),
        Aad::from(name),
        &mut value,
    )?;
    Ok([nonce.as_slice(), value.as_slice()].concat())
}

fn open(key: &Key, name: &str, ciphertext: &[u8]) -> Result<Vec<u8>, Unspecified> {
    let (nonce, sealed) = ciphertext.split_first_chunk().ok_or(Unspecified)?;
    let mut buffer = sealed.to_vec();
    Ok(cipher(key)?
        .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(name), &mut buffer)?
        .to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decryption_needs_the_same_key_name_and_ciphertext() {
        let key = Key::new("cluster");
        let sealed = seal(&key, "eng/db", b"hunter2".to_vec()).unwrap();
        assert_eq!(open(&key, "eng/db", &sealed).unwrap(), b"hunter2");
        assert_ne!(seal(&key, "eng/db", b"hunter2".to_vec()).unwrap(), sealed);
        assert!(open(&key, "ops/db", &sealed).is_err());
        assert!(open(&Key::new("other"), "eng/db", &sealed).is_err());
        for length in 0..sealed.len() {
            assert!(open(&key, "eng/db", &sealed[..length]).is_err(), "{length}");
        }
    }
}
