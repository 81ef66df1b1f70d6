//! The revocable tokens of a managed cluster.

use libprocess::Time;
use libprocess::http::Principal;
use subtle::ConstantTimeEq;

use crate::directory::Directory;
use crate::directory::accounts::{AccountError, IssuedToken, TokenRecord};
use crate::directory::nodes::sha256_hex;
use crate::token::{InvalidToken, Key};

const ID_CLAIM: &str = "mesos-token";
/// The claim that holds [`AccountRecord::demotions`](crate::directory::accounts::AccountRecord::demotions).
pub(crate) const DEMOTIONS_CLAIM: &str = "mesos-demotions";
/// For how long an unknown token may still be on its way to a standby. An older one was lost in a restore.
const REPLICATION_SECS: u64 = 30;

/// The unverified parts of a token `mesos.ID.VERSION.CREATED_AT.ACCOUNT.SECRET`.
///
/// A token is valid while the directory has a record with its SHA-256 hash. Neither the registry nor a master's keys
/// reveal a token, so tokens outlive a rotation of the keys.
pub struct AccountToken<'a> {
    /// The key of the token's record.
    pub id: &'a str,
    /// The account that the token claims.
    pub account: &'a str,
    version: u64,
    created_at: u64,
    text: &'a str,
}

impl<'a> AccountToken<'a> {
    /// Returns `None` if `text` has another format, such as a password or a JSON Web Token.
    pub fn parse(text: &'a str) -> Option<AccountToken<'a>> {
        let (public, _) = text.rsplit_once('.')?;
        let mut parts = public.strip_prefix("mesos.")?.splitn(4, '.');
        let (id, version, created_at) =
            (parts.next()?, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        Some(AccountToken { id, account: parts.next()?, version, created_at, text })
    }

    /// Returns the ID of the token with which `client` authenticated.
    pub fn id_of(client: &Principal) -> Option<&str> {
        client.claims.get(ID_CLAIM).map(String::as_str)
    }
}

impl Directory {
    /// Adds a token with a random ID and secret. The token is valid once this edit is committed.
    ///
    /// # Errors
    ///
    /// See [`Directory::add_token`].
    pub fn issue_token(&mut self, record: TokenRecord) -> Result<IssuedToken, AccountError> {
        let id = format!("{:016x}", uuid::Uuid::new_v4().as_u64_pair().1);
        let (principal, secret) = (record.account.clone(), Key::random().tag(&id));
        let token = format!("mesos.{id}.{}.{}.{principal}.{secret}", self.version + 1, record.created_at);
        self.add_token(&id, TokenRecord { hash: sha256_hex(token.as_bytes()), ..record })?;
        Ok(IssuedToken { token, id, principal })
    }

    /// Returns whether the token with this ID is neither revoked nor expired at the wall time `now`.
    pub fn is_token_valid(&self, id: &str, now: Time) -> bool {
        self.tokens.get(id).is_some_and(|it| !it.has_expired(now))
    }

    /// Verifies a token, and returns its principal.
    ///
    /// # Errors
    ///
    /// `Forged`, `Expired`, `Revoked`, or `NotReplicated` if this directory is older than the token.
    pub fn check_token(&self, token: &AccountToken<'_>, wall_time: Time) -> Result<Principal, InvalidToken> {
        let now = wall_time.as_secs_f64() as u64;
        let Some((record, account)) = self.tokens.get(token.id).zip(self.accounts.get(token.account)) else {
            let is_new =
                token.version > self.version && now < token.created_at.saturating_add(REPLICATION_SECS);
            return Err(if is_new || self.version == 0 {
                InvalidToken::NotReplicated
            } else {
                InvalidToken::Revoked
            });
        };
        if !bool::from(sha256_hex(token.text.as_bytes()).as_bytes().ct_eq(record.hash.as_bytes())) {
            return Err(InvalidToken::Forged);
        }
        if record.has_expired(wall_time) {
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
        let accounts = ["a.b", "admin"].map(|name| (name.to_owned(), Default::default())).into();
        let standby = Directory { version: 1, accounts, ..Directory::default() };
        let mut leader = standby.clone();
        let issued = leader.issue_token(TokenRecord::new("a.b", TokenKind::Api, 100, 60)).unwrap();
        leader.version += 1;
        let check = |directory: &Directory, text: &str, secs| {
            let token = AccountToken::parse(text).unwrap();
            directory.check_token(&token, Time::from_secs_f64(secs)).map(|it| it.name.unwrap())
        };
        assert_eq!(check(&standby, &issued.token, 100.0), Err(InvalidToken::NotReplicated));
        assert_eq!(check(&standby, &issued.token, 150.0), Err(InvalidToken::Revoked));
        assert_eq!(check(&leader, &issued.token, 100.0), Ok("a.b".to_owned()));
        assert_eq!(check(&leader, &issued.token, 160.0), Err(InvalidToken::Expired));
        let (public, secret) = issued.token.rsplit_once('.').unwrap();
        let from_backup = format!("{public}.{}", leader.tokens[&issued.id].hash);
        for forged in [issued.token.replace(".a.b.", ".admin."), from_backup] {
            assert_eq!(check(&leader, &forged, 100.0), Err(InvalidToken::Forged));
        }
        assert!(!format!("{leader:?}").contains(secret));
        leader.revoke_token(&issued.id);
        assert_eq!(check(&leader, &issued.token, 100.0), Err(InvalidToken::Revoked));
    }
}
