//! A simulated operator that makes one membership change at a time, and retries it until it succeeds. A
//! master that lost its disk is restarted with an empty disk and added again.

use std::sync::Arc;
use std::time::Duration;

use libprocess::Time;
use parking_lot::Mutex;
use rand::RngExt as _;

use super::{Group, at};
use crate::ChangeError;
use crate::disk::MemoryDisk;
use crate::raft::{Member, Role};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Goal {
    Add(usize),
    /// Remove the master, then wipe its disk.
    Remove(usize),
    Transfer(usize),
}

type Answer = Result<Result<(), ChangeError>, ()>;

#[derive(Debug, Default)]
pub(super) struct Operator {
    goal: Option<Goal>,
    n_asked: usize,
    answer: Arc<Mutex<Option<Answer>>>,
    asked: Option<Time>,
    /// Counts of completed additions, removals and leadership transfers.
    pub(super) done: [usize; 3],
}

impl Operator {
    pub(super) fn is_idle(&self) -> bool {
        self.goal.is_none()
    }
}

impl Group {
    /// Restarts a master with an empty disk.
    pub(super) fn wipe(&mut self, n: usize) {
        self.crash(n);
        self.disks[n] = MemoryDisk::default();
        self.start(n);
    }

    /// Starts a random change.
    pub(super) fn operate(&mut self) {
        if self.operator.goal.is_some() || self.n_leaders == 0 {
            return;
        }
        let n = self.rng.random_range(0..self.nodes.len());
        let is_member = self.is_member(n);
        // A group of two needs both members for a quorum.
        let can_lose = is_member && self.members().len() > 2;
        let goal = match self.rng.random_range(0..4) {
            0 if can_lose => Goal::Remove(n),
            1 if can_lose => {
                self.wipe(n);
                Goal::Add(n)
            }
            _ if is_member => Goal::Transfer(n),
            _ => Goal::Add(n),
        };
        self.begin(goal);
    }

    /// After the last fault, adds the masters that are not members.
    pub(super) fn complete(&mut self) {
        if self.operator.goal.is_some() || self.leader().is_none() {
            return;
        }
        if let Some(n) = (0..self.nodes.len()).find(|n| !self.is_member(*n)) {
            self.begin(Goal::Add(n));
        }
    }

    /// Handles the case where the last master has joined the group, but no other master knows it. Restarts
    /// the others with a `--masters` list that includes it; until then they ignore its messages. In any other
    /// case, does nothing and returns false.
    pub(super) fn give_new_list(&mut self) -> bool {
        let last = self.nodes.len() - 1;
        let has_it = |member: &Member| member.members().by_id.values().any(|it| *it == at(last).to_string());
        let knowing: Vec<_> = (0..=last).filter(|n| self.look(*n, has_it) == Some(true)).collect();
        if knowing != [last] {
            return false;
        }
        self.founders = (0..=last).map(at).collect();
        (0..last).for_each(|n| self.restart(n));
        true
    }

    fn begin(&mut self, goal: Goal) {
        let done = self.operator.done;
        self.operator = Operator { goal: Some(goal), done, ..Operator::default() };
    }

    /// Whether master `n` is a voter according to the leader, or according to itself if there is no leader.
    fn is_member(&mut self, n: usize) -> bool {
        let Some(id) = self.look(n, |member| member.id()) else { return true };
        let judge = self.leader().unwrap_or(n);
        self.look(judge, |member| member.role(id)) == Some(Role::Voter)
    }

    /// Collects the response, and retries if there is none.
    pub(super) fn poll_operator(&mut self) {
        let Some(goal) = self.operator.goal else { return };
        let now = self.sim.now();
        let answer = self.operator.answer.lock().take();
        let done = match (&answer, goal) {
            (Some(Ok(Ok(()))), _) => true,
            (Some(Ok(Err(ChangeError::AlreadyMember(_)))), Goal::Add(_)) => true,
            (Some(Ok(Err(ChangeError::NotMember { .. }))), Goal::Remove(_)) => true,
            (Some(Ok(Err(ChangeError::NotMember { .. } | ChangeError::NotTaken(_)))), Goal::Transfer(_)) => {
                true
            }
            // It was removed earlier, and still has its old disk.
            (Some(Ok(Err(ChangeError::OtherGroup(_)))), Goal::Add(n)) => {
                self.wipe(n);
                false
            }
            // The master to remove was the leader, or no quorum is up.
            (_, Goal::Remove(_)) => false,
            (_, Goal::Transfer(_)) => self.operator.n_asked > 5,
            _ => false,
        };
        if done {
            self.operator.goal = None;
            match goal {
                Goal::Add(_) => self.operator.done[0] += 1,
                Goal::Remove(n) => {
                    self.operator.done[1] += 1;
                    self.wipe(n);
                }
                Goal::Transfer(_) => self.operator.done[2] += usize::from(answer == Some(Ok(Ok(())))),
            }
            return;
        }
        let waiting =
            answer.is_none() && self.operator.asked.is_some_and(|asked| now - asked < Duration::from_secs(2));
        let n = self.rng.random_range(0..self.nodes.len());
        let n = self.leader().unwrap_or(n);
        let Some(pid) = self.pids[n].clone().filter(|_| !waiting) else { return };
        self.operator.asked = Some(now);
        self.operator.n_asked += 1;
        self.operator.answer = Arc::default();
        let answer = Arc::clone(&self.operator.answer);
        self.sim
            .dispatch(&pid, move |registrar, ctx| match goal {
                Goal::Add(n) => registrar.add(at(n), ctx),
                Goal::Remove(n) => registrar.remove(at(n), ctx),
                Goal::Transfer(n) => registrar.transfer(at(n), ctx),
            })
            .flatten()
            .on_complete(move |result| *answer.lock() = Some(result.map_err(|_| ())));
    }
}
