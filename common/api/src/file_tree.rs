//! The response of `/files/tree`, which has a directory with all below it, so that a copy needs no request for each file.
//!
//! Each entry is one line of JSON, followed by its content if it has one. A directory precedes its entries.

use serde::{Deserialize, Serialize};

/// The largest file, in bytes, whose content is in the response.
pub const CONTENT_BYTES_MAX: u64 = 1 << 20;

/// A file or a directory.
#[derive(Debug, Serialize, Deserialize)]
pub struct Entry {
    /// Relative to the directory that was asked for.
    pub path: String,
    /// As ls(1) shows it, such as `-rw-r--r--`.
    pub mode: String,
    /// What the response has of it.
    pub content: Content,
}

/// What follows an [`Entry`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Content {
    /// The whole file, which has this many bytes.
    Bytes(u64),
    /// The entries of the directory.
    Entries,
    /// Nothing, because it is large or cannot be read. A request for it alone gets it, or the reason.
    Omitted,
}
