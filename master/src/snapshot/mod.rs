//! Snapshots of the master's state for read requests. The tables are persistent data structures, so the cost
//! of a snapshot does not depend on the cluster size.
//!
//! Reads run on other threads, so a slow reader of `/state` does not delay an offer.

mod limited;
mod report;

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use libprocess::access::Network;
use libprocess::{Time, Upid};
pub(crate) use limited::{limited_agent, sees_framework, with_visible_roles};
use mesos_api::internal::AllocatedIds;
use mesos_api::v1::{AgentId, AgentInfo, FrameworkId, MasterInfo, TaskState};
use mesos_auth::Permissions;
use mesos_auth::directory::Directory;
use mesos_registry::{AgentAdminState, ByAge, LineageConflict, Registry};
pub use report::Report;

use crate::cluster::records::agent::{Agent, Duplicate, LostAgent};
use crate::cluster::records::framework::Framework;
use crate::cluster::records::offer::{InverseOffers, Offers};
use crate::cluster::records::sums::AgentTotals;
use crate::cluster::records::task::TaskRecord;
use crate::cluster::tables::agent_map::AgentMap;

/// Something beside the master that does not work. `mesos status` lists it as a problem.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum Fault {
    /// The scheduled backups.
    Backups,
    /// The leader's announcement in ZooKeeper.
    Announcement,
    /// The extension with this name.
    Extension(String),
    /// The registry's disk is nearly full.
    Disk,
    /// The registry's log is corrupt.
    Log,
    /// The master's keys are damaged, or differ from the leader's.
    Keys,
    /// The master's files of settings are invalid, or have changed since its start.
    Settings,
    /// The certificate of the CA expires soon.
    CaExpiry,
    /// No backups are scheduled.
    NoBackups,
}

/// The faults that the leader knows of, each with its description.
#[derive(Clone, Default, PartialEq)]
pub struct Faults {
    /// What the actors beside the leader have reported.
    pub own: OrdMap<Fault, String>,
    /// By the `HOST:PORT` of each standby that has answered the latest poll.
    pub standbys: OrdMap<String, Vec<(Fault, String)>>,
}

impl Faults {
    /// Returns the faults of all masters, each with the `HOST:PORT` of its master.
    pub fn all(&self, leader: &MasterInfo) -> impl Iterator<Item = (String, &Fault, &String)> + use<'_> {
        let name = format!("{}:{}", leader.hostname(), leader.port);
        let own = self.own.iter().map(move |(fault, why)| (name.clone(), fault, why));
        let standbys = self.standbys.iter();
        own.chain(standbys.flat_map(|(name, all)| all.iter().map(|(fault, why)| (name.clone(), fault, why))))
    }

    /// Returns the error for a client that would add to the log. Every master stores every write, so one full disk is enough, as
    /// with etcd's alarm `NOSPACE`. The reserve is then left to deletions and task states.
    pub fn no_space(&self, leader: &MasterInfo) -> Option<String> {
        let (master, ..) = self.all(leader).find(|(_, fault, _)| **fault == Fault::Disk)?;
        Some(format!(
            "the disk of master {master} is full, so nothing can be added; stop or remove what fills it, or see `mesos status`"
        ))
    }
}

/// The state of the cluster at one moment. It is cheap to take, to clone and to keep, and any thread may read it.
#[derive(Clone)]
pub struct Snapshot {
    /// The permissions that this snapshot was filtered by. See [`Snapshot::limited_to`].
    pub permissions: Permissions,
    /// The teams of a managed cluster. Not filtered, so never rendered.
    pub directory: Option<Arc<Directory>>,
    /// The unfiltered snapshot. A client that may view a role sees its total usage, including hidden
    /// frameworks.
    pub whole: Option<Arc<Snapshot>>,
    /// Incremented on every event: two snapshots with the same version are equal.
    pub version: u64,
    /// The leading master.
    pub info: MasterInfo,
    pub(crate) started: Time,
    pub(crate) elected: Option<Time>,
    /// `elected` by the monotonic clock.
    pub leading_since: Option<Time>,
    /// The value of `--cluster`.
    pub cluster_name: Option<String>,
    /// The value of `--trusted_networks`.
    pub trusted_networks: Arc<[Network]>,
    pub(crate) flags: Arc<BTreeMap<String, String>>,
    /// The value of `--roles`. `None` allows all roles.
    pub allowed_roles: Option<Vec<String>>,
    /// The registered frameworks.
    pub frameworks: OrdMap<FrameworkId, Arc<Framework>>,
    /// The most recently removed frameworks, oldest first.
    pub completed: Vector<Arc<Framework>>,
    /// The registered agents.
    pub agents: AgentMap,
    /// Totals over `agents`.
    pub sums: AgentTotals,
    /// The agents that have not reregistered since the failover.
    pub recovered: OrdMap<AgentId, Arc<AgentInfo>>,
    /// The IDs that may own files on the agents, by their reports.
    pub allocated_ids: AllocatedIds,
    /// Which agents operators have drained or deactivated.
    pub admin_states: OrdMap<AgentId, AgentAdminState>,
    /// The outstanding offers.
    pub offers: Offers,
    /// The agents on which the batch queue's claim keeps another framework waiting.
    pub contested: OrdSet<AgentId>,
    pub(crate) inverse_offers: InverseOffers,
    /// When each unreachable agent was marked.
    pub unreachable: ByAge<Time>,
    /// What is known of the unreachable agents.
    pub lost: OrdMap<AgentId, LostAgent>,
    /// Processes that claim the ID of another agent.
    pub duplicates: OrdMap<Upid, Duplicate>,
    /// Not filtered by `permissions`.
    pub reports: OrdMap<FrameworkId, Report>,
    /// A copy of the registry's quotas, weights, priorities and maintenance state.
    pub policy: Registry,
    /// What does not work beside this master and the standbys.
    pub faults: Faults,
    /// This master's audit log.
    pub audit: mesos_auth::audit::AuditLog,
    pub(crate) masters: Vec<String>,
    /// Masters whose Raft logs have another origin than this master's.
    pub lineage_conflicts: Vec<LineageConflict>,
    /// Task counts by state, excluding completed and unreachable tasks.
    pub tasks: BTreeMap<TaskState, usize>,
    /// How many tasks have failed since this master started.
    pub n_failed: i64,
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Snapshot")
            .field("master_id", &self.info.id)
            .field("version", &self.version)
            .finish_non_exhaustive()
    }
}

impl Snapshot {
    /// Returns the ID of the leading master. It differs in each term of leadership.
    pub fn master_id(&self) -> &str {
        &self.info.id
    }

    /// Iterates over the registered agents, by ID.
    pub fn agents(&self) -> impl Iterator<Item = &Agent> {
        self.agents.values().map(Arc::as_ref)
    }

    /// Returns a registered agent.
    pub fn agent(&self, id: &AgentId) -> Option<&Agent> {
        self.agents.get(id).map(Arc::as_ref)
    }

    /// Returns the registered agent on whose node `sender` runs, and whose certificate it has. Scans all agents.
    pub fn agent_of(&self, sender: &Upid) -> Option<&Agent> {
        self.agents().find(|agent| agent.hosts(sender))
    }

    /// Iterates over the registered frameworks, by ID.
    pub fn frameworks(&self) -> impl Iterator<Item = &Framework> {
        self.frameworks.values().map(Arc::as_ref)
    }

    /// Returns a registered framework.
    pub fn framework(&self, id: &FrameworkId) -> Option<&Framework> {
        self.frameworks.get(id).map(Arc::as_ref)
    }

    /// Iterates over the tasks that have not terminated, except those on unreachable agents.
    pub fn tasks(&self) -> impl Iterator<Item = (&Framework, &TaskRecord)> {
        self.frameworks().flat_map(|framework| {
            let live = framework.tasks.values().filter(|task| !task.state().is_terminal());
            live.map(move |task| (framework, &**task))
        })
    }

    /// Returns the masters of the Raft group, as `host:port`.
    pub fn masters(&self) -> &[String] {
        &self.masters
    }

    /// Returns whether the registry was restored from a backup that no operator has accepted yet.
    pub fn is_restore_pending(&self) -> bool {
        self.policy.pending_restore().is_some()
    }

    /// The info of a registered, unreachable or recovered agent.
    pub fn agent_info(&self, id: &AgentId) -> Option<&AgentInfo> {
        let registered = self.agents.get(id).map(|agent| &agent.info);
        let others = || self.lost.get(id).map(|lost| &lost.info).or_else(|| self.recovered.get(id));
        registered.or_else(others).map(Arc::as_ref)
    }
}
