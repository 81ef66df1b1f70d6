//! Encrypts secrets with ChaCha20-Poly1305 (RFC 8439) and random nonces, under a key derived from the cluster key.
//!
//! The secret's name is the associated data. Someone who can edit a backup therefore cannot move a secret to
//! another team.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::error::Unspecified;
use ring::rand::{SecureRandom, SystemRandom};

use crate::directory::Directory;
use crate::directory::secrets::{SecretError, SecretName};
use crate::keyring::ClusterKeys;
use crate::token::Key;

/// The size of the secrets that one edit encrypts anew, which bounds its entry in the Raft log.
const BATCH_BYTES: usize = 1 << 20;

impl ClusterKeys {
    /// Returns the key with which the members of `team` fingerprint the values that they store, in hexadecimal. It
    /// decrypts nothing. It outlives rotations, because a changed fingerprint restarts a service.
    pub fn fingerprint_key(&self, team: &str) -> String {
        let key = self.first.for_purpose("secret fingerprints").for_purpose(team);
        key.as_bytes().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Returns the ciphertext for the record of the secret `name` in `directory`.
    ///
    /// # Errors
    ///
    /// `Encrypt` if the OS provides no random numbers.
    pub fn encrypt(
        &self,
        directory: &Directory,
        name: &SecretName,
        value: Vec<u8>,
    ) -> Result<Vec<u8>, SecretError> {
        seal(self.key(directory.key_generation), name.as_str(), value)
            .map_err(|Unspecified| SecretError::Encrypt)
    }

    /// Returns the value of a secret. The caller must have authorized its use.
    ///
    /// # Errors
    ///
    /// `NotFound`, or `Decrypt` if the record was modified or comes from a cluster with other keys.
    pub fn decrypt(&self, directory: &Directory, name: &SecretName) -> Result<Vec<u8>, SecretError> {
        let record =
            directory.secrets.get(name.as_str()).ok_or_else(|| SecretError::NotFound(name.clone()))?;
        self.open(name.as_str(), &record.ciphertext).ok_or_else(|| SecretError::Decrypt(name.clone()))
    }

    fn open(&self, name: &str, ciphertext: &[u8]) -> Option<Vec<u8>> {
        self.newest_first().find_map(|key| open(key, name, ciphertext).ok())
    }

    /// Returns false if there are secrets, and these keys decrypt none of them. One secret is enough, because a cluster
    /// that has lost an earlier key may still have secrets from that time.
    pub fn matches(&self, directory: &Directory) -> bool {
        directory.secrets.is_empty()
            || directory.secrets.iter().any(|(name, it)| self.open(name, &it.ciphertext).is_some())
    }

    /// Encrypts some more secrets with the newest key. When none is left, sets [`Directory::key_generation`].
    ///
    /// # Errors
    ///
    /// `Encrypt` if the OS provides no random numbers.
    pub fn reencrypt_some(&self, directory: &mut Directory) -> Result<(), SecretError> {
        let (newest, mut bytes) = (self.key(self.generation()), 0);
        for (name, record) in &mut directory.secrets {
            if open(newest, name, &record.ciphertext).is_ok() {
                continue;
            }
            if bytes >= BATCH_BYTES {
                return Ok(());
            }
            if let Some(value) = self.open(name, &record.ciphertext) {
                record.ciphertext =
                    seal(newest, name, value).map_err(|Unspecified| SecretError::Encrypt)?.into();
                bytes += name.len() + record.ciphertext.len();
            }
        }
        directory.key_generation = self.generation();
        Ok(())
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

    #[test]
    fn after_a_rotation_the_old_keys_decrypt_nothing_and_the_new_ones_decrypt_old_backups() {
        let stolen = crate::keyring::tests::keys();
        let keys = stolen.rotated(0, 0).unwrap();
        let names: Vec<SecretName> = (0..40).map(|n| format!("eng/{n}").parse().unwrap()).collect();
        let set = |directory: &mut Directory, name: &SecretName| {
            let ciphertext = keys.encrypt(directory, name, vec![7; 64 << 10]).unwrap().into();
            directory.secrets.entry(name.to_string()).or_default().ciphertext = ciphertext;
        };
        let mut directory = Directory::default();
        names.iter().for_each(|name| set(&mut directory, name));
        let backup = directory.clone();
        assert!(stolen.matches(&backup), "a master that lacks the new key can still lead");
        let mut n_edits = 0;
        while directory.key_generation < keys.generation() {
            keys.reencrypt_some(&mut directory).unwrap();
            set(&mut directory, &names[0]);
            n_edits += 1;
        }
        assert!(n_edits > 1 && !stolen.matches(&directory));
        for version in [&directory, &backup] {
            assert!(names.iter().all(|name| keys.decrypt(version, name).unwrap() == vec![7; 64 << 10]));
        }
    }
}
