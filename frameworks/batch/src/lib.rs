//! Batch work: commands that run to completion.
//!
//! - [`queue`], [`plan`] and [`history`]: the batch queue of `mesos submit` and `sbatch`, which [`Host`] runs in a master.
//! - [`execute`]: runs tasks until they terminate (`mesos execute`).
//!
//! `scheduler/` is the queue's actor, and `scheduler/http/` is its API. The client is `common/client/src/queue.rs`.

pub mod execute;
pub mod history;
pub mod plan;
pub mod queue;
mod scheduler;

pub use self::scheduler::http::openapi::describe;
pub use self::scheduler::{QueueMetrics, Settings};

/// The ID of the process that hosts the queue, its principal, and the path prefix of its API.
pub const ID: &str = mesos_api::built_in::BATCH_PRINCIPAL;

/// The process that hosts the queue.
pub type Host = mesos_host::Host<scheduler::JobScheduler>;
