//! Runs [`libprocess`] actors on a Mesos cluster.
//!
//! A program asks for an actor with resources, and gets a reference with a stable name. An agent downloads the program's own
//! executable and runs the actor in a container. If the actor, its process or its machine fails, the actor is restarted, and can
//! load the state that it has saved. The same program runs [in one process](Cluster::in_process), [on a cluster](Cluster::connect), and
//! [in a simulation](Cluster::simulated). `docs/actors.md` is the guide.
//!
//! For each actor, `proxy.rs` owns the stable name and decides on restarts, `host.rs` is the parent of one
//! instance, and `outbox.rs` resends what a connection between them has lost. A `Launcher` starts hosts:
//! `mesos/` as tasks, and `emulated.rs` in one process or in a simulation.
//!
//! ```no_run
#![doc = include_str!("../examples/primes.rs")]
//! ```

#![cfg_attr(not(test), deny(clippy::print_stderr, reason = "panics on a full disk; use `try_eprintln!`"))]

mod cluster;
mod directory;
mod emulated;
mod error;
mod host;
mod http;
mod key;
mod launcher;
mod mesos;
mod outbox;
mod proxy;
mod spec;
mod state;
mod types;

pub use cluster::{ActorRef, Cluster};
pub use emulated::SimulatedAgents;
pub use error::{ActorError, ConnectError, SpawnError};
pub use launcher::Placement;
pub use mesos::ConnectOptions;
pub use mesos_driver::Account;
pub use spec::ActorOptions;
pub use types::ActorTypes;
