//! Announces the leading master in ZooKeeper, for the agents, frameworks and tools of Apache Mesos.
//!
//! Raft elects the leader; ZooKeeper only publishes the result. Apache's clients follow the child znode with
//! the lowest sequence number, so only the leader has a znode. A new leader creates its znode before it
//! deletes older znodes of its group, so clients never observe an empty path.

use std::collections::BTreeSet;
use std::time::Duration;

use libprocess::{Context, Deferred, Process, Promise};
use mesos_api::v1::MasterInfo;
use mesos_detector::zookeeper::{Address, Error, Member, Session, members};
use mesos_detector::{HostPort, Leader};
use mesos_registry::Lease;

/// How long one poll may wait for a ZooKeeper watch. This bounds the delay between losing leadership and
/// withdrawing the announcement.
const WATCH_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the announcement outlives the lease. A short lease lapses whenever the master stalls briefly, and each
/// withdrawal makes all of Apache's clients reregister.
const LAPSE_TOLERATED: Duration = Duration::from_millis(400);
/// The delay before retrying after an error.
const RETRY: Duration = Duration::from_secs(2);

/// The `announcer` actor.
pub(crate) struct Announcer {
    lease: Lease,
    /// What to announce. `None` while this master is not the leader.
    wanted: Option<Announcement>,
    /// `None` while a blocking poll owns it.
    children: Option<Children>,
    /// The last error, so that a repeated error is logged only once.
    problem: Option<String>,
    /// Receives every error, and `None` once the errors have stopped.
    on_failure: Deferred<Option<String>>,
    /// Set while [`Announcer::withdraw`] waits for the current poll.
    withdrawn: Option<Promise<()>>,
}

#[derive(Debug, Clone)]
pub(crate) struct Announcement {
    pub(crate) info: MasterInfo,
    /// All masters of the group.
    pub(crate) masters: Vec<String>,
}

/// The ZooKeeper session, and this master's znode among the children of the election path.
struct Children {
    address: Address,
    timeout: Duration,
    session: Option<Session>,
    /// This master's announcement: the master ID and the znode name.
    own: Option<(String, String)>,
    /// Whether the znodes are as desired, so that the next poll can wait for a watch.
    is_done: bool,
}

impl Announcer {
    pub(crate) fn new(
        address: Address,
        timeout: Duration,
        lease: Lease,
        on_failure: Deferred<Option<String>>,
    ) -> Announcer {
        let children = Children { address, timeout, session: None, own: None, is_done: false };
        Announcer {
            lease,
            wanted: None,
            children: Some(children),
            problem: None,
            on_failure,
            withdrawn: None,
        }
    }

    pub(crate) fn set_announcement(&mut self, wanted: Option<Announcement>) {
        self.wanted = wanted;
    }

    /// Closes the session for good, which deletes the znode, and then sets `done`.
    pub(crate) fn withdraw(&mut self, done: Promise<()>, ctx: &mut Context<Self>) {
        match self.children.take() {
            Some(children) => done.follow(ctx.try_blocking(move || drop(children))),
            None => self.withdrawn = Some(done),
        }
    }

    fn poll(&mut self, ctx: &mut Context<Self>) {
        let Some(mut children) = self.children.take() else { return };
        // Do not announce without the lease: another master may already be the leader.
        let recently = ctx.now() - LAPSE_TOLERATED;
        let wanted = self.wanted.clone().filter(|_| self.lease.holds(recently));
        if wanted.is_none() && children.own.is_none() {
            self.children = Some(children);
            ctx.delay(WATCH_TIMEOUT, Self::poll);
            return;
        }
        let done = ctx.try_blocking(move || {
            let result = children.update(wanted.as_ref());
            (children, result)
        });
        ctx.then(done, |this, done, ctx| {
            let Ok((children, result)) = done else { return };
            this.children = Some(children);
            if let Some(done) = this.withdrawn.take() {
                return this.withdraw(done, ctx);
            }
            let (wait, problem) = match result {
                Ok(()) => (Duration::ZERO, None),
                Err(problem) => (RETRY, Some(problem.to_string())),
            };
            if let Some(problem) = problem.as_ref().filter(|it| this.problem.as_ref() != Some(it)) {
                tracing::error!(problem, "the leader cannot be announced in ZooKeeper; retrying");
            }
            if problem.is_some() || this.problem.is_some() {
                this.on_failure.call(problem.clone());
            }
            this.problem = problem;
            ctx.delay(wait, Self::poll);
        });
    }
}

impl Process for Announcer {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.poll(ctx);
    }
}

/// The next action on the election path.
#[derive(Debug, PartialEq, Eq)]
enum ElectionAction<'a> {
    /// Announce this master.
    Create,
    /// Delete this stale znode, left by a master of the same group.
    Delete(&'a Member),
    /// A master of another cluster is announced at this path.
    Foreign(&'a Member),
    /// Wait for a change.
    Wait,
}

/// `children` lists the znodes at the path, each with whether its master belongs to this group.
fn next_step<'a>(children: &'a [(Member, bool)], own: Option<&str>) -> ElectionAction<'a> {
    let Some((own, _)) = children.iter().find(|(child, _)| Some(&*child.name) == own) else {
        let foreign = children.iter().find(|(_, is_ours)| !is_ours);
        return foreign.map_or(ElectionAction::Create, |(child, _)| ElectionAction::Foreign(child));
    };
    // Never delete a higher sequence number. It does not shadow this master, and it may belong to the next
    // leader if this master lost leadership while waiting for ZooKeeper.
    let left = children.iter().find(|(child, is_ours)| *is_ours && child.sequence < own.sequence);
    left.map_or(ElectionAction::Wait, |(child, _)| ElectionAction::Delete(child))
}

impl Children {
    /// Takes one step towards the desired state, or waits for a watch if it is reached. Blocks.
    fn update(&mut self, wanted: Option<&Announcement>) -> Result<(), AnnounceError> {
        let Some(wanted) = wanted else {
            // Closing the session deletes the ephemeral znode.
            (self.own, self.session) = (None, None);
            return Ok(());
        };
        let result = self.announce(wanted);
        if matches!(result, Err(AnnounceError::ZooKeeper(_))) {
            (self.own, self.session) = (None, None);
        }
        result
    }

    fn announce(&mut self, wanted: &Announcement) -> Result<(), AnnounceError> {
        let path = self.address.path().to_owned();
        let session = match &mut self.session {
            Some(session) => session,
            None => self.session.insert(Session::open(&self.address, self.timeout)?),
        };
        let own = self.own.as_ref().filter(|(id, _)| *id == wanted.info.id).map(|(_, name)| name.clone());
        if self.is_done && own.is_some() && !session.wait(WATCH_TIMEOUT)? {
            return Ok(());
        }
        self.is_done = false;
        let names = match session.children(&path)? {
            Some(names) => names,
            None => {
                session.create_path(&path)?;
                Vec::new()
            }
        };
        let group: BTreeSet<_> = wanted.masters.iter().filter_map(|it| it.parse::<HostPort>().ok()).collect();
        let mut children = Vec::new();
        for child in members(names) {
            if own.as_ref() == Some(&child.name) {
                children.push((child, true));
            } else if let Some(data) = session.data(&format!("{path}/{}", child.name))? {
                let is_ours = child.read(&data).is_ok_and(|leader| is_member(&group, &leader));
                children.push((child, is_ours));
            }
        }
        match next_step(&children, own.as_deref()) {
            ElectionAction::Create => {
                let data = mesos_api::json::to_value(&wanted.info).to_string();
                let created =
                    session.create_ephemeral_sequential(&format!("{path}/json.info_"), data.as_bytes())?;
                let name = created.rsplit('/').next().unwrap_or_default().to_owned();
                tracing::info!(at = %self.address, name, "announced in ZooKeeper");
                self.own = Some((wanted.info.id.clone(), name));
            }
            ElectionAction::Delete(child) => session.delete(&format!("{path}/{}", child.name))?,
            ElectionAction::Foreign(child) => {
                return Err(AnnounceError::Foreign(self.address.clone(), child.name.clone()));
            }
            ElectionAction::Wait => self.is_done = true,
        }
        Ok(())
    }
}

/// Whether `master` is a member of `group`. May block on DNS.
fn is_member(group: &BTreeSet<HostPort>, master: &Leader) -> bool {
    let address = master.pid.address();
    group.iter().any(|it| {
        it.port() == address.port()
            && (it.host() == master.hostname
                || it.resolve().is_ok_and(|addresses| addresses.contains(&address)))
    })
}

#[derive(Debug, thiserror::Error)]
enum AnnounceError {
    #[error(transparent)]
    ZooKeeper(#[from] Error),
    #[error(
        "`{1}` at {0} is a master that is not in this group. Name all masters of the group with --masters, or stop the \
         other cluster first"
    )]
    Foreign(Address, String),
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn child(sequence: u64, is_ours: bool) -> (Member, bool) {
        (Member { name: format!("json.info_{sequence:010}"), sequence }, is_ours)
    }

    #[test]
    fn a_leader_announces_itself_before_it_deletes_its_predecessor() {
        let before = [child(3, true)];
        assert_eq!(next_step(&before, None), ElectionAction::Create);
        let both = [child(3, true), child(4, true)];
        let own = Some(&*both[1].0.name);
        assert_eq!(next_step(&both, own), ElectionAction::Delete(&both[0].0));
        assert_eq!(next_step(&both[1..], own), ElectionAction::Wait);
        // The znode was deleted, or the session expired.
        assert_eq!(next_step(&both[..1], own), ElectionAction::Create);
    }

    /// A master's progress within one poll. Any other event can interleave between stages.
    #[derive(Default)]
    enum PollStage {
        #[default]
        Idle,
        /// The master held its lease in this term.
        Begun(u64),
        Listed(u64, Vec<(Member, bool)>),
    }

    /// A model of three masters and ZooKeeper.
    #[derive(Default)]
    struct Model {
        seed: u64,
        leader: usize,
        term: u64,
        looks: [PollStage; 3],
        /// Each master's latest znode, with its term.
        own: [Option<(u64, String)>; 3],
        /// Each znode with the master that owns its session, or `None` if that master crashed.
        children: Vec<(Member, Option<usize>)>,
        n_created: u64,
        n_deleted: u64,
    }

    impl Model {
        fn own(&self, n: usize, term: u64) -> Option<String> {
            self.own[n].clone().filter(|(of, _)| *of == term).map(|(_, name)| name)
        }

        fn advance(&mut self, n: usize) {
            match std::mem::take(&mut self.looks[n]) {
                PollStage::Idle if n == self.leader => self.looks[n] = PollStage::Begun(self.term),
                PollStage::Idle => self.end_session(n),
                PollStage::Begun(term) => {
                    let listed = self.children.iter().map(|(it, _)| child(it.sequence, true));
                    self.looks[n] = PollStage::Listed(term, listed.collect());
                }
                PollStage::Listed(term, listed) => match next_step(&listed, self.own(n, term).as_deref()) {
                    ElectionAction::Create => {
                        self.n_created += 1;
                        let (new, _) = child(self.n_created, true);
                        self.own[n] = Some((term, new.name.clone()));
                        self.children.push((new, Some(n)));
                    }
                    ElectionAction::Delete(old) => {
                        let of_leader = self.own(self.leader, self.term);
                        assert_ne!(
                            of_leader.as_ref(),
                            Some(&old.name),
                            "seed {}: the leader is deleted",
                            self.seed
                        );
                        let n_before = self.children.len();
                        self.children.retain(|(it, _)| it != old);
                        assert!(
                            n_before == 0 || !self.children.is_empty(),
                            "seed {}: none is left",
                            self.seed
                        );
                        self.n_deleted += 1;
                    }
                    step => assert_eq!(step, ElectionAction::Wait),
                },
            }
        }

        fn end_session(&mut self, n: usize) {
            self.children.retain(|(_, of)| *of != Some(n));
            (self.looks[n], self.own[n]) = (PollStage::Idle, None);
        }

        /// A crashed master's znodes remain until its session expires.
        fn crash(&mut self, n: usize) {
            self.children.iter_mut().for_each(|(_, of)| *of = of.filter(|of| *of != n));
            self.end_session(n);
        }
    }

    #[test]
    fn no_history_deletes_the_leader_or_the_last_announcement() {
        let mut n_deleted = 0;
        for seed in 0..2000 {
            let (mut rng, mut model) = (StdRng::seed_from_u64(seed), Model { seed, ..Model::default() });
            for _ in 0..300 {
                let n = rng.random_range(0..3);
                match rng.random_range(0..40) {
                    0..3 => (model.leader, model.term) = (n, model.term + 1),
                    3 => model.crash(n),
                    4 => model.end_session(n),
                    5 => model.children.retain(|(_, of)| of.is_some()),
                    6..20 => model.advance(model.leader),
                    _ => model.advance(n),
                }
            }
            // Clients find the leader even if all other masters hang and no session expires.
            (0..100).for_each(|_| model.advance(model.leader));
            let first = model.children.first().map(|(it, _)| it.name.clone());
            assert!(first.is_some(), "seed {seed}");
            assert!(first == model.own(model.leader, model.term), "seed {seed}");
            n_deleted += model.n_deleted;
        }
        assert!(n_deleted > 2000, "only {n_deleted} were deleted");
    }

    #[test]
    fn nothing_is_announced_beside_another_cluster() {
        let theirs = [child(3, false)];
        assert_eq!(next_step(&theirs, None), ElectionAction::Foreign(&theirs[0].0));
        // The foreign znode has a higher sequence number, so clients still find this master.
        let later = [child(3, true), child(4, false)];
        assert_eq!(next_step(&later, Some(&later[0].0.name)), ElectionAction::Wait);
    }
}
