//! Snapshots of the master's state for read requests. The tables are persistent data structures, so the cost
//! of a snapshot does not depend on the cluster size.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use libprocess::access::Network;
use libprocess::{Time, Upid};
use mesos_api::v1::{AgentId, AgentInfo, FrameworkId, MasterInfo, TaskState};
use mesos_auth::Permissions;
use mesos_auth::directory::Directory;
use mesos_registry::{AgentAdminState, ByAge, LineageConflict, Registry};

use crate::actor::Master;
use crate::actor::reports::Report;
use crate::cluster::agents::{AgentMap, AgentTotals, Duplicate, LostAgent};
use crate::cluster::frameworks::Framework;
use crate::cluster::offers::{InverseOffers, Offers};

#[derive(Clone)]
pub(crate) struct Snapshot {
    /// The permissions that this snapshot was filtered by. See [`Snapshot::limited_to`].
    pub(crate) permissions: Permissions,
    /// The teams of a managed cluster. Not filtered, so never rendered.
    pub(crate) directory: Option<Arc<Directory>>,
    /// The unfiltered snapshot. A client that may view a role sees its total usage, including hidden
    /// frameworks.
    pub(crate) whole: Option<Arc<Snapshot>>,
    /// Incremented on every event: two snapshots with the same version are equal.
    pub(crate) version: u64,
    pub(crate) info: MasterInfo,
    pub(crate) started: Time,
    pub(crate) elected: Option<Time>,
    /// `elected` by the monotonic clock.
    pub(crate) leading_since: Option<Time>,
    pub(crate) cluster_name: Option<String>,
    pub(crate) trusted_networks: Arc<[Network]>,
    pub(crate) flags: Arc<BTreeMap<String, String>>,
    /// The value of `--roles`. `None` allows all roles.
    pub(crate) allowed_roles: Option<Vec<String>>,
    pub(crate) frameworks: OrdMap<FrameworkId, Arc<Framework>>,
    pub(crate) completed: Vector<Arc<Framework>>,
    pub(crate) agents: AgentMap,
    pub(crate) sums: AgentTotals,
    pub(crate) recovered: OrdMap<AgentId, Arc<AgentInfo>>,
    pub(crate) admin_states: OrdMap<AgentId, AgentAdminState>,
    pub(crate) offers: Offers,
    /// The agents on which the batch queue's claim keeps another framework waiting.
    pub(crate) contested: OrdSet<AgentId>,
    pub(crate) inverse_offers: InverseOffers,
    /// When each unreachable agent was marked.
    pub(crate) unreachable: ByAge<Time>,
    pub(crate) lost: OrdMap<AgentId, LostAgent>,
    pub(crate) duplicates: OrdMap<Upid, Duplicate>,
    /// Not filtered by `permissions`.
    pub(crate) reports: OrdMap<FrameworkId, Report>,
    pub(crate) policy: Registry,
    pub(crate) backup_failure: Option<String>,
    pub(crate) audit: mesos_auth::audit::AuditLog,
    pub(crate) announcement_failure: Option<String>,
    pub(crate) lineage_conflicts: Vec<LineageConflict>,
    /// Task counts by state, excluding completed and unreachable tasks.
    pub(crate) tasks: BTreeMap<TaskState, usize>,
    /// How many tasks have failed since this master started.
    pub(crate) n_failed: i64,
}

impl Snapshot {
    pub(crate) fn of(master: &Master) -> Self {
        let cluster = &master.cluster;
        Snapshot {
            permissions: Permissions::default(),
            directory: cluster.directory(),
            whole: None,
            version: master.version,
            info: cluster.info.clone(),
            started: master.start_time,
            elected: master.elected,
            leading_since: master.elected.map(|_| cluster.recovered_at),
            trusted_networks: master.setup.trusted_networks.clone(),
            cluster_name: master.setup.cluster_name.clone(),
            flags: master.setup.flags.clone(),
            allowed_roles: cluster.config.roles.clone(),
            frameworks: cluster.frameworks.registered.clone(),
            completed: cluster.frameworks.completed.clone(),
            agents: cluster.agents.registered.clone(),
            sums: cluster.agents.sums,
            recovered: cluster.agents.recovered.clone(),
            admin_states: cluster.agents.admin_states.clone(),
            offers: cluster.offers.clone(),
            contested: cluster.contested_agents(),
            inverse_offers: cluster.inverse_offers.clone(),
            unreachable: cluster.agents.unreachable.clone(),
            lost: cluster.agents.lost.clone(),
            duplicates: cluster.agents.duplicates.clone(),
            reports: master.reports.clone(),
            policy: cluster.policy.clone(),
            audit: master.setup.security.audit.clone(),
            announcement_failure: master.announcement_failure.clone(),
            backup_failure: master.backup_failure.clone(),
            lineage_conflicts: master.leadership.iter().flat_map(|it| it.conflicts.clone()).collect(),
            tasks: cluster.tasks_by_state().clone(),
            n_failed: master.counted("master/tasks_failed"),
        }
    }

    /// The info of a registered, unreachable or recovered agent.
    pub(crate) fn agent_info(&self, id: &AgentId) -> Option<&AgentInfo> {
        let registered = self.agents.get(id).map(|agent| &agent.info);
        let others = || self.lost.get(id).map(|lost| &lost.info).or_else(|| self.recovered.get(id));
        registered.or_else(others).map(Arc::as_ref)
    }
}
