//! Benchmarks registrars without masters, and prepares registries for other benchmarks.

use std::path::Path;
use std::sync::mpsc;
use std::time::Instant;

use libprocess::{Context, Future, Id, Node, Pid, Process, Promise};
use mesos_api::v1::MasterInfo;
use mesos_master::{InitialGroup, Registrar, RegistryOperation, Storage};

use super::Result;
use crate::host::eventually;
use crate::{TIMEOUT, agents};

/// The number of operations in flight while [`prepare`] writes a registry.
const BATCH: usize = 5_000;

/// Writes a registry with `n_agents` agents into `directory`.
pub fn prepare(directory: &Path, n_agents: usize) -> Result<()> {
    let node = Node::local()?;
    let storage = Storage::Directory(directory.to_owned());
    let registrar =
        node.spawn(Id::prefix("registrar"), Registrar::new(storage, InitialGroup::Alone, TIMEOUT, TIMEOUT))?;
    let info = MasterInfo { id: "bench".into(), ..MasterInfo::default() };
    registrar.dispatch(move |it, ctx| it.recover(info, ctx)).flatten().wait(TIMEOUT)??;
    for first in (0..n_agents).step_by(BATCH) {
        let admitted = (first..n_agents.min(first + BATCH)).map(|n| {
            let operation = RegistryOperation::AdmitAgent(agents::info(n)).into();
            registrar.dispatch(move |it, ctx| it.apply(operation, ctx)).flatten()
        });
        for outcome in Future::all(admitted).wait(TIMEOUT)? {
            outcome??;
        }
    }
    node.terminate(&registrar);
    node.wait(&registrar).wait(TIMEOUT)?;
    node.shutdown().wait(TIMEOUT)?;
    // The last write may complete after the registrar has terminated.
    eventually("the registry is closed", || !is_open(directory))?;
    Ok(())
}

/// Whether this process has a file in `directory` open.
fn is_open(directory: &Path) -> bool {
    let open = std::fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    open.filter_map(|entry| std::fs::read_link(entry.path()).ok()).any(|file| file.starts_with(directory))
}

/// Three in-process registrars with real connections and one shared disk.
pub struct Registrars {
    nodes: Vec<Node>,
    leader: Pid<Registrar>,
    leader_node: usize,
}

/// Like the error of [`Result`], but it can cross threads.
type ApplyError = Box<dyn std::error::Error + Send + Sync>;

/// Submits registry operations as a master does, with a fixed number in flight.
struct Client {
    registrar: Pid<Registrar>,
    next_agent: usize,
    n_to_send: usize,
    n_to_finish: usize,
    done: Option<Promise<std::result::Result<(), ApplyError>>>,
}

impl Client {
    fn run(
        &mut self,
        n: usize,
        concurrently: usize,
        ctx: &mut Context<Self>,
    ) -> Future<std::result::Result<(), ApplyError>> {
        let (promise, future) = Promise::new();
        (self.n_to_send, self.n_to_finish, self.done) = (n, n, Some(promise));
        for _ in 0..concurrently {
            self.ask(ctx);
        }
        future
    }

    fn ask(&mut self, ctx: &mut Context<Self>) {
        if self.n_to_send == 0 {
            return;
        }
        self.n_to_send -= 1;
        self.next_agent += 1;
        let operation = RegistryOperation::AdmitAgent(agents::info(self.next_agent)).into();
        let applied = ctx.dispatch(&self.registrar, move |it, ctx| it.apply(operation, ctx)).flatten();
        ctx.then(applied, |this, result, ctx| {
            let failed: Option<ApplyError> = match result {
                Ok(Ok(Ok(()))) => None,
                Ok(Ok(Err(refused))) => Some(refused.into()),
                Ok(Err(error)) => Some(error.into()),
                Err(abandoned) => Some(abandoned.into()),
            };
            this.n_to_finish -= 1;
            match failed {
                Some(why) => drop(this.done.take().map(|done| done.set(Err(why)))),
                None if this.n_to_finish == 0 => drop(this.done.take().map(|done| done.set(Ok(())))),
                None => this.ask(ctx),
            }
        });
    }
}

impl Process for Client {}

impl Registrars {
    /// Starts the group with its files below `work`, and waits for a leader.
    pub fn start(work: &Path) -> Result<Registrars> {
        let nodes: std::result::Result<Vec<Node>, _> =
            (0..3).map(|_| Node::builder().listen("127.0.0.1:0").start()).collect();
        let nodes = nodes?;
        let masters: Vec<_> = nodes.iter().map(|node| node.address().into()).collect();
        let (sender, receiver) = mpsc::channel();
        let mut registrars = Vec::new();
        for (nth, node) in nodes.iter().enumerate() {
            let storage = Storage::Directory(work.join(nth.to_string()));
            let initial_group =
                InitialGroup::Masters { own: node.address().into(), masters: masters.clone() };
            let registrar = Registrar::new(storage, initial_group, TIMEOUT, TIMEOUT);
            let registrar = node.spawn(Id::prefix("registrar"), registrar)?;
            let info = MasterInfo { id: nth.to_string(), ..MasterInfo::default() };
            let sender = sender.clone();
            registrar.dispatch(move |it, ctx| it.recover(info, ctx)).flatten().on_complete(move |result| {
                // The other registrars never become leader; their futures fail at shutdown.
                if let Ok(Ok(_)) = result {
                    let _ = sender.send(nth);
                }
            });
            registrars.push(registrar);
        }
        let leader_node = receiver.recv_timeout(TIMEOUT)?;
        let leader = registrars.swap_remove(leader_node);
        Ok(Registrars { nodes, leader, leader_node })
    }

    /// Applies `n` operations sequentially and returns the latency of each in milliseconds.
    pub fn one_at_a_time(&self, n: usize) -> Result<Vec<f64>> {
        let client = self.client(0)?;
        let mut took = Vec::new();
        for _ in 0..n {
            let start = Instant::now();
            client
                .dispatch(|it, ctx| it.run(1, 1, ctx))
                .flatten()
                .wait(TIMEOUT)?
                .map_err(std::io::Error::other)?;
            took.push(start.elapsed().as_secs_f64() * 1e3);
        }
        Ok(took)
    }

    /// Applies `n` operations with `concurrently` in flight and returns the operations per second.
    pub fn concurrent(&self, n: usize, concurrently: usize) -> Result<f64> {
        let client = self.client(1 << 32)?;
        let start = Instant::now();
        client
            .dispatch(move |it, ctx| it.run(n, concurrently, ctx))
            .flatten()
            .wait(TIMEOUT)?
            .map_err(std::io::Error::other)?;
        Ok(n as f64 / start.elapsed().as_secs_f64())
    }

    fn client(&self, first: usize) -> Result<Pid<Client>> {
        let registrar = self.leader.clone();
        let client = Client { registrar, next_agent: first, n_to_send: 0, n_to_finish: 0, done: None };
        Ok(self.nodes[self.leader_node].spawn(Id::prefix("client"), client)?)
    }

    /// Shuts down the nodes.
    pub fn stop(self) -> Result<()> {
        let ended: Vec<_> = self.nodes.iter().map(Node::shutdown).collect();
        ended.into_iter().try_for_each(|ended| ended.wait(TIMEOUT))?;
        Ok(())
    }
}
