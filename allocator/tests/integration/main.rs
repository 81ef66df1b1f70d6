//! Integration tests of the allocator's public API: scripted scenarios, property tests, fairness and HTTP
//! endpoints.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod actor;
mod common;
mod differential;
mod explain;
mod explain_http;
mod explain_properties;
mod fairness;
mod histories;
mod idle;
mod naive;
mod operations;
mod priorities;
mod properties;
