//! The store of the masters: entries that frameworks keep there, such as the tasks that they want to have.
//!
//! Each entry has a version, which changes with every write. A [`Change`] can depend on versions, so two schedulers never overwrite
//! what the other one wrote. Masters answer `GET /store` with a [`List`], and take changes at `POST /store`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use libprocess::Future;
use serde::{Deserialize, Serialize};

/// The most bytes of one change.
pub const CHANGE_MAX: usize = 4 << 20;
/// The most bytes of the name of an entry.
pub const NAME_MAX: usize = 512;
/// The longest wait for a change.
pub const WAIT_MAX: Duration = Duration::from_secs(60);

/// The version of an entry, or of a list of entries. In JSON it is a text, which is empty for what does not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Version(pub u64);

impl Version {
    /// The version of an entry that does not exist, and of a list without entries.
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

/// A text is no version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{}` is no version of an entry", libprocess::quoted(.0))]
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

/// An entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// It changes with every write.
    pub version: Version,
    /// Any text.
    pub value: String,
}

/// Some entries at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct List {
    /// It changes when one of them does, or when there are more or fewer.
    pub version: Version,
    /// By their names.
    pub entries: BTreeMap<String, Entry>,
    /// How much more the account may store. `None` without limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub room: Option<Size>,
}

/// A number of entries, and the bytes of their names and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs)]
pub struct Size {
    pub entries: u64,
    pub bytes: u64,
}

/// Which entries to list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// What their names begin with.
    pub prefix: String,
    /// Wait until the list has another version than this, at most so long.
    pub changed: Option<(Version, Duration)>,
}

/// Changes some entries: all of them, or none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Change {
    /// Only if these entries have these versions. They need not be among those that change.
    #[serde(default, rename = "if", skip_serializing_if = "BTreeMap::is_empty")]
    pub expected: BTreeMap<String, Version>,
    /// New values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub set: BTreeMap<String, String>,
    /// Entries to delete, if they exist.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub delete: BTreeSet<String>,
}

/// The answer to a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed {
    /// That of all entries that it has set.
    pub version: Version,
}

/// Why a request to the store had no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// An entry has another version than expected.
    #[error("{0}")]
    Conflict(String),
    /// It will never be accepted.
    #[error("{0}")]
    Refused(String),
    /// No leading master has answered. A change may have taken effect nevertheless.
    #[error("{0}")]
    Unavailable(String),
}

/// The entries of one framework.
pub trait Store: Send + Sync {
    /// Lists entries.
    fn list(&self, query: Query) -> Future<Result<List, StoreError>>;

    /// Changes entries. They are on the disks of a majority of the masters when the future is settled.
    fn change(&self, change: Change) -> Future<Result<Version, StoreError>>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_short_in_json() {
        let change = Change {
            expected: [("a".to_owned(), Version::NONE), ("b".to_owned(), Version(0xab))].into(),
            set: [("a".to_owned(), "1".to_owned())].into(),
            ..Change::default()
        };
        let text = r#"{"if":{"a":"","b":"00000000000000ab"},"set":{"a":"1"}}"#;
        assert_eq!(serde_json::to_string(&change).unwrap(), text);
        assert_eq!(serde_json::from_str::<Change>(text).unwrap(), change);
        let error = serde_json::from_str::<Change>(r#"{"if":{"a":"7"}}"#).unwrap_err().to_string();
        assert!(error.starts_with("`7` is no version of an entry"), "{error}");
        assert!(serde_json::from_str::<Change>(r#"{"sets":{}}"#).is_err());
    }
}
