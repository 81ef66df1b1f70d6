//! Password hashes: Argon2id (RFC 9106) with 19 MiB and two passes, as OWASP recommends.
//!
//! Hashing is slow by design, so these functions must not run in a handler.

use std::net::IpAddr;
use std::time::Duration;

use argon2::Argon2;
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{Error, PasswordHasher, PasswordVerifier};
use libprocess::Time;

use crate::Accounts;

/// Hashes a password with a random salt, and returns a PHC string.
///
/// # Errors
///
/// Fails if the operating system provides no randomness or no memory.
pub fn hash(password: &str) -> Result<String, Error> {
    Ok(Argon2::default().hash_password(password.as_bytes())?.to_string())
}

fn verify(stored: Option<&str>, password: &str) -> bool {
    let Some(stored) = stored.and_then(|stored| PasswordHash::new(stored).ok()) else {
        // Take as long as for an existing account, so that the time does not reveal account names.
        std::hint::black_box(hash(password).ok());
        return false;
    };
    Argon2::default().verify_password(password.as_bytes(), &stored).is_ok()
}

impl Accounts {
    /// Verifies the password of the account `name` against its `stored` hash, under the login throttle.
    ///
    /// # Errors
    ///
    /// Returns the time to wait if `client` has failed too many attempts.
    pub fn verify_password(
        &self,
        client: Option<IpAddr>,
        (name, password): (&str, &str),
        stored: Option<&str>,
        now: Time,
    ) -> Result<bool, Duration> {
        let check = || verify(stored, password).then_some(());
        Ok(self.admit(client, (name, password.as_bytes()), now, check)?.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_salted_and_matches_only_its_password() {
        let stored = hash("correct horse").unwrap();
        assert!(stored.starts_with("$argon2id$v=19$m=19456,t=2,"), "{stored}");
        assert_ne!(stored, hash("correct horse").unwrap());
        assert!(verify(Some(&stored), "correct horse"));
        assert!(!verify(Some(&stored), "wrong horse"));
        assert!(!verify(None, ""));
    }
}
