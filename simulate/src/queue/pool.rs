//! Runs services with a daily cycle beside an endless backlog of jobs: in one pool, and on the same machines divided between the two.
//!
//! The real queue places the jobs, and the master's rule chooses the victims. The services are a model: each instance goes where
//! it costs the least work. A preempted job takes its whole grace period, saves nothing, and starts over.

use std::f64::consts::TAU;

use mesos_api::Timestamp;
use mesos_api::resources::{Name, Quantities, Scalar};
use mesos_capacity::{Load, Occupancy};
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;

use super::Nodes;
use super::cluster::Cluster;
use super::workload::backlog_job;

const DAY_SECS: u64 = 24 * 3600;
/// How often the services are scaled.
const SCALE_INTERVAL_SECS: u64 = 300;
/// The part of the cluster that the services need at night and at noon.
const SERVICES_MIN: f64 = 0.15;
const SERVICES_MAX: f64 = 0.6;
/// How many instances fill a node's CPUs. They take half of its memory.
const INSTANCES_PER_NODE: u64 = 8;
/// The waiting jobs for each node.
const BACKLOG_PER_NODE: usize = 4;

/// How the machines are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Services and preemptible jobs share all machines.
    OnePool,
    /// The services have the machines for their peak, and the jobs have the others.
    Divided,
}

impl Layout {
    /// In the order of tables and legends.
    pub const ALL: [Layout; 2] = [Layout::OnePool, Layout::Divided];

    /// Returns the label in tables and legends.
    pub fn name(self) -> &'static str {
        match self {
            Layout::OnePool => "one pool",
            Layout::Divided => "divided",
        }
    }
}

/// What has happened under one layout. Work is in fractions of what the cluster's CPUs can do in the whole time.
#[derive(Clone, Debug, PartialEq)]
pub struct PoolOutcome {
    /// The layout.
    pub layout: Layout,
    /// The fractions of the CPUs that services and jobs have held, in equal intervals.
    pub(super) history: Vec<[f64; 2]>,
    pub(super) days: u32,
    /// The work of the attempts that were preempted.
    pub lost_work: f64,
    /// How many attempts were preempted.
    pub n_preempted: u64,
    /// The longest time from the need for an instance until its start, in seconds.
    pub longest_service_wait: f64,
}

impl PoolOutcome {
    /// Returns the mean fraction of the CPUs that services and jobs have held.
    pub fn utilization(&self) -> f64 {
        self.history.iter().flatten().sum::<f64>() / self.history.len() as f64
    }
}

struct Pool {
    cluster: Cluster,
    node_resources: Quantities,
    instance: Load,
    /// The number of instances on each node that services may use. In one pool, these are the nodes of `cluster`.
    instances: Vec<u64>,
    outcome: PoolOutcome,
    lost_cpu_secs: f64,
}

/// Runs `days` of virtual time on at least two nodes. `progress` gets the completed fraction.
pub fn run_pool(
    nodes: &Nodes,
    layout: Layout,
    days: u32,
    seed: u64,
    progress: &mut dyn FnMut(f64),
) -> PoolOutcome {
    let n_instances_max = f64::from(nodes.count) * INSTANCES_PER_NODE as f64;
    let n_service_nodes = ((SERVICES_MAX * f64::from(nodes.count)).ceil() as u32).min(nodes.count - 1);
    let peak = (SERVICES_MAX * n_instances_max).min(f64::from(n_service_nodes) * INSTANCES_PER_NODE as f64);
    let trough = SERVICES_MIN * n_instances_max;
    let mut pool = Pool::new(nodes, layout, n_service_nodes, days);
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let (total_cpus, total_secs) = (nodes.cpus_each() * f64::from(nodes.count), u64::from(days) * DAY_SECS);

    for start in (0..total_secs).step_by(SCALE_INTERVAL_SECS as usize) {
        let daylight = (1.0 - (TAU * start as f64 / DAY_SECS as f64).cos()) / 2.0;
        let n_instances = (trough + (peak - trough) * daylight) as u64;
        let (mut now, end) =
            (Timestamp(0).after_secs(start), Timestamp(0).after_secs(start + SCALE_INTERVAL_SECS));
        pool.cluster.advance_to(now);
        pool.scale_to(n_instances);

        let mut job_cpu_secs = 0.0;
        while now < end {
            pool.cluster.advance_to(now);
            while pool.cluster.n_waiting() < BACKLOG_PER_NODE * nodes.count as usize {
                if pool.cluster.submit(&backlog_job(nodes, layout == Layout::OnePool, &mut rng)).is_err() {
                    break;
                }
            }
            while pool.cluster.start_jobs() {}
            let next = pool.cluster.next_end().map_or(end, |next| next.min(end));
            job_cpu_secs += pool.cluster.working_cpus() * next.secs_since(now) as f64;
            now = next;
        }
        let service_cpus = n_instances as f64 * pool.instance.resources.get(&Name::CPUS).to_f64();
        pool.outcome
            .history
            .push([service_cpus / total_cpus, job_cpu_secs / SCALE_INTERVAL_SECS as f64 / total_cpus]);
        progress(start as f64 / total_secs as f64);
    }
    PoolOutcome { lost_work: pool.lost_cpu_secs / (total_cpus * total_secs as f64), ..pool.outcome }
}

impl Pool {
    fn new(nodes: &Nodes, layout: Layout, n_service_nodes: u32, days: u32) -> Pool {
        let (for_services, for_jobs) = match layout {
            Layout::OnePool => (nodes.count, nodes.count),
            Layout::Divided => (n_service_nodes, nodes.count - n_service_nodes),
        };
        let part = |name: Name, n_parts: u64| {
            let amount = Scalar::from_thousandths(nodes.resources.get(&name).thousandths() / n_parts);
            (name, amount)
        };
        let instance = [part(Name::CPUS, INSTANCES_PER_NODE), part(Name::MEM, 2 * INSTANCES_PER_NODE)];
        Pool {
            cluster: Cluster::new(&Nodes { count: for_jobs, ..nodes.clone() }, Timestamp(0)),
            node_resources: nodes.resources.clone(),
            instance: Load::of_task(instance.into_iter().collect(), None),
            instances: vec![0; for_services as usize],
            outcome: PoolOutcome {
                layout,
                history: Vec::new(),
                days,
                lost_work: 0.0,
                n_preempted: 0,
                longest_service_wait: 0.0,
            },
            lost_cpu_secs: 0.0,
        }
    }

    fn services_on(&self, node: usize) -> Load {
        (0..self.instances[node]).fold(Load::default(), |sum, _| sum + &self.instance)
    }

    fn occupancy(&self, node: usize) -> Occupancy {
        let preemptible = self.cluster.preemptible_on(node, &self.node_resources);
        Occupancy { total: self.node_resources.clone(), firm: self.services_on(node), preemptible }
    }

    fn scale_to(&mut self, n_wanted: u64) {
        let n_running: u64 = self.instances.iter().sum();
        for _ in n_running..n_wanted {
            self.start_instance();
        }
        for _ in n_wanted..n_running {
            if let Some(fullest) = self.instances.iter_mut().max() {
                *fullest -= 1;
            }
        }
        if self.outcome.layout == Layout::OnePool && n_running != n_wanted {
            let services =
                Vec::from_iter((0..self.instances.len()).map(|node| self.services_on(node).resources));
            self.cluster.set_services(&services);
        }
    }

    fn start_instance(&mut self) {
        let with_room = (0..self.instances.len()).filter(|node| self.instances[*node] < INSTANCES_PER_NODE);
        let Some(node) = with_room.min_by_key(|node| self.occupancy(*node).lost_work(&self.instance)) else {
            return;
        };
        let occupancy = self.occupancy(node);
        let mut grace_secs = 0;
        for victim in occupancy.victims(&self.instance) {
            let preempted = self.cluster.preempt(occupancy.preemptible[victim].gang);
            grace_secs = grace_secs.max(preempted.grace_secs);
            self.lost_cpu_secs += preempted.lost_cpu_secs;
            self.outcome.n_preempted += 1;
        }
        // As in the master, a launch waits for memory, and shares the CPUs until the victims have stopped.
        let present = Load::of_task(self.cluster.held_on(node), None) + &occupancy.firm;
        let is_shared = self.outcome.layout == Layout::OnePool;
        if is_shared && !present.shortage(&self.instance, &occupancy.total).get(&Name::MEM).is_zero() {
            self.outcome.longest_service_wait = self.outcome.longest_service_wait.max(grace_secs as f64);
        }
        self.instances[node] += 1;
    }
}

#[cfg(test)]
mod tests {
    use mesos_api::resources::Resources;

    use super::*;

    #[test]
    fn one_pool_uses_what_divided_machines_leave_idle_at_night() {
        let nodes = Nodes {
            count: 5,
            resources: Resources::parse("cpus:16;mem:65536", "*").unwrap().scalar_quantities(),
        };
        let [pool, divided] = Layout::ALL.map(|layout| run_pool(&nodes, layout, 1, 1, &mut |_| {}));
        assert!((0.95..=1.0).contains(&pool.utilization()), "{}", pool.utilization());
        assert!(divided.utilization() < 0.8 && pool.utilization() - pool.lost_work > divided.utilization());
        assert!(pool.n_preempted > 0 && divided.n_preempted == 0);
        assert_eq!(pool.longest_service_wait, divided.longest_service_wait);
    }
}
