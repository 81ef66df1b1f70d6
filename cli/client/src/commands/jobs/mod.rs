//! What the commands do with the jobs of the batch queue.

pub(crate) mod control;
pub mod describe;
pub mod session;
pub(crate) mod show;
