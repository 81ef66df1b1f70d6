//! [`StateStore`]: where a node keeps the [state](crate::state) of its processes.

use serde::{Deserialize, Serialize};

use crate::future::Future;

/// A stored value, and the version that its last write gave it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned {
    /// Differs from every earlier version of the same key.
    pub version: u64,
    /// At most [`MAX_BYTES`](crate::state::MAX_BYTES), plus a short header.
    pub value: Vec<u8>,
}

/// Why a [`StateStore`] has not completed a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StoreError {
    /// The key does not have the expected version.
    #[error("the value has changed")]
    Conflict,
    /// A write may or may not take effect. The request is retried.
    #[error("{0}")]
    Unavailable(String),
    /// Retrying will not help.
    #[error("{0}")]
    Failed(String),
}

/// A durable map with compare-and-set. No method blocks. A future that fails counts as [`StoreError::Unavailable`].
pub trait StateStore: Send + Sync {
    /// Returns the value of `key`, if it has one.
    fn read(&self, key: &str) -> Future<Result<Option<Versioned>, StoreError>>;

    /// Replaces the value of `key` if its version is `expected`, where `None` stands for an absent key. Resolves to the new
    /// version once the value is durable.
    fn compare_and_set(
        &self,
        key: &str,
        expected: Option<u64>,
        value: Vec<u8>,
    ) -> Future<Result<u64, StoreError>>;
}
