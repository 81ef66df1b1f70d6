//! Ships the directory of a batch job to its nodes, and the files that it wrote back. See `docs/shipping.md`.
//!
//! Files travel as tar archives, cut into content-defined *chunks* that are named by their SHA-256. A *record* lists the
//! chunks of one archive. A *shipment* holds the records and chunks of one job:
//!
//! - its *input*, a snapshot of the submitter's directory;
//! - for each task and node, the latest *save* of its declared [`Outputs`];
//! - for each attempt and node, a *result* with all other files that it has written;
//! - for each step of a job on several nodes, what the first node has written since the step before.
//!
//! The masters [`store`] them, and never look into an archive. The submitter and the workers use the same blocking [`Remote`],
//! over HTTP and over framework messages.
//!
//! # Invariants
//!
//! - A worker reports an outcome only after the attempt's files are stored, and the submitter records it only
//!   after they are fetched. A row counts the archives of its attempt, so a client notices a loss.
//! - Only the job's user and the submitter unpack archives. No daemon does.
//!
//! The store also keeps the large [`mount`]s of services.

pub mod batch;
mod chunks;
mod error;
mod gitignore;
mod hidden;
mod input;
pub mod journal;
mod layer;
pub mod mount;
mod outputs;
mod pack;
pub mod protocol;
mod remote;
mod snapshot;
pub mod store;
#[cfg(test)]
mod tests;
mod transfer;
mod tree;
mod unpack;

pub use error::ShipError;
pub use gitignore::{MESOSIGNORE, escape_path, is_git_directory, is_listed, is_withheld};
pub use hidden::{HIDDEN_SUFFIX, hidden_from_git};
pub use input::{Digests, Input, Omission, PackCache, Selection};
pub use layer::{Layer, Versions, Writer, digest};
pub use outputs::{InvalidOutput, Outputs};
pub use remote::{Progress, Remote, Transport};
pub use snapshot::Snapshot;
pub use tree::{EARLIER, JOURNAL, TABLE, Tree, is_credential, is_results_directory};
pub use unpack::EntryKind;
