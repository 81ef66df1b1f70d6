//! `mesos local --chaos SEED`: kills and restarts masters and agents while the cluster repeatedly computes π.
//! The first computation runs without faults, and every later one must produce the same result.

#![expect(clippy::disallowed_methods, reason = "not an actor; it acts on the cluster from outside")]

use std::fmt::{self, Display};
use std::ops::Range;
use std::process::ExitCode;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use anyhow::Context;
use libprocess::Future;
use mesos_driver::run::{Cancel, ExecutorCommand};
use mesos_driver::{Masters, bind_node_for};
use mesos_pi as pi;
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus;

use crate::local_cluster::{Cluster, DaemonId};
use crate::node::SHUTDOWN_TIMEOUT;
use crate::output::outln;

const TASKS: u64 = 40;
const POINTS_PER_TASK: u64 = 2_000_000;

/// The time between two faults.
const FAULT_INTERVAL_MS: Range<u64> = 500..4_000;
/// How long a killed daemon stays down.
const DOWNTIME_MS: Range<u64> = 500..6_000;
/// A computation that takes longer has failed.
const COMPUTATION_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

enum Event {
    Computed(Result<pi::Summary, pi::PiError>),
    /// A master failed, or a computation could not start.
    Failed(String),
    Interrupted,
}

/// Runs until Ctrl-C, or for `duration`.
pub(crate) fn run(
    cluster: &mut Cluster,
    seed: u64,
    duration: Option<Duration>,
    interrupted: Future<()>,
) -> anyhow::Result<ExitCode> {
    let (sender, events) = mpsc::channel();
    let on_interrupt = sender.clone();
    interrupted.on_complete(move |_| drop(on_interrupt.send(Event::Interrupted)));
    let on_failure = sender.clone();
    if let Some(fatal) = cluster.fatal() {
        fatal.on_complete(move |why| drop(why.map(|why| on_failure.send(Event::Failed(why)))));
    }
    let cancel = Cancel::new();
    let (masters, cancelled) = (cluster.masters()?, cancel.clone());
    let computing = std::thread::Builder::new()
        .name("pi".to_owned())
        .spawn(move || compute(&masters, &sender, &cancelled))
        .context("could not start a thread for the computations")?;
    let mut chaos = Chaos::new(cluster, seed);
    let outcome = chaos.run(&events, duration);
    cancel.cancel();
    // The last framework needs a running cluster to kill its tasks.
    let restarted = chaos.restart_all();
    let _ = computing.join();
    outcome.and(restarted)?;
    chaos.print(&chaos.totals);
    Ok(ExitCode::SUCCESS)
}

/// Computes π in a loop until cancelled, each time with a new framework.
fn compute(masters: &Masters, events: &Sender<Event>, cancel: &Cancel) {
    let compute_once = || -> anyhow::Result<Result<pi::Summary, pi::PiError>> {
        let node = bind_node_for(masters)?;
        let options = pi::Options {
            tasks: TASKS,
            points_per_task: POINTS_PER_TASK,
            seed: 1,
            executor: ExecutorCommand::this_program("pi-executor")?,
            role: None,
            account: None,
        };
        let result = pi::run(&node, masters.clone(), options, (), cancel);
        let _ = node.shutdown().wait(SHUTDOWN_TIMEOUT);
        Ok(result)
    };
    while !cancel.is_cancelled() {
        let event = match compute_once() {
            Ok(result) => Event::Computed(result),
            Err(error) => Event::Failed(format!("{error:#}")),
        };
        if events.send(event).is_err() {
            return;
        }
    }
}

#[derive(Default)]
struct Totals {
    computations: u32,
    tasks_run_again: u64,
    masters_killed: u32,
    agents_killed: u32,
}

impl Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Totals { computations, tasks_run_again, masters_killed, agents_killed } = self;
        write!(
            f,
            "{computations} computations with the same result, {tasks_run_again} tasks run again, {masters_killed} \
             masters and {agents_killed} agents killed"
        )
    }
}

struct Chaos<'a> {
    cluster: &'a mut Cluster,
    random: Xoshiro256PlusPlus,
    started: Instant,
    next_fault: Instant,
    /// The killed daemons, and when they restart.
    killed: Vec<(DaemonId, Instant)>,
    last_result: Instant,
    /// The result of the first computation.
    expected: Option<pi::Estimate>,
    /// When the leader was killed. Cleared once a new leader is elected.
    leader_killed: Option<Instant>,
    totals: Totals,
}

impl<'a> Chaos<'a> {
    fn new(cluster: &'a mut Cluster, seed: u64) -> Chaos<'a> {
        let now = Instant::now();
        Chaos {
            cluster,
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            started: now,
            next_fault: now,
            killed: Vec::new(),
            last_result: now,
            expected: None,
            leader_killed: None,
            totals: Totals::default(),
        }
    }

    fn print(&self, text: &impl Display) {
        outln!("{:7.1} s  {text}", self.started.elapsed().as_secs_f64());
    }

    fn run(&mut self, events: &Receiver<Event>, duration: Option<Duration>) -> anyhow::Result<()> {
        loop {
            match events.recv_timeout(POLL_INTERVAL) {
                Ok(Event::Computed(result)) => self.check(result.context("a computation failed")?)?,
                Ok(Event::Failed(why)) => anyhow::bail!(why),
                Ok(Event::Interrupted) | Err(RecvTimeoutError::Disconnected) => return Ok(()),
                Err(RecvTimeoutError::Timeout) => {}
            }
            let now = Instant::now();
            if duration.is_some_and(|duration| self.started.elapsed() > duration) {
                return Ok(());
            }
            anyhow::ensure!(
                now - self.last_result < COMPUTATION_TIMEOUT,
                "a computation has no result after {} s",
                COMPUTATION_TIMEOUT.as_secs()
            );
            while let Some(due) = self.killed.iter().position(|(_, restart)| *restart <= now) {
                let (daemon, _) = self.killed.remove(due);
                self.restart(daemon)?;
            }
            self.report_new_leader();
            if self.expected.is_some() && now >= self.next_fault {
                self.kill_one();
                self.next_fault = now + self.random_ms(FAULT_INTERVAL_MS);
            }
        }
    }

    fn random_ms(&mut self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.random.random_range(range))
    }

    fn check(&mut self, summary: pi::Summary) -> anyhow::Result<()> {
        self.last_result = Instant::now();
        self.totals.computations += 1;
        self.totals.tasks_run_again += summary.tasks_failed;
        let expected = *self.expected.get_or_insert(summary.estimate);
        anyhow::ensure!(summary.estimate == expected, "{summary}, but without faults it was {expected}");
        match summary.tasks_failed {
            0 => self.print(&summary),
            n => self.print(&format_args!("{summary}, {n} of them run again")),
        }
        Ok(())
    }

    /// Kills a random master or agent, keeping a quorum of masters and one agent alive. A lone master may be
    /// killed too.
    fn kill_one(&mut self) {
        let (masters, agents) = self.cluster.running();
        let n_masters = self.cluster.master_addresses().len();
        let max_masters_down = n_masters.saturating_sub(1).max(2) / 2;
        let may_kill_master = n_masters - masters.len() < max_masters_down;
        let may_kill_agent = agents.len() > 1;
        let restart = Instant::now() + self.random_ms(DOWNTIME_MS);
        let leader = self.cluster.leader();
        let daemon = if may_kill_master && (!may_kill_agent || self.random.random_bool(0.5)) {
            self.totals.masters_killed += 1;
            match leader {
                // Pick the leader at least half of the time.
                Some(leader) if self.random.random_bool(0.5) => leader,
                _ => masters[self.random.random_range(0..masters.len())],
            }
        } else if may_kill_agent {
            self.totals.agents_killed += 1;
            agents[self.random.random_range(0..agents.len())]
        } else {
            return;
        };
        self.cluster.kill(daemon);
        self.killed.push((daemon, restart));
        let name = self.cluster.describe(daemon);
        if leader == Some(daemon) {
            self.leader_killed = Some(Instant::now());
            self.print(&format_args!("killed {name}, the leader"));
        } else {
            self.print(&format_args!("killed {name}"));
        }
    }

    fn restart(&mut self, daemon: DaemonId) -> anyhow::Result<()> {
        let name = self.cluster.describe(daemon);
        self.cluster.restart(daemon).with_context(|| format!("could not restart {name}"))?;
        self.print(&format_args!("started {name}"));
        Ok(())
    }

    fn restart_all(&mut self) -> anyhow::Result<()> {
        let killed = std::mem::take(&mut self.killed);
        killed.into_iter().try_for_each(|(daemon, _)| self.restart(daemon))
    }

    fn report_new_leader(&mut self) {
        let Some(killed) = self.leader_killed else { return };
        if let Some(leader) = self.cluster.leader() {
            self.leader_killed = None;
            let (name, took) = (self.cluster.describe(leader), killed.elapsed().as_secs_f64());
            self.print(&format_args!("{name} leads, {took:.2} s later"));
        }
    }
}
