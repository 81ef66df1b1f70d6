//! Runs a cluster in virtual time: the real master, allocator and scheduler driver, with emulated agents.
//!
//! - [`scenario`]: the file that describes a cluster and its load.
//! - [`run`]: runs it on the simulation host of `libprocess`, and returns an [`Outcome`].
//! - [`plot`]: draws outcomes beside each other.
//!
//! **Invariant:** the same scenario and seed give the same outcome, to the last bit.

mod cluster;
pub mod convert;
pub mod fairness;
mod results;
pub mod scenario;

pub use cluster::agent::Agent as EmulatedAgent;
pub use cluster::{Progress, RunError, run};
pub use results::plot::{PlotError, plot};
pub use results::{FrameworkOutcome, Outcome, Sample, mean, quantile};
