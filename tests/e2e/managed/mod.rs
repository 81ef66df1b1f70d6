//! Clusters created by `mesos init`.

mod accounts;
mod join;
