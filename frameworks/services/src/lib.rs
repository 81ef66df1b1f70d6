//! A scheduler for services. Its own API applies stacks of specs, and an adapter serves Marathon's API.
//!
//! | module | contents |
//! | --- | --- |
//! | `spec` | what a service should run, and the rules of a valid spec |
//! | `core` | the sans-I/O state machine for launches, kills, rolling upgrades and rollbacks |
//! | `scheduler` | the actor that connects the state machine to the cluster |
//! | `scheduler/health` | health and readiness checks that the scheduler runs itself |
//! | `endpoints` | service discovery for load balancers and DNS resolvers |
//! | `table_sync` | sends the service table to the master |
//! | `access` | who may see and run a service |
//! | `recurrence` | cron expressions with a time zone |
//! | `scheduler/api` | the stacks API, and in `marathon/` the adapter |
//! | `stacks`, `responses` | the bodies of the stacks API, shared with the CLI |

mod access;
mod core;
mod endpoints;
pub mod recurrence;
pub mod responses;
mod scheduler;
pub mod spec;
pub mod stacks;
mod suggest;
mod table_sync;

pub use self::scheduler::api::{describe, marathon};
pub use endpoints::{NameReplica, NameServer};
pub use suggest::nearest_match;

/// The ID of the process that hosts the scheduler, and the path prefix of its API.
pub const ID: &str = "services";
/// The name of the scheduler's framework. Mesos-DNS derives its zone from it, and the ACLs of migrated clusters know it.
const FRAMEWORK: &str = "marathon";

/// The process that hosts the services scheduler. It publishes endpoints to an optional DNS server.
pub type Host = mesos_host::Host<scheduler::ServiceScheduler>;
