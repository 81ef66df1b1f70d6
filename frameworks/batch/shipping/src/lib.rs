//! Ships the directory of a batch job to its nodes, and the files that it wrote back. See `docs/shipping.md`.
//!
//! Files travel as tar archives, cut into content-defined *chunks* that are named by their SHA-256. A *record* lists the
//! chunks of one archive. A *shipment* holds the records and chunks of one job: its input, and a result for each attempt
//! and node that wrote files. The masters [`store`] them, and never look into an archive.
//!
//! The submitter and the workers use the same blocking [`Remote`], over HTTP and over framework messages.

mod chunks;
mod error;
mod gitignore;
pub mod protocol;
mod remote;
pub mod store;
#[cfg(test)]
mod tests;
mod tree;
mod unpack;
mod versions;

pub use error::ShipError;
pub use gitignore::is_git_directory;
pub use remote::{ARCHIVE_BYTES_MAX, Remote, Transport};
pub use tree::{REPLACED, Stamp, Tree, is_credential, is_hidden_in_home, is_results_directory};
pub use unpack::{Incoming, Placement, Policy};
pub use versions::Versions;
