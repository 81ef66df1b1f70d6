//! Clusters created by `mesos init`.

mod join;
