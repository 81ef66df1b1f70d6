//! Decides which framework is offered which resources, by hierarchical dominant resource fairness (DRF).
//!
//! [`Allocator`] is a state machine: it gets events of agents, frameworks and roles, and answers with an
//! [`Allocation`]. [`AllocatorProcess`] is the actor around it.
//!
//! **Invariant:** no sockets and no clock in the state machine. Time and random numbers are arguments, offers are
//! results.
//! **Invariant:** after every event, for every agent: held + available = total.
//!
//! `docs/allocator.md` explains how it works, and where it differs from Mesos.

mod actor;
mod allocation;
mod allocator;
mod amounts;
pub mod constraints;
mod cycle;
mod error;
mod events;
pub mod explain;
mod fairness;
mod invariants;
mod metrics;
mod options;
mod quota;
pub mod sorter;
mod tables;

pub use actor::AllocatorProcess;
pub use allocation::{AgentAllocation, Allocation, FrameworkAllocation, InverseAllocation};
pub use allocator::Allocator;
pub use api::resources::Conversion;
pub use error::AllocatorError;
pub use fairness::{Fairness, Measure};
pub use options::{FrameworkOptions, MinAllocatableError, Options, parse_min_allocatable_resources};
pub use quota::Quota;
pub use tables::agents::{order_key, turns_seed};

use libprocess::Time;
