//! Scenarios and traces, from their files to their outcomes.
#![allow(clippy::unwrap_used, missing_docs)] // A test.

mod files;
mod paper;
mod runs;
mod table2;
mod traces;
