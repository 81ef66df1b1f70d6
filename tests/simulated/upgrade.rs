//! Upgrades with random strategies while masters, agents, instances and the scheduler crash. After each
//! simulation event, the running tasks are checked against the strategy's limits.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use libprocess::http::Method;
use mesos_api::v1::TaskId;
use serde_json::json;

use crate::containers::Computer;
use crate::services::{TIMEOUT, change, cluster};
use crate::world::{N_AGENTS, SimulatedCluster};

struct Upgrade {
    world: SimulatedCluster,
    computers: Vec<Computer>,
    /// The minimum health capacity minus the crashed instances, since a kill may have been in flight at the
    /// crash.
    least: usize,
    most: usize,
}

impl Upgrade {
    fn tasks(&self) -> BTreeSet<TaskId> {
        self.computers.iter().flat_map(|it| it.tasks.lock().running().cloned().collect::<Vec<_>>()).collect()
    }

    /// Advances time by `span`, or until a task starts or terminates.
    fn watch(&mut self, span: Duration) {
        let count = || self.computers.iter().map(|it| it.tasks.lock().running().count()).sum::<usize>();
        let before = count();
        let _ = self.world.sim.run_until(span, |_| count() != before);
        let (n, limits, seed) = (count(), self.least..=self.most, self.world.sim.seed().0);
        assert!(limits.contains(&n), "seed {seed}: {n} instances run, not {limits:?}");
    }

    /// Waits until `n` tasks are running, none of them in `old`, and a leader reports no deployments.
    fn complete(&mut self, n: usize, old: &BTreeSet<TaskId>) {
        let (end, seed) = (self.world.sim.now() + TIMEOUT, self.world.sim.seed().0);
        loop {
            let tasks = self.tasks();
            if tasks.len() == n && tasks.is_disjoint(old) {
                let answer =
                    self.world.ask(Method::GET, "/services/v2/deployments", "", Duration::from_secs(1));
                if answer.is_some_and(|(status, text)| status.is_success() && text == "[]") {
                    return;
                }
            }
            assert!(self.world.sim.now() < end, "seed {seed}: the deployment does not end: {tasks:?}");
            self.watch(Duration::from_millis(200));
        }
    }

    fn inject_fault(&mut self) {
        let agent = self.world.draw(0..N_AGENTS as u64) as usize;
        match self.world.draw(0..8) {
            0 | 1 => self.world.replace_leader(),
            // Only the scheduler stops.
            2 => drop(self.world.ask(Method::DELETE, "/services/v2/leader", "", Duration::ZERO)),
            3..6 => self.world.restart_agent(agent),
            _ => {
                let mut computers = self.computers.iter().cycle().skip(agent).take(N_AGENTS);
                if let Some(computer) = computers.find(|it| it.n_containers(&mut self.world.sim) > 0) {
                    computer.crash_executor();
                    self.least = self.least.saturating_sub(1);
                }
            }
        }
    }
}

/// Returns the number of faults injected while old instances were running.
fn run(seed: u64) -> u64 {
    let mut world = cluster(seed);
    let n = world.draw(1..7) as usize;
    // In percent.
    let health = [0, 30, 50, 80, 100][world.draw(0..5) as usize];
    let over = [0, 0, 34, 50, 100][world.draw(0..5) as usize];
    let app = json!({
        "id": "/web", "cmd": "sleep", "cpus": 0.5, "mem": 32, "instances": n, "portDefinitions": [],
        "upgradeStrategy": {"minimumHealthCapacity": health as f64 / 100.0, "maximumOverCapacity": over as f64 / 100.0},
        "backoffSeconds": 0, "unreachableStrategy": "disabled",
    });
    change(&mut world, &Method::POST, "/services/v2/apps", &app);
    let mut upgrade = Upgrade { computers: world.computers(), world, least: 0, most: n };
    upgrade.complete(n, &BTreeSet::new());
    let old = upgrade.tasks();
    upgrade.least = (n * health).div_ceil(100);
    // One extra instance is allowed only if the strategy permits neither a kill nor a launch.
    upgrade.most = (n + n * over / 100).max(upgrade.least + 1);
    change(&mut upgrade.world, &Method::PUT, "/services/v2/apps/web", &json!({"env": {"VERSION": "2"}}));
    let mut n_faults = 0;
    for _ in 0..upgrade.world.draw(1..6) {
        // Most faults hit soon after a step, while its messages are in flight.
        for longest in [2_000_000, 20_000] {
            let span = Duration::from_micros(upgrade.world.draw(1..longest));
            upgrade.watch(span);
        }
        n_faults += u64::from(!upgrade.tasks().is_disjoint(&old));
        upgrade.inject_fault();
    }
    upgrade.complete(n, &old);
    // Checks the invariants of masters and agents.
    upgrade.world.run_for(Duration::ZERO);
    n_faults
}

/// Runs these seeds on all CPUs.
pub fn run_all(seeds: Range<u64>) {
    let n_threads = std::thread::available_parallelism().map_or(1, usize::from);
    let start = |part| {
        let seeds = seeds.clone().skip(part).step_by(n_threads);
        std::thread::spawn(move || seeds.map(run).sum::<u64>())
    };
    let parts: Vec<_> = (0..n_threads).map(start).collect();
    let n_faults: u64 =
        parts.into_iter().map(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))).sum();
    let n_seeds = seeds.end - seeds.start;
    println!("{n_seeds} upgrades: {n_faults} faults while old instances ran");
    assert!(n_seeds < 10 || n_faults > n_seeds, "only {n_faults} faults");
}
