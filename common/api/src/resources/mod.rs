//! The arithmetic of resources.
//!
//! [`Resources`] is what an agent has, a framework is offered or a task holds. Each entry has a name, a value, the role
//! that it is allocated to, and metadata: reservations, disk, and whether it is revocable or shared. [`Quantities`] has
//! only names and amounts, for sums over a whole cluster.
//!
//! ```
//! use mesos_api::resources::Name;
//! use mesos_api::resources::Resources;
//!
//! let mut agent = Resources::parse("cpus:4;mem:1024;ports:[31000-32000]", "*")?;
//! let task = Resources::parse("cpus:0.5;mem:128;ports:[31005-31005]", "*")?;
//! assert!(agent.contains(&task));
//! agent -= &task;
//! assert_eq!(agent.to_string(), "cpus:3.5; mem:896; ports:[31000-31004, 31006-32000]");
//! # Ok::<(), mesos_api::resources::ParseError>(())
//! ```

mod classic;
mod collection;
mod conversion;
mod entry;
mod filters;
mod messages;
mod metadata;
mod name;
mod parse;
mod quantities;
mod ranges;
mod scalar;
#[cfg(test)]
mod tests;
mod validate;
mod value;

pub use classic::Classic;
pub use collection::Resources;
pub use conversion::{Conversion, ConversionError, amount, resized};
pub use entry::Entry;
pub use messages::{downgrade, downgrade_all, to_endpoint, upgrade, upgrade_all};
pub use name::Name;
pub use parse::{ParseError, parse_list};
pub use quantities::{Limits, Quantities, amounts};
pub use ranges::{Range, Ranges, RangesError};
pub use scalar::{Scalar, ScalarError};
pub use validate::{ResourceError, require_whole_gpus, validate};
pub use value::{Set, Value, ValueError};
pub(crate) use value::{Text, read};

/// The default role. Resources with this role are not reserved.
pub const ANY_ROLE: &str = "*";
