//! The allocator's tables: agents, frameworks, offer filters, offer rounds and maintenance.

pub(crate) mod agents;
pub(crate) mod bits;
pub(crate) mod filters;
pub(crate) mod frameworks;
pub(crate) mod keys;
pub(crate) mod maintenance;
pub(crate) mod rounds;
