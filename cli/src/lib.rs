#![doc = include_str!("../../docs/extend.md")]
// `println!` panics if stdout is closed or full. Use `output::outln!`.
#![cfg_attr(not(test), deny(clippy::print_stdout))]

// Must come first: its macros apply only to the modules below it.
#[macro_use]
mod stderr;

mod advertise;
mod args;
mod book;
mod change;
mod cli;
mod client;
mod commands;
mod contexts;
mod discovery;
mod error;
mod extend;
mod flags;
mod framework;
mod http;
mod keys;
mod lists;
mod local_cluster;
mod logging;
mod name_services;
mod names;
mod notify;
mod output;
mod output_file;
mod problems;
mod profiler;
mod progress;
mod prompt;
mod queue;
mod run;
mod schedulers;
mod setup;
mod submitter;
mod task_flags;
mod task_io;
mod tenancy;
mod terminal;
mod vacate;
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
pub use mesos_master as master;
