//! Explains the order of a [`Sorter`]: the rank of a client among its siblings.
//!
//! Ranks are computed only when asked for, so they cost cycles nothing.

use std::fmt::Debug;
use std::hash::Hash;

use super::tree::Node;
use super::{Ranking, Sorter};
use crate::amounts::{NameId, Pool};

/// The position of a node among its siblings, and the numbers behind it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Rank {
    /// A client that has clients below it competes with them as `PATH/.`.
    pub(crate) path: String,
    /// The dominant share divided by the weight.
    pub(crate) weighted_share: f64,
    /// The dominant resource, and the fraction of the cluster that the node holds of it.
    pub(crate) dominant: Option<(NameId, f64)>,
    pub(crate) weight: f64,
    /// How often something was allocated to the node or below it.
    pub(crate) n_allocations: u64,
    /// 1 is first. `None` if the node is not active, or if turns are random.
    pub(crate) position: Option<usize>,
    /// The chance to be first, if turns are random. `None` if the node is not active.
    pub(crate) chance: Option<f64>,
    /// The number of active siblings, itself included.
    pub(crate) n_active: usize,
}

impl<K: Copy + Eq + Hash + Debug> Sorter<K> {
    /// The rank of a client, then those of the nodes above it. `None` if it is unknown.
    ///
    /// Uses what clients hold now, not the last [`Sorter::refresh`]. Visits all siblings on each level.
    pub(crate) fn ranks(&self, client: K, pool: &Pool) -> Option<Vec<Rank>> {
        let mut at = *self.leaves.get(&client)?;
        let mut ranks = Vec::new();
        while let Some(parent) = self.nodes[at].parent {
            ranks.push(self.rank(at, parent, pool));
            at = parent;
        }
        Some(ranks)
    }

    fn rank(&self, at: usize, parent: usize, pool: &Pool) -> Rank {
        let node = &self.nodes[at];
        let siblings = self.inner(parent).children.values().map(|child| &self.nodes[*child]);
        let active: Vec<&Node<K>> = siblings.filter(|sibling| sibling.is_active()).collect();
        let (mut position, mut chance) = (None, None);
        match &self.ranking {
            _ if !node.is_active() => {}
            Ranking::Drf { .. } => {
                position = Some(1 + active.iter().filter(|other| other.precedes(node, pool)).count());
            }
            Ranking::Random(_) => {
                let heaviest = active.iter().map(|other| other.weight).fold(0.0, f64::max);
                let sum: f64 = active.iter().map(|other| other.weight / heaviest).sum();
                chance = Some(node.weight / heaviest / sum);
            }
        }
        Rank {
            path: self.path(at),
            weighted_share: node.weighted_share(pool),
            dominant: pool.dominant(&node.held),
            weight: node.weight,
            n_allocations: node.count,
            position,
            chance,
            n_active: active.len(),
        }
    }

    /// The weight of a path, whether it is in the tree or not.
    pub(crate) fn weight(&self, path: &str) -> f64 {
        self.weights.get(path).copied().unwrap_or(1.0)
    }
}

#[cfg(test)]
mod tests;
