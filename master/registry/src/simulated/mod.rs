//! Deterministic simulation of registrar groups, bootstrapped on empty disks. Members crash, keeping or
//! losing their last unsynced write. Disks fail, slow down or are wiped. Clocks drift, machines pause and
//! resume, and the network partitions, drops and delays messages. Meanwhile a client admits and removes
//! agents, and an operator adds, removes and replaces masters and transfers leadership.
//!
//! `SEEDS=10000 cargo test --workspace --lib groups_keep` runs that many seeds, and `SEED=17` runs one.

mod client;
mod faults;
mod machine_faults;
mod membership;
mod operator;
mod spoofing;
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use libprocess::sim::{Seed, SimNode, Simulation};
use libprocess::{Id, Pid, Time};
use mesos_api::v1::{AgentId, MasterInfo};
use mesos_detector::HostPort;
use operator::Operator;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use spoofing::Spoofer;

use super::disk::MemoryDisk;
use super::raft::{Member, StateMachine};
use super::{
    InitialGroup, Leadership, Lease, Refused, Registrar, RegistrarError, RegistryOperation, Storage,
};
use crate::RegistryFailure;

/// How long faults are injected.
const FAULTS: Duration = Duration::from_secs(14);

/// The group must converge within this time after the last fault. See [`Group::settled`].
const SETTLE: Duration = Duration::from_secs(20);

type Answered = Result<Result<Result<(), Refused>, RegistrarError>, ()>;

/// An operation that the client retries until it gets an outcome.
struct Request {
    agent: usize,
    kind: RegistryOperation,
    n_asked: usize,
    /// The response to the latest attempt.
    answer: Arc<Mutex<Option<Answered>>>,
    asked_at: Option<Time>,
}

type Report = Arc<Mutex<Option<Result<Leadership, RegistryFailure>>>>;

struct Group {
    sim: Simulation,
    rng: StdRng,
    nodes: Vec<SimNode>,
    disks: Vec<MemoryDisk>,
    pids: Vec<Option<Pid<Registrar>>>,
    leases: Vec<Option<Lease>>,
    reports: Vec<Report>,
    /// The `--masters` of every master.
    founders: Vec<HostPort>,
    operator: Operator,
    requests: Vec<Request>,
    n_agents: usize,
    /// For each agent: whether its last acknowledged change admitted it (true) or removed it (false).
    acknowledged: BTreeMap<usize, bool>,
    /// Like `acknowledged`, for changes that are still pending.
    requested: BTreeMap<usize, bool>,
    /// The term and data of the first entry that any member applied at each index.
    log: BTreeMap<u64, (u64, Vec<u8>)>,
    /// For each member: the last entry that was compared with `log`.
    seen: Vec<u64>,
    n_acknowledged: usize,
    n_leaders: usize,
    last_leader: Option<(usize, u64)>,
    spoofer: Option<Pid<Spoofer>>,
}

fn agent(n: usize) -> AgentId {
    AgentId::from(format!("agent-{n:04}"))
}

fn at(n: usize) -> HostPort {
    format!("10.0.0.{}:5050", n + 1).parse().unwrap()
}

fn admitted(state_machine: &StateMachine, n: usize) -> bool {
    state_machine.registry.admitted().any(|(id, _)| *id == agent(n))
}

impl Group {
    /// A group of `size` members, and `n_others` masters that may join.
    fn new(seed: u64, size: usize, n_others: usize) -> Group {
        let mut group = Group::unstarted(seed, size, n_others);
        group.set_clocks();
        (0..group.nodes.len()).for_each(|n| group.start(n));
        group
    }

    /// Like `new`, but with identical clocks and no master started.
    fn unstarted(seed: u64, size: usize, n_others: usize) -> Group {
        let mut sim = Simulation::new(Seed(seed));
        sim.keep_no_log();
        let all = size + n_others;
        let nodes: Vec<_> = (0..all).map(|n| sim.node(at(n).address().unwrap())).collect();
        Group {
            sim,
            rng: StdRng::seed_from_u64(seed),
            disks: (0..all).map(|_| MemoryDisk::default()).collect(),
            pids: vec![None; all],
            leases: vec![None; all],
            reports: vec![Report::default(); all],
            founders: (0..size).map(at).collect(),
            operator: Operator::default(),
            nodes,
            requests: Vec::new(),
            n_agents: 0,
            acknowledged: BTreeMap::new(),
            requested: BTreeMap::new(),
            log: BTreeMap::new(),
            seen: vec![0; all],
            n_acknowledged: 0,
            n_leaders: 0,
            last_leader: None,
            spoofer: None,
        }
    }

    fn start(&mut self, n: usize) {
        self.sim.restart(self.nodes[n]);
        let initial_group = InitialGroup::Masters { own: at(n), masters: self.founders.clone() };
        let timeout = Duration::from_secs(60);
        let registrar =
            Registrar::new(Storage::MemoryDisk(self.disks[n].clone()), initial_group, timeout, timeout)
                .snapshot_after(3_000);
        self.leases[n] = Some(registrar.lease());
        let pid = self.sim.spawn(self.nodes[n], Id::prefix("registrar"), registrar).unwrap();
        self.reports[n] = Report::default();
        let (told, back) = (Arc::clone(&self.reports[n]), pid.clone());
        let recover = move |term| {
            let info = MasterInfo { id: format!("master-{n}-{term}"), ..Default::default() };
            drop(back.dispatch(|registrar, ctx| registrar.recover(info, ctx)));
        };
        let hear = move |leadership: Result<Leadership, RegistryFailure>| {
            let led = told.lock().as_ref().and_then(|it| it.as_ref().ok().map(|it| (it.leads, it.term)));
            if let Ok(Leadership { leads: true, term, .. }) = leadership
                && led != Some((true, term))
            {
                recover(term);
            }
            *told.lock() = Some(leadership);
        };
        drop(self.sim.dispatch(&pid, |registrar, ctx| registrar.open(hear, ctx)));
        self.pids[n] = Some(pid);
    }

    fn crash(&mut self, n: usize) {
        if self.pids[n].take().is_some() {
            self.sim.crash(self.nodes[n]);
            self.leases[n] = None;
            let keep = self.rng.random_bool(0.5);
            self.disks[n].crash(keep);
            self.seen[n] = 0;
        }
    }

    fn look<R>(&mut self, n: usize, f: impl FnOnce(&Member) -> R) -> Option<R> {
        let pid = self.pids[n].clone()?;
        self.sim.with(&pid, |registrar| registrar.member().map(f))?
    }

    /// Checks the invariants that hold after every event.
    fn check(&mut self) {
        let leading = self.leading();
        assert!(leading.len() <= 1, "members {leading:?} may act at the same time");
        let holding: Vec<usize> = (0..self.nodes.len())
            .filter(|&n| {
                let now = self.sim.now_at(self.nodes[n]);
                self.leases[n].as_ref().is_some_and(|lease| lease.holds(now))
            })
            .collect();
        assert_eq!(holding, leading, "members with a lease, and members that may act");
        for n in 0..self.nodes.len() {
            let failure = self.failure(n);
            assert!(
                failure.as_ref().is_none_or(|why| why.contains("could not write `memory`")),
                "member {n} is out of service: {failure:?}"
            );
            let seen = self.seen[n];
            let Some((applied, entries)) = self.look(n, |member| {
                let applied = member.applied();
                let new = |entry: &&raft::eraftpb::Entry| entry.index > seen && entry.index <= applied;
                let entries: Vec<_> = if applied > seen {
                    let entries = member.entries().iter().filter(new);
                    entries.map(|entry| (entry.index, entry.term, entry.data.to_vec())).collect()
                } else {
                    Vec::new()
                };
                (applied, entries)
            }) else {
                continue;
            };
            self.seen[n] = applied;
            for (index, term, data) in entries {
                let here = (term, data);
                let there = self.log.entry(index).or_insert_with(|| here.clone());
                assert_eq!(*there, here, "member {n} applied a different entry {index}");
            }
        }
        if let [n] = leading[..] {
            let term = self.look(n, |member| member.term()).unwrap_or_default();
            if self.last_leader != Some((n, term)) {
                self.last_leader = Some((n, term));
                self.n_leaders += 1;
                self.check_registry(n);
            }
        }
    }

    /// Checks that the registry of member `n` has all acknowledged changes.
    fn check_registry(&mut self, n: usize) {
        let expected: Vec<(usize, bool)> = self
            .acknowledged
            .iter()
            .filter(|(agent, _)| !self.requested.contains_key(agent))
            .map(|(agent, there)| (*agent, *there))
            .collect();
        let Some(state_machine) = self.look(n, |member| Arc::clone(member.state_machine())) else { return };
        for (agent, there) in expected {
            assert_eq!(admitted(&state_machine, agent), there, "agent {agent} at member {n}");
        }
    }

    /// Runs one event, or advances the clock, at most to `end`.
    fn step(&mut self, end: Time) {
        let mut first = true;
        let left = end - self.sim.now();
        let _ = self.sim.run_until(left, |_| !std::mem::take(&mut first));
        self.check();
    }

    fn run_for(&mut self, span: Duration) {
        let end = self.sim.now() + span;
        while self.sim.now() < end {
            self.step(end);
        }
    }

    /// The member that may act as leader.
    fn leader(&mut self) -> Option<usize> {
        self.leading().first().copied()
    }

    fn heal(&mut self) {
        let usual = Duration::from_micros(100)..Duration::from_millis(5);
        self.sim.network().heal().loss(0.0).duplication(0.0).latency(usual);
        self.heal_machines();
        for n in 0..self.nodes.len() {
            if self.pids[n].is_none() {
                self.start(n);
            }
        }
    }

    /// The addresses of the voters, according to the leader.
    fn members(&mut self) -> Vec<String> {
        let Some(leader) = self.leader() else { return Vec::new() };
        let members = self.look(leader, |member| {
            let members = &member.members().by_id;
            member.voters().iter().filter_map(|id| members.get(id).cloned()).collect()
        });
        let mut members: Vec<String> = members.unwrap_or_default();
        members.sort_unstable();
        members
    }

    /// The state of all members, for assertion messages.
    fn describe(&mut self) -> String {
        use std::fmt::Write as _;
        let mut text = format!("{:?}, {} requests", self.operator, self.requests.len());
        for n in 0..self.nodes.len() {
            let (pid, now) = (self.pids[n].clone(), self.sim.now_at(self.nodes[n]));
            let why =
                pid.and_then(|pid| self.sim.with(&pid, |it| it.why_inactive().map(str::to_owned)).flatten());
            let state = self.look(n, |member| {
                let names: Vec<_> = member.ids().iter().map(|id| (*id, member.role(*id))).collect();
                format!(
                    "{} may act {} term {} leader {:?} applied {} last {} changing {} {names:?} {:?}",
                    member.id(),
                    member.may_act(now),
                    member.term(),
                    member.leader(),
                    member.applied(),
                    member.last_index(),
                    member.is_changing(),
                    member.members().by_id,
                )
            });
            let state = state.or_else(|| self.failure(n)).unwrap_or_default();
            let _ = write!(text, "\nmember {n}: {state} {}", why.unwrap_or_default());
        }
        text
    }

    /// Whether there is one leader, all registries are equal, every master is a member, and no request is
    /// pending.
    fn settled(&mut self) -> bool {
        let size = self.nodes.len();
        let mut all: Vec<_> = (0..size).map(|n| at(n).to_string()).collect();
        all.sort_unstable();
        let states: Vec<_> = (0..size)
            .filter_map(|n| {
                let now = self.sim.now_at(self.nodes[n]);
                self.look(n, |member| {
                    (member.may_act(now), member.applied(), Arc::clone(member.state_machine()))
                })
            })
            .collect();
        states.len() == size
            && self.requests.is_empty()
            && self.operator.is_idle()
            && self.members() == all
            && states.iter().filter(|(leads, ..)| *leads).count() == 1
            && states.windows(2).all(|pair| pair[0].1 == pair[1].1 && pair[0].2 == pair[1].2)
    }
}
