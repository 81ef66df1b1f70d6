//! The revocable tokens of a managed cluster.

use libprocess::Time;
use libprocess::http::Principal;
use subtle::ConstantTimeEq;

use crate::Managed;
use crate::directory::Directory;
use crate::directory::accounts::{AccountError, IssuedToken, TokenRecord};
use crate::token::{InvalidToken, Key};

const ID_CLAIM: &str = "mesos-token";
/// The claim that holds [`AccountRecord::demotions`](crate::directory::accounts::AccountRecord::demotions).
pub(crate) const DEMOTIONS_CLAIM: &str = "mesos-demotions";
/// For how long an unknown token may still be on its way to a standby. An older one was lost in a restore.
const REPLICATION_SECS: u64 = 30;

/// The unverified parts of a token `mesos.ID.VERSION.CREATED_AT.ACCOUNT.MAC`.
///
/// A token is valid while the directory has its record. Its only secret is the HMAC of the other parts under the
/// cluster key. A master can thus recompute a token, which CRAM-MD5 requires, but a copy of the registry reveals none.
pub struct AccountToken<'a> {
    /// The key of the token's record.
    pub id: &'a str,
    /// The account that the token claims.
    pub account: &'a str,
    version: u64,
    created_at: u64,
    signed: &'a str,
    mac: &'a str,
}

impl<'a> AccountToken<'a> {
    /// Returns `None` if `text` has another format, such as a password or a JSON Web Token.
    pub fn parse(text: &'a str) -> Option<AccountToken<'a>> {
        let (signed, mac) = text.rsplit_once('.')?;
        let mut parts = signed.strip_prefix("mesos.")?.splitn(4, '.');
        let (id, version, created_at) =
            (parts.next()?, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        Some(AccountToken { id, account: parts.next()?, version, created_at, signed, mac })
    }

    /// Returns the ID of the token with which `client` authenticated.
    pub fn id_of(client: &Principal) -> Option<&str> {
        client.claims.get(ID_CLAIM).map(String::as_str)
    }
}

impl Managed {
    fn token_key(&self) -> Key {
        self.key.for_purpose("account tokens")
    }

    /// Adds a token with a random ID to `directory`. The token is valid once that edit is committed.
    ///
    /// # Errors
    ///
    /// See [`Directory::add_token`].
    pub fn issue_token(
        &self,
        directory: &mut Directory,
        record: TokenRecord,
    ) -> Result<IssuedToken, AccountError> {
        let id = format!("{:016x}", uuid::Uuid::new_v4().as_u64_pair().1);
        let record = directory.add_token(&id, record)?;
        Ok(IssuedToken { token: self.token_text(&id, &record), id, principal: record.account })
    }

    pub(crate) fn token_text(&self, id: &str, record: &TokenRecord) -> String {
        let signed = format!("mesos.{id}.{}.{}.{}", record.version, record.created_at, record.account);
        format!("{signed}.{}", self.token_key().tag(&signed))
    }

    /// Verifies a token against the current directory, and returns its principal.
    ///
    /// # Errors
    ///
    /// `Forged`, `Expired`, `Revoked`, or `NotReplicated` if this master's directory is older than the token.
    pub fn check_token(&self, token: &AccountToken<'_>, wall_time: Time) -> Result<Principal, InvalidToken> {
        if !bool::from(self.token_key().tag(token.signed).as_bytes().ct_eq(token.mac.as_bytes())) {
            return Err(InvalidToken::Forged);
        }
        let (directory, now) = (self.directory.get(), wall_time.as_secs_f64() as u64);
        let Some((record, account)) =
            directory.tokens.get(token.id).zip(directory.accounts.get(token.account))
        else {
            let is_new = token.version > directory.version && now < token.created_at + REPLICATION_SECS;
            return Err(if is_new || directory.version == 0 {
                InvalidToken::NotReplicated
            } else {
                InvalidToken::Revoked
            });
        };
        if record.expires_at <= now {
            return Err(InvalidToken::Expired);
        }
        let claims = [
            (ID_CLAIM.to_owned(), token.id.to_owned()),
            (DEMOTIONS_CLAIM.to_owned(), account.demotions.to_string()),
        ];
        Ok(Principal { name: Some(token.account.to_owned()), claims: claims.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::accounts::TokenKind;

    #[test]
    fn a_token_is_valid_from_its_commit_until_it_expires_or_is_revoked() {
        let managed =
            Managed { name: "master:1".to_owned(), key: Key::random(), directory: Default::default() };
        let accounts = ["a.b", "admin"].map(|name| (name.to_owned(), Default::default())).into();
        let mut directory = Directory { version: 1, accounts, ..Directory::default() };
        managed.directory.set(directory.clone().into());
        let issued =
            managed.issue_token(&mut directory, TokenRecord::new("a.b", TokenKind::Api, 100, 60)).unwrap();
        let check = |text: &str, secs| {
            managed
                .check_token(&AccountToken::parse(text).unwrap(), Time::from_secs_f64(secs))
                .map(|it| it.name.unwrap())
        };
        assert_eq!(check(&issued.token, 100.0), Err(InvalidToken::NotReplicated));
        assert_eq!(check(&issued.token, 150.0), Err(InvalidToken::Revoked));

        directory.version += 1;
        managed.directory.set(directory.clone().into());
        assert_eq!(check(&issued.token, 100.0), Ok("a.b".to_owned()));
        assert_eq!(check(&issued.token, 160.0), Err(InvalidToken::Expired));
        assert_eq!(check(&issued.token.replace(".a.b.", ".admin."), 100.0), Err(InvalidToken::Forged));

        directory.revoke_token(&issued.id);
        managed.directory.set(directory.into());
        assert_eq!(check(&issued.token, 100.0), Err(InvalidToken::Revoked));
    }
}
