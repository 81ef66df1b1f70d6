//! Explains the order of a [`Sorter`] by reporting a client's rank among its siblings.
//!
//! Ranks are computed on demand, so they add no cost to cycles.

use std::fmt::Debug;
use std::hash::Hash;

use super::tree::Node;
use super::{Ranking, Sorter};
use crate::amounts::{NameId, Pool};

/// A node's position among its siblings, and the values that determine it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Standing {
    /// The node's path. A client with descendants competes with them as `PATH/.`.
    pub(crate) path: String,
    /// The dominant share divided by the weight.
    pub(crate) weighted_share: f64,
    /// The dominant resource, and the node's fraction of its cluster total.
    pub(crate) dominant: Option<(NameId, f64)>,
    pub(crate) weight: f64,
    pub(crate) priority: i32,
    /// The number of allocations to the node and its descendants.
    pub(crate) n_allocations: u64,
    /// The 1-based position. `None` if the node is inactive or the order is random.
    pub(crate) position: Option<usize>,
    /// The probability of being first if the order is random. `None` if the node is inactive.
    pub(crate) chance: Option<f64>,
    /// The number of active siblings, including this node.
    pub(crate) n_active: usize,
}

impl<K: Copy + Eq + Hash + Debug> Sorter<K> {
    /// Returns the ranks of a client and its ancestors, leaf first, or `None` if the client is unknown.
    ///
    /// Uses current allocations rather than the last [`Sorter::refresh`], and scans all siblings at each
    /// level.
    pub(crate) fn ranks(&self, client: K, pool: &Pool) -> Option<Vec<Standing>> {
        let mut at = *self.leaves.get(&client)?;
        let mut ranks = Vec::new();
        while let Some(parent) = self.nodes[at].parent {
            ranks.push(self.rank(at, parent, pool));
            at = parent;
        }
        Some(ranks)
    }

    fn rank(&self, at: usize, parent: usize, pool: &Pool) -> Standing {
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
        Standing {
            path: self.path(at),
            weighted_share: node.rank(pool).share,
            priority: node.rank(pool).priority,
            dominant: pool.dominant(&node.held),
            weight: node.weight,
            n_allocations: node.count,
            position,
            chance,
            n_active: active.len(),
        }
    }

    /// Returns the weight of a path, which need not be in the tree.
    pub(crate) fn weight(&self, path: &str) -> f64 {
        self.weights.get(path).copied().unwrap_or(1.0)
    }

    /// Returns the priority of a path, which need not be in the tree.
    pub(crate) fn priority(&self, path: &str) -> i32 {
        self.priorities.get(path).copied().unwrap_or(0)
    }

    /// Returns the rank of a path, if it is in the tree.
    pub(crate) fn rank_at(&self, path: &str, pool: &Pool) -> Option<crate::Rank> {
        Some(self.nodes[self.find(path)?].rank(pool))
    }
}

#[cfg(test)]
mod tests;
