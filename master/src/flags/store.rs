//! Limits of the key-value store for frameworks.

use clap::Args;
use mesos_api::flag;
use serde::Serialize;

/// Per-account limits of the key-value store.
#[derive(Clone, Copy, Debug, Args, Serialize)]
#[command(rename_all = "snake_case")]
pub struct StoreLimits {
    /// Maximum number of entries per account in the key-value store (`/store`).
    #[arg(long, value_name = "N", default_value_t = 250_000)]
    pub max_store_entries: u64,
    /// Maximum total size of an account's entries in the key-value store.
    #[arg(long, value_name = "SIZE", default_value = "128MB")]
    pub max_store_size: flag::Bytes,
}
