//! What the service scheduler shares with its clients. It has no I/O.
//!
//! | module | contents |
//! | --- | --- |
//! | [`spec`] | what a service should run, and the rules of a valid spec |
//! | [`stacks`], [`responses`] | the bodies of the stacks API |
//! | [`recurrence`] | cron expressions with a time zone |
//! | [`marathon`] | apps and groups in Marathon's format |

pub mod marathon;
pub mod recurrence;
pub mod responses;
pub mod spec;
pub mod stacks;
mod suggest;

pub use suggest::nearest_match;

/// The name of the scheduler's framework. Mesos-DNS derives its zone from it, and the ACLs of migrated clusters know it.
pub const FRAMEWORK: &str = "marathon";
