//! The Mesos master: manages agents, frameworks, offers and tasks, and replicates the registry with Raft.
//!
//! See `docs/architecture.md` for the module layout.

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
mod views;

pub use actor::admission::Bounds;
pub use actor::subscriptions::{Change, ClusterEvent};
pub use actor::{ALLOCATOR_ID, Master, PROCESS_ID};
pub use cluster::agents::{Agent, AgentMap, AgentTotals, Duplicate, LostAgent};
pub use cluster::effect::OfferOptions;
pub use cluster::frameworks::{BoundedTasks, Framework};
pub use cluster::offers::OfferRecord;
pub use cluster::tasks::{TaskRecord, TaskSummary};
pub use cluster::{ClusterChange, InvariantViolation, OperatorError, OperatorRequest};
pub use flags::{BackupFlags, Flags, InvalidFlag, RegistryKind, SecurityFlags, StoreLimits};
pub use leadership::{Contender, GetNodeVersion, LeaderRequest, ListFaults, LocalMaster};
pub use mesos_registry::{
    Backup, ImportError, InitialGroup, MachineKey, MemoryDisk, PendingRestore, Registrar, Registry,
    RegistryOperation, RestoreError, RestoreOptions, Storage, disk_shortage, import_answer, import_log,
    read_directory, restore,
};
pub use redirect::NotLeading;
pub use snapshot::{Fault, Faults, Report, Snapshot};
pub use start::{Handle, Prepared, StartError, prepare, prepare_with, start};
