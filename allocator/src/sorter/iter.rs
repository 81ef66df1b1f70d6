//! Iterators over the active clients of a [`Sorter`], in sort order.

use std::borrow::Cow;
use std::fmt::Debug;
use std::hash::Hash;

use rand::Rng;

use super::tree::Kind;
use super::{Draws, Ranking, Sorter};

impl<K: Copy + Eq + Hash + Debug> Sorter<K> {
    /// Iterates over the active clients in the order in which they should be served.
    ///
    /// With DRF, this is the order of the last [`Sorter::refresh`], and `rng` is unused. With the random
    /// sorter, each call draws a new order, consuming one or a few values from `rng` per client. If anything
    /// changed since the last refresh, it first recomputes every client's probability.
    pub fn turns<'a, R: Rng>(&'a self, rng: &'a mut R) -> SortedClients<'a, K, R> {
        match &self.ranking {
            Ranking::Drf { .. } => SortedClients::Order(self.iter()),
            Ranking::Random(Some(lottery)) => SortedClients::Draws(Draws::new(Cow::Borrowed(lottery), rng)),
            Ranking::Random(None) => SortedClients::Draws(Draws::new(Cow::Owned(self.lottery()), rng)),
        }
    }

    /// Iterates over the active clients in the order of the last [`Sorter::refresh`], or in path order for
    /// the random sorter.
    pub fn iter(&self) -> Order<'_, K> {
        let stack = if self.has_active() { vec![self.inner(self.root).order.iter()] } else { Vec::new() };
        match self.ranking {
            Ranking::Drf { .. } => Order { sorter: self, stack, listed: Vec::new().into_iter() },
            Ranking::Random(_) => {
                let listed = self.lottery().into_clients().into_iter();
                Order { sorter: self, stack: Vec::new(), listed }
            }
        }
    }
}

/// The iterator returned by [`Sorter::turns`].
pub enum SortedClients<'a, K: Clone, R> {
    /// By dominant share.
    Order(Order<'a, K>),
    /// In weighted random order.
    Draws(Draws<'a, K, R>),
}

impl<K: Copy, R: Rng> Iterator for SortedClients<'_, K, R> {
    type Item = K;

    fn next(&mut self) -> Option<K> {
        match self {
            SortedClients::Order(order) => order.next(),
            SortedClients::Draws(draws) => draws.next(),
        }
    }
}

/// The iterator returned by `Sorter::iter`.
pub struct Order<'a, K> {
    sorter: &'a Sorter<K>,
    stack: Vec<std::slice::Iter<'a, usize>>,
    /// Clients to yield once `stack` is exhausted.
    listed: std::vec::IntoIter<K>,
}

impl<K: Copy> Iterator for Order<'_, K> {
    type Item = K;

    fn next(&mut self) -> Option<K> {
        while let Some(siblings) = self.stack.last_mut() {
            let Some(child) = siblings.next() else {
                self.stack.pop();
                continue;
            };
            match &self.sorter.nodes[*child].kind {
                Kind::Leaf { client, active } => {
                    if *active {
                        return Some(*client);
                    }
                }
                Kind::Inner(inner) if inner.n_active > 0 => self.stack.push(inner.order.iter()),
                Kind::Inner(_) => {}
            }
        }
        self.listed.next()
    }
}
