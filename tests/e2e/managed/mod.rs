//! Clusters created by `mesos init`.
