//! Orders the histories of a cluster whose registry was restored from a backup.
//!
//! A detector that has seen a restored lineage never follows a master that reports an older one.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Identifies one history of a cluster's registry. Each restore starts a new lineage. Raft terms are comparable
/// only within a lineage, because the old masters may have held any number of elections since the backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The ID of the cluster's first Raft group. Lineages of different clusters have no order.
    pub cluster: u64,
    /// 0 until the first restore. Increases with each restore, by any amount.
    pub generation: u64,
}

impl Lineage {
    /// Returns whether this lineage is a later restore of the same cluster as `other`.
    pub fn supersedes(self, other: Lineage) -> bool {
        self.cluster == other.cluster && self.generation > other.generation
    }

    /// Reads what [`Display`](fmt::Display) writes.
    pub fn parse(text: &str) -> Option<Lineage> {
        let (cluster, generation) = text.trim().split_once('-')?;
        Some(Lineage {
            cluster: u64::from_str_radix(cluster, 16).ok()?,
            generation: generation.parse().ok()?,
        })
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.cluster, self.generation)
    }
}
