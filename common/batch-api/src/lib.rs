//! The types that the batch queue, its workers and its clients exchange. All are JSON on the wire.
//!
//! A *job* is one submission. An *array task* is one index of a job array. An *attempt* is one execution of a job or of an
//! array task. A *worker* is the executor that runs attempts on one node. A *step* is a set of processes that `srun` starts
//! within an attempt.

pub mod environment;
mod filename;
pub mod hostlist;
mod ids;
mod index_set;
mod policy;
pub mod protocol;
mod requests;
mod rows;
mod shipment;
mod spec;
mod sweep;

pub use filename::*;
pub use ids::*;
pub use index_set::*;
pub use policy::*;
pub use requests::*;
pub use rows::*;
pub use shipment::*;
pub use spec::*;
pub use sweep::*;

/// Keeps default values out of the JSON, which the masters store for every job.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
