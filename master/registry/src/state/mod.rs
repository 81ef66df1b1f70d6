//! The registry: the agents of the cluster, and what operators decided. It is a state machine without I/O. The Raft log
//! decides the order of its operations.
//!
//! There may be many thousand agents, and every reader and every snapshot makes a clone. So a clone shares all
//! unchanged parts, and an operation costs only what it changes.

mod by_age;
mod drain;
mod maintenance;
mod operation;
mod owners;
mod quotas;
mod store;
#[cfg(test)]
mod tests;

pub(crate) use by_age::ByAge;
pub(crate) use maintenance::MachineKey;
pub use operation::Kind;
pub(crate) use operation::{Batch, Drain, Machines, Marked, Operation, Prune, Quotas, Weights};
pub(crate) use owners::FrameworkOwner;
pub(crate) use quotas::InvalidRegistry;
pub(crate) use store::{Entries, StoreChange};

use std::sync::Arc;

use api::internal::Registry as RegistryProto;
use api::internal::registry::{
    GoneSlave, GoneSlaves, Machine, Machines as MachinesProto, Master, MinimumCapability, Slave, Slaves,
    UnreachableSlave, UnreachableSlaves,
};
use api::store::Version;
use api::v1::{AgentId, AgentInfo, DrainInfo, FrameworkId, TimeInfo};
use imbl::OrdMap;
use prost::Message as _;

/// The capability that a master needs to respect draining and deactivated agents.
pub(crate) const AGENT_DRAINING: &str = "AGENT_DRAINING";

/// The capability that a master needs to respect quotas whose limits differ from their guarantees.
pub(crate) const QUOTA_V2: &str = "QUOTA_V2";

/// The capability that a master needs to keep the entries of frameworks.
pub(crate) const STORE: &str = "STORE";

/// Why an operation changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error("agent {0} is already admitted")]
    AlreadyAdmitted(String),
    #[error("agent {0} is not admitted")]
    NotAdmitted(String),
    #[error("agent {0} is already marked gone")]
    AlreadyGone(String),
    #[error("the agent information has no id")]
    NoId,
    #[error("a newer master wrote this operation, and this master does not know its kind")]
    UnknownKind,
    #[error("agent {0} is neither admitted nor unreachable")]
    Unknown(String),
    #[error("agent {0} is not draining")]
    NotDraining(String),
    #[error("agent {0} is not deactivated")]
    NotDeactivated(String),
    #[error("agent {0} is still draining; it can be reactivated when it is drained")]
    StillDraining(String),
    #[error("the entry `{}` has {}", libprocess::quoted(name), match *version {
        Version::NONE => "no version: it does not exist".to_owned(),
        version => format!("the version {version}"),
    })]
    OtherVersion { name: String, version: Version },
    #[error("an account may have {entries} entries with {bytes} bytes here")]
    StoreFull { entries: u64, bytes: u64 },
    #[error("Changing framework's principal is not allowed.")]
    OtherOwner,
    /// An invalid quota, weight, maintenance schedule or machine.
    #[error("{0}")]
    Invalid(String),
}

impl Refused {
    /// The reason may quote what an operator sent, so its length is limited.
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

/// What operators ordered for an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Orders {
    /// The agent is draining, or drained.
    pub(crate) drain: Option<DrainInfo>,
    /// The agent gets no offers.
    pub(crate) deactivated: bool,
}

impl Orders {
    pub(crate) fn any(&self) -> bool {
        self.drain.is_some() || self.deactivated
    }
}

/// The agents of the cluster, and what operators decided.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Registry {
    pub(super) admitted: OrdMap<AgentId, Arc<Slave>>,
    /// Sorted by the time when they became unreachable. The oldest are forgotten first.
    pub(super) unreachable: ByAge<UnreachableSlave>,
    pub(super) gone: ByAge<TimeInfo>,
    /// The number of admitted and unreachable agents with [`Orders`].
    pub(super) n_ordered: usize,
    /// The machines in the maintenance schedule, including those that are down.
    pub(super) machines: OrdMap<MachineKey, Arc<Machine>>,
    pub(super) store: store::Store,
    pub(super) owners: OrdMap<FrameworkId, FrameworkOwner>,
    /// Everything else: master, quotas, weights, maintenance schedule, and fields that this master does not know.
    pub(super) rest: Arc<RegistryProto>,
}

impl Registry {
    /// The last master that led.
    pub(crate) fn master(&self) -> Option<&api::v1::MasterInfo> {
        self.rest.master.as_ref().map(|master| &master.info)
    }

    /// The registered agents.
    pub fn admitted(&self) -> impl ExactSizeIterator<Item = (&AgentId, &AgentInfo)> {
        self.admitted.iter().map(|(id, slave)| (id, &slave.info))
    }

    /// The unreachable agents, and since when, the oldest first.
    pub fn unreachable(&self) -> impl Iterator<Item = (&AgentId, &TimeInfo)> {
        self.unreachable.iter().map(|(id, slave)| (id, &slave.timestamp))
    }

    /// The agents that an operator marked gone, and when, the oldest first.
    pub fn gone(&self) -> impl Iterator<Item = (&AgentId, &TimeInfo)> {
        self.gone.iter()
    }

    /// The capabilities that a master needs to work with this registry.
    pub(crate) fn minimum_capabilities(&self) -> impl Iterator<Item = &str> {
        self.rest.minimum_capabilities.iter().map(|minimum| minimum.capability.as_str())
    }

    /// Quotas, weights and maintenance, without agents.
    pub(crate) fn without_agents(&self) -> Registry {
        Registry { machines: self.machines.clone(), rest: self.rest.clone(), ..Registry::default() }
    }

    /// Applies one operation. The same operations in the same order produce the same registry.
    pub(crate) fn apply(&mut self, operation: &Operation) -> Result<(), Refused> {
        let kind = operation.kind.as_ref().ok_or(Refused::UnknownKind)?;
        match kind {
            Kind::Recover(info) => {
                Arc::make_mut(&mut self.rest).master = Some(Master { info: info.clone() });
                Ok(())
            }
            Kind::AdmitAgent(info) => {
                let id = self.not_gone(info)?;
                if self.admitted.contains_key(&id) {
                    return Err(Refused::AlreadyAdmitted(id.to_string()));
                }
                self.admit(id, info.clone(), Orders::default());
                Ok(())
            }
            Kind::UpdateAgent(info) => {
                let id = self.not_gone(info)?;
                let slave = self.admitted.get_mut(&id).ok_or_else(|| Refused::NotAdmitted(id.to_string()))?;
                Arc::make_mut(slave).info = info.clone();
                Ok(())
            }
            Kind::MarkUnreachable(marked) => {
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
            Kind::MarkReachable(info) => {
                let id = self.not_gone(info)?;
                if self.admitted.contains_key(&id) {
                    return Ok(());
                }
                // Orders for the agent stay in force when it returns.
                let orders =
                    self.unreachable.remove(&id).map(|slave| orders_of(slave.drain_info, slave.deactivated));
                self.admit(id, info.clone(), orders.unwrap_or_default());
                Ok(())
            }
            Kind::RemoveAgent(id) => {
                let slave = self.remove(id)?;
                self.forget_orders(orders_of(slave.drain_info, slave.deactivated));
                Ok(())
            }
            Kind::MarkGone(marked) => {
                let id = &marked.agent_id;
                self.forget_orders(self.orders_for(id)?);
                self.admitted.remove(id);
                self.unreachable.remove(id);
                self.gone.insert(id.clone(), marked.time);
                Ok(())
            }
            Kind::Prune(prune) => {
                for id in &prune.unreachable {
                    if let Some(slave) = self.unreachable.remove(id) {
                        self.forget_orders(orders_of(slave.drain_info, slave.deactivated));
                    }
                }
                for id in &prune.gone {
                    self.gone.remove(id);
                }
                Ok(())
            }
            Kind::UpdateQuota(quotas) => self.update_quota(quotas),
            Kind::UpdateWeights(weights) => self.update_weights(weights),
            Kind::UpdateSchedule(schedule) => self.update_schedule(schedule),
            Kind::StartMaintenance(machines) => self.start_maintenance(machines),
            Kind::StopMaintenance(machines) => self.stop_maintenance(machines),
            Kind::ChangeStore(change) => self.change_store(change),
            Kind::AddOwner(owner) => self.add_owner(owner),
            Kind::RemoveOwner(id) => {
                self.owners.remove(id);
                Ok(())
            }
            Kind::DrainAgent(Drain { agent_id: id, .. })
            | Kind::MarkDrained(id)
            | Kind::DeactivateAgent(id)
            | Kind::ReactivateAgent(id) => self.order(id, kind),
        }
    }

    fn admit(&mut self, id: AgentId, info: AgentInfo, orders: Orders) {
        let Orders { drain, deactivated } = orders;
        let slave = Slave { info, drain_info: drain, deactivated: deactivated.then_some(true) };
        self.admitted.insert(id, Arc::new(slave));
    }

    fn remove(&mut self, id: &AgentId) -> Result<Arc<Slave>, Refused> {
        self.admitted.remove(id).ok_or_else(|| Refused::NotAdmitted(id.to_string()))
    }

    /// Returns the id of an agent that is not marked gone.
    fn not_gone(&self, info: &AgentInfo) -> Result<AgentId, Refused> {
        let id = id_of(info)?;
        if self.gone.contains_key(&id) { Err(Refused::AlreadyGone(id.to_string())) } else { Ok(id) }
    }

    /// Adds a capability that masters need, or removes it.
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

    /// The registry in the format of Mesos, which has neither the entries nor the owners of frameworks.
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

    /// The size in bytes, without the few that separate the agents.
    pub(crate) fn size(&self) -> usize {
        let admitted: usize = self.admitted.values().map(|slave| slave.encoded_len()).sum();
        let unreachable: usize = self.unreachable.values().map(|slave| slave.encoded_len()).sum();
        let gone: usize = self.gone.iter().map(|(id, at)| id.encoded_len() + at.encoded_len()).sum();
        let machines: usize = self.machines.values().map(|machine| machine.encoded_len()).sum();
        let owners: usize = self.owners.values().map(|owner| owner.encoded_len()).sum();
        self.rest.encoded_len() + admitted + unreachable + gone + machines + owners + self.store_size()
    }

    pub(crate) fn from_proto(mut proto: RegistryProto) -> Result<Self, Refused> {
        let mut admitted = OrdMap::new();
        let mut n_ordered = 0;
        for slave in proto.slaves.take().unwrap_or_default().slaves {
            n_ordered += usize::from(orders_of(slave.drain_info, slave.deactivated).any());
            admitted.insert(id_of(&slave.info)?, Arc::new(slave));
        }
        let unreachable = proto.unreachable.take().unwrap_or_default().slaves;
        let of_unreachable = |slave: &&UnreachableSlave| orders_of(slave.drain_info, slave.deactivated).any();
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
            machines: machines.into_iter().map(|it| (MachineKey::of(&it.info.id), Arc::new(it))).collect(),
            rest: Arc::new(proto),
        })
    }
}

pub(super) fn orders_of(drain: Option<DrainInfo>, deactivated: Option<bool>) -> Orders {
    Orders { drain, deactivated: deactivated.unwrap_or(false) }
}

fn id_of(info: &AgentInfo) -> Result<AgentId, Refused> {
    info.id.clone().ok_or(Refused::NoId)
}
