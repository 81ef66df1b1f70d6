//! The drivers with emulated masters and agents.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(clippy::disallowed_methods, reason = "a test waits with a deadline")]

mod apache_master;
mod common;
#[path = "../../../../common/detector/tests/common/mod.rs"]
mod contenders;
mod executor_driver;
mod failover;
mod failover_simulated;
mod hello_example;
mod panics;
mod reconciliation;
mod scheduler_driver;
