//! Runs jobs: by schedule, after other jobs, or when a user starts them. With the APIs of Metronome and Chronos.
//!
//! | module | contents |
//! | --- | --- |
//! | `core` | the sans-I/O state machine that decides what to launch and kill |
//! | `api` | the HTTP APIs |
//! | `responses` | response bodies of the Metronome API, shared with the CLI |

pub(crate) mod api;
pub(crate) mod core;
pub mod responses;

pub use crate::scheduler::{QueueMetrics, QueueSettings, Settings};

/// The ID of the process that hosts the scheduler, and the path prefix of its APIs.
pub const ID: &str = "jobs";
/// The framework name. Metronome clients look for it in the master's state.
pub const FRAMEWORK: &str = "metronome";
/// The first path segments that Metronome clients use. Each can be spawned as a process ID on a node that
/// serves other APIs.
pub const VERSIONS: [&str; 2] = ["v0", "v1"];

/// The process that hosts the jobs scheduler.
pub type Host = mesos_services::host::Host<crate::scheduler::JobScheduler>;
