//! The events that modify the agent table.
//!
//! # Invariants
//!
//! - An agent is announced as admitted or unreachable only after a quorum has fsynced the registry operation.
//! - The master accepts an agent's messages only about that agent and its tasks.

mod drain;
mod gpus;
mod health;
mod identity;
mod lease;
mod nodes;
mod register;
mod remove;
mod reregister;
mod unreachable;
mod update;
mod vacate;
