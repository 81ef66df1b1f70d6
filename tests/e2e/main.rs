//! End-to-end tests: the `mesos` binary, with real daemons on the loopback interface.
//!
//! They need no root. By default they run on `--isolation=auto`, with tasks that are not root.

mod access;
mod addresses;
mod agent;
mod apps;
mod batch;
mod dns;
mod drain;
mod extend;
mod failover;
mod inspect;
mod jobs;
mod kill;
mod limits;
mod machines;
mod managed;
mod masters;
mod operators;
mod overload;
mod programs;
mod raft_spoofing;
mod recovery;
mod secure;
mod services;
mod stalls;
mod task_io;
mod verbs;
mod volumes;
