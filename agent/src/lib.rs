//! The agent: runs the containers of one machine, and reports the states of their tasks.
//!
//! [`start`] starts an agent on a node. The agent registers with its master and runs the tasks that the master sends.
//! [`prepare`] creates an agent for any host, including a simulated one.
//!
//! - `actor/`: handles every message that the agent receives, and carries out the effects of the workload.
//! - `workload/`: the tables of frameworks, executors and tasks. Events in, effects out.
//! - `status_updates/`: keeps each update until its framework has acknowledged it.
//! - `checkpoint/`: the files that a restarted agent reads, and the order of writes and messages.
//! - `recovery/`: reads them again.
//! - `containers/`: sandboxes, processes, isolators. Does not depend on frameworks or tasks.
//! - `executors/`: the command executor, which runs tasks without an executor of their own. It is a separate process.
//! - `resources/`: the resources of the machine.
//! - `http/`: the executor API, and the endpoints that show the agent's state.
//!
//! **Invariant:** for checkpointing frameworks, every update is on disk before it is sent (on a full disk: see
//! `status_updates/manager.rs`). If a write fails, only the task that needs it fails, not the agent.
//! **Invariant:** every task gets exactly one terminal update, or none if its framework has ended.
//! **Invariant:** the end of a container is reported only after all its processes have ended, even those that changed
//! their parent, session or environment.
//! **Invariant:** every id from a message is validated before it becomes part of a path.
//!

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test waits with a deadline"))]

mod actor;
mod checkpoint;
mod containers;
mod error;
mod executors;
mod flags;
mod http;
pub mod programs;
mod recovery;
mod resources;
mod start;
mod status_updates;
mod workload;

pub use self::actor::{Agent, Host, StartContainerizer};
pub use self::checkpoint::{CheckpointError, Disk, Records, Write, read_records};
pub use self::containers::dns::DefaultDns;
pub use self::containers::images::ImageGcConfig;
pub use self::containers::isolators::{IsolationError, Isolator, IsolatorError, Limitation};
pub use self::containers::launch::Preparation;
pub use self::containers::tracker::Stat;
pub use self::containers::{Ceiling, ContainerConfig, Containerizer, Report, ReportKind, Termination, Usage};
pub use self::flags::{
    Backend, ContainerizerFlags, DiskFlags, Flags, IsolationFlags, LauncherKind, OversubscriptionFlags,
    ReconfigurationPolicy, Recover, SecurityFlags,
};
pub use self::resources::Machine;
pub use self::resources::oversubscription::{
    Estimate, Estimator, MakeEstimator, Observation, Observed, Strain,
};
pub use self::start::{Handle, Prepared, RELEASE_TIMEOUT, StartError, clean_up, prepare, start};
