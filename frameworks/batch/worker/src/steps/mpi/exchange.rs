//! The part of `srun` in an MPI program: completes collectives, forwards requests, and notices when the program cannot go on.
//! It does no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::{FromExchange, ToExchange};
use crate::steps::connection::FRAME_BYTES_MAX;

/// What fits into one frame, beside its header.
const FENCE_BYTES_MAX: usize = FRAME_BYTES_MAX - (1 << 20);

/// A message and its data for the node with this index.
type Delivery = (usize, FromExchange, Bytes);

/// Why all ranks have to be killed.
#[derive(Debug, PartialEq)]
pub(in crate::steps) struct Failure {
    pub(in crate::steps) message: String,
    /// The step's exit status, unless a rank has a worse one.
    pub(in crate::steps) code: i32,
}

#[derive(Default)]
pub(in crate::steps) struct Exchange {
    /// The parts that wait for other nodes, by key and node.
    parts: BTreeMap<String, BTreeMap<usize, VecDeque<Bytes>>>,
    finished_nodes: BTreeSet<usize>,
    is_mpi: bool,
    /// The first rank that has left.
    missing_rank: Option<u32>,
    abort: Option<Failure>,
}

impl Exchange {
    /// Handles a message from the node `from`.
    pub(in crate::steps) fn receive(
        &mut self,
        from: usize,
        message: ToExchange,
        data: Bytes,
    ) -> Vec<Delivery> {
        match message {
            ToExchange::Joined => self.is_mpi = true,
            ToExchange::Left(rank) => _ = self.missing_rank.get_or_insert(rank),
            ToExchange::Abort { rank, code, message } => {
                let message = format!("task {rank} has aborted the MPI program: {message}");
                self.abort.get_or_insert(Failure { message, code });
            }
            ToExchange::Fence { key, nodes } => return self.fence(from, key, &nodes, data),
            ToExchange::Fetch { id, node, .. } if self.finished_nodes.contains(&node) => {
                return vec![(from, FromExchange::Fetched { id }, Bytes::new())];
            }
            ToExchange::Fetch { id, node, rank } => {
                return vec![(node, FromExchange::Fetch { id, node: from, rank }, data)];
            }
            ToExchange::Fetched { id, node } => return vec![(node, FromExchange::Fetched { id }, data)],
        }
        Vec::new()
    }

    fn fence(&mut self, from: usize, key: String, nodes: &[usize], data: Bytes) -> Vec<Delivery> {
        let parts = self.parts.entry(key.clone()).or_default();
        parts.entry(from).or_default().push_back(data);
        if nodes.iter().any(|node| parts.get(node).is_none_or(VecDeque::is_empty)) {
            return Vec::new();
        }
        let oldest = Vec::from_iter(nodes.iter().filter_map(|node| parts.get_mut(node)?.pop_front()));
        let all = Bytes::from(oldest.concat());
        if all.len() > FENCE_BYTES_MAX {
            let message = format!(
                "the tasks exchange more than {} MiB at the start of the MPI program; use mpirun",
                FENCE_BYTES_MAX >> 20
            );
            self.abort.get_or_insert(Failure { message, code: 1 });
            return Vec::new();
        }
        nodes.iter().map(|node| (*node, FromExchange::Fenced { key: key.clone() }, all.clone())).collect()
    }

    /// Notes that all ranks of a node have exited.
    pub(in crate::steps) fn finished(&mut self, node: usize) {
        self.finished_nodes.insert(node);
    }

    /// Returns why the other ranks would wait forever, if they would.
    pub(in crate::steps) fn take_failure(&mut self) -> Option<Failure> {
        if let Some(abort) = self.abort.take() {
            return Some(abort);
        }
        let rank = self.missing_rank.take_if(|_| self.is_mpi)?;
        Some(Failure {
            message: format!(
                "task {rank} has exited without MPI_Finalize, and the other tasks would wait for it"
            ),
            code: 1,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_may_be_one_collective_ahead() {
        let mut exchange = Exchange::default();
        let mut fence = |from, data: &'static str| {
            let deliveries = exchange.receive(
                from,
                ToExchange::Fence { key: "k".to_owned(), nodes: vec![0, 2] },
                data.into(),
            );
            Vec::from_iter(deliveries.into_iter().map(|(node, _, data)| (node, data)))
        };
        assert_eq!([fence(2, "b"), fence(2, "d")], [[], []]);
        assert_eq!(fence(0, "a"), [(0, "ab".into()), (2, "ab".into())]);
        assert_eq!(fence(0, "c"), [(0, "cd".into()), (2, "cd".into())]);
    }

    #[test]
    fn a_rank_is_missed_only_in_an_mpi_program() {
        let mut exchange = Exchange::default();
        exchange.receive(0, ToExchange::Left(1), Bytes::new());
        assert_eq!(exchange.take_failure(), None);
        exchange.receive(1, ToExchange::Joined, Bytes::new());
        assert_eq!(
            exchange.take_failure().unwrap().message,
            "task 1 has exited without MPI_Finalize, and the other tasks would wait for it"
        );
    }
}
