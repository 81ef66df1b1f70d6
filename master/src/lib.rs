//! The Mesos master: manages agents, frameworks, offers and tasks, and replicates the registry with Raft.
//!
//! Only the master writes the registry (`master/registry`). A single master is a Raft group of one.
//!
//! | module | contents |
//! | --- | --- |
//! | `cluster` | agents, frameworks, offers and tasks, without sockets or a clock. Events record effects |
//! | `actor` | the master actor: its handlers, the lease check, and the execution of effects |
//! | `leadership` | the contender, which starts and stops this node's master and announces the leader |
//! | `health` | the observer, which pings one agent |
//! | `snapshot`, `views` | an immutable copy of the cluster, and its rendering in Apache's formats |
//! | `endpoints` | the help and the realm of each route |
//!
//! These actors run beside the master:
//!
//! | module | contents |
//! | --- | --- |
//! | `identity` | accounts, teams, certificates and secrets |
//! | `membership`, `backups` | the set of masters; snapshots of the registry |
//! | `self_check` | whether this master could restart and lead now |
//! | `lists` | the filtered and sorted lists of the CLI and the web UI, and the problems |
//! | `relay` | requests to agents through the master; `/logs` and `/usage`, which ask several |
//! | `service_table`, `program_relay` | distributes the service table; relays shipped programs |
//!
//! # Invariants
//!
//! - The actors beside the master reach it only through `LocalMaster`, the handle that a user's actor gets.
//!   `examples/built_in_actors.rs` compiles them outside of the crate.
//! - No import cycle joins two top-level modules (`tests/integration/layers.rs`).

mod actor;
mod admin_address;
mod backups;
mod cluster;
mod endpoints;
mod flags;
mod health;
mod identity;
mod leadership;
mod lists;
mod membership;
mod owner;
mod program_relay;
mod redirect;
mod relay;
mod self_check;
mod service_table;
mod snapshot;
mod start;
mod stored_services;
mod team_store;
mod views;

pub use self::cluster::records::agent::Duplicate;
pub use self::cluster::records::agent::{Agent, LostAgent};
pub use self::cluster::records::framework::OfferOptions;
pub use self::cluster::records::framework::{BoundedTasks, Framework};
pub use self::cluster::records::offer::OfferRecord;
pub use self::cluster::records::sums::AgentTotals;
pub use self::cluster::records::task::TaskRecord;
pub use self::cluster::records::task::TaskSummary;
pub use self::cluster::tables::agent_map::AgentMap;
pub use actor::admission::Bounds;
pub use actor::subscriptions::{Change, ClusterEvent};
pub use actor::{ALLOCATOR_ID, Master, PROCESS_ID};
pub use cluster::{ClusterChange, InvariantViolation, OperatorError, OperatorRequest};
pub use flags::{BackupFlags, Flags, InvalidFlag, RegistryKind, SecurityFlags, StoreLimits};
pub use leadership::{Contender, GetNodeVersion, LeaderRequest, ListFaults, LocalMaster};
pub use mesos_registry::{
    Backup, ImportError, InitialGroup, MachineKey, MemoryDisk, PendingRestore, Registrar, Registry,
    RegistryOperation, RestoreError, RestoreOptions, Storage, disk_shortage, import_answer, import_log,
    masters_in, read_directory, restore,
};
pub use redirect::NotLeading;
pub use snapshot::{Fault, Faults, Report, Snapshot};
pub use start::{Handle, Prepared, StartError, prepare, prepare_with, start};
