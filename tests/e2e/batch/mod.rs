//! The batch queue.

mod steps;
