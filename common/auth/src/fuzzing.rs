//! Entry points to the parsers of untrusted input, for the fuzz targets. Not a public API.

use libprocess::Time;
use libprocess::http::Principal;

use crate::token::{InvalidToken, Key};
use crate::{Account, Accounts, cram_md5};

/// Signs `claims` with `key`, then verifies the resulting token.
pub fn claims(key: &Key, claims: &str, now: Time) -> Result<Principal, InvalidToken> {
    key.check(&key.sign(claims), now)
}

/// Verifies a CRAM-MD5 response and returns its principal.
pub fn answered(accounts: &Accounts, challenge: &[u8], answer: &[u8]) -> Option<String> {
    cram_md5::check(accounts, challenge, answer).map(|account| account.principal)
}

/// Computes the correct response to a CRAM-MD5 challenge.
pub fn answer(account: &Account, challenge: &[u8]) -> Vec<u8> {
    cram_md5::answer(account, challenge)
}
