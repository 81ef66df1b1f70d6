//! A scheduler for long-running services, with Marathon's API.
//!
//! | module | contents |
//! | --- | --- |
//! | `definition` | app definitions, and their validation |
//! | `core` | the sans-I/O state machine for launches, kills, rolling upgrades and rollbacks |
//! | `scheduler` | the actor that connects the state machine to the cluster |
//! | `health`, `check_queue` | health and readiness checks that the scheduler runs itself |
//! | `endpoints` | service discovery for load balancers and DNS resolvers |
//! | `table_sync` | sends the service table to the master |
//! | `access` | who may see and run an app |
//! | `recurrence` | cron expressions with a time zone |
//! | `api` | the stacks API, and Marathon's HTTP API |
//! | `stacks`, `responses` | the bodies of these APIs, shared with the CLI |
//! | `files` | definition files, for the CLI |

mod access;
mod api;
mod check_queue;
mod core;
pub mod definition;
mod endpoints;
mod files;
mod health;
pub mod recurrence;
pub mod responses;
mod scheduler;
pub mod stacks;
mod table_sync;

pub use endpoints::{NameReplica, NameServer};
pub use files::{DocumentError, apps_in, groups_in, ignored_fields, seconds_of};

/// The ID of the process that hosts the scheduler, and the path prefix of its API.
pub const ID: &str = "services";

/// The process that hosts the services scheduler. It publishes endpoints to an optional DNS server.
pub type Host = mesos_host::Host<scheduler::Marathon>;
