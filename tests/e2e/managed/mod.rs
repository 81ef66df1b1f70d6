//! Clusters created by `mesos init`.

mod accounts;
mod grants;
mod join;
mod stolen_agent;
