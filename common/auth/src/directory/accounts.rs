//! Accounts and their tokens: the records, the rules for changing them, and the JSON bodies of their endpoints.
//!
//! All times are in seconds since the Unix epoch.

use std::collections::BTreeMap;

use libprocess::quoted;
use serde::{Deserialize, Serialize};

use super::Directory;
use super::teams::{Level, SCHEDULERS};

const ACCOUNTS_MAX: usize = 2000;
const NAME_LEN_MAX: usize = 64;
/// The maximum number of tokens of one kind per account.
const TOKENS_MAX: usize = 32;
const LIFETIME_DAYS_MAX: u64 = 3650;
/// The length of a password in characters. See NIST SP 800-63B, section 5.1.1.2.
const PASSWORD_LEN: std::ops::RangeInclusive<usize> = 8..=1024;

/// A person or a program that can sign in.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct AccountRecord {
    /// Whether the account administers the whole cluster.
    #[prost(bool, tag = "1")]
    pub admin: bool,
    /// The Argon2id hash of the password, as a PHC string. An account without a password can only use tokens.
    #[prost(string, optional, tag = "2")]
    pub password_hash: Option<String>,
    /// How often the account's level in a team was lowered. A change closes the account's open streams.
    #[prost(uint64, tag = "3")]
    pub demotions: u64,
    /// See [`Directory::default_team`].
    #[prost(string, optional, tag = "4")]
    pub default_team: Option<String>,
    /// The first version of the directory that has this account.
    #[prost(uint64, tag = "5")]
    pub version: u64,
    /// Whether the account may read all metrics of masters and agents.
    #[prost(bool, tag = "6")]
    pub monitor: bool,
    /// The version of the directory that has last replaced or revoked the password. The tokens of older jobs are not valid.
    #[prost(uint64, tag = "7")]
    pub password_version: u64,
    /// Whether the account itself has set `default_team`. A thief may have done that, so a new password undoes it.
    #[prost(bool, tag = "8")]
    pub has_chosen_team: bool,
}

impl std::fmt::Debug for AccountRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccountRecord").field("admin", &self.admin).finish_non_exhaustive()
    }
}

/// How a token was obtained.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, prost::Enumeration)]
#[serde(rename_all = "lowercase")]
#[repr(i32)]
pub enum TokenKind {
    /// From `mesos admin accounts token`.
    Api = 0,
    /// From `mesos login`, with the account's password.
    Login = 1,
    /// A session of the web UI.
    Web = 2,
}

/// A revocable credential of an account. The record contains no secret: see [`AccountToken`](crate::AccountToken).
#[derive(Clone, PartialEq, prost::Message)]
pub struct TokenRecord {
    /// The account that the token authenticates.
    #[prost(string, tag = "1")]
    pub account: String,
    /// See [`TokenKind`].
    #[prost(enumeration = "TokenKind", tag = "2")]
    pub kind: i32,
    /// When the token was issued.
    #[prost(uint64, tag = "3")]
    pub created_at: u64,
    /// When the token expires.
    #[prost(uint64, tag = "4")]
    pub expires_at: u64,
    /// The first version of the directory that has this record.
    #[prost(uint64, tag = "5")]
    pub version: u64,
    /// The ID of the token with which this web session signed in. The session is revoked with that token.
    #[prost(string, optional, tag = "6")]
    pub parent: Option<String>,
    /// The SHA-256 hash of the token, in hex.
    #[prost(string, tag = "7")]
    pub hash: String,
    /// The ID of the token of the same account that has asked for this one. See [`Directory::revoke_stolen_token`].
    #[prost(string, optional, tag = "8")]
    pub issuer: Option<String>,
    /// Whether its issuer [ends with the password](Self::ends_with_password). The issuer's own record may be gone.
    #[prost(bool, tag = "9")]
    pub is_from_password: bool,
}

impl TokenRecord {
    /// Creates a record for [`Directory::issue_token`].
    pub fn new(account: &str, kind: TokenKind, now: u64, lifetime_secs: u64) -> TokenRecord {
        let (account, expires_at) = (account.to_owned(), now.saturating_add(lifetime_secs));
        TokenRecord { account, kind: kind.into(), created_at: now, expires_at, ..TokenRecord::default() }
    }

    /// Returns whether a new password revokes the token. That holds for sessions, and for all that their holders could get.
    pub fn ends_with_password(&self) -> bool {
        self.kind() != TokenKind::Api || self.is_from_password
    }

    /// Returns whether the token is refused at the wall time `now`. Its record is [deleted](mesos_api::expiry) later.
    pub fn has_expired(&self, now: libprocess::Time) -> bool {
        self.expires_at <= now.as_secs_f64() as u64
    }
}

/// The body of `POST /accounts/NAME`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewAccount {
    /// See [`AccountRecord::admin`].
    pub admin: bool,
    /// See [`AccountRecord::monitor`].
    pub monitor: bool,
    /// The account's level in each of its teams.
    pub teams: BTreeMap<String, Level>,
    /// The password in plain text.
    pub password: Option<String>,
    /// Allows the name of a removed account. The new account then owns all that the removed one did.
    pub reuse_name: bool,
}

/// The body of `POST /accounts/NAME/password`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewPassword {
    /// The new password in plain text.
    pub password: String,
    /// The current password. Only cluster admins may omit it.
    pub current: Option<String>,
}

/// The body of `POST /accounts/NAME/tokens`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// Between one second and ten years.
    pub lifetime_secs: u64,
}

/// The body of `POST /login`: a principal and its secret, or a token.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SignIn {
    /// The account's name.
    pub principal: String,
    /// The account's password.
    pub secret: String,
    /// Takes precedence unless it is empty.
    pub token: String,
    /// Asks for an [`IssuedToken`] instead of a cookie. Needs a password.
    pub bearer: bool,
}

/// The response that contains a new token.
#[derive(Serialize, Deserialize)]
pub struct IssuedToken {
    /// The account's name.
    pub principal: String,
    /// Identifies the token, and is not secret.
    pub id: String,
    /// The secret. No endpoint shows it again.
    pub token: String,
}

/// An account as `GET /accounts` lists it.
#[derive(Debug, Serialize, Deserialize)]
#[allow(missing_docs)] // See `NewAccount`.
pub struct AccountRow {
    pub name: String,
    pub admin: bool,
    pub monitor: bool,
    pub teams: BTreeMap<String, Level>,
    pub has_password: bool,
}

/// A token as `GET /tokens` lists it.
#[derive(Debug, Serialize, Deserialize)]
#[allow(missing_docs)] // See `TokenRecord`.
pub struct TokenRow {
    pub id: String,
    pub account: String,
    pub kind: TokenKind,
    pub created_at: u64,
    pub expires_at: u64,
}

/// Why a change of an account or token was rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum AccountError {
    #[error(
        "`{}` is not a valid account name: use up to {NAME_LEN_MAX} lowercase letters, digits and `-_.@`, starting with a letter or digit",
        quoted(.0)
    )]
    InvalidName(String),
    #[error("the name `{0}` is reserved for a built-in scheduler; choose another name")]
    Reserved(String),
    #[error("the account `{0}` already exists")]
    Exists(String),
    #[error(
        "`{0}` is the name of a removed account, whose stored state, jobs and files the new one would own; choose another name, or pass --reuse-name if it is for the same person or program"
    )]
    Removed(String),
    #[error("there is no account `{}`; see `mesos admin accounts`", quoted(.0))]
    NoAccount(String),
    #[error("there is no team `{}`; create it with `mesos admin teams add`", quoted(.0))]
    NoTeam(String),
    #[error("you are not a member of the team `{}`; choose one of `mesos admin teams` with `mesos admin teams use TEAM`", quoted(.0))]
    NotMember(String),
    #[error("you have not chosen the team that gets your work; run `mesos admin teams use TEAM` with one of: {}", .0.join(", "))]
    NoDefaultTeam(Vec<String>),
    #[error("there is no token with this ID; see `mesos admin accounts tokens`")]
    NoToken,
    #[error(
        "`{0}` is the only cluster admin; first add another one with `mesos admin accounts add NAME --admin`"
    )]
    LastAdmin(String),
    #[error("the cluster has reached its limit of {ACCOUNTS_MAX} accounts; remove one first")]
    TooManyAccounts,
    #[error(
        "the account has reached its limit of {TOKENS_MAX} tokens; revoke one with `mesos admin accounts revoke`"
    )]
    TooManyTokens,
    #[error("the lifetime of a token must be between 1 second and {LIFETIME_DAYS_MAX} days")]
    InvalidLifetime,
    #[error("a password must have between {} and {} characters", PASSWORD_LEN.start(), PASSWORD_LEN.end())]
    InvalidPassword,
    #[error("wrong account name, password or token")]
    WrongCredentials,
}

/// Checks the length of a new password.
///
/// # Errors
///
/// `InvalidPassword` if it is too short or too long.
pub fn check_password(password: &str) -> Result<(), AccountError> {
    PASSWORD_LEN.contains(&password.chars().count()).then_some(()).ok_or(AccountError::InvalidPassword)
}

/// Checks the name of a new account. A name has no colon, so it is never the principal of a node.
///
/// # Errors
///
/// `InvalidName` or `Reserved`.
pub fn check_name(name: &str) -> Result<(), AccountError> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_valid = name.starts_with(is_plain) && name.chars().all(|c| is_plain(c) || "-_.@".contains(c));
    if !is_valid || name.len() > NAME_LEN_MAX {
        return Err(AccountError::InvalidName(name.to_owned()));
    }
    if SCHEDULERS.contains(&name) { Err(AccountError::Reserved(name.to_owned())) } else { Ok(()) }
}

impl Directory {
    /// Adds an account and makes it a member of `teams`. If it may work in exactly one, that is its default team.
    ///
    /// # Errors
    ///
    /// `InvalidName`, `Reserved`, `Exists`, `Removed`, `TooManyAccounts` or `NoTeam`.
    pub fn add_account(
        &mut self,
        name: &str,
        record: AccountRecord,
        teams: &BTreeMap<String, Level>,
    ) -> Result<(), AccountError> {
        check_name(name)?;
        if self.accounts.contains_key(name) {
            return Err(AccountError::Exists(name.to_owned()));
        }
        if self.removed_accounts.contains_key(name) {
            return Err(AccountError::Removed(name.to_owned()));
        }
        if self.accounts.len() >= ACCOUNTS_MAX {
            return Err(AccountError::TooManyAccounts);
        }
        if let Some(missing) = teams.keys().find(|team| !self.teams.contains_key(*team)) {
            return Err(AccountError::NoTeam(missing.clone()));
        }
        // An account of this name may once have been in the credentials file.
        self.teams.values_mut().for_each(|team| _ = team.remove_member(name));
        for (team_name, level) in teams.iter() {
            let mut team = self.teams[team_name].clone();
            self.set_member(&mut team, name, *level);
            self.teams.insert(team_name.clone(), team);
        }
        let working = teams.iter().filter(|(_, level)| **level >= Level::Member);
        let default_team =
            working.clone().next().filter(|_| working.count() == 1).map(|(team, _)| team.clone());
        self.accounts
            .insert(name.to_owned(), AccountRecord { default_team, version: self.version + 1, ..record });
        Ok(())
    }

    /// Returns the [version](AccountRecord::version) of an account, which tells it from a removed one of the same name.
    pub fn version_of_account(&self, name: &str) -> Option<u64> {
        self.accounts.get(name).map(|it| it.version)
    }

    /// Returns whether the account `name` that existed at `version` has been removed, and another has its name now.
    pub fn is_name_reused(&self, name: &str, version: u64) -> bool {
        self.version_of_account(name).is_some_and(|it| it > version)
    }

    /// Lets the next account of this name own all that a removed one did.
    pub fn release_name(&mut self, name: &str) {
        self.removed_accounts.remove(name);
    }

    /// Returns the team that gets the work of `account` if a command names none. `None` is outside teams.
    ///
    /// It never follows from the account's memberships, because the admin of any team can add to those.
    ///
    /// # Errors
    ///
    /// `NotMember` if the account has lost its default team. `NoDefaultTeam` if it has teams but has chosen none.
    pub fn default_team(&self, account: &str) -> Result<Option<&str>, AccountError> {
        if let Some(team) = self.accounts.get(account).and_then(|it| it.default_team.as_deref()) {
            return self.check_member(account, team).map(|()| Some(team));
        }
        let teams = self.teams.keys().filter(|team| self.check_member(account, team).is_ok());
        match Vec::from_iter(teams.cloned()) {
            teams if teams.is_empty() || self.is_cluster_admin(account) => Ok(None),
            teams => Err(AccountError::NoDefaultTeam(teams)),
        }
    }

    /// Sets the [default team](Self::default_team). Only the account itself may ask for that.
    ///
    /// # Errors
    ///
    /// `NoAccount` or `NotMember`.
    pub fn set_default_team(&mut self, account: &str, team: Option<String>) -> Result<(), AccountError> {
        team.iter().try_for_each(|team| self.check_member(account, team))?;
        let account = self.account_mut(account)?;
        account.has_chosen_team |= account.default_team != team;
        account.default_team = team;
        Ok(())
    }

    fn check_member(&self, account: &str, team: &str) -> Result<(), AccountError> {
        let is_member = self.level(account, team) >= Some(Level::Member)
            || self.is_cluster_admin(account) && self.teams.contains_key(team);
        if is_member { Ok(()) } else { Err(AccountError::NotMember(team.to_owned())) }
    }

    /// Removes an account with its tokens and memberships, and retires its name.
    ///
    /// # Errors
    ///
    /// `NoAccount` or `LastAdmin`.
    pub fn remove_account(&mut self, name: &str) -> Result<(), AccountError> {
        if self.account_mut(name)?.admin && self.accounts.values().filter(|it| it.admin).count() == 1 {
            return Err(AccountError::LastAdmin(name.to_owned()));
        }
        self.delete_account(name);
        Ok(())
    }

    pub(super) fn delete_account(&mut self, name: &str) {
        self.accounts.remove(name);
        self.removed_accounts.insert(name.to_owned(), self.version);
        self.tokens.retain(|_, token| token.account != name);
        for team in self.teams.values_mut() {
            team.remove_member(name);
        }
    }

    /// Returns the hash of an account's password, if the account exists and has a password.
    pub fn password_hash(&self, name: &str) -> Option<&str> {
        self.accounts.get(name)?.password_hash.as_deref()
    }

    /// Replaces an account's password, and revokes the tokens that [end with it](TokenRecord::ends_with_password). That includes the
    /// caller's session, of which a thief may have a copy. Returns the IDs of those that were no sessions.
    ///
    /// # Errors
    ///
    /// `NoAccount`.
    pub fn set_password(&mut self, name: &str, hash: String) -> Result<Vec<String>, AccountError> {
        self.replace_password(name, Some(hash))?;
        let mut revoked = Vec::new();
        self.tokens.retain(|id, it| {
            let ends = it.account == name && it.ends_with_password();
            revoked.extend((ends && it.kind() == TokenKind::Api).then(|| id.clone()));
            !ends
        });
        Ok(revoked)
    }

    pub(super) fn replace_password(&mut self, name: &str, hash: Option<String>) -> Result<(), AccountError> {
        let version = self.version + 1;
        let account = self.account_mut(name)?;
        (account.password_hash, account.password_version) = (hash, version);
        // The work of an admin without a default team would silently go outside teams.
        if std::mem::take(&mut account.has_chosen_team) && !account.admin {
            account.default_team = None;
        }
        Ok(())
    }

    /// Adds a token, and returns its record as stored. At the account's limit, it replaces the oldest session, or an
    /// expired token.
    ///
    /// # Errors
    ///
    /// `NoAccount`, `InvalidLifetime`, `TooManyTokens`, or `WrongCredentials` if the parent is revoked or is itself a web
    /// session.
    pub fn add_token(&mut self, id: &str, mut token: TokenRecord) -> Result<TokenRecord, AccountError> {
        self.account_mut(&token.account)?;
        if !(1..=LIFETIME_DAYS_MAX * 86_400).contains(&token.expires_at.saturating_sub(token.created_at)) {
            return Err(AccountError::InvalidLifetime);
        }
        if let Some(parent) = &token.parent {
            let parent = self.tokens.get(parent).filter(|parent| parent.kind() != TokenKind::Web);
            token.expires_at = token.expires_at.min(parent.ok_or(AccountError::WrongCredentials)?.expires_at);
        }
        let issuer = token.issuer.as_ref().and_then(|id| self.tokens.get(id));
        token.is_from_password = issuer.is_some_and(TokenRecord::ends_with_password);
        let alike = self.tokens.iter().filter(|(_, it)| it.account == token.account && it.kind == token.kind);
        if alike.clone().count() >= TOKENS_MAX {
            let replaceable =
                alike.filter(|(_, it)| it.kind() != TokenKind::Api || it.expires_at <= token.created_at);
            let oldest = replaceable.min_by_key(|(_, it)| it.version);
            let oldest = oldest.ok_or(AccountError::TooManyTokens)?.0.clone();
            self.revoke_token(&oldest);
        }
        token.version = self.version + 1;
        self.tokens.insert(id.to_owned(), token.clone());
        Ok(token)
    }

    /// Removes a token and the web sessions that signed in with it. Idempotent.
    pub fn revoke_token(&mut self, id: &str) {
        self.tokens.retain(|own, token| own != id && token.parent.as_deref() != Some(id));
    }

    /// Revokes a token on behalf of the token `caller`, and with it those that it has issued, because a thief may have used it for that.
    /// Returns the IDs of those. The caller stays, so a token can replace its issuer, and signing out revokes nothing else.
    pub fn revoke_stolen_token(&mut self, id: &str, caller: Option<&str>) -> Vec<String> {
        self.revoke_token(id);
        let issued = self.tokens.iter().filter(|(own, it)| {
            it.issuer.as_deref() == Some(id) && caller != Some(id) && caller != Some(own.as_str())
        });
        let mut revoked = Vec::from_iter(issued.map(|(own, _)| own.clone()));
        for child in revoked.clone() {
            revoked.extend(self.revoke_stolen_token(&child, caller));
        }
        revoked
    }

    /// Updates [`AccountRecord::demotions`] after an edit of `old`.
    pub fn count_demotions(&mut self, old: &Directory) {
        for (team, record) in &old.teams {
            for name in record.members.keys() {
                if self.level(name, team) < old.level(name, team)
                    && let Some(account) = self.accounts.get_mut(name).filter(|account| !account.admin)
                {
                    account.demotions += 1;
                }
            }
        }
    }

    fn account_mut(&mut self, name: &str) -> Result<&mut AccountRecord, AccountError> {
        self.accounts.get_mut(name).ok_or_else(|| AccountError::NoAccount(name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory() -> Directory {
        let mut directory = Directory::default();
        directory.teams.insert("eng".to_owned(), Default::default());
        let teams = [("eng".to_owned(), Level::Member)].into();
        directory.add_account("alice", AccountRecord::default(), &teams).unwrap();
        directory
    }

    fn token(kind: TokenKind) -> TokenRecord {
        TokenRecord::new("alice", kind, 100, 60)
    }

    #[test]
    fn an_account_cannot_take_the_name_of_a_node_or_scheduler() {
        for name in
            ["", "master:1", "services", "jobs", "Admin", "a b", "a/b", "-a", "..", "é", &"a".repeat(65)]
        {
            assert!(check_name(name).is_err(), "{name}");
        }
        assert_eq!(check_name("a.b-c_1@example.org"), Ok(()));
    }

    #[test]
    fn a_removed_account_leaves_nothing_for_a_namesake() {
        let mut directory = directory();
        directory.add_token("1", token(TokenKind::Api)).unwrap();
        directory.remove_account("alice").unwrap();
        assert_eq!((directory.tokens.len(), directory.level("alice", "eng")), (0, None));
        let added = directory.add_account("alice", AccountRecord::default(), &BTreeMap::new());
        assert_eq!(added, Err(AccountError::Removed("alice".to_owned())));
    }

    #[test]
    fn the_last_admin_cannot_be_removed() {
        let mut directory = directory();
        directory.account_mut("alice").unwrap().admin = true;
        assert_eq!(directory.remove_account("alice"), Err(AccountError::LastAdmin("alice".to_owned())));
    }

    #[test]
    fn a_session_does_not_outlive_the_token_that_it_signed_in_with() {
        let mut directory = directory();
        let child =
            |of: &str| TokenRecord { parent: Some(of.to_owned()), expires_at: 999, ..token(TokenKind::Web) };
        directory.add_token("1", token(TokenKind::Api)).unwrap();
        assert_eq!(directory.add_token("2", child("1")).unwrap().expires_at, 160);
        assert_eq!(directory.add_token("3", child("2")), Err(AccountError::WrongCredentials));
        directory.revoke_token("1");
        assert_eq!(directory.tokens.len(), 0);
    }

    #[test]
    fn only_sessions_are_evicted_at_the_limit() {
        for (kind, is_added) in [(TokenKind::Api, false), (TokenKind::Login, true)] {
            let mut directory = directory();
            for n in (0..TOKENS_MAX).rev() {
                directory.add_token(&n.to_string(), token(kind)).unwrap();
                directory.version += 1;
            }
            assert_eq!(directory.add_token("new", token(kind)).is_ok(), is_added);
            assert_eq!(
                (directory.tokens.len(), directory.tokens.contains_key("31")),
                (TOKENS_MAX, !is_added)
            );
        }
    }

    #[test]
    fn a_new_password_revokes_all_sessions() {
        let mut directory = directory();
        for (id, kind) in [("ci", TokenKind::Api), ("x", TokenKind::Login), ("y", TokenKind::Web)] {
            directory.add_token(id, token(kind)).unwrap();
        }
        directory.set_password("alice", "$argon2".to_owned()).unwrap();
        assert_eq!(directory.tokens.keys().collect::<Vec<_>>(), ["ci"]);
        assert!(!format!("{directory:?}").contains("argon2"));
    }

    #[test]
    fn a_new_password_revokes_what_an_ended_session_has_issued() {
        let mut directory = directory();
        directory.add_token("ci", token(TokenKind::Api)).unwrap();
        directory.add_token("stolen", token(TokenKind::Login)).unwrap();
        for (id, issuer) in [("first", "stolen"), ("second", "first"), ("next-ci", "ci")] {
            let record = TokenRecord { issuer: Some(issuer.to_owned()), ..token(TokenKind::Api) };
            directory.add_token(id, record).unwrap();
        }
        directory.revoke_token("stolen");
        assert_eq!(directory.set_password("alice", "$argon2".to_owned()).unwrap(), ["first", "second"]);
        assert_eq!(directory.tokens.keys().collect::<Vec<_>>(), ["ci", "next-ci"]);
    }

    #[test]
    fn only_a_lower_level_is_a_demotion() {
        for (level, demotions) in [(Some(Level::Admin), 0), (Some(Level::Viewer), 1), (None, 1)] {
            let mut new = directory();
            new.teams.get_mut("eng").unwrap().members =
                level.map(|it| ("alice".to_owned(), it.into())).into_iter().collect();
            new.count_demotions(&directory());
            assert_eq!(new.accounts["alice"].demotions, demotions, "{level:?}");
        }
    }

    #[test]
    fn a_new_password_undoes_the_choice_of_a_default_team() {
        let mut directory = Directory::default();
        let add = crate::directory::teams::TeamChange::Add { users: Vec::new() };
        let teams = ["eng", "red"].map(|it| (it.to_owned(), Level::Member));
        teams.iter().for_each(|(team, _)| directory.change_team(team, &add).unwrap());
        directory.add_account("bob", AccountRecord::default(), &[teams[0].clone()].into()).unwrap();
        directory.add_account("ann", AccountRecord::default(), &teams.into()).unwrap();
        directory.set_default_team("ann", Some("red".to_owned())).unwrap();
        ["ann", "bob"].iter().for_each(|it| _ = directory.set_password(it, "new".to_owned()).unwrap());
        assert!(matches!(directory.default_team("ann"), Err(AccountError::NoDefaultTeam(_))));
        assert_eq!(directory.default_team("bob"), Ok(Some("eng")));
    }

    #[test]
    fn only_the_account_itself_changes_its_default_team() {
        use crate::directory::teams::TeamChange;
        let mut directory = Directory::default();
        for team in ["eng", "ops"] {
            directory.change_team(team, &TeamChange::Add { users: Vec::new() }).unwrap();
        }
        for (name, admin, team) in [("admin", true, None), ("bob", false, Some("ops")), ("new", false, None)]
        {
            let teams = team.map(|it| (it.to_owned(), Level::Member)).into_iter().collect();
            directory.add_account(name, AccountRecord { admin, ..Default::default() }, &teams).unwrap();
            let capture = TeamChange::SetMember { account: name.to_owned(), level: Level::Member };
            directory.change_team("eng", &capture).unwrap();
        }
        assert_eq!(directory.default_team("admin"), Ok(None));
        assert_eq!(directory.default_team("bob"), Ok(Some("ops")));
        assert_eq!(directory.default_team("new"), Err(AccountError::NoDefaultTeam(vec!["eng".to_owned()])));
        directory.change_team("ops", &TeamChange::RemoveMember { account: "bob".to_owned() }).unwrap();
        assert_eq!(directory.default_team("bob"), Err(AccountError::NotMember("ops".to_owned())));
        assert!(directory.set_default_team("new", Some("ops".to_owned())).is_err());
        directory.set_default_team("bob", Some("eng".to_owned())).unwrap();
        assert_eq!(directory.default_team("bob"), Ok(Some("eng")));
        directory.change_team("eng", &TeamChange::Remove).unwrap();
        assert_eq!(directory.accounts["bob"].default_team, None, "a later team of that name is another team");
    }
}
