//! Batch work: commands that run to completion.
//!
//! - [`execute`]: runs tasks until they terminate (`mesos execute`).
//! - [`jobs`]: runs jobs on a schedule or after other jobs, with the APIs of Metronome and Chronos (`mesos jobs`).

pub mod execute;
#[doc(hidden)]
pub mod fuzzing;
pub mod history;
mod http;
pub mod jobs;
pub mod plan;
pub mod queue;
mod scheduler;
