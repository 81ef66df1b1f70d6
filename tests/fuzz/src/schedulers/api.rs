//! Runs the service scheduler and the queue in a simulation, with an in-memory store and a master that never answers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, mpsc};
use std::time::Duration;

use libprocess::http::{Body, Method};
use libprocess::sim::{Seed, SimNode, Simulation};
use libprocess::{Context, Future, Process, Upid};
use mesos_api::store::{CHANGE_MAX, Entry, List, NAME_MAX, Query, Store, StoreError, Transaction, Version};
use mesos_auth::{Acls, Permissions};
use mesos_detector::{CONTENDER, Leader, LeaderIs, WatchLeader};
use mesos_host::Options;
use mesos_services as services;

/// An in-memory store that enforces the same name and write size limits as the masters' store.
#[derive(Default)]
pub(super) struct MemoryStore(Mutex<BTreeMap<String, String>>);

impl MemoryStore {
    pub(super) fn entries(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.0.lock().expect("no user of the store panics")
    }
}

impl Store for MemoryStore {
    fn list(&self, query: Query) -> Future<Result<List, StoreError>> {
        let entry = |(name, value): (&String, &String)| {
            (name.clone(), Entry { version: Version(1), value: value.clone() })
        };
        let entries =
            self.entries().iter().filter(|(name, _)| name.starts_with(&query.prefix)).map(entry).collect();
        Future::ready(Ok(List { version: Version(1), entries, ..List::default() }))
    }

    fn change(&self, change: Transaction) -> Future<Result<Version, StoreError>> {
        if change.set.keys().any(|name| name.len() > NAME_MAX)
            || serde_json::to_vec(&change).map_or(0, |it| it.len()) > CHANGE_MAX
        {
            return Future::ready(Err(StoreError::Refused("the change is too large".to_owned())));
        }
        let mut entries = self.entries();
        change.delete.iter().for_each(|name| _ = entries.remove(name));
        entries.extend(change.set);
        Future::ready(Ok(Version(1)))
    }
}

/// Tells the schedulers that the master on their node leads.
struct Contender;

impl Process for Contender {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(|_, from, _: WatchLeader, ctx| {
            let leader = Leader {
                pid: Upid::new("master", ctx.address()),
                id: "m".to_owned(),
                hostname: String::new(),
            };
            let contender = ctx.upid().clone();
            let reply = LeaderIs {
                contender,
                term: 1,
                leader: Some(leader),
                masters: Vec::new(),
                spread_ms: 0,
                lineage: None,
            };
            ctx.send(from.clone(), reply);
        });
    }
}

pub(super) struct Api {
    pub(super) store: Arc<MemoryStore>,
    /// ACLs for the anonymous client. They take effect at the next restart.
    pub(super) acls: Option<Arc<Acls>>,
    simulation: Simulation,
    node: SimNode,
}

impl Api {
    pub(super) fn new() -> Api {
        Api::start(Arc::default(), None)
    }

    fn start(store: Arc<MemoryStore>, acls: Option<Arc<Acls>>) -> Api {
        let mut simulation = Simulation::new(Seed(1));
        simulation.log_nothing();
        let node = simulation.node(([10, 0, 0, 1], 8080).into());
        simulation.spawn(node, CONTENDER, Contender).expect("the id is free");
        let options = || {
            let acls = acls.clone();
            Options {
                store: store.clone(),
                url: String::new(),
                admit: Box::new(move |request| {
                    let permissions = Permissions::named(acls.clone(), None);
                    Future::ready(Ok(mesos_auth::gate::Admitted { request, permissions, no_space: None }))
                }),
            }
        };
        simulation
            .spawn(node, services::ID, services::Host::new(options(), Default::default()))
            .expect("the id is free");
        let settings = mesos_batch::Settings::default();
        simulation
            .spawn(node, mesos_batch::ID, mesos_batch::Host::new(options(), settings))
            .expect("the id is free");
        simulation.settle();
        Api { store, acls, simulation, node }
    }

    /// Restarts the schedulers, which reload their state from the store.
    pub(super) fn restart(&mut self) {
        *self = Api::start(self.store.clone(), self.acls.clone());
    }

    pub(super) fn stored_bytes(&self) -> usize {
        self.store.entries().values().map(String::len).sum()
    }

    /// Sends a request and returns the response's status and body. Paths under `/v1` and `/v2` go to the services
    /// scheduler, all others to the queue.
    pub(super) fn send(&mut self, method: Method, path: &str, body: String) -> (u16, String) {
        let host = if path.starts_with("/v") { services::ID } else { mesos_batch::ID };
        let (sender, answers) = mpsc::channel();
        let answer = self.simulation.request(self.node, method, &format!("/{host}{path}"), body);
        answer.on_complete(move |answer| _ = sender.send(answer));
        let mut answer = None;
        let waited = self.simulation.run_until(Duration::from_secs(60), |_| {
            answer = answers.try_recv().ok();
            answer.is_some()
        });
        waited.expect("the request is answered");
        let response = answer.and_then(Result::ok).expect("the request is not dropped");
        let text = match &response.body {
            Body::Bytes(text) => String::from_utf8_lossy(text).into_owned(),
            _ => String::new(),
        };
        (response.status.as_u16(), text)
    }
}
