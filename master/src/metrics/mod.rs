//! The master's counters, gauges and per-framework metrics.

pub(crate) mod counters;
mod frameworks;
mod gauges;

#[cfg(test)]
pub(crate) use counters::COUNTERS;
pub(crate) use frameworks::{PerFramework, event_name};
pub(crate) use gauges::{Gauges, install};
