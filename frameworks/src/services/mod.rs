//! Keeps services running: a scheduler with the API of Marathon.
//!
//! | part | |
//! | --- | --- |
//! | `definition` | what users write |
//! | `core` | decides what to launch and kill: one value, without network, disk or clock |
//! | `scheduler` | the actor between that value and the cluster |
//! | `health`, `check_queue` | checks that the scheduler does itself |
//! | `endpoints` | tells load balancers and resolvers where apps are |
//! | `api` | Marathon's HTTP API |
//! | `files` | definitions in files, for commands |

mod api;
mod check_queue;
mod core;
pub(crate) mod definition;
mod endpoints;
mod files;
mod health;
mod scheduler;

pub use endpoints::NameServer;
pub use files::{apps_in, groups_in, seconds_of};

/// The id of the process that runs the scheduler. Its API is below this path.
pub const ID: &str = "services";

/// The process that runs the scheduler of services. It tells a name server where the apps are.
pub type Host = crate::host::Host<scheduler::Marathon>;

pub(crate) use self::core::moment::Moment;
pub(crate) use self::core::once::Room;
