//! Status updates and executor events.

mod executors;
mod update;
