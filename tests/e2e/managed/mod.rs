//! Clusters created by `mesos init`.

mod access;
mod accounts;
mod admission;
mod grants;
mod join;
mod stolen_agent;
