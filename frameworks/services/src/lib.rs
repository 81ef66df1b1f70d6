//! A scheduler for services. Its own API applies stacks of specs, and an adapter serves Marathon's API. The specs and the
//! bodies of both are in [`mesos_services_api`].
//!
//! | module | contents |
//! | --- | --- |
//! | `core` | the sans-I/O state machine for launches, kills, rolling upgrades and rollbacks |
//! | `scheduler` | the actor that connects the state machine to the cluster |
//! | `scheduler/health` | health and readiness checks that the scheduler runs itself |
//! | `scheduler/archives` | the files of large mounts |
//! | `endpoints` | service discovery for load balancers and DNS resolvers |
//! | `table_sync` | sends the service table to the master |
//! | `access` | who may see and run a service |
//! | `scheduler/api` | the stacks API, and in `marathon/` the adapter |

mod access;
mod core;
mod endpoints;
mod scheduler;
mod table_sync;

use mesos_services_api::{FRAMEWORK, responses, spec, stacks};

pub use self::scheduler::Companions;
pub use self::scheduler::api::describe;
pub use endpoints::{NameReplica, NameServer};

/// The ID of the process that hosts the scheduler, and the path prefix of its API.
pub const ID: &str = "services";

/// The process that hosts the services scheduler.
pub type Host = mesos_host::Host<scheduler::ServiceScheduler>;
