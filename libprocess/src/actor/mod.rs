//! Processes, and the node that they share. A process, its context, its PID, its queue and its node refer to each other.
//!
//! This code starts no thread and opens no socket. It reaches the world only through the traits of [`hosting`].
//!
//! `routing.rs` decides where a message goes, `cell.rs` when it is handled, and `instance.rs` by what. `lifecycle.rs` handles links
//! and exits. A type whose name begins with `Any` is the part of a generic type that is compiled only once. `ask.rs` and `groups.rs`
//! each add their methods to `Context`, and use only what both hosts provide. So do `extensions/` and `state/` in the layer above, where
//! `daemon.rs` has the methods that only daemons need.

pub(crate) mod activity;
pub(crate) mod addr;
pub(crate) mod any_context;
pub(crate) mod ask;
mod asynchronous;
pub(crate) mod cell;
pub(crate) mod context;
pub(crate) mod event;
pub(crate) mod groups;
pub(crate) mod handlers;
pub(crate) mod hosting;
pub(crate) mod instance;
mod lifecycle;
pub(crate) mod links;
pub(crate) mod mailbox;
pub(crate) mod metric_table;
pub(crate) mod node;
pub(crate) mod peer;
#[cfg(feature = "http")]
pub(crate) mod policy;
pub(crate) mod process;
pub(crate) mod process_table;
pub(crate) mod record;
pub(crate) mod reply;
#[cfg(feature = "http")]
pub(crate) mod routes;
mod routing;
mod stash;
pub(crate) mod stop;
pub(crate) mod store;
pub(crate) mod stuck;
pub(crate) mod trace;
pub(crate) mod undeliverable;
pub(crate) mod upid;
pub(crate) mod work;
