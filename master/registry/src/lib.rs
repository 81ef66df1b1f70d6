//! The registry: the state that must survive a master failover. It is replicated to every master with Raft.
//!
//! | folder | contents |
//! | --- | --- |
//! | `state` | the registry as a state machine, and its operations |
//! | `raft` | the Raft protocol, without I/O |
//! | `disk` | the on-disk Raft log |
//! | `registrar` | the actor that drives these, and communicates with the other masters |
//! | `simulated` | simulation tests of whole groups |

mod disk;
mod raft;
mod registrar;
#[cfg(test)]
mod simulated;
mod state;

pub use disk::{
    Backup, BackupError, ImportError, LogError, MemoryDisk, RestoreError, RestoreOptions, disk_shortage,
    import_answer, import_log, masters_in, read_directory, reserve_bytes, restore, scrub, write_private,
};
pub use raft::Lease;
pub use registrar::{
    ChangeError, InitialGroup, Leadership, LineageConflict, MemberStatus, Registrar, RegistrarError,
    RegistryFailure, SharedError, Storage,
};
pub use state::{
    AGENT_DRAINING, AgentAdminState, ByAge, Drain, Entries, FrameworkOwner, InvalidRegistry, MachineKey,
    MachineRename, Machines, Marked, Operation, PendingRestore, Priorities, Prune, QUOTA_V2, QuotaError,
    Quotas, Refused, Registry, RegistryOperation, StoreChange, WeightError, Weights,
};
