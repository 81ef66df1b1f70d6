//! Task records, and the statuses that the master adds to them.

mod brief;
mod field;
mod listed;
mod record;
mod status;

pub use brief::TaskSummary;
pub(crate) use listed::{ListedResourcesError, TaskDecoder};
pub use record::TaskRecord;
pub(crate) use record::Transition;
pub(crate) use status::{MasterStatus, complete_status};
