//! `cargo bench --workspace --bench peers [-- SYSTEM… METRIC…]`: Mesos beside Nomad, Docker Swarm, Slurm, HyperQueue and the
//! floor, on one machine. Needs root and the release binary: run `cargo build --release` first. A run without arguments takes about
//! eight minutes, and rewrites `docs/pictures/peers.svg`.
//!
//! | system | where it is looked for |
//! | --- | --- |
//! | `mesos` | next to this benchmark. It runs as `mesos init` sets it up, for a member; and without TLS and isolation |
//! | `floor` | `sh -c`, and `xargs -P` with a process per core |
//! | `nomad` | `$NOMAD`, or `nomad` on `PATH`; conda-forge has it |
//! | `swarm` | `dockerd` and `docker` on `PATH`; Debian's `docker.io` |
//! | `slurm` | `slurmctld` on `PATH` or in `/usr/sbin`; Debian's `slurmctld`, `slurmd` and `munge` |
//! | `hyperqueue` | `$HQ`, or `hq` on `PATH` |
//!
//! | metric | what is measured |
//! | --- | --- |
//! | `command` | from starting the system's client until the exit of `/bin/true` is known |
//! | `tasks` | the same for 200 separate tasks of `/bin/true`, submitted at once |
//! | `service` | from scaling a service of `sleep` until 100 instances run; the PSS that the system has gained meanwhile |
//! | `stack` | for one Compose file and one image: from its deploy until it answers; from 0 to 50 replicas; their rolling update; the PSS of the system with them. Needs Debian's `busybox-static` |
//! | `failover` | from SIGKILL to the leader of three servers until a new service is accepted |
//!
//! Each system must report every task as successful, and a task that exits with 3 as failed. The instances of a service are
//! counted in `/proc`. A system that is not installed is named in the output and in the picture. The short form runs a peer only if
//! it is selected.

mod mesos;
mod nomad;
mod plot;
mod processes;
mod stack;
mod tasks;

use std::time::{Duration, Instant};

use mesos_benches::host::scratch;
use mesos_benches::peers::leave_host_network;
use mesos_benches::samples::{Samples, alternate};
use mesos_benches::shell::Shell;
use mesos_benches::{Result, chosen_parts, host, is_full, ms, print_load, sized};

const SYSTEMS: [&str; 6] = ["mesos", "floor", "nomad", "swarm", "slurm", "hyperqueue"];
const METRICS: [&str; 5] = ["command", "tasks", "service", "stack", "failover"];
const N_ROUNDS: usize = 5;
/// Nomad needs most of a minute for the tasks.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The title and the unit of a figure.
type Metric = (&'static str, &'static str);

const COMMAND: Metric = ("One command, until its end is known", "ms");
const TASKS: Metric = ("200 separate tasks of /bin/true", "tasks/s");
const SERVICE: Metric = ("A service from 0 to 100 instances", "s");
const MEMORY: Metric = ("Memory beside each instance", "MB");
const FAILOVER: Metric = ("Leader killed, until a change is accepted", "s");
const DEPLOY: Metric = ("A Compose file, until it answers", "s");
const SCALE: Metric = ("An image from 0 to 50 replicas", "s");
const UPDATE: Metric = ("Rolling update of 50, 10 at a time", "s");
const STACK_MEMORY: Metric = ("The system's memory with 50 replicas", "MB");

struct Figure {
    metric: Metric,
    system: &'static str,
    samples: Samples,
}

#[derive(Default)]
struct Results {
    figures: Vec<Figure>,
    /// The version and the settings of each system, or why it is missing.
    notes: Vec<String>,
}

impl Results {
    fn add(&mut self, metric: Metric, system: &'static str, samples: Samples) {
        samples.print(&format!("{system}: {}", metric.0), metric.1);
        self.figures.push(Figure { metric, system, samples });
    }

    /// Adds the sample of one run, and prints the figure so far.
    fn add_one(&mut self, metric: Metric, system: &'static str, value: f64) {
        let earlier =
            self.figures.extract_if(.., |figure| figure.metric == metric && figure.system == system).next();
        let mut samples = earlier.map(|figure| figure.samples).unwrap_or_default();
        samples.0.push(value);
        self.add(metric, system, samples);
    }

    fn note(&mut self, text: String) {
        println!("{text}");
        self.notes.push(text);
    }

    fn samples(&self, metric: Metric, system: &str) -> Option<&Samples> {
        let figure = self.figures.iter().find(|figure| figure.metric == metric && figure.system == system)?;
        Some(&figure.samples)
    }

    /// Measures `service`. `scale(n)` scales a service that has no instances, and `n_running` asks the system.
    fn run_service(
        &mut self,
        system: &'static str,
        scale: impl Fn(usize) -> Result<()>,
        n_running: impl Fn() -> Result<usize>,
    ) -> Result<()> {
        let (n, before, start) = (sized(100), processes::overhead_bytes()?, Instant::now());
        scale(n)?;
        until("all instances run", || Ok(n_running()? == n && processes::n_instances()? == n))?;
        self.add_one(SERVICE, system, ms(start) / 1e3);
        std::thread::sleep(Duration::from_millis(sized(1_000)));
        self.add_one(MEMORY, system, (processes::overhead_bytes()? - before) / 1e6 / n as f64);
        Ok(())
    }
}

/// Returns whether `part` is selected, or nothing of its `kind` is.
fn is_chosen(part: &str, kind: &[&str]) -> bool {
    let chosen = chosen_parts();
    chosen.iter().any(|it| it == part) || !chosen.iter().any(|it| kind.contains(&it.as_str()))
}

/// Returns whether a system is to be measured. The short form runs a peer only if it is named.
fn is_measured(system: &str) -> bool {
    let is_own = ["mesos", "floor"].contains(&system);
    chosen_parts().iter().any(|part| part == system) || is_chosen(system, &SYSTEMS) && (is_full() || is_own)
}

fn repeat(n_runs: usize, measure: impl FnMut() -> Result<f64>) -> Result<Samples> {
    Ok(alternate(n_runs, &mut [Box::new(measure)])?.remove(0))
}

/// Polls at a fiftieth of the time that has passed, so that polling neither slows a system down nor adds much to its time.
fn until(what: &str, mut is_true: impl FnMut() -> Result<bool>) -> Result<()> {
    let start = Instant::now();
    while !is_true()? {
        if start.elapsed() > TIMEOUT {
            return Err(format!("timed out after {TIMEOUT:?} waiting until {what}").into());
        }
        std::thread::sleep((start.elapsed() / 50).max(Duration::from_millis(2)));
    }
    Ok(())
}

fn shell() -> Result<Shell> {
    Ok(Shell { directory: scratch()?, env: Vec::new(), uid: None })
}

fn n_cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn main() {
    host::run(|| {
        print_load();
        if is_full() || SYSTEMS[2..].iter().any(|peer| is_measured(peer)) {
            // Peers listen on all interfaces, and look for the services of cloud providers.
            leave_host_network().map_err(|error| format!("the bench `peers` needs root: {error}"))?;
        }
        let mut results = Results::default();
        if tasks::is_wanted() {
            run_tasks(&mut results)?;
        }
        let benches =
            [("mesos", mesos::bench as fn(&mut _) -> _), ("nomad", nomad::bench), ("swarm", stack::on_swarm)];
        for (system, bench) in benches {
            if is_measured(system) {
                bench(&mut results)?;
            }
        }
        for system in SYSTEMS.into_iter().filter(|system| !is_measured(system)) {
            results.notes.push(format!("{system}: not selected"));
        }
        mesos_benches::plot::save("peers.svg", &plot::draw(&results)?)
    })
}

/// Nomad takes no turns with the others, because its client stays busy with the tasks that have ended.
fn run_tasks(results: &mut Results) -> Result<()> {
    let starters = [
        ("mesos", mesos::isolated as fn(&mut _) -> _),
        ("mesos", mesos::not_isolated),
        ("floor", tasks::floor),
        ("hyperqueue", tasks::hyperqueue),
        ("slurm", tasks::slurm),
    ];
    let mut runners = Vec::new();
    for (system, start) in starters {
        if is_measured(system) {
            runners.extend(start(results)?);
        }
    }
    tasks::measure(results, &mut runners, N_ROUNDS)?;
    tasks::print_ratios(results);
    Ok(())
}
