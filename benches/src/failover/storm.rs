//! Measures a reregistration storm: all agents of a cluster register with a new leader at once.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use libprocess::{Node, Runtime, Upid};

use super::scheduling_delay::SchedulingProbes;
use super::{Result, cpu_seconds, registry};
use crate::agents::Fleet;
use crate::host::eventually;
use crate::http::Connection;
use crate::{TIMEOUT, sized};

/// The size of a storm.
#[derive(Clone, Copy)]
pub struct Storm {
    /// The total number of agents.
    pub n_agents: usize,
    /// Running tasks of each agent.
    pub n_tasks: usize,
    /// Nodes that the agents run on. Each has one connection to the master.
    pub n_nodes: usize,
}

impl Storm {
    /// Scales the storm down for the smoke test. See [`sized`].
    pub fn sized(self) -> Storm {
        let Storm { n_agents, n_tasks, n_nodes } = self;
        Storm { n_agents: sized(n_agents), n_tasks, n_nodes: sized(n_nodes) }
    }
}

/// The results of one storm.
pub struct Figures {
    /// From the first reregistration sent to the last one acknowledged.
    pub seconds: f64,
    /// This process's CPU time during the storm.
    pub cpu_seconds: f64,
    /// The longest scheduling delay on the master's workers, or the longest wait for an HTTP response.
    pub longest_wait_ms: f64,
    /// `RetryAfter` messages that the agents received.
    pub n_deferred: usize,
    /// The master's resident set size after the storm, in bytes, if it runs in its own OS process.
    pub resident_bytes: Option<u64>,
}

/// Runs a storm with the master and all agents in this process, on separate nodes.
pub fn in_one_process(storm: Storm, work: &Path) -> Result<Figures> {
    let work_dir = tempfile::tempdir_in(work)?;
    registry::prepare(&work_dir.path().join("registry"), storm.n_agents)?;
    let runtime = Runtime::new(2)?;
    let node = Node::builder()
        .listen("127.0.0.1:0")
        .runtime(runtime.clone())
        .delegate(mesos_master::PROCESS_ID)
        .start()?;
    let flags = mesos_master::Flags { work_dir: Some(work_dir.path().to_owned()), ..Default::default() };
    let master = mesos_master::start(&node, flags)?;
    let address = Upid::new(mesos_master::PROCESS_ID, node.address());
    let fleet = Fleet::start(&address, storm.n_nodes, 0..storm.n_agents, storm.n_tasks)?;
    let mut n_recovered = None;
    let recovered = eventually("the master has read its registry", || {
        let recovered = master.pid.dispatch(|it, _| it.recovered_agents().len());
        n_recovered = recovered.wait(Duration::from_secs(9)).ok();
        n_recovered.is_none_or(|n| n == storm.n_agents)
    });
    if n_recovered.is_none() {
        return Err(master.fatal.wait(Duration::from_secs(1))?.into());
    }
    recovered?;
    eventually("every node is linked to the master", || fleet.is_linked())?;
    let turns = SchedulingProbes::start(&node, &runtime)?;
    let processor_before = cpu_seconds();
    turns.longest_ms();
    let start = Instant::now();
    fleet.reregister();
    eventually("every agent is acknowledged", || fleet.is_reregistered())?;
    let seconds = start.elapsed().as_secs_f64();
    let figures = Figures {
        seconds,
        cpu_seconds: cpu_seconds() - processor_before,
        longest_wait_ms: turns.longest_ms(),
        n_deferred: fleet.counters.n_deferred.load(Ordering::Relaxed),
        resident_bytes: None,
    };
    let n_agents = master.pid.dispatch(|it, _| it.n_agents()).wait(TIMEOUT)?;
    if n_agents != storm.n_agents {
        return Err(format!("the master has {n_agents} agents, not {}", storm.n_agents).into());
    }
    // Stop the master first, or it would handle the loss of every agent.
    node.shutdown().wait(TIMEOUT)?;
    fleet.stop();
    Ok(figures)
}

/// Runs a storm with the master in its own OS process and the agents in this process. The longest wait is the
/// longest gap between two responses to `/health`, which is polled every 2 ms.
pub fn with_a_process(storm: Storm) -> Result<Figures> {
    let mut cluster = crate::masters::cluster()?.build();
    registry::prepare(&cluster.dir.path().join("master/registry"), storm.n_agents)?;
    cluster.start_master(0);
    let master = crate::masters::leader_address(&cluster);
    let address = Upid::new(mesos_master::PROCESS_ID, master);
    let fleet = Fleet::start(&address, storm.n_nodes, 0..storm.n_agents, storm.n_tasks)?;
    eventually("every node is linked to the master", || fleet.is_linked())?;
    let mut connection = Connection::open(master)?;
    let (mut longest_wait_ms, mut body) = (0.0f64, Vec::new());
    let start = Instant::now();
    let storm = || {
        fleet.reregister();
        eventually("every agent is acknowledged", || fleet.is_reregistered())?;
        Ok(start.elapsed().as_secs_f64())
    };
    let seconds = observed(storm, || {
        let asked = Instant::now();
        connection.get("/health", &mut body)?;
        longest_wait_ms = longest_wait_ms.max((asked.elapsed() + INTERVAL).as_secs_f64() * 1e3);
        Ok(())
    })?;
    let figures = Figures {
        seconds,
        cpu_seconds: f64::NAN,
        longest_wait_ms,
        n_deferred: fleet.counters.n_deferred.load(Ordering::Relaxed),
        resident_bytes: Some(cluster.masters[0].memory("VmRSS")),
    };
    drop(cluster);
    fleet.stop();
    Ok(figures)
}

/// The polling interval during a storm.
pub(super) const INTERVAL: Duration = Duration::from_millis(2);

/// Runs `storm` while another thread calls `observe` every `INTERVAL`, at least once.
pub(super) fn observed<T>(
    storm: impl FnOnce() -> Result<T>,
    mut observe: impl FnMut() -> io::Result<()> + Send,
) -> Result<T> {
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let observer = scope.spawn(|| -> io::Result<()> {
            loop {
                observe()?;
                if done.load(Ordering::Relaxed) {
                    return Ok(());
                }
                std::thread::sleep(INTERVAL);
            }
        });
        let outcome = storm();
        done.store(true, Ordering::Relaxed);
        observer.join().map_err(|_| "the observer of the storm panicked")??;
        outcome
    })
}
