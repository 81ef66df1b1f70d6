//! The supervisor, `mesos containerizer supervisor`: the parent of all containers of one agent. It outlives the agent,
//! needs no root and has no network. Its models are containerd's shim and conmon.
//!
//! ```text
//! agent ── Unix socket: create, start, stop, kill, acknowledge ────► supervisor ── parent of ──► container
//!                                                                        └─ stdout, stderr, and their index
//! ```
//!
//! # Rules
//!
//! 1. A container is a first process and all its descendants. The first process is a subreaper, so none leaves the tree.
//! 2. The supervisor is a subreaper too. A child that is not a first process is left from a container, and is killed.
//! 3. A container is created, and runs its program only after it is started, as in the OCI Runtime Specification. If the
//!    agent disconnects in between, the container is killed.
//! 4. A nested container is killed when its parent exits.
//! 5. An exit is reported after the container's processes and nested containers are gone, and its output is in its files.
//! 6. The exit of a checkpointed container is kept until an agent acknowledges it.
//! 7. The supervisor serves one agent at a time. It exits if it has no agent and no running container, and leaves the
//!    unacknowledged exits in a file for its successor.
//! 8. Deadlines hold while the agent is down or the supervisor is stopped: the SIGKILL after a grace period, a time limit,
//!    the timeout for the agent, and the lease of the containers that run at most once.
//! 9. For an agent with another binary, the supervisor executes that binary in place, and so remains the parent.
//! 10. Containers die with their supervisor. Until they have, their end is not reported, and no successor starts.
//! 11. A supervisor whose socket is deleted or moved kills its containers once its agent is gone, because no other can reach it.
//!
//! `table` has the rules as a pure state machine, `server` makes the system calls, and [`Client`] is the agent's end.

#![allow(clippy::disallowed_methods, reason = "there are no actors here, and time is the kernel's")]

mod channel;
mod client;
mod control;
mod descriptors;
pub mod fork_server;
mod lock;
mod output;
mod protocol;
mod server;
mod stop;
mod table;

pub use self::client::{Client, Error, Files, Settings, Watcher};
pub use self::control::{Failure, confirm};
pub use self::output::{Capture, Captured, Limit};
pub use self::protocol::{Cause, Deadlines, Delivery, Exit, Refusal, Spec, State, Status, Title};
pub use self::server::main;
pub use self::stop::{Scope, Stop, WAIT_FOR_ALL};

/// The socket, in the supervisor's directory.
const SOCKET: &str = "socket";
/// The unacknowledged exits, while no supervisor runs.
const EXITS: &str = "exits.json";
