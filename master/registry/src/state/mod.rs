//! The registry: the cluster's agents and the operator-defined configuration. It is a state machine without
//! I/O, whose operations are ordered by the Raft log.
//!
//! There may be thousands of agents, and every reader and snapshot takes a clone. The registry therefore uses
//! persistent data structures: clones share unchanged parts, and an operation pays only for what it changes.

mod by_age;
mod drain;
mod epochs;
mod maintenance;
mod operation;
mod owners;
mod quotas;
mod removed;
mod restore;
mod store;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use by_age::ByAge;
use imbl::OrdMap;
pub use maintenance::MachineKey;
use mesos_api::internal::Registry as RegistryProto;
use mesos_api::internal::registry::{
    GoneSlave, GoneSlaves, Machine, Machines as MachinesProto, Master, MinimumCapability, Slave, Slaves,
    UnreachableSlave, UnreachableSlaves,
};
use mesos_api::store::Version;
use mesos_api::v1::{AgentId, AgentInfo, DrainInfo, FrameworkId, TimeInfo};
use mesos_auth::directory::{Directory, StalePatch};
pub(crate) use operation::Batch;
pub use operation::{
    Drain, MachineRename, Machines, Marked, Operation, Priorities, Prune, Quotas, RegistryOperation, Weights,
};
pub use owners::FrameworkOwner;
use prost::Message as _;
pub use quotas::{InvalidRegistry, QuotaError, WeightError};
pub use restore::PendingRestore;
pub use store::{Entries, StoreChange};

/// The master capability required while any agent is draining or deactivated.
pub const AGENT_DRAINING: &str = "AGENT_DRAINING";

/// The master capability required by quotas whose limits differ from their guarantees.
pub const QUOTA_V2: &str = "QUOTA_V2";

/// Why the registry rejected an operation. The registry is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// An agent with this ID is already admitted.
    #[error("agent {0} is already admitted")]
    AlreadyAdmitted(String),
    /// The operation requires an admitted agent.
    #[error("agent {0} is not admitted")]
    NotAdmitted(String),
    /// The agent was marked gone, which is irreversible.
    #[error("agent {0} is already marked gone")]
    AlreadyGone(String),
    /// The `AgentInfo` lacks its `id` field.
    #[error("the agent information has no id")]
    NoId,
    /// [`Operation::kind`] is `None`.
    #[error("a newer master wrote this operation, and this master does not know its kind")]
    UnknownKind,
    /// The operation requires an admitted or unreachable agent.
    #[error("agent {0} is neither admitted nor unreachable")]
    Unknown(String),
    /// Only a draining agent can be marked drained.
    #[error("agent {0} is not draining")]
    NotDraining(String),
    /// Only a deactivated agent can be reactivated.
    #[error("agent {0} is not deactivated")]
    NotDeactivated(String),
    /// A compare-and-set on the store failed.
    #[error("the entry `{}` has {}", libprocess::quoted(name), match *version {
        Version::NONE => "no version: it does not exist".to_owned(),
        version => format!("the version {version}"),
    })]
    OtherVersion {
        /// The entry whose version differs from the expected one.
        name: String,
        /// The entry's current version; `Version::NONE` if the entry does not exist.
        version: Version,
    },
    /// The change would exceed the account's storage limits.
    #[error("an account may have {entries} entries with {bytes} bytes here")]
    StoreFull {
        /// The maximum number of entries.
        entries: u64,
        /// The maximum total size, in bytes.
        bytes: u64,
    },
    /// The framework ID belongs to another principal.
    #[error("Changing framework's principal is not allowed.")]
    OtherOwner,
    /// The directory has another version.
    #[error(transparent)]
    Directory(#[from] StalePatch),
    /// An invalid quota, weight, maintenance schedule or machine.
    #[error("{0}")]
    Invalid(String),
}

impl Refused {
    /// Truncates the reason, because it may quote operator input.
    pub(super) fn invalid(why: impl Into<String>) -> Refused {
        const LONGEST: usize = 500;
        let mut why = why.into();
        if why.len() > LONGEST {
            why.truncate((0..=LONGEST).rev().find(|at| why.is_char_boundary(*at)).unwrap_or(0));
            why.push_str("...");
        }
        Refused::Invalid(why)
    }
}

/// The drain and deactivation state that operators have set for an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AgentAdminState {
    /// The agent is draining, or drained.
    pub drain: Option<DrainInfo>,
    /// The agent's resources are not offered.
    pub deactivated: bool,
}

impl AgentAdminState {
    /// Whether the agent is draining, drained or deactivated.
    pub fn any(&self) -> bool {
        self.drain.is_some() || self.deactivated
    }
}

/// The replicated cluster state: agents, quotas, weights, maintenance, and framework owners and store
/// entries.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Registry {
    pub(super) admitted: OrdMap<AgentId, Arc<Slave>>,
    /// Ordered by when the agents became unreachable. The oldest are pruned first.
    pub(super) unreachable: ByAge<UnreachableSlave>,
    pub(super) gone: ByAge<TimeInfo>,
    /// The number of admitted and unreachable agents that are draining, drained or deactivated.
    pub(super) n_ordered: usize,
    /// The machines in the maintenance schedule, including those that are down.
    pub(super) machines: OrdMap<MachineKey, Arc<Machine>>,
    pub(super) store: store::Store,
    pub(super) owners: OrdMap<FrameworkId, FrameworkOwner>,
    pub(crate) directory: Arc<Directory>,
    pending_restore: Option<Arc<PendingRestore>>,
    /// Everything else: master, quotas, weights, maintenance schedule, and fields that this master does not
    /// use.
    pub(super) rest: Arc<RegistryProto>,
}

impl Registry {
    /// The most recent leader.
    pub(crate) fn master(&self) -> Option<&mesos_api::v1::MasterInfo> {
        self.rest.master.as_ref().map(|master| &master.info)
    }

    /// The admitted agents.
    pub fn admitted(&self) -> impl ExactSizeIterator<Item = (&AgentId, &AgentInfo)> {
        self.admitted.iter().map(|(id, slave)| (id, &slave.info))
    }

    /// The unreachable agents with the time at which they were marked, oldest first.
    pub fn unreachable(&self) -> impl Iterator<Item = (&AgentId, &TimeInfo)> {
        self.unreachable.iter().map(|(id, slave)| (id, &slave.timestamp))
    }

    /// The agents that an operator marked gone, with the time, oldest first.
    pub fn gone(&self) -> impl Iterator<Item = (&AgentId, &TimeInfo)> {
        self.gone.iter()
    }

    /// The capabilities that a master needs to work with this registry.
    pub fn minimum_capabilities(&self) -> impl Iterator<Item = &str> {
        self.rest.minimum_capabilities.iter().map(|minimum| minimum.capability.as_str())
    }

    /// A copy with the quotas, weights and maintenance state, but no agents except [`Registry::removed`].
    pub fn without_agents(&self) -> Registry {
        Registry {
            machines: self.machines.clone(),
            pending_restore: self.pending_restore.clone(),
            rest: self.rest.clone(),
            ..Registry::default()
        }
    }

    /// Applies one operation. Deterministic: the same sequence of operations produces the same registry.
    pub fn apply(&mut self, operation: &Operation) -> Result<(), Refused> {
        let kind = operation.kind.as_ref().ok_or(Refused::UnknownKind)?;
        match kind {
            RegistryOperation::Recover(info) => {
                Arc::make_mut(&mut self.rest).master = Some(Master { info: info.clone() });
                Ok(())
            }
            RegistryOperation::AdmitAgent(info) => {
                let id = self.not_gone(info)?;
                if self.admitted.contains_key(&id) {
                    return Err(Refused::AlreadyAdmitted(id.to_string()));
                }
                self.admit(id, info.clone(), AgentAdminState::default());
                Ok(())
            }
            RegistryOperation::UpdateAgent(info) => {
                let id = self.not_gone(info)?;
                let slave = self.admitted.get_mut(&id).ok_or_else(|| Refused::NotAdmitted(id.to_string()))?;
                Arc::make_mut(slave).info = info.clone();
                Ok(())
            }
            RegistryOperation::MarkUnreachable(marked) => {
                let slave = self.remove(&marked.agent_id)?;
                self.unreachable.insert(
                    marked.agent_id.clone(),
                    UnreachableSlave {
                        id: marked.agent_id.clone(),
                        timestamp: marked.time,
                        drain_info: slave.drain_info,
                        deactivated: slave.deactivated,
                    },
                );
                Ok(())
            }
            RegistryOperation::MarkReachable(info) => {
                let id = self.not_gone(info)?;
                if self.admitted.contains_key(&id) {
                    return Ok(());
                }
                // The drain and deactivation state survives the agent's return.
                let admin_state = self
                    .unreachable
                    .remove(&id)
                    .map(|slave| to_admin_state(slave.drain_info, slave.deactivated));
                self.admit(id, info.clone(), admin_state.unwrap_or_default());
                Ok(())
            }
            RegistryOperation::RemoveAgent(id) => {
                let slave = self.remove(id)?;
                self.forget_admin_state(to_admin_state(slave.drain_info, slave.deactivated));
                Ok(())
            }
            RegistryOperation::MarkGone(marked) => {
                let id = &marked.agent_id;
                match self.admin_state(id) {
                    Err(Refused::Unknown(_)) if self.is_removed(id) => {}
                    admin_state => self.forget_admin_state(admin_state?),
                }
                self.admitted.remove(id);
                self.unreachable.remove(id);
                self.gone.insert(id.clone(), marked.time);
                Ok(())
            }
            RegistryOperation::Prune(prune) => {
                for id in &prune.unreachable {
                    if let Some(slave) = self.unreachable.remove(id) {
                        self.forget_admin_state(to_admin_state(slave.drain_info, slave.deactivated));
                    }
                }
                for id in &prune.gone {
                    self.gone.remove(id);
                }
                Ok(())
            }
            RegistryOperation::UpdateQuota(quotas) => self.update_quota(quotas),
            RegistryOperation::UpdatePriorities(priorities) => self.update_priorities(priorities),
            RegistryOperation::UpdateWeights(weights) => self.update_weights(weights),
            RegistryOperation::UpdateSchedule(schedule) => self.update_schedule(schedule),
            RegistryOperation::StartMaintenance(machines) => self.start_maintenance(machines),
            RegistryOperation::StopMaintenance(machines) => self.stop_maintenance(machines),
            RegistryOperation::RenameMachine(rename) => self.rename_machine(rename),
            RegistryOperation::ChangeStore(change) => self.change_store(change),
            RegistryOperation::AcceptRestore(()) => {
                self.set_pending_restore(None);
                Ok(())
            }
            RegistryOperation::BeginEpoch(claim) => {
                self.begin_epoch(claim);
                Ok(())
            }
            RegistryOperation::RememberRemoved(info) => self.remember_removed(info),
            RegistryOperation::ForgetRemoved(id) => {
                self.forget_removed(id);
                Ok(())
            }
            RegistryOperation::PatchDirectory(patch) => {
                Arc::make_mut(&mut self.directory).apply(patch)?;
                Ok(())
            }
            RegistryOperation::AddOwner(owner) => self.add_owner(owner),
            RegistryOperation::RemoveOwner(id) => {
                self.owners.remove(id);
                Ok(())
            }
            RegistryOperation::DrainAgent(Drain { agent_id: id, .. })
            | RegistryOperation::MarkDrained(id)
            | RegistryOperation::DeactivateAgent(id)
            | RegistryOperation::ReactivateAgent(id) => self.order(id, kind),
        }
    }

    fn admit(&mut self, id: AgentId, info: AgentInfo, admin_state: AgentAdminState) {
        let AgentAdminState { drain, deactivated } = admin_state;
        let slave = Slave { info, drain_info: drain, deactivated: deactivated.then_some(true) };
        self.admitted.insert(id, Arc::new(slave));
    }

    fn remove(&mut self, id: &AgentId) -> Result<Arc<Slave>, Refused> {
        self.admitted.remove(id).ok_or_else(|| Refused::NotAdmitted(id.to_string()))
    }

    /// Returns the agent's ID, or an error if the agent is marked gone.
    fn not_gone(&self, info: &AgentInfo) -> Result<AgentId, Refused> {
        let id = id_of(info)?;
        if self.gone.contains_key(&id) { Err(Refused::AlreadyGone(id.to_string())) } else { Ok(id) }
    }

    /// Adds or removes a minimum master capability.
    pub(super) fn require(&mut self, capability: &str, required: bool) {
        if self.minimum_capabilities().any(|it| it == capability) == required {
            return;
        }
        let all = &mut Arc::make_mut(&mut self.rest).minimum_capabilities;
        if required {
            all.push(MinimumCapability { capability: capability.to_owned() });
        } else {
            all.retain(|it| it.capability != capability);
        }
    }

    /// The registry in the protobuf format of Apache Mesos, which lacks the store entries and framework
    /// owners.
    pub(crate) fn to_proto(&self) -> RegistryProto {
        let machines: Vec<_> = self.machines.values().map(|machine| Machine::clone(machine)).collect();
        RegistryProto {
            slaves: Some(Slaves {
                slaves: self.admitted.values().map(|slave| Slave::clone(slave)).collect(),
            }),
            unreachable: Some(UnreachableSlaves { slaves: self.unreachable.values().cloned().collect() }),
            gone: Some(GoneSlaves {
                slaves: self
                    .gone
                    .iter()
                    .map(|(id, time)| GoneSlave { id: id.clone(), timestamp: *time })
                    .collect(),
            }),
            machines: (!machines.is_empty()).then_some(MachinesProto { machines }),
            ..(*self.rest).clone()
        }
    }

    /// The encoded size in bytes, excluding the framing of each agent.
    pub(crate) fn size(&self) -> usize {
        let admitted: usize = self.admitted.values().map(|slave| slave.encoded_len()).sum();
        let unreachable: usize = self.unreachable.values().map(|slave| slave.encoded_len()).sum();
        let gone: usize = self.gone.iter().map(|(id, at)| id.encoded_len() + at.encoded_len()).sum();
        let machines: usize = self.machines.values().map(|machine| machine.encoded_len()).sum();
        let owners: usize = self.owners.values().map(|owner| owner.encoded_len()).sum();
        let rest = self.rest.encoded_len() + self.directory.encoded_len();
        rest + admitted + unreachable + gone + machines + owners + self.store_size()
    }

    /// Builds a registry from Apache's `Registry` message (`src/master/registry.proto`).
    ///
    /// # Errors
    /// [`Refused::NoId`] if an admitted agent has no ID.
    pub fn from_proto(mut proto: RegistryProto) -> Result<Self, Refused> {
        let mut admitted = OrdMap::new();
        let mut n_ordered = 0;
        for slave in proto.slaves.take().unwrap_or_default().slaves {
            n_ordered += usize::from(to_admin_state(slave.drain_info, slave.deactivated).any());
            admitted.insert(id_of(&slave.info)?, Arc::new(slave));
        }
        let unreachable = proto.unreachable.take().unwrap_or_default().slaves;
        let of_unreachable =
            |slave: &&UnreachableSlave| to_admin_state(slave.drain_info, slave.deactivated).any();
        n_ordered += unreachable.iter().filter(of_unreachable).count();
        let gone = proto.gone.take().unwrap_or_default().slaves;
        let machines = proto.machines.take().unwrap_or_default().machines;
        Ok(Registry {
            admitted,
            unreachable: unreachable.into_iter().map(|slave| (slave.id.clone(), slave)).collect(),
            gone: gone.into_iter().map(|slave| (slave.id, slave.timestamp)).collect(),
            n_ordered,
            store: OrdMap::new(),
            owners: OrdMap::new(),
            directory: Arc::default(),
            pending_restore: None,
            machines: machines.into_iter().map(|it| (MachineKey::of(&it.info.id), Arc::new(it))).collect(),
            rest: Arc::new(proto),
        })
    }
}

pub(super) fn to_admin_state(drain: Option<DrainInfo>, deactivated: Option<bool>) -> AgentAdminState {
    AgentAdminState { drain, deactivated: deactivated.unwrap_or(false) }
}

fn id_of(info: &AgentInfo) -> Result<AgentId, Refused> {
    info.id.clone().ok_or(Refused::NoId)
}
