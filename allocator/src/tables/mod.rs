//! The allocator's tables: agents, frameworks, offer filters, offer rounds and maintenance.

pub(crate) mod agents;
pub(crate) mod bits;
mod bookkeeping;
pub(crate) mod filters;
pub(crate) mod frameworks;
pub(crate) mod keys;
pub(crate) mod maintenance;
mod names;
pub(crate) mod rounds;
