//! The master: agents, frameworks, offers and tasks, and the registry on Raft.
//!
//! `docs/architecture.md` says what each folder holds.

mod actor;
mod admission;
mod cluster;
mod flags;
mod health;
mod http;
mod leadership;
mod metrics;
mod registry;
mod start;

pub use actor::{Master, PROCESS_ID};
pub use admission::Bounds;
pub use cluster::{OperatorError, OperatorRequest};
pub use flags::{Flags, InvalidFlag, RegistryKind, SecurityFlags, StoreLimits};
pub use http::{Reader, View};
pub use leadership::Contender;
pub use registry::{
    ImportError, InitialGroup, Kind, MemoryDisk, Registrar, Registry, RestoreError, Storage, import_answer,
    import_log, restore,
};
pub use start::{Handle, Prepared, StartError, prepare, prepare_with, start};
