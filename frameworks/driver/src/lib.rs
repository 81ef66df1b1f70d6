//! The drivers: write a framework as a [`Scheduler`] that answers offers and an [`Executor`] that runs tasks.
//!
//! Both are plain types with methods. A driver is the actor that exchanges Apache Mesos's messages for them. It
//! registers, reregisters when the connection is lost, acknowledges status updates, and keeps an executor's updates
//! until the agent has stored them.
//!
//! A complete framework, scheduler and executor in one program:
//!
//! ```ignore
#![doc = include_str!("../../examples/hello.rs")]
//! ```

mod address;
mod backoff;
mod executor;
mod outcome;
mod scheduler;

pub use address::{FacingError, address_for, node_facing, node_facing_with, node_from_env};
pub use detector::Masters;
pub use executor::{
    EnvironmentError, Executor, ExecutorCalls, ExecutorDriver, ExecutorEnvironment, ExecutorError,
    ExecutorProcess, InvalidUpdate,
};
pub use outcome::Outcome;
pub use scheduler::{
    InvalidFramework, Scheduler, SchedulerCalls, SchedulerDriver, SchedulerOptions, SchedulerProcess, ids_of,
    refuse_for,
};
