//! The fetcher's input.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The fetcher's input.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchRequest {
    /// The URIs to fetch, in order.
    pub(crate) items: Vec<Item>,
    /// The destination directory.
    pub(crate) sandbox: PathBuf,
    /// The base directory of relative URIs.
    pub(crate) frameworks_home: Option<PathBuf>,
    /// The Hadoop installation whose client fetches all other URI schemes.
    pub(crate) hadoop_home: Option<PathBuf>,
    /// The idle timeout of downloads.
    pub(crate) stall_seconds: u64,
    /// Whether the query of a URL is part of its file's name.
    pub(crate) keeps_query: bool,
    /// The symlinks to persistent volumes, relative to the sandbox. An `output_file` may be below one.
    pub(crate) linked_volumes: Vec<PathBuf>,
}

/// One URI to fetch, with its options.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Item {
    pub(crate) uri: String,
    /// Whether to make the file executable. An executable file is not extracted.
    pub(crate) executable: bool,
    /// Whether to extract the file if it is an archive.
    pub(crate) extract: bool,
    /// The file name in the sandbox; by default the last part of the URI.
    pub(crate) output_file: Option<String>,
    /// The path of the file in the fetcher cache, if it is cached.
    pub(crate) cached: Option<PathBuf>,
    /// The directory with the extracted contents of the cached file, if there is one.
    pub(crate) extracted: Option<PathBuf>,
    /// Where [`Item::host_path`] is mounted, if the fetcher has its own root filesystem.
    pub(crate) mounted: Option<PathBuf>,
}
