//! The nodes of the sorter's tree, and the order of siblings.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;

use super::{Ranking, Sorter};
use crate::InvariantViolation;
use crate::amounts::{Amounts, Pool};
use crate::policy::{Claimant, Rank};

/// The name of the virtual leaf, which represents a client that has descendants.
pub(super) const VIRTUAL: &str = ".";

#[derive(Clone, Debug)]
pub(super) struct Node<K> {
    /// The last component of the path. Siblings have the same parent, so comparing names compares paths.
    pub(super) name: Box<str>,
    pub(super) parent: Option<usize>,
    pub(super) kind: Kind<K>,
    pub(super) held: Amounts,
    /// The number of allocations to this node and its descendants. Never decreases.
    pub(super) count: u64,
    pub(super) weight: f64,
    pub(super) priority: i32,
    /// The role that this node is, or that it is a framework of.
    pub(super) role: Arc<str>,
    pub(super) is_framework: bool,
    /// The rank and count at which the node is sorted in its parent's `order`. `None` if it is not
    /// listed there.
    pub(super) placed: Option<(Rank, u64)>,
}

#[derive(Clone, Debug)]
pub(super) enum Kind<K> {
    Inner(Inner),
    Leaf { client: K, active: bool },
}

#[derive(Clone, Debug, Default)]
pub(super) struct Inner {
    pub(super) children: BTreeMap<Box<str>, usize>,
    /// The children that are inner nodes or active leaves, sorted by `placed`.
    pub(super) order: Vec<usize>,
    pub(super) stale: Stale,
    /// The number of active leaves in this subtree.
    pub(super) n_active: usize,
}

/// Which children changed since the last [`Sorter::refresh`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stale {
    #[default]
    No,
    One(usize),
    Many,
}

impl Stale {
    pub(super) fn note(&mut self, child: usize) {
        match *self {
            Stale::No => *self = Stale::One(child),
            Stale::One(other) if other == child => {}
            _ => *self = Stale::Many,
        }
    }

    /// Forgets a removed child, because its key will be reused.
    pub(super) fn forget(&mut self, child: usize) {
        if *self == Stale::One(child) {
            *self = Stale::No;
        }
    }
}

impl<K> Node<K> {
    pub(super) fn new(name: &str, parent: Option<usize>, kind: Kind<K>, role: Arc<str>) -> Node<K> {
        let (name, held) = (name.into(), Amounts::default());
        Node {
            name,
            parent,
            kind,
            held,
            count: 0,
            weight: 1.0,
            priority: 0,
            role,
            is_framework: false,
            placed: None,
        }
    }

    pub(super) fn is_inner(&self) -> bool {
        matches!(self.kind, Kind::Inner(_))
    }

    /// Returns true if the node is an active client or has an active descendant.
    pub(super) fn is_active(&self) -> bool {
        match &self.kind {
            Kind::Leaf { active, .. } => *active,
            Kind::Inner(inner) => inner.n_active > 0,
        }
    }

    /// Returns the primary sort key among siblings.
    pub(super) fn rank(&self, pool: &Pool) -> Rank {
        let Node { weight, priority, .. } = *self;
        let framework = self.is_framework.then_some(&*self.name);
        pool.rank(&Claimant { role: &self.role, framework, weight, priority, held: &self.held, pool })
    }

    /// Returns true if this node sorts before `sibling`, based on current allocations.
    pub(super) fn precedes(&self, sibling: &Node<K>, pool: &Pool) -> bool {
        compare(self.current_sort_key(pool), sibling.current_sort_key(pool)).is_lt()
    }

    fn belongs_in_order(&self) -> bool {
        matches!(self.kind, Kind::Inner(_) | Kind::Leaf { active: true, .. })
    }

    /// Returns the cached sort key. Meaningless if the node is not in its parent's `order`.
    fn sort_key(&self) -> (Rank, u64, &str) {
        let (rank, count) =
            self.placed.unwrap_or((Rank { priority: i32::MIN, share: f64::INFINITY }, u64::MAX));
        (rank, count, &self.name)
    }

    /// Returns the sort key computed from the current allocation.
    fn current_sort_key(&self, pool: &Pool) -> (Rank, u64, &str) {
        (self.rank(pool), self.count, &self.name)
    }
}

fn compare(left: (Rank, u64, &str), right: (Rank, u64, &str)) -> Ordering {
    left.0.order(right.0).then(left.1.cmp(&right.1)).then(left.2.cmp(right.2))
}

impl<K: Copy + Eq + Hash + Debug> Sorter<K> {
    /// Returns the leaf or inner node at `path`.
    pub(super) fn find(&self, path: &str) -> Option<usize> {
        let mut at = self.root;
        for name in path.split('/') {
            let Kind::Inner(inner) = &self.nodes[at].kind else { return None };
            at = *inner.children.get(name)?;
        }
        Some(at)
    }

    /// Returns the leaf of the client at `path`.
    pub(super) fn find_leaf(&self, path: &str) -> Option<usize> {
        let at = self.find(path)?;
        match &self.nodes[at].kind {
            Kind::Leaf { .. } => Some(at),
            Kind::Inner(inner) => inner.children.get(VIRTUAL).copied(),
        }
    }

    /// Returns the data of an inner node. Panics if the node is a leaf.
    pub(super) fn inner(&self, at: usize) -> &Inner {
        match &self.nodes[at].kind {
            Kind::Inner(inner) => inner,
            Kind::Leaf { client, .. } => unreachable!("the leaf of {client:?} has no children"),
        }
    }

    pub(super) fn inner_mut(&mut self, at: usize) -> &mut Inner {
        match &mut self.nodes[at].kind {
            Kind::Inner(inner) => inner,
            Kind::Leaf { client, .. } => unreachable!("the leaf of {client:?} has no children"),
        }
    }

    pub(super) fn insert_inner(&mut self, parent: usize, name: &str, path: &str) -> usize {
        let role = self.role.clone().unwrap_or_else(|| path.into());
        let node = self.nodes.insert(Node {
            weight: self.weight(path),
            priority: self.priority(path),
            is_framework: self.role.is_some(),
            ..Node::new(name, Some(parent), Kind::Inner(Inner::default()), role)
        });
        self.inner_mut(parent).children.insert(name.into(), node);
        self.touch(node);
        node
    }

    /// Converts a leaf to an inner node, moving the client and its allocation to a virtual leaf.
    pub(super) fn open(&mut self, at: usize) {
        let Kind::Leaf { client, active } = self.nodes[at].kind else { return };
        let mut leaf =
            Node::new(VIRTUAL, Some(at), Kind::Leaf { client, active }, self.nodes[at].role.clone());
        leaf.held = self.nodes[at].held.clone();
        leaf.count = self.nodes[at].count;
        let leaf = self.nodes.insert(leaf);
        let mut inner = Inner { n_active: usize::from(active), ..Inner::default() };
        inner.children.insert(VIRTUAL.into(), leaf);
        self.nodes[at].kind = Kind::Inner(inner);
        self.leaves.insert(client, leaf);
        self.touch(leaf);
    }

    /// Collapses an inner node whose only child is a virtual leaf back into a leaf.
    pub(super) fn close(&mut self, at: usize) {
        let inner = self.inner(at);
        let (1, Some(&leaf)) = (inner.children.len(), inner.children.get(VIRTUAL)) else { return };
        let Kind::Leaf { client, active } = self.nodes[leaf].kind else { return };
        self.nodes.remove(leaf);
        self.nodes[at].kind = Kind::Leaf { client, active };
        self.leaves.insert(client, at);
        if !active {
            self.unlist(at);
        }
        self.touch(at);
    }

    /// Removes a node from its parent's `order`.
    pub(super) fn unlist(&mut self, node: usize) {
        let Some(parent) = self.nodes[node].parent else { return };
        if self.nodes[node].placed.is_none() {
            return;
        }
        let found = self.position(parent, node);
        self.nodes[node].placed = None;
        if let Ok(position) = found {
            self.inner_mut(parent).order.remove(position);
        }
    }

    fn position(&self, parent: usize, node: usize) -> Result<usize, usize> {
        let place = self.nodes[node].sort_key();
        self.inner(parent).order.binary_search_by(|other| compare(self.nodes[*other].sort_key(), place))
    }

    /// Moves one node to its position among its siblings, which must already be sorted.
    pub(super) fn reposition(&mut self, node: usize, pool: &Pool) {
        let Some(parent) = self.nodes[node].parent else { return };
        if !self.nodes[node].belongs_in_order() {
            return;
        }
        let wanted = (self.nodes[node].rank(pool), self.nodes[node].count);
        if self.nodes[node].placed == Some(wanted) {
            return;
        }
        // Fast path: the node is usually first, because it just received an offer.
        let from = match self.inner(parent).order.first() {
            Some(first) if *first == node => Some(0),
            _ => self.nodes[node].placed.and_then(|_| self.position(parent, node).ok()),
        };
        let place = (wanted.0, wanted.1, &*self.nodes[node].name);
        let order = &self.inner(parent).order;
        // `order` still contains the node at its old position. Its old key compares like any sibling's, so
        // the search is correct, except that the index is one too high if the node moves right. Fast path:
        // the node usually ends up last.
        let precedes = |other: &usize| compare(self.nodes[*other].sort_key(), place).is_lt();
        let to = match order.last() {
            Some(last) if precedes(last) => order.len(),
            _ => order.partition_point(precedes),
        };
        self.nodes[node].placed = Some(wanted);
        let order = &mut self.inner_mut(parent).order;
        match from {
            None => order.insert(to, node),
            Some(from) if from < to => order[from..to].rotate_left(1),
            Some(from) => order[to..=from].rotate_right(1),
        }
    }

    /// Sorts all children of a node.
    pub(super) fn sort_children(&mut self, at: usize, pool: &Pool) {
        let mut order = std::mem::take(&mut self.inner_mut(at).order);
        // Append new children to the old order, because nearly sorted input sorts faster.
        let newcomers: Vec<usize> = self
            .inner(at)
            .children
            .values()
            .copied()
            .filter(|child| self.nodes[*child].placed.is_none() && self.nodes[*child].belongs_in_order())
            .collect();
        order.extend(newcomers);
        for &child in &order {
            let node = &mut self.nodes[child];
            node.placed = Some((node.rank(pool), node.count));
        }
        order.sort_by(|left, right| compare(self.nodes[*left].sort_key(), self.nodes[*right].sort_key()));
        self.inner_mut(at).order = order;
    }

    /// Recomputes every cached value and compares. The error describes the violated invariant.
    pub(crate) fn check_invariants(&self, pool: &Pool) -> Result<(), InvariantViolation> {
        for (key, node) in self.nodes.iter() {
            let path = self.path(key);
            let Kind::Inner(inner) = &node.kind else { continue };
            let mut held = Amounts::default();
            let (mut n_active, mut n_placed) = (0, 0);
            for (name, child) in &inner.children {
                let child = &self.nodes[*child];
                if child.parent != Some(key) || child.name != *name {
                    return Err(InvariantViolation::SorterParentMismatch { path, name: name.to_string() });
                }
                held.add(&child.held);
                n_active += match &child.kind {
                    Kind::Inner(inner) => inner.n_active,
                    Kind::Leaf { active, .. } => usize::from(*active),
                };
                n_placed += usize::from(child.placed.is_some());
            }
            let listed: BTreeSet<usize> = inner.order.iter().copied().collect();
            let known = |child: &usize| {
                let node = self.nodes.get(*child);
                node.is_some_and(|node| node.parent == Some(key) && node.placed.is_some())
            };
            if listed.len() != n_placed || inner.order.len() != n_placed || !listed.iter().all(known) {
                return Err(InvariantViolation::SorterChildrenMismatch { path });
            }
            if held != node.held || n_active != inner.n_active {
                return Err(InvariantViolation::SorterAllocationMismatch { path });
            }
            let is_fresh = match &self.ranking {
                Ranking::Drf { pool_version } => {
                    *pool_version == Some(pool.version()) && inner.stale == Stale::No
                }
                Ranking::Random(_) if inner.order.is_empty() => false,
                Ranking::Random(_) => {
                    return Err(InvariantViolation::SorterUnexpectedOrder { path });
                }
            };
            if is_fresh {
                let mut wanted: Vec<usize> = inner.children.values().copied().collect();
                wanted.retain(|child| self.nodes[*child].belongs_in_order());
                let place = |child: &usize| self.nodes[*child].current_sort_key(pool);
                wanted.sort_by(|left, right| compare(place(left), place(right)));
                if wanted != inner.order {
                    return Err(InvariantViolation::SorterOutOfOrder { path });
                }
            }
        }
        match &self.ranking {
            Ranking::Random(Some(lottery)) if *lottery != self.lottery() => {
                Err(InvariantViolation::SorterWeightsMismatch)
            }
            _ => Ok(()),
        }
    }

    pub(super) fn path(&self, node: usize) -> String {
        let name = &self.nodes[node].name;
        match self.nodes[node].parent {
            Some(parent) if parent != self.root => format!("{}/{name}", self.path(parent)),
            _ => name.to_string(),
        }
    }
}
