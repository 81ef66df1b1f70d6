//! Shared test utilities.
//!
//! Without features, the crate has no dependencies and provides only [`artifact`], [`seeds`] and the functions that poll with a
//! deadline, so any crate's tests can use it. The `cluster` feature adds the harness with which tests and benches start real
//! daemons. Begin with its `Cluster`.
//!
//! A `Cluster` has `Machine`s, on the loopback interface or in namespaces on a `Network`, and they run
//! `Daemon`s. By default it comes from `mesos init` and `mesos join`, and its commands run as a member who is
//! not an admin. Tests in Bash, Python and JavaScript use the same `Cluster` through `scripts/cluster.rs`.
#![allow(clippy::disallowed_methods, reason = "a test waits with a deadline")]

mod artifacts;
#[cfg(feature = "cluster")]
mod harness;
mod seeds;
mod wait;

pub use artifacts::artifact;
#[cfg(feature = "cluster")]
pub use harness::*;
pub use seeds::{n_seeds, seeds};
pub use wait::{SOON, eventually, eventually_is, eventually_ok, eventually_some};
