//! Conversion, formatting and validation of framework, agent, task and other IDs.
//!
//! IDs become directory names on agents, so validation rejects anything that is unsafe in a path.

mod message;

use std::fmt;

pub use ecow::EcoString;
use libprocess::quoted;
pub use message::{AgentId, ExecutorId, FrameworkId, OfferId, OperationId, ResourceProviderId, TaskId};

use crate::v1::ContainerId;

/// Maximum length of an ID, in bytes.
pub const ID_BYTES_MAX: usize = 255;

/// Maximum length of one component of a container ID, in bytes. It leaves room for a prefix on disk.
pub const CONTAINER_ID_BYTES_MAX: usize = 242;

/// The reason an ID is invalid.
#[allow(missing_docs)] // The error messages document the variants.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    #[error("ID must not be empty")]
    Empty,
    #[error("ID must not have more than {limit} bytes, it has {length}")]
    TooLong { length: usize, limit: usize },
    #[error("'{0}' is disallowed as an ID")]
    Dots(String),
    #[error("'{}' contains invalid characters", quoted(.0))]
    Characters(String),
}

/// Validates a framework, agent, executor, task, operation or persistence ID.
///
/// # Errors
///
/// Fails if the ID is empty, exceeds 255 bytes, is `.` or `..`, or contains a control character, `/` or `\`.
pub fn validate(id: &str) -> Result<(), IdError> {
    if id.is_empty() {
        return Err(IdError::Empty);
    }
    if id.len() > ID_BYTES_MAX {
        return Err(IdError::TooLong { length: id.len(), limit: ID_BYTES_MAX });
    }
    if id == "." || id == ".." {
        return Err(IdError::Dots(id.to_string()));
    }
    without(id, |c| c.is_ascii_control() || c == '/' || c == '\\')
}

fn without(id: &str, refused: impl Fn(char) -> bool) -> Result<(), IdError> {
    if id.contains(refused) { Err(IdError::Characters(id.to_string())) } else { Ok(()) }
}

/// Implements conversions and validation for single-string IDs.
macro_rules! id {
    ($($name:ident)*) => { $(
        impl $name {
            /// Validates the ID.
            ///
            /// # Errors
            ///
            /// See [`validate`].
            pub fn validate(&self) -> Result<(), IdError> {
                validate(&self.value)
            }

            /// Returns the ID as a string slice.
            pub fn as_str(&self) -> &str {
                &self.value
            }
        }

        impl From<&str> for $name {
            fn from(value: &str) -> Self {
                $name { value: value.into() }
            }
        }

        impl From<String> for $name {
            fn from(value: String) -> Self {
                $name { value: value.into() }
            }
        }

        impl From<EcoString> for $name {
            fn from(value: EcoString) -> Self {
                $name { value }
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.value
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.value)
            }
        }
    )* };
}

id! { FrameworkId AgentId ExecutorId TaskId OfferId OperationId ResourceProviderId }

impl From<&str> for ContainerId {
    fn from(value: &str) -> Self {
        ContainerId { value: value.to_string(), parent: None }
    }
}

impl From<String> for ContainerId {
    fn from(value: String) -> Self {
        ContainerId { value, parent: None }
    }
}

impl ContainerId {
    /// Returns the ID of a container nested in this one.
    pub fn child(&self, value: impl Into<String>) -> Self {
        ContainerId { value: value.into(), parent: Some(Box::new(self.clone())) }
    }

    /// Returns the ID of the top-level container, which may be this one.
    pub fn root(&self) -> &ContainerId {
        let mut id = self;
        while let Some(parent) = &id.parent {
            id = parent;
        }
        id
    }

    /// Validates this ID and all its ancestors.
    ///
    /// # Errors
    ///
    /// Fails if a component violates the rules of [`validate`], exceeds 242 bytes, or contains a space or
    /// `.`, the separator in the text format.
    pub fn validate(&self) -> Result<(), IdError> {
        let mut next = Some(self);
        while let Some(id) = next {
            validate(&id.value)?;
            if id.value.len() > CONTAINER_ID_BYTES_MAX {
                return Err(IdError::TooLong { length: id.value.len(), limit: CONTAINER_ID_BYTES_MAX });
            }
            without(&id.value, |c| c == '.' || c == ' ')?;
            next = id.parent.as_deref();
        }
        Ok(())
    }
}

/// Parents first, joined by dots: `root.child`.
impl fmt::Display for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = &self.parent {
            write!(f, "{parent}.")?;
        }
        f.write_str(&self.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_and_invalid_ids() {
        for good in ["a", "...", "a.b", "task 1", "é", &"x".repeat(255)] {
            assert_eq!(validate(good), Ok(()), "{good:?}");
        }
        for bad in ["", ".", "..", "a/b", "/", "a\\b", "a\nb", "\0", "\x7f", &"x".repeat(256)] {
            assert!(validate(bad).is_err(), "{bad:?}");
        }
        assert_eq!(validate("a/b").unwrap_err().to_string(), "'a/b' contains invalid characters");
    }

    #[test]
    fn container_ids_are_checked_up_to_the_root() {
        let root = ContainerId::from("root");
        let child = root.child("child");
        assert_eq!(child.to_string(), "root.child");
        assert_eq!(child.root(), &root);
        assert_eq!(child.validate(), Ok(()));
        assert!(ContainerId::from("a.b").child("c").validate().is_err());
        assert!(ContainerId::from("a b").validate().is_err());
        assert!(ContainerId::from("x".repeat(243)).validate().is_err());
    }

    #[test]
    fn ids_read_and_write_as_text() {
        let id = TaskId::from("t-1");
        assert_eq!(id, TaskId::from("t-1".to_string()));
        assert_eq!((id.to_string(), id.as_str()), ("t-1".to_string(), "t-1"));
    }
}
