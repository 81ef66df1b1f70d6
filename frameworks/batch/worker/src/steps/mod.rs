//! Job steps: the sets of processes (*ranks*) that `srun` starts within a running attempt.
//!
//! Every worker embeds a [`Server`]. A [`Client`] asks the server on the job's first node for a step ID and CPUs, and then
//! connects to each node of the step to start the ranks. The masters take no part, so steps also start during an election.
//!
//! Each resource belongs to a TCP connection. When a client dies, its ranks are killed and its CPUs are freed. A client
//! that is only stopped keeps both, because its kernel still answers keepalive probes.
//!
//! `ledger.rs` and `placement.rs` decide without I/O. The rest moves streams with backpressure, so it is
//! async code on its own thread instead of an actor.

mod client;
mod connection;
mod ledger;
mod messages;
mod mpi;
mod output;
mod placement;
mod ranks;
mod relay;
mod server;
mod stdio;
#[cfg(test)]
mod tests;
mod tls;

pub use client::{Client, ClientError, Contact, Hold, Step};
pub use messages::{Grant, NodeLaunch, RankSpec, Sink, Source, Stream, WindowSize};
pub use mpi::World;
pub use placement::{PlacementError, StepNode, StepRequest};
pub use relay::{Control, Relay, StepEvent};
pub use server::{Direction, Event, Host, Server};
pub use tls::PrivateKey;
