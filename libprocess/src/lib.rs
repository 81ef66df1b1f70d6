#![doc = include_str!("../README.md")]
//!
//! ## Source layout
//!
//! The layers, from the bottom. A module uses only those that are named before it.
//!
//! 1. Parts that know nothing of processes: `base`, `codec`, `message`, `future`, `os`, `net`, `tls`, the types of `http`,
//!    `instruments` and `inspect`.
//! 2. `actor`: processes and their node. What it needs from a host is declared in `actor::hosting`.
//! 3. What a process can use beyond that: `extensions`, `metrics`, `state`, `access`, `daemon` and `macro_support`.
//! 4. What drives a real node: `host`, `transport`, `server` and `builtin`.
//! 5. `node` wires these into a `Node`. `sim` is the other host, with a transport of its own.
// The core has hooks that only the transport or the simulation calls. The default build still reports dead code.
#![cfg_attr(not(all(feature = "sim", feature = "tls", feature = "websocket")), allow(dead_code))]

#[cfg(feature = "http")]
pub mod access;
mod actor;
mod base;
#[cfg(feature = "http")]
mod builtin;
pub mod codec;
pub mod daemon;
mod extensions;
mod future;
#[cfg(feature = "http")]
#[doc(hidden)]
pub mod fuzzing;
mod host;
#[cfg(feature = "http")]
pub mod http;
pub mod inspect;
mod instruments;
#[doc(hidden)]
pub mod macro_support;
mod message;
pub mod metrics;
mod net;
mod node;
mod os;
#[cfg(feature = "http")]
mod server;
#[cfg(feature = "sim")]
pub mod sim;
pub mod state;
#[cfg(feature = "http")]
#[cfg_attr(not(feature = "tls"), path = "tls/disabled.rs")]
pub mod tls;
#[cfg(feature = "http")]
mod transport;

pub use actor::addr::{Addr, Handles, Recipient};
pub use actor::context::{Context, Deferred, Rng};
pub use actor::groups::GroupSync;
pub use actor::mailbox::Mailbox;
pub use actor::node::SpawnError;
pub use actor::peer::Peer;
pub use actor::process::Process;
pub use actor::reply::IntoReply;
pub use actor::stuck::{Busy, STUCK_AFTER};
pub use actor::upid::{Id, ParseUpidError, Pid, Upid};
pub use base::backoff::Backoff;
pub use base::clock::{Stalls, Timer};
pub use base::duration;
pub use base::limiter::Limiter;
pub use base::outcome::{HandlerError, HandlerResult, IntoResult};
pub use base::quoted::{QUOTED_MAX, Quoted, quoted};
pub use base::reason::{ExitReason, StopError, Undeliverable};
pub use base::time::Time;
#[cfg(feature = "http")]
pub use base::variable::EnvironmentError;
#[cfg(feature = "http")]
pub use builtin::Version;
#[cfg(feature = "http")]
pub use builtin::logging::{
    LogChange, level as log_level, set_level as set_log_level, set_toggler as set_log_toggler,
};
pub use codec::error::{DecodeError, EncodeError};
pub use extensions::supervision::{RestartHistory, RestartPolicy, Supervised};
pub use future::{Discarder, Future, FutureError, Promise};
pub use host::runtime::{Runtime, RuntimeError};
pub use libprocess_macros::{Message, handlers};
pub use message::{Ask, Message, ReplyFormat};
pub use metrics::Metrics;
pub use net::Address;
#[cfg(feature = "http")]
pub use net::interfaces;
pub use net::unhandled::{Delivery, MessagePath, Origin};
pub use node::{ActixBridge, ClockHandle, Node, NodeBuilder, NodeRef, StartError};
pub use os::open_files;
pub use os::subprocess::Subprocess;
#[cfg(feature = "http")]
pub use tls::Tls;
