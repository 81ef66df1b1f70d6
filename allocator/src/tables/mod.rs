//! The tables of the allocator: agents, frameworks, refusals and maintenance.

pub(crate) mod agents;
pub(crate) mod bits;
mod bookkeeping;
pub(crate) mod filters;
pub(crate) mod frameworks;
pub(crate) mod keys;
pub(crate) mod maintenance;
mod names;
