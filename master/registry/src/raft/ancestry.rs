//! What a group knows about the groups that it was restored from.

use mesos_detector::Lineage;

use super::StateMachine;

/// Maximum number of former masters, and of former secrets. The oldest are forgotten.
pub(crate) const FORMER_MAX: usize = 32;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Ancestry {
    /// [`Lineage::cluster`]. `None` if this group is the cluster's first group.
    #[prost(uint64, optional, tag = "1")]
    cluster: Option<u64>,
    #[prost(uint64, tag = "2")]
    generation: u64,
    /// Known only to the members and their backups. With it, a master at a new address proves that it was restored
    /// from this group.
    #[prost(fixed64, optional, tag = "3")]
    pub(crate) secret: Option<u64>,
    #[prost(fixed64, repeated, tag = "4")]
    pub(crate) former_secrets: Vec<u64>,
    /// The members of the former groups, as `host:port`.
    #[prost(string, repeated, tag = "5")]
    pub(crate) former_masters: Vec<String>,
}

impl StateMachine {
    pub(crate) fn lineage(&self) -> Lineage {
        let cluster = self.ancestry.cluster.unwrap_or(self.members.group);
        Lineage { cluster, generation: self.ancestry.generation }
    }

    /// The ancestry of a group that is restored from this state.
    pub(crate) fn descendant(&self, generation: u64) -> Ancestry {
        let Ancestry { secret, former_secrets, former_masters, .. } = &self.ancestry;
        Ancestry {
            cluster: Some(self.lineage().cluster),
            generation,
            secret: None,
            former_secrets: secret.iter().chain(former_secrets).take(FORMER_MAX).copied().collect(),
            former_masters: self
                .members
                .by_id
                .values()
                .chain(former_masters)
                .take(FORMER_MAX)
                .cloned()
                .collect(),
        }
    }
}
