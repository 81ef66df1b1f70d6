//! Snapshots of the master for readers. They share the tables, so taking one costs the same for any cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::v1::{AgentId, AgentInfo, FrameworkId, MasterInfo, TaskState};
use auth::Rights;
use imbl::{OrdMap, Vector};
use libprocess::Time;
use libprocess::access::Network;

use crate::actor::Master;
use crate::cluster::agents::{Agent, LostAgent, Sums};
use crate::cluster::frameworks::Framework;
use crate::cluster::offers::{InverseOffers, Offers};
use crate::registry::{ByAge, Orders, Registry};

#[derive(Clone)]
pub(crate) struct Snapshot {
    /// Of the client that it is for. See [`Snapshot::limited_to`].
    pub(crate) rights: Rights,
    /// The same with all that was left out for the client: who may see a role sees the sum of what it uses.
    pub(crate) whole: Option<Arc<Snapshot>>,
    /// Counts events: two snapshots with the same version are equal.
    pub(crate) version: u64,
    pub(crate) info: MasterInfo,
    pub(crate) started: Time,
    pub(crate) elected: Option<Time>,
    pub(crate) cluster_name: Option<String>,
    pub(crate) trusted_networks: Arc<[Network]>,
    pub(crate) flags: Arc<BTreeMap<String, String>>,
    /// Those of `--roles`. `None` allows all.
    pub(crate) allowed_roles: Option<Vec<String>>,
    pub(crate) frameworks: OrdMap<FrameworkId, Arc<Framework>>,
    pub(crate) completed: Vector<Arc<Framework>>,
    pub(crate) agents: OrdMap<AgentId, Arc<Agent>>,
    pub(crate) sums: Sums,
    pub(crate) recovered: OrdMap<AgentId, Arc<AgentInfo>>,
    pub(crate) orders: OrdMap<AgentId, Orders>,
    pub(crate) offers: Offers,
    pub(crate) inverse_offers: InverseOffers,
    /// Since when.
    pub(crate) unreachable: ByAge<Time>,
    pub(crate) lost: OrdMap<AgentId, LostAgent>,
    pub(crate) policy: Registry,
    /// Without completed tasks, and those on unreachable agents.
    pub(crate) tasks: BTreeMap<TaskState, usize>,
    /// How many tasks have failed since this master started.
    pub(crate) n_failed: i64,
}

impl Snapshot {
    pub(crate) fn of(master: &Master) -> Self {
        let cluster = &master.cluster;
        Snapshot {
            rights: Rights::default(),
            whole: None,
            version: master.version,
            info: cluster.info.clone(),
            started: master.started,
            elected: master.elected,
            trusted_networks: master.setup.trusted_networks.clone(),
            cluster_name: master.setup.cluster_name.clone(),
            flags: master.setup.flags.clone(),
            allowed_roles: cluster.rules.roles.clone(),
            frameworks: cluster.frameworks.registered.clone(),
            completed: cluster.frameworks.completed.clone(),
            agents: cluster.agents.registered.clone(),
            sums: cluster.agents.sums,
            recovered: cluster.agents.recovered.clone(),
            orders: cluster.agents.orders.clone(),
            offers: cluster.offers.clone(),
            inverse_offers: cluster.inverse_offers.clone(),
            unreachable: cluster.agents.unreachable.clone(),
            lost: cluster.agents.lost.clone(),
            policy: cluster.policy.clone(),
            tasks: cluster.tasks_by_state().clone(),
            n_failed: master.counted("master/tasks_failed"),
        }
    }

    /// What is known of an agent: registered, unreachable, or not back since the last failover.
    pub(crate) fn agent_info(&self, id: &AgentId) -> Option<&AgentInfo> {
        let registered = self.agents.get(id).map(|agent| &agent.info);
        let others = || self.lost.get(id).map(|lost| &lost.info).or_else(|| self.recovered.get(id));
        registered.or_else(others).map(Arc::as_ref)
    }
}
