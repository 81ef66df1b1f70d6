//! A fixed, realistic sequence of Raft log writes.

use std::sync::Arc;

use libprocess::Time;
use mesos_api::v1::{AgentId, AgentInfo};
use raft::eraftpb::{Entry, HardState};
use raft_engine::env::FileSystem;
use tempfile::TempDir;

use super::recorder::{Journal, Recorder, in_memory};
use crate::disk::Disk as _;
use crate::disk::log::{Log, LogError, Sizes};
use crate::raft::{Image, Member, Members, Output, Stored, StoredSnapshot, Write};
use crate::state::{Batch, RegistryOperation};

/// Small files, so that the engine rewrites and deletes old ones.
const SIZES: Sizes = Sizes { file: 2 << 10, all: 8 << 10 };

const MEMBER: u64 = 1;

/// Opens a log with small files.
pub(super) fn open<F: FileSystem>(files: F, dir: &TempDir) -> Result<(Log<F>, Stored), LogError> {
    Log::open_on(Arc::new(files), dir.path(), MEMBER, SIZES)
}

/// The writes of a single-member leader that admits and removes agents and takes snapshots.
fn writes_of_leader() -> Vec<Write> {
    let members = Members { group: 1, by_id: [(MEMBER, "m1:5050".to_owned())].into() };
    let mut writes = vec![members.first_write(MEMBER)];
    let mut stored = Stored::default();
    stored.apply(writes[0].clone());
    let mut member = Member::new(stored, 7, 400, Time::default()).unwrap();
    for n in 0..24 {
        let id = |n: usize| AgentId::from(format!("agent-{n}"));
        let info = AgentInfo { id: Some(id(n)), hostname: "h".repeat(n * 9), ..Default::default() };
        let mut operations = vec![RegistryOperation::AdmitAgent(info).into()];
        if n % 3 == 2 {
            operations.push(RegistryOperation::RemoveAgent(id(n - 1)).into());
        }
        loop {
            let Output { write, snapshot, .. } = member.take_output().unwrap();
            if write.is_none() && snapshot.is_none() {
                break;
            }
            if let Some(write) = write {
                writes.push(write);
                member.persisted();
            }
            if let Some(job) = snapshot {
                member.snapshot_made(job.make());
            }
        }
        member.propose(&Batch { operations, secret: None }).unwrap();
    }
    writes
}

/// The writes of a follower: votes, conflicting entries, and snapshots from the leader whose index is before,
/// within and beyond the local log.
fn writes_of_follower(from: &Stored) -> Vec<Write> {
    let mut writes = Vec::new();
    let first = from.entries.last().map_or(from.snapshot.index, |entry| entry.index);
    let entries = |term, from: u64, to: u64| -> Vec<Entry> {
        let data = vec![7; 120];
        (from..=to)
            .map(|index| Entry { index, term, data: data.clone().into(), ..Default::default() })
            .collect()
    };
    let hard_state = |term, commit| Some(HardState { term, vote: term % 3, commit, ..Default::default() });
    let mut index = first;
    for term in 5..11 {
        writes.push(Write { hard_state: hard_state(term, index), ..Default::default() });
        let write = Write { entries: entries(term, index + 1, index + 6), ..Default::default() };
        writes.push(Write { hard_state: hard_state(term, index + 2), ..write });
        // The next leader overwrites conflicting entries.
        writes.push(Write { entries: entries(term + 1, index + 4, index + 4), ..Default::default() });
        let at = index + [3, 4, 20][term as usize % 3];
        let image = Image { registry: vec![9; 500].into(), ..Image::default() };
        let snapshot = StoredSnapshot {
            index: at,
            term,
            voters: vec![MEMBER],
            member_id: MEMBER,
            image,
            ..Default::default()
        };
        writes.push(Write {
            install: Some(snapshot),
            entries: entries(term + 1, at + 1, at + term % 3),
            hard_state: hard_state(term + 1, at),
            ..Default::default()
        });
        index = at + term % 3;
    }
    writes
}

/// The history, written to a log.
pub(super) struct History {
    pub(super) writes: Vec<Write>,
    /// The log contents after each write, starting with the empty log.
    pub(super) states: Vec<Stored>,
    pub(super) journal: Journal,
    /// The journal length after opening the log, and at each acknowledged write.
    pub(super) acknowledged: Vec<usize>,
    /// The files after the log was closed.
    pub(super) dir: TempDir,
}

impl History {
    pub(super) fn new() -> History {
        let dir = in_memory();
        let recorder = Recorder::new(dir.path());
        let (mut log, empty) = open(recorder.clone(), &dir).unwrap();
        let mut acknowledged = vec![recorder.n_ops()];
        let mut states = vec![empty.clone()];
        let mut writes = writes_of_leader();
        let end = writes.iter().fold(empty, |mut stored, write| {
            stored.apply(write.clone());
            stored
        });
        writes.extend(writes_of_follower(&end));
        for write in &writes {
            log.submit(write.clone())().unwrap();
            acknowledged.push(recorder.n_ops());
            let mut next = states.last().unwrap().clone();
            next.apply(write.clone());
            states.push(next);
        }
        drop(log);
        let journal = recorder.journal();
        History { writes, states, journal, acknowledged, dir }
    }

    /// The number of writes acknowledged after `n_ops` file operations, or `None` if the log was not open
    /// yet.
    pub(super) fn n_acknowledged(&self, n_ops: usize) -> Option<usize> {
        self.acknowledged.partition_point(|at| *at <= n_ops).checked_sub(1)
    }

    /// Checks that the log holds all acknowledged writes, and at most one more.
    pub(super) fn check(&self, found: &Stored, acknowledged: Option<usize>, what: &dyn std::fmt::Debug) {
        let least = acknowledged.unwrap_or(0);
        let most = acknowledged.map_or(0, |n| n + 1).min(self.states.len() - 1);
        if !self.states[least..=most].contains(found) {
            let shape =
                |stored: &Stored| (stored.snapshot.index, stored.entries.len(), stored.hard_state.clone());
            let expected: Vec<_> = self.states[least..=most].iter().map(shape).collect();
            panic!("{what:?}: found {:?}, not one of {expected:?}", shape(found));
        }
    }
}
