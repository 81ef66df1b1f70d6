#![doc = include_str!("../README.md")]
// The core has hooks that only the transport or the simulation calls. The default build still reports dead code.
#![cfg_attr(not(all(feature = "sim", feature = "tls", feature = "websocket")), allow(dead_code))]

#[cfg(feature = "http")]
pub mod access;
mod activity;
mod actix_bridge;
mod ask;
mod backoff;
mod budget;
#[cfg(feature = "http")]
mod builtin;
mod clock;
pub mod codec;
mod context;
pub mod daemon;
pub mod duration;
mod entropy;
mod event;
mod exit;
mod future;
#[cfg(feature = "http")]
#[doc(hidden)]
pub mod fuzzing;
mod groups;
mod handlers;
mod host;
#[cfg(feature = "http")]
pub mod http;
pub mod inspect;
#[cfg(feature = "http")]
pub mod interfaces;
mod limiter;
mod links;
mod linux;
mod mailbox;
mod message;
pub mod metrics;
mod node;
pub mod open_files;
mod panic;
mod peer;
mod process;
mod quoted;
#[cfg(feature = "http")]
mod recent;
#[cfg(feature = "sim")]
pub mod sim;
#[cfg(feature = "http")]
mod socket;
pub mod state;
mod subprocess;
mod supervision;
mod tasks;
#[cfg(feature = "http")]
mod tcp_options;
mod time;
#[cfg(feature = "http")]
#[cfg_attr(not(feature = "tls"), path = "tls/disabled.rs")]
pub mod tls;
mod trace;
#[cfg(feature = "http")]
mod transport;
mod undeliverable;
mod unhandled;
mod upid;
#[cfg(feature = "http")]
mod variable;
mod work;

pub use actix_bridge::ActixBridge;
pub use ask::IntoReply;
pub use backoff::Backoff;
#[cfg(feature = "http")]
pub use builtin::Version;
#[cfg(feature = "http")]
pub use builtin::logging::{
    LogChange, level as log_level, set_level as set_log_level, set_toggler as set_log_toggler,
};
pub use clock::{Stalls, Timer};
pub use context::{Context, Deferred, Rng};
pub use exit::ExitReason;
pub use future::{Discarder, Future, FutureError, Promise};
pub use groups::GroupSync;
pub use host::runtime::{Runtime, RuntimeError};
pub use libprocess_macros::Message;
pub use limiter::Limiter;
pub use mailbox::Mailbox;
pub use message::{Ask, DecodeError, EncodeError, Message};
pub use metrics::Metrics;
pub use node::{ClockHandle, Node, NodeBuilder, NodeRef, SpawnError, StartError, StopError};
pub use peer::Peer;
pub use process::Process;
pub use quoted::{QUOTED_MAX, Quoted, quoted};
pub use subprocess::Subprocess;
pub use supervision::{RestartHistory, RestartPolicy, Supervised};
pub use time::Time;
#[cfg(feature = "http")]
pub use tls::Tls;
pub use undeliverable::Undeliverable;
pub use unhandled::{Delivery, MessagePath, Origin};
pub use upid::{Address, Id, ParseUpidError, Pid, Upid};
#[cfg(feature = "http")]
pub use variable::EnvironmentError;
