//! The limits of the store for frameworks.

use api::flag;
use clap::Args;
use serde::Serialize;

/// How much each account may keep in the store.
#[derive(Clone, Copy, Debug, Args, Serialize)]
#[command(rename_all = "snake_case")]
pub struct StoreLimits {
    /// How many entries each account may keep with the masters, at `/store`.
    #[arg(long, value_name = "N", default_value_t = 250_000)]
    pub max_store_entries: u64,
    /// How many bytes these entries may have together.
    #[arg(long, value_name = "SIZE", default_value = "128MB")]
    pub max_store_size: flag::Bytes,
}
