//! Shared test utilities.
//!
//! Without features, the crate has no dependencies and provides only the functions that poll with a deadline,
//! so any crate's tests can use it. The `cluster` feature adds the harness that starts real daemons, runs the
//! CLI and launches tasks.
#![allow(clippy::disallowed_methods, reason = "a test waits with a deadline")]

#[cfg(feature = "cluster")]
mod certificates;
#[cfg(feature = "cluster")]
mod cluster;
#[cfg(feature = "cluster")]
mod defaults;
#[cfg(feature = "cluster")]
pub mod emulated;
#[cfg(feature = "cluster")]
pub mod framework;
#[cfg(feature = "cluster")]
pub mod managed;
mod wait;

#[cfg(feature = "cluster")]
pub use certificates::OwnCertificates;
#[cfg(feature = "cluster")]
pub use cluster::*;
#[cfg(feature = "cluster")]
pub use defaults::{shared_dir, task_user};
#[cfg(feature = "cluster")]
pub use managed::{ManagedCluster, Person};
pub use wait::{SOON, eventually, eventually_is, eventually_ok, eventually_some};
