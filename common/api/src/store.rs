//! The masters' key-value store, in which frameworks persist state such as their desired tasks.
//!
//! Each entry has a version that changes on every write. A [`Transaction`] can be conditional on versions
//! (compare-and-set), so two schedulers never overwrite each other's writes. Masters serve a [`List`] at `GET
//! /store` and accept transactions at `POST /store`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use libprocess::Future;
use serde::{Deserialize, Serialize};

/// Maximum size of a transaction, in bytes.
pub const CHANGE_MAX: usize = 4 << 20;
/// Maximum number of entries that a transaction sets. Raft sends no heartbeat while it applies one.
pub const SET_MAX: usize = 20_000;
/// Maximum number of names that a transaction deletes or checks, which costs less.
pub const OTHER_NAMES_MAX: usize = 100_000;
/// Maximum length of an entry's name, in bytes.
pub const NAME_MAX: usize = 512;
/// Maximum duration of a long poll.
pub const WAIT_MAX: Duration = Duration::from_secs(60);

/// The version of an entry or of a list of entries. In JSON it is a string, which is empty for
/// `Version::NONE`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Version(pub u64);

impl Version {
    /// The version of a nonexistent entry or an empty list.
    pub const NONE: Version = Version(0);
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Version::NONE { Ok(()) } else { write!(f, "{:016x}", self.0) }
    }
}

impl From<Version> for String {
    fn from(version: Version) -> String {
        version.to_string()
    }
}

/// An error parsing a version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{}` is not a valid entry version", libprocess::quoted(.0))]
pub struct InvalidVersion(String);

impl FromStr for Version {
    type Err = InvalidVersion;

    fn from_str(text: &str) -> Result<Version, InvalidVersion> {
        let number = match text {
            "" => Some(0),
            _ if text.len() == 16 => u64::from_str_radix(text, 16).ok(),
            _ => None,
        };
        number.map(Version).ok_or_else(|| InvalidVersion(text.to_owned()))
    }
}

impl TryFrom<String> for Version {
    type Error = InvalidVersion;

    fn try_from(text: String) -> Result<Version, InvalidVersion> {
        text.parse()
    }
}

/// A versioned value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Changes on every write.
    pub version: Version,
    /// An arbitrary string.
    pub value: String,
}

/// A snapshot of the entries that match a query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct List {
    /// Changes whenever a matching entry is written, added or deleted.
    pub version: Version,
    /// The entries, by name.
    pub entries: BTreeMap<String, Entry>,
    /// The account's remaining storage quota. `None` if it is unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub room: Option<Size>,
    /// The entries were restored from a backup, and the operator has not accepted the restore yet. They may be
    /// older than the running tasks, so a scheduler must not act on them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restore_pending: bool,
}

/// A number of entries, and the total size of their names and values in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs)]
pub struct Size {
    pub entries: u64,
    pub bytes: u64,
}

/// Which entries to list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// The name prefix to match.
    pub prefix: String,
    /// Long poll: waits until the list's version differs from this version, or until the timeout expires.
    pub changed: Option<(Version, Duration)>,
}

/// An atomic, conditional write of several entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Transaction {
    /// Preconditions: the versions that these entries must have. They need not be among the entries written.
    #[serde(default, rename = "if", skip_serializing_if = "BTreeMap::is_empty")]
    pub expected: BTreeMap<String, Version>,
    /// Entries to create or overwrite.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub set: BTreeMap<String, String>,
    /// Entries to delete, if they exist.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub delete: BTreeSet<String>,
}

/// The response to a successful [`Transaction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionResponse {
    /// The new version of every entry that was set.
    pub version: Version,
}

/// The reason a store request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// An entry's version did not match the precondition.
    #[error("{0}")]
    Conflict(String),
    /// The request was rejected. Retrying will not help.
    #[error("{0}")]
    Refused(String),
    /// No leading master responded. The write may still have been applied.
    #[error("{0}")]
    Unavailable(String),
}

/// A client for one framework's entries.
pub trait Store: Send + Sync {
    /// Lists the entries that match `query`.
    fn list(&self, query: Query) -> Future<Result<List, StoreError>>;

    /// Applies a transaction. When the future resolves successfully, the write is durable on a quorum of
    /// masters.
    fn change(&self, change: Transaction) -> Future<Result<Version, StoreError>>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_short_in_json() {
        let change = Transaction {
            expected: [("a".to_owned(), Version::NONE), ("b".to_owned(), Version(0xab))].into(),
            set: [("a".to_owned(), "1".to_owned())].into(),
            ..Transaction::default()
        };
        let text = r#"{"if":{"a":"","b":"00000000000000ab"},"set":{"a":"1"}}"#;
        assert_eq!(serde_json::to_string(&change).unwrap(), text);
        assert_eq!(serde_json::from_str::<Transaction>(text).unwrap(), change);
        let error = serde_json::from_str::<Transaction>(r#"{"if":{"a":"7"}}"#).unwrap_err().to_string();
        assert!(error.starts_with("`7` is not a valid entry version"), "{error}");
        assert!(serde_json::from_str::<Transaction>(r#"{"sets":{}}"#).is_err());
    }
}
