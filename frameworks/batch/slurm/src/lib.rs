//! The options and output formats of Slurm's commands, as of Slurm 22.05.
//!
//! This crate does no I/O: it turns command lines into requests for the batch queue, and responses into text. It follows
//! Slurm's manual and observed behavior, and uses none of Slurm's source.

pub mod accounts;
mod error;
mod getopt;
mod layout;
mod node;
pub mod options;
mod record;
pub mod sacct;
pub mod scancel;
pub mod scontrol;
pub mod seff;
pub mod sinfo;
pub mod sprio;
pub mod squeue;
pub mod sshare;
mod step;
mod table;
#[cfg(test)]
mod tests;
mod time;
mod values;

pub use error::{UsageError, ValueError};
pub use time::Clock;

/// The release of Slurm whose behavior the commands follow. Tools choose their options by it.
pub const VERSION: &str = "22.05.8";

/// Environment variables by name.
pub type Environment = std::collections::BTreeMap<String, String>;

/// How long `squeue` and `scontrol` list a job after it has ended: Slurm's `MinJobAge`.
const MIN_JOB_AGE_SECS: u64 = 300;
