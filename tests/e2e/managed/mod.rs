//! Clusters created by `mesos init`.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod access;
mod accounts;
mod admission;
mod audit;
mod boundaries;
mod grants;
mod join;
mod refusals;
mod secrets;
mod stolen_agent;
mod thieves;
mod workloads;
