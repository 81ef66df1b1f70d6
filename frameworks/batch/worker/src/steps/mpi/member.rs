//! One node's end of the [exchange](super::exchange). The threads of `libpmix` call it too.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use mesos_batch_api::Exit;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{ToExchange, World};

/// Takes the data that a request has brought.
pub(super) type OnData = Box<dyn FnOnce(Bytes) + Send>;

#[derive(Clone, Copy)]
enum Phase {
    Joined,
    Finalized,
}

pub(super) struct Member {
    pub(super) world: World,
    to_exchange: mpsc::UnboundedSender<(ToExchange, Vec<u8>)>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By rank.
    phases: BTreeMap<u32, Phase>,
    /// By key, the oldest first.
    fences: BTreeMap<String, VecDeque<OnData>>,
    fetches: BTreeMap<u64, OnData>,
    n_fetches: u64,
}

impl Member {
    pub(super) fn new(world: World, to_exchange: mpsc::UnboundedSender<(ToExchange, Vec<u8>)>) -> Member {
        Member { world, to_exchange, state: Mutex::default() }
    }

    pub(super) fn send(&self, message: ToExchange, data: Vec<u8>) {
        // Fails only once the step has ended.
        let _ = self.to_exchange.send((message, data));
    }

    pub(super) fn joined(&self, rank: u32) {
        let mut state = self.state.lock();
        if state.phases.is_empty() {
            self.send(ToExchange::Joined, Vec::new());
        }
        state.phases.insert(rank, Phase::Joined);
    }

    pub(super) fn finalized(&self, rank: u32) {
        self.state.lock().phases.insert(rank, Phase::Finalized);
    }

    /// As under Slurm, a program that only omits `MPI_Finalize` does not get the others killed.
    pub(super) fn is_missed(&self, rank: u32, exit: &Exit) -> bool {
        match self.state.lock().phases.get(&rank) {
            None => true,
            Some(Phase::Joined) => exit.status() != 0,
            Some(Phase::Finalized) => false,
        }
    }

    pub(super) fn abort(&self, rank: u32, code: i32, message: String) {
        self.send(ToExchange::Abort { rank, code, message }, Vec::new());
    }

    /// Contributes `data` to a collective. `then` gets the data of all `nodes`.
    pub(super) fn fence(&self, key: String, nodes: Vec<usize>, data: Vec<u8>, then: OnData) {
        let mut state = self.state.lock();
        state.fences.entry(key.clone()).or_default().push_back(then);
        self.send(ToExchange::Fence { key, nodes }, data);
    }

    pub(super) fn fenced(&self, key: &str, data: Bytes) {
        let then = self.state.lock().fences.get_mut(key).and_then(VecDeque::pop_front);
        if let Some(then) = then {
            then(data);
        }
    }

    /// Asks the node of `rank` for its data. `then` gets no bytes if there is none.
    pub(super) fn fetch(&self, rank: u32, then: OnData) {
        let Some(&node) = self.world.node_of_rank.get(rank as usize) else { return then(Bytes::new()) };
        let mut state = self.state.lock();
        state.n_fetches += 1;
        let id = state.n_fetches;
        state.fetches.insert(id, then);
        self.send(ToExchange::Fetch { id, node, rank }, Vec::new());
    }

    pub(super) fn fetched(&self, id: u64, data: Bytes) {
        let then = self.state.lock().fetches.remove(&id);
        if let Some(then) = then {
            then(data);
        }
    }
}
