//! The worker: the executor that runs a batch job, and its steps, on one node.

pub mod steps;
