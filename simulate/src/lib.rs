//! Runs a cluster in virtual time: the real master, allocator and scheduler driver, with emulated agents.
//!
//! - [`scenario`]: the file format that describes a cluster and its workload.
//! - [`run`]: runs a scenario on the simulation host of `libprocess`, and returns an [`Outcome`].
//! - [`plot`]: plots outcomes side by side.
//! - [`queue`]: replays a trace through the batch queue, or runs it beside services.
//!
//! **Invariant:** the same scenario and seed produce a bit-identical outcome.

mod cluster;
pub mod convert;
pub mod fairness;
pub mod queue;
mod results;
pub mod scenario;

pub use cluster::agent::Agent as EmulatedAgent;
pub use cluster::{Progress, RunError, run};
pub use results::plot::{PlotError, plot};
pub use results::{FrameworkOutcome, Outcome, Sample, mean, quantile};
