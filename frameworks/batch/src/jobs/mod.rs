//! Runs jobs: by schedule, after other jobs, or when a user starts them. With the APIs of Metronome and Chronos.
//!
//! | part | |
//! | --- | --- |
//! | `core` | decides what to launch and kill: one value, without network, disk or clock |
//! | `scheduler` | the actor between that value and the cluster |
//! | `api` | the HTTP APIs |

mod api;
mod core;
mod scheduler;

/// The id of the process that runs the scheduler. Its APIs are below this path.
pub const ID: &str = "jobs";
/// The name of the framework. Clients of Metronome look for it in the state of a master.
pub const FRAMEWORK: &str = "metronome";
/// The first parts of the paths that clients of Metronome use. They can be processes on a node with other APIs.
pub const VERSIONS: [&str; 2] = ["v0", "v1"];

/// The process that runs the scheduler of jobs.
pub type Host = crate::host::Host<scheduler::JobScheduler>;
