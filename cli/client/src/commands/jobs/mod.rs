//! How the commands reach the jobs of the batch queue, and describe them.

pub mod describe;
pub mod session;
