//! End-to-end tests of scenarios and traces.
#![allow(clippy::unwrap_used, missing_docs)] // A test.

mod files;
mod paper;
mod runs;
mod table2;
mod traces;
