//! The Mesos master: manages agents, frameworks, offers and tasks, and replicates the registry with Raft.
//!
//! See `docs/architecture.md` for the module layout.

mod actor;
mod admission;
mod cluster;
mod distribution;
mod flags;
mod health;
mod http;
mod leadership;
mod metrics;
mod start;

pub use actor::{Master, PROCESS_ID};
pub use admission::Bounds;
pub use cluster::{InvariantViolation, OperatorError, OperatorRequest};
pub use flags::{BackupFlags, Flags, InvalidFlag, RegistryKind, SecurityFlags, StoreLimits};
pub use http::{Reader, View};
pub use leadership::Contender;
pub use mesos_registry::{
    Backup, ImportError, InitialGroup, MachineKey, MemoryDisk, PendingRestore, Registrar, Registry,
    RegistryOperation, RestoreError, RestoreOptions, Storage, import_answer, import_log, read_directory,
    restore,
};
pub use start::{Handle, Prepared, StartError, prepare, prepare_with, start};
