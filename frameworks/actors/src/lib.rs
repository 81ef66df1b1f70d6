//! Runs [`libprocess`] actors on a Mesos cluster.
//!
//! A program asks for an actor with resources, and gets a reference with a stable name. An agent downloads the program's own
//! executable and runs the actor in a container. If the actor, its process or its machine fails, the actor is restarted, and can
//! load the state that it has saved. The same program runs [in one process](Cluster::in_process), [on a cluster](Cluster::connect), and
//! [in a simulation](Cluster::simulated). `docs/actors.md` is the guide.
//!
//! Such actors end with their program. Those of a [`Deployment`] belong to a team instead: each is a service, and any program of the
//! [`Team`] finds it by name. `docs/deployed-actors.md` is their guide, and `team/` has their code.
//!
//! For each actor of a run, `proxy.rs` owns the stable name and decides on restarts, `host.rs` is the parent of one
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
mod entries;
mod error;
mod finder;
mod follower;
mod host;
mod http;
mod key;
mod launcher;
mod mesos;
mod outbox;
mod proxy;
mod spec;
mod state;
mod team;
mod types;

pub use cluster::{ActorRef, Cluster};
pub use emulated::SimulatedAgents;
pub use error::{ActorError, ConnectError, FindError, SpawnError};
pub use finder::find;
pub use launcher::Placement;
pub use mesos::ConnectOptions;
pub use mesos_driver::Account;
pub use spec::ActorOptions;
pub use team::Team;
pub use team::deployment::{Deployment, ServiceOptions};
pub use types::ActorTypes;
