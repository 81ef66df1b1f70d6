//! The master with emulated agents and frameworks, on real sockets and in simulations.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(clippy::disallowed_methods, reason = "a test waits with a deadline")]

mod accounts;
mod drivers;
mod layers;
mod masters;
mod operators;
mod scheduler_api;
mod simulated;
mod support;
mod why;
