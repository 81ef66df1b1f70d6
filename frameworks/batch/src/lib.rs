//! Batch work: commands that run to completion.
//!
//! - [`execute`]: runs tasks until they terminate (`mesos execute`).
//! - [`arrays`]: runs one command many times, with an index (`mesos submit`).
//! - [`jobs`]: runs jobs on a schedule or after other jobs, with the APIs of Metronome and Chronos (`mesos jobs`).

pub mod arrays;
pub mod execute;
#[doc(hidden)]
pub mod fuzzing;
pub mod history;
pub mod jobs;
