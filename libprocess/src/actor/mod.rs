//! Processes, and the node that they share. A process, its context, its PID, its queue and its node refer to each other.
//!
//! This code starts no thread and opens no socket. It reaches the world only through the traits of [`hosting`].
//!
//! `routing.rs` decides where a message goes, and `lifecycle.rs` handles links and exits. `ask.rs` and `groups.rs` each add
//! their methods to `Context`, and use only what both hosts provide. So do `extensions/` and `state/` in the layer above, where
//! `daemon.rs` has the methods that only daemons need.

pub(crate) mod activity;
pub(crate) mod ask;
pub(crate) mod context;
pub(crate) mod event;
pub(crate) mod groups;
pub(crate) mod handlers;
pub(crate) mod hosting;
mod lifecycle;
pub(crate) mod links;
pub(crate) mod mailbox;
pub(crate) mod metric_table;
pub(crate) mod node;
pub(crate) mod peer;
#[cfg(feature = "http")]
pub(crate) mod policy;
pub(crate) mod process;
pub(crate) mod record;
#[cfg(feature = "http")]
pub(crate) mod routes;
mod routing;
pub(crate) mod stop;
pub(crate) mod store;
pub(crate) mod trace;
pub(crate) mod undeliverable;
pub(crate) mod upid;
pub(crate) mod work;
