//! The ways to run an actor. Each function runs all guarantees in one of them.

use std::time::Duration;

use libprocess::http::{Outgoing, Response};
use libprocess::sim::{self, Simulation};
use libprocess::{Future, FutureError, GroupSync, Node, NodeRef, Pid, RestartPolicy, StopError, Upid};
use mesos_actors::{ActorError, ActorOptions, ActorRef, Cluster};
use mesos_testkit::{self as kit, SOON};
use nix::sys::signal::{SIGCONT, SIGSTOP};

use super::probe::{Observer, Probe};
use super::{ALL, BLOCKING};
use crate::{program, real, simulated};

enum Placement {
    /// Supervised on one of these nodes, in turn.
    Nodes(Vec<NodeRef>),
    Cluster(Cluster),
}

/// Where the probes run.
enum World<'a> {
    ThisProcess,
    Simulation(&'a mut Simulation),
    Cluster(&'a kit::Cluster),
}

impl World<'_> {
    fn wait<T: Send + 'static>(&mut self, future: Future<T>) -> Result<T, FutureError> {
        match self {
            World::Simulation(sim) => sim.wait(future, 10 * SOON),
            _ => future.wait(SOON),
        }
    }
}

pub(super) struct Mode<'a> {
    /// The test's own node.
    pub(super) node: NodeRef,
    pub(super) observer: Pid<Observer>,
    placement: Placement,
    world: World<'a>,
    n_spawned: usize,
}

/// A probe that is restarted when it fails.
pub(super) struct Spawned {
    pub(super) upid: Upid,
    /// The node that serves its routes.
    node: NodeRef,
    stop: Box<dyn FnOnce() -> Future<Result<(), StopError>>>,
}

impl Spawned {
    pub(super) fn stop(self) -> Future<Result<(), StopError>> {
        (self.stop)()
    }

    pub(super) fn get(&self, route: &str) -> Future<Response> {
        self.node.request(Outgoing::get(format!("/{}{route}", self.upid.id())))
    }
}

impl Mode<'_> {
    pub(super) fn is_simulated(&self) -> bool {
        matches!(self.world, World::Simulation(_))
    }

    pub(super) fn has_one_node(&self) -> bool {
        matches!(&self.placement, Placement::Nodes(nodes) if nodes.len() == 1)
    }

    pub(super) fn can_stall(&self) -> bool {
        !matches!(self.world, World::ThisProcess)
    }

    /// Stops or resumes the processes of all probes.
    pub(super) fn set_stalled(&mut self, is_stalled: bool) {
        match &mut self.world {
            World::ThisProcess => {}
            World::Simulation(sim) => {
                for node in [2, 3].map(|n| sim.node_at(([10, 0, 0, n], 5051).into()).unwrap()) {
                    if is_stalled { sim.stop(node) } else { sim.resume(node) }
                }
            }
            World::Cluster(mesos) => {
                real::signal_executors(mesos, if is_stalled { SIGSTOP } else { SIGCONT })
            }
        }
    }

    pub(super) fn wait<T: Send + 'static>(&mut self, future: Future<T>) -> Result<T, FutureError> {
        self.world.wait(future)
    }

    pub(super) fn spawn_with(&mut self, stop_timeout: Duration) -> Spawned {
        self.n_spawned += 1;
        let name = format!("probe-{}", self.n_spawned);
        match &self.placement {
            Placement::Nodes(nodes) => {
                let node = nodes[self.n_spawned % nodes.len()].clone();
                let probe = node.supervise(name, RestartPolicy::default(), Probe::default).unwrap();
                let (upid, stopper) = (probe.upid().clone(), node.clone());
                let stop = move || {
                    let stopped = stopper.stop(probe.supervisor(), stop_timeout);
                    stopped.outcome().map(|stopped| {
                        stopped.map_err(|error| match error {
                            FutureError::Stop(error) => error,
                            other => panic!("{other}"),
                        })
                    })
                };
                Spawned { upid, node, stop: Box::new(stop) }
            }
            Placement::Cluster(cluster) => {
                let options = ActorOptions { stop_timeout, ..program::RESOURCES.into() };
                let probe: ActorRef = cluster.spawn(&name, Probe::default(), options).unwrap();
                let upid = probe.upid().clone();
                let stop = move || {
                    probe.stop().map(|stopped| {
                        stopped.map_err(|error| match error {
                            ActorError::StopFailed { error, .. } => error,
                            ActorError::StopTimedOut { .. } => StopError::Stuck,
                            other => panic!("{other}"),
                        })
                    })
                };
                Spawned { upid, node: self.node.clone(), stop: Box::new(stop) }
            }
        }
    }
}

fn run(node: NodeRef, placement: Placement, world: World) {
    let observer = node.spawn("observer", Observer::default()).unwrap();
    let mut mode = Mode { node, observer, placement, world, n_spawned: 0 };
    for guarantee in ALL {
        mode.observer.call(|observer, _| *observer = Observer::default());
        guarantee(&mut mode);
    }
}

/// The first node is the test's own.
fn run_between(nodes: [NodeRef; 3], mut world: World) {
    let seeds = nodes.each_ref().map(NodeRef::address);
    for groups in nodes.each_ref().map(|node| node.spawn(GroupSync::ID, GroupSync::new(seeds)).unwrap()) {
        world.wait(groups.dispatch(GroupSync::synchronize).flatten()).unwrap();
    }
    run(nodes[0].clone(), Placement::Nodes(nodes[1..].to_vec()), world);
}

fn run_placed(cluster: Cluster, world: World) {
    run(cluster.node().clone(), Placement::Cluster(cluster), world);
}

fn simulate(scenario: impl Fn(&mut Simulation)) {
    sim::check(mesos_testkit::seeds(1, 3), |sim| {
        sim.expect_panics();
        scenario(sim);
    });
}

fn simulated_nodes(sim: &mut Simulation) -> [sim::SimNode; 3] {
    let nodes = [1, 2, 3].map(|n| sim.node(([10, 0, 0, n], 5051).into()));
    nodes[1..].iter().for_each(|node| sim.blocking_takes(*node, BLOCKING..2 * BLOCKING));
    nodes
}

pub(crate) fn on_one_node() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder().state_dir(dir.path()).start().unwrap().reference();
    run(node.clone(), Placement::Nodes(vec![node]), World::ThisProcess);
}

pub(crate) fn between_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let start = |()| Node::builder().listen("127.0.0.1:0").state_dir(dir.path()).start().unwrap().reference();
    run_between([(); 3].map(start), World::ThisProcess);
}

pub(crate) fn between_simulated_nodes() {
    simulate(|sim| {
        run_between(simulated_nodes(sim).map(|node| sim.reference(node).unwrap()), World::Simulation(sim))
    });
}

pub(crate) fn placed_in_one_process() {
    let dir = tempfile::tempdir().unwrap();
    run_placed(Cluster::in_process_with_state(program::types(), dir.path()).unwrap(), World::ThisProcess);
}

pub(crate) fn placed_in_a_simulation() {
    simulate(|sim| {
        let [own, nodes @ ..] = simulated_nodes(sim);
        let (cluster, agents) = Cluster::simulated(program::types(), sim, own).unwrap();
        nodes.into_iter().for_each(|node| agents.add(sim, node, simulated::AGENT).unwrap());
        run_placed(cluster, World::Simulation(sim));
    });
}

pub(crate) fn placed_on_a_secure_cluster() {
    let mesos = kit::Cluster::start();
    run_placed(real::connect_as_member(&mesos), World::Cluster(&mesos));
}
