//! The template from which a node creates a new master actor each time the previous one loses leadership.

use std::net::IpAddr;
use std::time::Duration;

use libprocess::{Deferred, Pid, Upid};
use mesos_api::v1::{MasterInfo, master_info};
use mesos_detector::zookeeper::Address;
use mesos_registry::{Lease, Registrar};
use uuid::Uuid;

use crate::actor::{Master, MasterConfig, PROCESS_ID, StopReason};
use crate::cluster::{Cluster, ClusterConfig, Ids};

pub(crate) struct MasterTemplate {
    pub(crate) address: libprocess::Address,
    pub(crate) hostname: Option<String>,
    pub(crate) domain: Option<mesos_api::v1::DomainInfo>,
    pub(crate) config: ClusterConfig,
    pub(crate) setup: MasterConfig,
    /// The ZooKeeper address at which the leader is announced, and the session timeout.
    pub(crate) zookeeper: Option<(Address, Duration)>,
}

impl MasterTemplate {
    /// The `MasterInfo` of the master with this ID.
    pub(crate) fn announce(&self, id: Uuid) -> MasterInfo {
        use master_info::capability::Type;
        let address = self.address;
        let hostname = self.hostname.clone().unwrap_or_else(|| address.ip().to_string());
        let capability = |it: Type| master_info::Capability { r#type: Some(it.into()) };
        MasterInfo {
            id: id.to_string(),
            // The address bytes in network order, read as a native-endian integer.
            ip: match address.ip() {
                IpAddr::V4(ip) => u32::from_ne_bytes(ip.octets()),
                IpAddr::V6(_) => 0,
            },
            port: address.port().into(),
            pid: Some(Upid::new(PROCESS_ID, address).to_string()),
            hostname: Some(hostname.clone()),
            version: Some(mesos_http::API_LEVEL.to_owned()),
            address: Some(mesos_api::v1::Address {
                hostname: Some(hostname),
                ip: Some(address.ip().to_string()),
                port: address.port().into(),
            }),
            domain: self.domain.clone(),
            capabilities: [Type::AgentUpdate, Type::AgentDraining, Type::QuotaV2].map(capability).to_vec(),
        }
    }

    /// Creates a standby master.
    pub(crate) fn master(
        &self,
        id: Uuid,
        ended: Deferred<StopReason>,
        registrar: Pid<Registrar>,
        lease: Lease,
    ) -> Master {
        let cluster = Cluster::new(self.announce(id), Ids::new(id), self.config.clone());
        Master::new(cluster, self.setup.clone(), ended, registrar, lease)
    }
}
