//! A property test of the master's state machine, using random event histories.
//!
//! Agents, frameworks and operators act in random order while messages are lost, the registry is slow, and
//! masters fail over. After each event the tables must be consistent with each other, with the allocator, and
//! with the views of agents and frameworks. Finally all faults are healed, and all resources must be free
//! again.
//!
//! To run more cases: `cargo xtask simulations 10000 histories`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use libprocess::{Time, Upid};
use mesos_allocator::{AgentAllocation, InverseAllocation};
use mesos_api::internal::*;
use mesos_api::resources::Resources;
use mesos_api::v1::scheduler::{Call, call};
use mesos_api::v1::{
    AgentId, AgentInfo, DrainConfig, FrameworkId, FrameworkInfo, Task, TaskId, TaskState, TaskStatus,
    framework_info,
};
use mesos_registry::{Operation, Registry};
use proptest::prelude::*;
use uuid::Uuid;

use super::tests::{
    agent_capabilities, cluster_config, command, framework, launch, resources, unavailability,
};
use super::{Cluster, ClusterConfig, Ids};
use crate::cluster::counters::COUNTERS;
use crate::cluster::effect::{
    AgentMessage, AllocatorCall, Continuation, Effect, FrameworkEvent, RequestId, Timeout,
};
use crate::cluster::records::framework::{Connection, OfferOptions, Subscription};

mod clients;
mod end;
mod events;
mod hosts;
mod invariants;
mod subscriber;

use clients::Client;
use events::Event;
use hosts::Host;
use subscriber::Subscriber;

struct History {
    config: ClusterConfig,
    cluster: Cluster,
    registry: Registry,
    /// Operations that the registry has not written yet.
    writes: VecDeque<(Operation, Continuation, Option<RequestId>)>,
    slow: bool,
    /// The allocator's view of each framework's resources on each agent.
    held: BTreeMap<(FrameworkId, AgentId), Resources>,
    /// The allocator's view of the outstanding inverse offers.
    inverse_offers: BTreeSet<(FrameworkId, AgentId)>,
    timers: Vec<Timeout>,
    subscriber: Subscriber,
    /// The actual state of each host.
    hosts: BTreeMap<u8, Host>,
    /// Each framework's view.
    clients: BTreeMap<FrameworkId, Client>,
    /// Agents that were ever marked gone.
    gone: BTreeSet<AgentId>,
    /// Number of failovers so far.
    n_failovers: u32,
    n_tasks: usize,
    n_streams: u128,
    now: u32,
}

fn nth<T: Clone>(of: impl Iterator<Item = T>, n: u8) -> Option<T> {
    let all: Vec<T> = of.collect();
    if all.is_empty() { None } else { Some(all[usize::from(n) % all.len()].clone()) }
}

fn pid(host: u8) -> Upid {
    Upid::new("slave(1)", ([10, 0, 0, 1], 5051 + u16::from(host)).into())
}

fn new_master(n_failovers: u32, config: &ClusterConfig) -> Cluster {
    let info = mesos_api::v1::MasterInfo { id: format!("m{n_failovers}"), ..Default::default() };
    let mut cluster = Cluster::new(info, Ids::new(Uuid::from_u128(u128::from(n_failovers))), config.clone());
    cluster.change_feed = crate::cluster::ChangeFeed::All;
    cluster
}

impl History {
    fn new(limited: bool) -> History {
        let agent_removal_limit = limited.then_some((1, Duration::from_secs(20)));
        let config = ClusterConfig { agent_removal_limit, ..cluster_config() };
        History {
            cluster: new_master(0, &config),
            config,
            registry: Registry::default(),
            writes: VecDeque::new(),
            slow: false,
            held: BTreeMap::new(),
            inverse_offers: BTreeSet::new(),
            timers: Vec::new(),
            subscriber: Subscriber::default(),
            hosts: (0..4).map(|n| (n, Host::default())).collect(),
            clients: BTreeMap::new(),
            gone: BTreeSet::new(),
            n_failovers: 0,
            n_tasks: 0,
            n_streams: 0,
            now: 0,
        }
    }

    fn step(&mut self, event: Event) {
        self.now += 1;
        self.cluster.at(Time::from_secs_f64(f64::from(self.now)));
        self.apply(event);
        self.settle();
    }

    /// Executes the master's effects until none is left.
    fn settle(&mut self) {
        loop {
            let effects = self.cluster.take_effects();
            if effects.is_empty() && (self.slow || self.writes.is_empty()) {
                break;
            }
            let mut exited = Vec::new();
            for effect in effects {
                match effect {
                    // A link to an exited process breaks immediately.
                    Effect::Link(to) if self.hosts.iter().any(|(n, host)| host.left && pid(*n) == to) => {
                        exited.push(to);
                    }
                    Effect::Registry { operation, then, request_id } => {
                        self.writes.push_back((operation, then, request_id))
                    }
                    Effect::Delay { then, .. } => self.timers.push(then),
                    Effect::Allocator(call) => self.allocator(call),
                    Effect::Changed(change) => self.subscriber.receive(*change),
                    Effect::Send { to, message } => self.deliver(&to, message),
                    Effect::SendToFramework { framework_id: Some(id), event, .. } => self.receive(&id, event),
                    Effect::Count(Cow::Borrowed(name)) => {
                        assert!(COUNTERS.contains(&name), "{name} is not in the list of counters");
                    }
                    _ => {}
                }
            }
            exited.iter().for_each(|pid| self.cluster.agent_exited(pid));
            if !self.slow {
                self.write(usize::MAX);
            }
        }
        self.subscriber.check(&self.cluster);
        self.check();
    }

    /// Commits the next `n` pending registry operations.
    fn write(&mut self, n: usize) {
        for _ in 0..n.min(self.writes.len()) {
            let Some((operation, then, request_id)) = self.writes.pop_front() else { return };
            let result = self.registry.apply(&operation);
            self.cluster.registry_done(then, request_id, result);
        }
    }

    /// Fails over to a new master, which recovers from the registry. The next `written` operations commit,
    /// but their continuations never run.
    fn fail_over(&mut self, written: u8) {
        for (operation, ..) in self.writes.drain(..).take(usize::from(written)).collect::<Vec<_>>() {
            drop(self.registry.apply(&operation));
        }
        self.writes.clear();
        self.n_failovers += 1;
        self.cluster = new_master(self.n_failovers, &self.config);
        self.cluster.at(Time::from_secs_f64(f64::from(self.now)));
        self.held.clear();
        self.inverse_offers.clear();
        self.timers.clear();
        self.subscriber = Subscriber::default();
        self.cluster.recover(&self.registry.clone()).unwrap();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: mesos_testkit::n_seeds(40, 300), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_tables_agree_after_every_event(
        limited: bool,
        events in proptest::collection::vec(events::event(), 1..160),
    ) {
        let mut history = History::new(limited);
        for event in events {
            history.step(event);
        }
        history.heal();
        history.check_agreement();
        // Without frameworks all resources are free again.
        for id in history.cluster.frameworks.registered().keys().cloned().collect::<Vec<_>>() {
            history.cluster.remove_framework(&id);
            history.settle();
        }
        prop_assert!(history.held.is_empty());
        prop_assert!(history.cluster.agents.registered().values().all(|agent| agent.used.is_empty() && agent.tasks.is_empty()));
        prop_assert!(history.hosts.values().all(|host| host.running().count() == 0));
    }
}
