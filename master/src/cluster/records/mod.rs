//! What the master knows of one agent, framework, offer or task. The tables hold these records, and effects carry them.

pub(crate) mod agent;
pub(crate) mod framework;
pub(crate) mod offer;
pub(crate) mod sums;
pub(crate) mod task;
