//! Clusters created by `mesos init`.

mod access;
mod accounts;
mod admission;
mod audit;
mod grants;
mod join;
mod secrets;
mod stolen_agent;
mod workloads;
