//! The registry: what has to survive a master. Raft keeps a copy of it on each master.
//!
//! | folder | contents |
//! | --- | --- |
//! | `state` | the registry as a state machine, and its operations |
//! | `raft` | the Raft protocol, without I/O |
//! | `disk` | the Raft log on disk |
//! | `registrar` | the actor that runs them, and talks to the other masters |
//! | `simulated` | tests of whole groups in a simulation |

mod disk;
mod raft;
mod registrar;
#[cfg(test)]
mod simulated;
mod state;

pub use disk::{ImportError, MemoryDisk, RestoreError, import_answer, import_log, restore};
pub(crate) use raft::Lease;
pub(crate) use registrar::{ChangeError, Leadership, MemberStatus, RegistrarError};
pub use registrar::{InitialGroup, Registrar, Storage};
pub(crate) use state::{
    AGENT_DRAINING, ByAge, Drain, FrameworkOwner, InvalidRegistry, MachineKey, Machines, Marked, Operation,
    Orders, Prune, QUOTA_V2, Quotas, Refused, STORE, StoreChange, Weights,
};
pub use state::{Kind, Registry};
