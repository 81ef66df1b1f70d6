//! Offers resources to frameworks by hierarchical dominant resource fairness (DRF; Ghodsi et al., NSDI 2011).
//!
//! [`Allocator`] is a state machine that consumes agent, framework and role events and produces an
//! [`Allocation`] per cycle. [`AllocatorProcess`] is the actor that drives it. Internally, a *client* is a
//! framework in one of its roles.
//!
//! **Invariant:** the state machine does no I/O and reads no clock. Time and random numbers are arguments;
//! offers are return values.
//!
//! **Invariant:** after every event, for every agent, held + available = total.
//!
//! `docs/allocator.md` describes the design and the differences from Apache Mesos.

mod actor;
mod allocation;
mod allocator;
mod amounts;
pub mod constraints;
mod cycle;
mod error;
mod events;
pub mod explain;
mod invariants;
mod metrics;
mod options;
mod policy;
mod quota;
pub mod sorter;
mod tables;
mod violation;

pub use actor::AllocatorProcess;
pub use allocation::{AgentAllocation, Allocation, FrameworkAllocation, InverseAllocation};
pub use allocator::Allocator;
pub use error::AllocatorError;
use libprocess::Time;
pub use mesos_api::resources::Conversion;
pub use options::{FrameworkOptions, MinAllocatableError, Options, parse_min_allocatable_resources};
pub use policy::{Claimant, FairSharing, Policy, Rank, SharedPolicy, StrictPriority};
pub use quota::Quota;
pub use tables::agents::{order_key, turns_seed};
pub use violation::InvariantViolation;
