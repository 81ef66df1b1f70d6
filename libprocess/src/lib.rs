#![doc = include_str!("../README.md")]

pub mod access;
mod budget;
mod builtin;
mod clock;
mod context;
mod event;
mod future;
#[doc(hidden)]
pub mod fuzzing;
mod handlers;
mod host;
pub mod http;
mod limiter;
mod links;
mod message;
pub mod metrics;
mod node;
pub mod open_files;
mod panic;
mod process;
mod quoted;
mod recent;
pub mod sim;
mod socket;
mod tcp_options;
mod time;
pub mod tls;
mod transport;
mod unhandled;
mod upid;
mod variable;

pub use builtin::Version;
pub use builtin::logging::{
    LogChange, level as log_level, set_level as set_log_level, set_toggler as set_log_toggler,
};
pub use clock::{Stalls, Timer};
pub use context::{Context, Deferred, Rng};
pub use future::{Abandoned, Future, Promise, WaitError};
pub use handlers::Handler;
pub use host::runtime::{Runtime, RuntimeError};
pub use libprocess_macros::Message;
pub use limiter::{Limiter, Sequence};
pub use message::{DecodeError, Message, codec};
pub use metrics::Metrics;
pub use node::{ClockHandle, Node, NodeBuilder, SpawnError, StartError};
pub use process::Process;
pub use quoted::{QUOTED_MAX, Quoted, quoted};
pub use time::Time;
pub use tls::Tls;
pub use unhandled::{Delivery, Origin};
pub use upid::{Address, Id, ParseUpidError, Pid, Upid};
pub use variable::EnvironmentError;
