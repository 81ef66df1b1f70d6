//! The random order: weighted sampling of the active clients without replacement.
//!
//! A client's probability (*chance*) of being next is its relative weight: the product, over the nodes on its
//! path, of the node's weight divided by the total weight of the node and its active siblings. An inner node
//! is active if any descendant client is. After a client is drawn, the remaining probabilities keep their
//! proportions.
//!
//! **Cost.** Probabilities are recomputed only after the tree, a weight or the active set changes. They are
//! stored in a sum tree, so a draw costs O(log n), and clients that are never drawn cost nothing.

use std::borrow::Cow;
use std::fmt::Debug;
use std::hash::Hash;

use rand::{Rng, RngExt};

use super::Sorter;
use super::tree::Kind;

/// The number of clients drawn before the sum tree is copied; see [`Draws`].
const SHARED_DRAWS_MAX: usize = 32;

/// The number of rejected draws (of clients already drawn) before the sum tree is copied.
const MISSES_MAX: usize = 8;

/// The active clients in path order, with their probabilities.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Lottery<K> {
    clients: Vec<K>,
    chances: SumTree,
}

impl<K> Default for Lottery<K> {
    fn default() -> Self {
        Lottery { clients: Vec::new(), chances: SumTree::default() }
    }
}

/// A sum tree of positive weights, for sampling an index in proportion to its weight.
///
/// The binary tree is stored in an array: the root is at 1, the children of `at` are at `2 * at` and `2 * at +
/// 1`, and the leaves fill the second half. A sum is always recomputed from its two children, never
/// decremented, so removing a weight leaves no rounding error.
#[derive(Clone, Debug, Default, PartialEq)]
struct SumTree(Vec<f64>);

impl SumTree {
    fn new(numbers: &[f64]) -> SumTree {
        let half = numbers.len().next_power_of_two();
        let mut sums = vec![0.0; 2 * half];
        sums[half..half + numbers.len()].copy_from_slice(numbers);
        for at in (1..half).rev() {
            sums[at] = sums[2 * at] + sums[2 * at + 1];
        }
        SumTree(sums)
    }

    fn total(&self) -> f64 {
        self.0.get(1).copied().unwrap_or(0.0)
    }

    /// Samples an index. The total must be positive.
    fn draw(&self, rng: &mut impl Rng) -> usize {
        let half = self.0.len() / 2;
        let mut rest = rng.random::<f64>() * self.total();
        let mut at = 1;
        while at < half {
            let (left, right) = (self.0[2 * at], self.0[2 * at + 1]);
            // Rounding may push `rest` past the last weight, so never descend into an empty subtree.
            at = if rest < left || right == 0.0 {
                2 * at
            } else {
                rest -= left;
                2 * at + 1
            };
        }
        at - half
    }

    fn take(&mut self, place: usize) {
        let mut at = place + self.0.len() / 2;
        self.0[at] = 0.0;
        while at > 1 {
            at /= 2;
            self.0[at] = self.0[2 * at] + self.0[2 * at + 1];
        }
    }
}

impl<K: Copy + Eq + Hash + Debug> Sorter<K> {
    /// Computes the probability of every active client.
    pub(super) fn lottery(&self) -> Lottery<K> {
        let mut clients = Vec::new();
        let mut chances = Vec::new();
        let mut stack = vec![(self.root, 1.0)];
        while let Some((at, chance)) = stack.pop() {
            match &self.nodes[at].kind {
                // Even a client with a negligible weight is drawn eventually.
                Kind::Leaf { client, .. } => {
                    clients.push(*client);
                    chances.push(f64::max(chance, f64::MIN_POSITIVE));
                }
                Kind::Inner(inner) => {
                    let active = || {
                        let children =
                            inner.children.values().rev().map(|child| (*child, &self.nodes[*child]));
                        children.filter(|(_, node)| node.is_active())
                    };
                    // Normalize by the largest weight so that the sum cannot overflow.
                    let heaviest = active().map(|(_, node)| node.weight).fold(0.0, f64::max);
                    let sum: f64 = active().map(|(_, node)| node.weight / heaviest).sum();
                    stack.extend(
                        active().map(|(child, node)| (child, chance * (node.weight / heaviest) / sum)),
                    );
                }
            }
        }
        Lottery { clients, chances: SumTree::new(&chances) }
    }
}

impl<K: Copy> Lottery<K> {
    /// Returns the active clients in path order.
    pub(super) fn into_clients(self) -> Vec<K> {
        self.clients
    }
}

/// An iterator that samples the active clients of a [`Sorter`] without replacement.
///
/// Usually only the first few clients are needed, so they are drawn from the shared sum tree by rejection
/// sampling. If more are needed, the tree is copied and the drawn clients are removed from the copy.
#[derive(Debug)]
pub struct Draws<'a, K: Clone, R> {
    lottery: Cow<'a, Lottery<K>>,
    rng: &'a mut R,
    drawn: Vec<usize>,
    misses: usize,
    left: Option<SumTree>,
}

impl<'a, K: Copy, R: Rng> Draws<'a, K, R> {
    pub(super) fn new(lottery: Cow<'a, Lottery<K>>, rng: &'a mut R) -> Self {
        Draws { lottery, rng, drawn: Vec::new(), misses: 0, left: None }
    }
}

impl<K: Copy, R: Rng> Iterator for Draws<'_, K, R> {
    type Item = K;

    fn next(&mut self) -> Option<K> {
        let Lottery { clients, chances } = &*self.lottery;
        let left = match &mut self.left {
            Some(left) => left,
            None => {
                while self.drawn.len() < SHARED_DRAWS_MAX.min(clients.len()) && self.misses < MISSES_MAX {
                    let place = chances.draw(self.rng);
                    if !self.drawn.contains(&place) {
                        self.drawn.push(place);
                        return clients.get(place).copied();
                    }
                    self.misses += 1;
                }
                let mut left = chances.clone();
                self.drawn.iter().for_each(|place| left.take(*place));
                self.left.insert(left)
            }
        };
        if left.total() == 0.0 {
            return None;
        }
        let place = left.draw(self.rng);
        left.take(place);
        clients.get(place).copied()
    }
}

#[cfg(test)]
mod tests;
