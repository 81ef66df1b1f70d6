//! The events that modify the framework table.

mod owners;
mod subscribe;
