//! The drivers: write a framework as a [`Scheduler`] that answers offers and an [`Executor`] that runs tasks.
//!
//! Both are plain types with methods. A driver is the actor that exchanges Apache Mesos's messages for them. It
//! registers, reregisters when the connection is lost, acknowledges status updates, and keeps an executor's updates
//! until the agent has stored them.
//!
//! Fitting tasks into offers, reconciliation, launch backoff, and suppressing and reviving offers are
//! implemented here once, for all schedulers.
//!
//! TLS needs the cargo feature `tls`, which is off by default. Without it, [`bind_node_for`] and [`node_from_env`] return an
//! error if a `LIBPROCESS_SSL_*` variable asks for TLS.
//!
//! A complete framework, scheduler and executor in one program. It needs the cargo feature `ship`:
//!
//! ```no_run
#![doc = include_str!("../examples/hello.rs")]
//! ```

#![cfg_attr(not(test), deny(clippy::print_stderr, reason = "panics on a full disk; use `try_eprintln!`"))]

mod address;
mod backoff;
mod command;
#[cfg(feature = "contexts")]
pub mod contexts;
mod executor;
mod fit;
mod outcome;
mod queue;
pub mod run;
mod scheduler;
#[cfg(feature = "ship")]
mod ship;
pub mod state;
pub mod store;
mod user;

pub use address::{BindError, address_for, bind_node_for, bind_node_with, node_from_env};
pub use executor::{
    EnvironmentError, Executor, ExecutorCalls, ExecutorDriver, ExecutorEnvironment, ExecutorError,
    ExecutorProcess, InvalidUpdate,
};
pub use fit::OfferRemainder;
pub use mesos_auth::Account;
pub use mesos_detector::Masters;
pub use outcome::Outcome;
pub use queue::{QueueError, QueueEvent, TaskQueue};
pub use scheduler::{
    InvalidFramework, ReconciliationSchedule, Scheduler, SchedulerCalls, SchedulerDriver, SchedulerOptions,
    SchedulerProcess, ids_of, refuse_for,
};
#[cfg(feature = "ship")]
pub use ship::ShipError;
pub use user::user;

/// Set this variable to `1` in a task's environment to learn more about its health check from the built-in executors.
///
/// A failure within the grace period then causes a status update with a message but without `healthy`, and messages
/// include the end of a check command's output. Apache Mesos does neither, and ignores the variable.
pub const HEALTH_DETAILS_VARIABLE: &str = "MESOS_HEALTH_CHECK_DETAILS";
