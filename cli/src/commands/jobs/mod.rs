//! What the commands do with the jobs of the batch queue.

pub(crate) mod control;
pub(crate) mod describe;
pub(crate) mod session;
pub(crate) mod show;
