//! Processes, nodes, links and HTTP as users of the library see them, on real sockets and in simulations.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(clippy::disallowed_methods, reason = "a test waits with a deadline")]

mod apache_wire;
mod arriving;
mod ask;
mod async_rust;
mod awaiting;
mod check;
mod codec;
mod combinators;
mod delivery;
mod forward;
mod futures;
mod groups;
mod handlers;
mod http;
mod lifecycle;
mod links;
mod machines;
mod metrics;
mod processes;
mod simulation;
mod slow_handlers;
mod state;
mod supervision;
mod support;
mod tls;
mod web_sockets;
mod work;
