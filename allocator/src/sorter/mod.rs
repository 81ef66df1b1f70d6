//! Sorts a tree of clients by dominant share (DRF) or by weighted random sampling.
//!
//! A client's path is split at `/`. Only leaves are clients; an inner node aggregates the allocations of its
//! descendants. If a client has descendants (`ops` and `ops/db`), the inner node `ops` gets a *virtual leaf*
//! `.` that represents the client `ops` and competes with the other children.
//!
//! ```text
//! share(node) = max over resource names of held(node, name) / total(name)
//! order of siblings: the policy's rank (by default priority descending, share / weight ascending),
//!                    then number of allocations, then path (bytes)
//! order of clients: depth first, skipping inactive clients
//! ```
//!
//! Shares are always fractions of the whole cluster, not of the parent's allocation. `random.rs` describes
//! the random order, which uses the same tree, allocations and active set. See Ghodsi et al., "Dominant
//! Resource Fairness" (NSDI 2011).
//!
//! **Cost.** Updates only mark nodes as stale, and [`Sorter::refresh`] restores the order. A single changed
//! child is repositioned by binary search, and several changed children cost one sort of their siblings. Only
//! a change in the cluster totals visits every node.

mod iter;
mod random;
mod ranks;
mod tree;

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;

pub use iter::{Order, SortedClients};
pub use random::Draws;
use random::Lottery;
pub(crate) use ranks::Standing;
use slab::Slab;
use tree::{Inner, Kind, Node, Stale, VIRTUAL};

pub use crate::amounts::{Amounts, Pool};

/// How a [`Sorter`] orders its clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SorterKind {
    /// The smallest dominant share divided by weight comes first.
    #[default]
    Drf,
    /// Weighted random order, independent of allocations.
    Random,
}

/// Clients of type `K` in the order in which they should be served.
#[derive(Clone, Debug)]
pub struct Sorter<K> {
    nodes: Slab<Node<K>>,
    root: usize,
    leaves: HashMap<K, usize>,
    /// Weights by path, including paths that are not in the tree. The default weight is 1.
    weights: BTreeMap<String, f64>,
    /// Likewise. The default priority is 0.
    priorities: BTreeMap<String, i32>,
    /// The role whose frameworks are the clients. `None` if the clients are roles.
    role: Option<Arc<str>>,
    ranking: Ranking<K>,
}

/// What the last [`Sorter::refresh`] computed.
#[derive(Clone, Debug)]
enum Ranking<K> {
    /// The order is stored in the nodes.
    Drf {
        /// The [`Pool::version`] that the order was computed for.
        pool_version: Option<u64>,
    },
    /// `None` after a change to the tree, a weight or the active set.
    Random(Option<Lottery<K>>),
}

impl<K: Copy + Eq + Hash + Debug> Default for Sorter<K> {
    fn default() -> Self {
        Sorter::new(SorterKind::default())
    }
}

impl<K: Copy + Eq + Hash + Debug> Sorter<K> {
    /// Creates an empty sorter.
    pub fn new(kind: SorterKind) -> Sorter<K> {
        let mut nodes = Slab::new();
        let root = nodes.insert(Node::new("", None, Kind::Inner(Inner::default()), "".into()));
        let ranking = match kind {
            SorterKind::Drf => Ranking::Drf { pool_version: None },
            SorterKind::Random => Ranking::Random(None),
        };
        Sorter {
            nodes,
            root,
            leaves: HashMap::new(),
            weights: BTreeMap::new(),
            priorities: BTreeMap::new(),
            role: None,
            ranking,
        }
    }

    /// Creates an empty sorter for the frameworks of `role`.
    pub(crate) fn within(kind: SorterKind, role: Arc<str>) -> Sorter<K> {
        Sorter { role: Some(role), ..Sorter::new(kind) }
    }

    /// Adds an inactive client with no allocation at `path`.
    ///
    /// Returns false and does nothing if the path or the client already exists, or if a path component is
    /// empty or `.` (reserved for virtual leaves).
    pub fn add(&mut self, path: &str, client: K) -> bool {
        let taken = self.leaves.contains_key(&client) || self.find_leaf(path).is_some();
        if taken || path.split('/').any(|name| name.is_empty() || name == VIRTUAL) {
            return false;
        }
        let mut at = self.root;
        let mut end = 0;
        for name in path.split('/') {
            end += name.len() + usize::from(end > 0 || at != self.root);
            self.open(at);
            at = match self.inner(at).children.get(name) {
                Some(child) => *child,
                None => self.insert_inner(at, name, path.get(..end).unwrap_or(path)),
            };
        }
        // A newly created node is an inner node without children. Convert it to the leaf.
        let leaf = match &self.nodes[at].kind {
            Kind::Inner(inner) if inner.children.is_empty() => {
                self.nodes[at].kind = Kind::Leaf { client, active: false };
                self.unlist(at);
                at
            }
            _ => {
                let leaf = self.nodes.insert(Node::new(
                    VIRTUAL,
                    Some(at),
                    Kind::Leaf { client, active: false },
                    path.into(),
                ));
                self.inner_mut(at).children.insert(VIRTUAL.into(), leaf);
                leaf
            }
        };
        self.leaves.insert(client, leaf);
        true
    }

    /// Removes a client and its allocation.
    pub(crate) fn remove(&mut self, client: K) {
        self.deactivate(client);
        let Some(leaf) = self.leaves.remove(&client) else { return };
        let held = std::mem::take(&mut self.nodes[leaf].held);
        let mut parent = self.nodes[leaf].parent;
        while let Some(at) = parent {
            self.nodes[at].held.subtract(&held);
            parent = self.nodes[at].parent;
        }
        self.touch(leaf);
        let mut at = leaf;
        while let Some(parent) = self.nodes[at].parent {
            self.unlist(at);
            let node = self.nodes.remove(at);
            let inner = self.inner_mut(parent);
            inner.children.remove(&node.name);
            inner.stale.forget(at);
            at = parent;
            if !self.inner(at).children.is_empty() {
                break;
            }
        }
        self.close(at);
    }

    /// Includes a client in the sort order. Returns true if it was inactive.
    pub fn activate(&mut self, client: K) -> bool {
        self.set_active(client, true)
    }

    /// Excludes a client from the sort order. Its allocation still counts towards its ancestors.
    pub(crate) fn deactivate(&mut self, client: K) -> bool {
        self.set_active(client, false)
    }

    fn set_active(&mut self, client: K, wanted: bool) -> bool {
        let Some(&leaf) = self.leaves.get(&client) else { return false };
        match &mut self.nodes[leaf].kind {
            Kind::Leaf { active, .. } if *active != wanted => *active = wanted,
            _ => return false,
        }
        let mut parent = self.nodes[leaf].parent;
        while let Some(at) = parent {
            let n_active = &mut self.inner_mut(at).n_active;
            *n_active = if wanted { *n_active + 1 } else { n_active.saturating_sub(1) };
            parent = self.nodes[at].parent;
        }
        if wanted {
            self.touch(leaf)
        } else {
            self.unlist(leaf)
        }
        self.forget_lottery();
        true
    }

    /// Sets the weight of a path, which need not be in the tree yet. `weight` must be positive.
    pub fn set_weight(&mut self, path: &str, weight: f64) {
        if weight == 1.0 {
            self.weights.remove(path);
        } else {
            self.weights.insert(path.to_owned(), weight);
        }
        if let Some(node) = self.find(path) {
            self.nodes[node].weight = weight;
            self.touch(node);
        }
    }

    /// Sets the priority of a path, which need not be in the tree yet.
    pub fn set_priority(&mut self, path: &str, priority: i32) {
        if priority == 0 {
            self.priorities.remove(path);
        } else {
            self.priorities.insert(path.to_owned(), priority);
        }
        if let Some(node) = self.find(path) {
            self.nodes[node].priority = priority;
            self.touch(node);
        }
    }

    /// Returns the paths that have a weight or a priority, including paths that are not in the tree.
    pub(crate) fn configured_paths(&self) -> impl Iterator<Item = &str> {
        self.weights.keys().chain(self.priorities.keys()).map(String::as_str)
    }

    /// Adds `amounts` to the client's allocation.
    pub fn allocated(&mut self, client: K, amounts: &Amounts) {
        self.change(client, |node| {
            node.held.add(amounts);
            node.count += 1;
        });
    }

    /// Subtracts `amounts` from the client's allocation.
    pub fn unallocated(&mut self, client: K, amounts: &Amounts) {
        self.change(client, |node| node.held.subtract(amounts));
    }

    /// Replaces `old` with `new` in the client's allocation, without incrementing its allocation count.
    pub(crate) fn update(&mut self, client: K, old: &Amounts, new: &Amounts) {
        self.change(client, |node| {
            node.held.subtract(old);
            node.held.add(new);
        });
    }

    fn change(&mut self, client: K, f: impl Fn(&mut Node<K>)) {
        let Some(&leaf) = self.leaves.get(&client) else { return };
        let mut at = leaf;
        loop {
            f(&mut self.nodes[at]);
            let Some(parent) = self.nodes[at].parent else { break };
            // The random order does not need this, but doing it is cheaper than checking.
            self.inner_mut(parent).stale.note(at);
            at = parent;
        }
    }

    /// Returns the client's allocation, or `None` if the client is unknown.
    pub(crate) fn held(&self, client: K) -> Option<&Amounts> {
        self.leaves.get(&client).map(|leaf| &self.nodes[*leaf].held)
    }

    /// Returns the total allocation of the subtree at `path`, or `None` if there is no such subtree.
    pub(crate) fn held_at(&self, path: &str) -> Option<&Amounts> {
        self.find(path).map(|node| &self.nodes[node].held)
    }

    /// Returns the total allocation of all clients.
    pub fn held_by_all(&self) -> &Amounts {
        &self.nodes[self.root].held
    }

    /// Returns the dominant share at `path`, divided by its weight.
    pub(crate) fn weighted_share(&self, path: &str, pool: &Pool) -> Option<f64> {
        Some(self.nodes[self.find(path)?].rank(pool).share)
    }

    pub(crate) fn is_active(&self, client: K) -> bool {
        let leaf = self.leaves.get(&client).map(|leaf| &self.nodes[*leaf].kind);
        matches!(leaf, Some(Kind::Leaf { active: true, .. }))
    }

    /// Iterates over all clients, active or not, in a deterministic order.
    pub(crate) fn clients(&self) -> impl Iterator<Item = K> + '_ {
        self.nodes.iter().filter_map(|(_, node)| match &node.kind {
            Kind::Leaf { client, .. } => Some(*client),
            Kind::Inner(_) => None,
        })
    }

    /// Returns the number of clients, active or not.
    pub(crate) fn len(&self) -> usize {
        self.leaves.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.leaves.is_empty()
    }

    pub(crate) fn has_active(&self) -> bool {
        self.inner(self.root).n_active > 0
    }

    /// Updates the order, or the sampling probabilities, to reflect all changes since the last call.
    pub fn refresh(&mut self, pool: &Pool) {
        match &self.ranking {
            Ranking::Random(Some(_)) => {}
            Ranking::Random(None) => self.ranking = Ranking::Random(Some(self.lottery())),
            Ranking::Drf { pool_version } if *pool_version == Some(pool.version()) => {
                self.refresh_below(self.root, pool);
            }
            Ranking::Drf { .. } => {
                self.ranking = Ranking::Drf { pool_version: Some(pool.version()) };
                let inner: Vec<usize> =
                    self.nodes.iter().filter(|(_, node)| node.is_inner()).map(|(key, _)| key).collect();
                for at in inner {
                    self.inner_mut(at).stale = Stale::No;
                    self.sort_children(at, pool);
                }
            }
        }
    }

    fn refresh_below(&mut self, at: usize, pool: &Pool) {
        match std::mem::take(&mut self.inner_mut(at).stale) {
            Stale::No => {}
            Stale::One(child) => {
                self.reposition(child, pool);
                if self.nodes[child].is_inner() {
                    self.refresh_below(child, pool);
                }
            }
            Stale::Many => {
                self.sort_children(at, pool);
                for child in self.inner(at).order.clone() {
                    if self.nodes[child].is_inner() {
                        self.refresh_below(child, pool);
                    }
                }
            }
        }
    }

    /// Marks `node` as stale in all its ancestors.
    fn touch(&mut self, node: usize) {
        let mut at = node;
        while let Some(parent) = self.nodes[at].parent {
            self.inner_mut(parent).stale.note(at);
            at = parent;
        }
        self.forget_lottery();
    }

    fn forget_lottery(&mut self) {
        if let Ranking::Random(lottery) = &mut self.ranking {
            *lottery = None;
        }
    }
}

#[cfg(test)]
mod tests;
