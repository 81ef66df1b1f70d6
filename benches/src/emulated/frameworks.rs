//! Frameworks that use the real scheduler driver: fillers keep the cluster saturated, and probes measure
//! launch latency.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use libprocess::{Node, Runtime};
use mesos_api::resources::{Name, Resources};
use mesos_api::v1::{FrameworkInfo, MasterInfo, Offer, TaskState, TaskStatus};
use mesos_detector::Masters;
use mesos_driver::{Scheduler, SchedulerCalls, SchedulerDriver, ids_of, refuse_for};
use mesos_testkit::Cluster;

use crate::launch::task;
use crate::{Result, TIMEOUT, masters};

/// The resources of every task.
const SLOT: &str = "cpus:1;mem:1024";

/// The workload of the filler frameworks, and their counters.
#[derive(Default)]
pub struct Load {
    /// The number of initial tasks that never finish.
    pub n_lasting: u64,
    /// The mean duration of the remaining tasks, in milliseconds. With 0, offers are declined.
    pub mean_ms: AtomicU64,
    /// The number of tasks launched.
    pub n_launched: AtomicU64,
    /// The number of tasks that reached TASK_RUNNING.
    pub n_started: AtomicU64,
}

/// All frameworks. They share one thread.
pub struct Frameworks {
    /// The workload shared by the filler frameworks.
    pub load: Arc<Load>,
    /// The first node runs the probes; each filler has its own node.
    nodes: Vec<Node>,
    masters: Masters,
    /// The time of each filler's first offer after reregistration.
    first_offers: mpsc::Receiver<Instant>,
}

fn info(name: &str) -> FrameworkInfo {
    let (checkpoint, failover_timeout) = (Some(true), Some(3600.0));
    FrameworkInfo {
        user: "root".into(),
        name: name.into(),
        checkpoint,
        failover_timeout,
        ..Default::default()
    }
}

impl Frameworks {
    /// Starts `n` frameworks that launch a task on every offered CPU.
    ///
    /// # Errors
    ///
    /// Fails if a node or driver cannot start, or the frameworks do not register in time.
    pub fn start(cluster: &Cluster, n: usize, load: Load) -> Result<Frameworks> {
        let runtime = Runtime::new(1)?;
        let node = |_| Ok(Node::builder().listen("127.0.0.1:0").runtime(runtime.clone()).start()?);
        let nodes = (0..=n).map(node).collect::<Result<Vec<_>>>()?;
        let (load, (offered, first_offers)) = (Arc::new(load), mpsc::channel());
        for (n, node) in nodes.iter().enumerate().skip(1) {
            let filler = Filler { load: load.clone(), offered: offered.clone(), has_new_master: false };
            SchedulerDriver::start(node, filler, info(&format!("load-{n}")), masters::list(cluster))?;
        }
        let count = || masters::count(cluster, "frameworks", "load-");
        crate::host::eventually("the frameworks are registered", || count() == Some(n)).map_err(|error| {
            let seen = count().map_or("no longer leads".to_owned(), |n| format!("has {n}"));
            format!("{error}; the leader {seen}")
        })?;
        Ok(Frameworks { load, nodes, masters: masters::list(cluster), first_offers })
    }

    /// Returns the time from `since` to a new leader's first offer.
    pub fn first_offer(&self, since: Instant) -> Result<Duration> {
        loop {
            if let Some(took) = self.first_offers.recv_timeout(TIMEOUT)?.checked_duration_since(since) {
                return Ok(took);
            }
        }
    }

    /// Measures launch overhead as the Mesos paper defines it: a new framework registers, receives an offer,
    /// launches a zero-length task, and receives TASK_FINISHED.
    pub fn overhead(&self) -> Result<Duration> {
        let ((finished, end), start) = (mpsc::channel(), Instant::now());
        let probe = Probe { has_launched: false, finished };
        SchedulerDriver::start(&self.nodes[0], probe, info("probe"), self.masters.clone())?;
        Ok(end.recv_timeout(TIMEOUT).map_err(|_| "the task of a new framework did not finish")? - start)
    }

    /// Shuts down all frameworks.
    pub fn stop(self) {
        self.nodes.iter().for_each(|node| _ = node.shutdown().wait(TIMEOUT));
    }
}

fn n_cpus(offer: &Offer) -> u64 {
    Resources::from_checked(&offer.resources).scalar_quantities().get(&Name::CPUS).thousandths() / 1000
}

struct Filler {
    load: Arc<Load>,
    offered: mpsc::Sender<Instant>,
    has_new_master: bool,
}

impl Scheduler for Filler {
    fn reregistered(&mut self, _: &mut SchedulerCalls<'_, Self>, _: &MasterInfo) {
        self.has_new_master = true;
    }

    fn resource_offers(&mut self, calls: &mut SchedulerCalls<'_, Self>, offers: Vec<Offer>) {
        if std::mem::take(&mut self.has_new_master) {
            let _ = self.offered.send(Instant::now());
        }
        let mean = self.load.mean_ms.load(Relaxed) as f64 / 1e3;
        if mean == 0.0 {
            return calls.decline(ids_of(&offers), Some(refuse_for(TIMEOUT)));
        }
        for offer in offers {
            let task = |_| {
                let n = self.load.n_launched.fetch_add(1, Relaxed);
                let command = match n < self.load.n_lasting {
                    true => "sleep infinity".to_owned(),
                    false => format!("sleep {:.3}", -mean * (1.0 - rand::random::<f64>()).ln()),
                };
                task(&offer, format!("task-{n}"), &command, SLOT)
            };
            let tasks = (0..n_cpus(&offer)).map(task).collect();
            calls.launch(vec![offer.id], tasks, Some(refuse_for(Duration::ZERO)));
        }
    }

    fn status_update(&mut self, _: &mut SchedulerCalls<'_, Self>, status: TaskStatus) {
        if status.state() == TaskState::TaskRunning && status.uuid.is_some() {
            self.load.n_started.fetch_add(1, Relaxed);
        }
    }
}

struct Probe {
    has_launched: bool,
    finished: mpsc::Sender<Instant>,
}

impl Scheduler for Probe {
    fn resource_offers(&mut self, calls: &mut SchedulerCalls<'_, Self>, mut offers: Vec<Offer>) {
        if let Some(n) = offers.iter().position(|offer| !self.has_launched && n_cpus(offer) > 0) {
            let offer = offers.swap_remove(n);
            self.has_launched = true;
            let task = task(&offer, calls.uuid().to_string(), "sleep 0", SLOT);
            calls.launch(vec![offer.id], vec![task], None);
            calls.suppress(Vec::new());
        }
        calls.decline(ids_of(&offers), None);
    }

    fn status_update(&mut self, calls: &mut SchedulerCalls<'_, Self>, status: TaskStatus) {
        if status.state() == TaskState::TaskFinished {
            let _ = self.finished.send(Instant::now());
            calls.stop(false);
        } else if status.state().is_terminal() {
            // The task's agent has left the cluster.
            self.has_launched = false;
            calls.revive(Vec::new());
        }
    }
}
