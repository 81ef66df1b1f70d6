#![doc = include_str!("../../docs/extend.md")]
// `println!` panics if stdout is closed or full. Use `output::outln!`.
#![cfg_attr(not(test), deny(clippy::print_stdout))]

#[macro_use(eprintln)]
extern crate mesos_cli;

mod advertise;
mod args;
mod cli;
mod commands;
mod extend;
mod flags;
mod framework;
mod futures;
mod keys;
mod local_cluster;
mod name_services;
mod node;
mod notify;
mod profiler;
mod raft_group;
mod schedulers;
mod setup;
mod watchdog;

pub use extend::{Mesos, batch_job};
pub use libprocess;
pub use mesos_agent as agent;
pub use mesos_agent::{Estimator, Isolator};
pub use mesos_allocator::{Claimant, FairSharing, Policy, Rank, StrictPriority};
pub use mesos_api as api;
pub use mesos_api::hooks::Hook;
pub use mesos_auth::Action;
pub use mesos_auth::extend::{Authenticator, Authorizer};
pub use mesos_auth::gate::Access;
pub use mesos_batch_api as batch;
use mesos_cli::{
    change, client, error, http, lists, logging, output, output_file, poll, progress, queue, submitter,
    task_flags, task_io, tenancy, terminal,
};
pub use mesos_master as master;
