//! The readers for input from clients, for the fuzz targets. Not a public API.

use libprocess::Time;
use libprocess::http::Principal;

use crate::token::{InvalidToken, Key};
use crate::{Account, Accounts, cram_md5};

/// Reads claims as if somebody with the key had signed them.
pub fn claims(key: &Key, claims: &str, now: Time) -> Result<Principal, InvalidToken> {
    key.check(&key.sign(claims), now)
}

/// Checks an answer to a CRAM-MD5 challenge.
pub fn answered(accounts: &Accounts, challenge: &[u8], answer: &[u8]) -> Option<String> {
    cram_md5::check(accounts, challenge, answer)
}

/// The right answer to a challenge.
pub fn answer(account: &Account, challenge: &[u8]) -> Vec<u8> {
    cram_md5::answer(account, challenge)
}
