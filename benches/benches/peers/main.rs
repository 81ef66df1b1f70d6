//! `cargo bench --workspace --bench peers [-- SYSTEM… METRIC…]`: Mesos beside Nomad, Docker Swarm, Slurm, HyperQueue and the
//! floor, on one machine. Needs root and the release binary: run `cargo build --release` first. A run without arguments takes about
//! five minutes, and rewrites `docs/pictures/peers.svg`.
//!
//! | system | where it is looked for |
//! | --- | --- |
//! | `mesos` | next to this benchmark. It runs without isolation, and with `--isolation=auto` as a package does |
//! | `floor` | `sh -c`, and `xargs -P` with a process per core |
//! | `nomad` | `$NOMAD`, or `nomad` on `PATH`; conda-forge has it |
//! | `swarm` | `dockerd` and `docker` on `PATH`; Debian's `docker.io` |
//! | `slurm` | `slurmctld` on `PATH` or in `/usr/sbin`; Debian's `slurmctld`, `slurmd` and `munge` |
//! | `hyperqueue` | `$HYPERQUEUE_PYTHON`, or `python3`, with the package `hyperqueue` from PyPI |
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

mod hyperqueue;
mod mesos;
mod nomad;
mod plot;
mod processes;
mod stack;

use std::time::{Duration, Instant};

use mesos_benches::host::scratch;
use mesos_benches::peers::leave_host_network;
use mesos_benches::shell::Shell;
use mesos_benches::slurm::Slurm;
use mesos_benches::{Result, chosen_parts, host, is_full, ms, note, percentile, print_load, sized};

const SYSTEMS: [&str; 6] = ["mesos", "floor", "nomad", "swarm", "slurm", "hyperqueue"];
const METRICS: [&str; 5] = ["command", "tasks", "service", "stack", "failover"];
/// No further run of a measurement starts after this time.
const REPEAT_FOR: Duration = Duration::from_secs(10);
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

#[derive(Default)]
struct Results {
    /// Each with the name of its system.
    figures: Vec<(Metric, &'static str, f64)>,
    /// The version and the settings of each system, or why it is missing.
    notes: Vec<String>,
}

impl Results {
    fn add(&mut self, metric: Metric, system: &'static str, value: f64) {
        note(&format!("{system}: {}", metric.0), value, metric.1);
        self.figures.push((metric, system, value));
    }

    fn note(&mut self, text: String) {
        println!("{text}");
        self.notes.push(text);
    }

    /// Measures `command` and `tasks`. `run(program, n)` runs `n` tasks, and returns the milliseconds until it knew that all had
    /// ended, and how many succeeded.
    fn run_tasks(
        &mut self,
        system: &'static str,
        mut run: impl FnMut(&str, usize) -> Result<(f64, usize)>,
    ) -> Result<()> {
        // Shows that programs really run. It also warms up the system.
        if run("exit 3", 1)?.1 != 0 {
            return Err(format!("{system} reports `exit 3` as a success").into());
        }
        let mut time = |n| match run("/bin/true", n)? {
            (took, n_succeeded) if n_succeeded == n => Ok(took),
            (_, n_succeeded) => Err(format!("{system} has run {n_succeeded} of {n} tasks").into()),
        };
        if is_chosen("command", &METRICS) {
            self.add(COMMAND, system, median(15, || time(1))?);
        }
        if is_chosen("tasks", &METRICS) {
            let n = sized(200);
            self.add(TASKS, system, n as f64 * 1e3 / median(5, || time(n))?);
        }
        Ok(())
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
        self.add(SERVICE, system, ms(start) / 1e3);
        std::thread::sleep(Duration::from_millis(sized(1_000)));
        self.add(MEMORY, system, (processes::overhead_bytes()? - before) / 1e6 / n as f64);
        Ok(())
    }
}

/// Returns whether `part` is selected, or nothing of its `kind` is.
fn is_chosen(part: &str, kind: &[&str]) -> bool {
    let chosen = chosen_parts();
    chosen.iter().any(|it| it == part) || !chosen.iter().any(|it| kind.contains(&it.as_str()))
}

/// Returns the median of up to `n_runs` runs. The system gets time to become idle before each.
fn median(n_runs: usize, mut measure: impl FnMut() -> Result<f64>) -> Result<f64> {
    let (start, mut values) = (Instant::now(), Vec::new());
    while values.len() < if is_full() { n_runs } else { 1 } && start.elapsed() < REPEAT_FOR {
        std::thread::sleep(Duration::from_millis(sized(200)));
        values.push(measure()?);
    }
    Ok(percentile(&mut values, 0.5))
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
        let chosen = chosen_parts();
        if is_full() || SYSTEMS[2..].iter().any(|peer| chosen.iter().any(|it| it == peer)) {
            // Peers listen on all interfaces, and look for the services of cloud providers.
            leave_host_network().map_err(|error| format!("the bench `peers` needs root: {error}"))?;
            // Slurm resolves `localhost` with AI_ADDRCONFIG, which ignores 127.0.0.1. See getaddrinfo(3).
            shell()?.run("ip address add 127.0.0.2/8 dev lo")?;
        }
        let (mut results, benches) = (
            Results::default(),
            [mesos::bench, floor, nomad::bench, stack::on_swarm, slurm, hyperqueue::bench],
        );
        for (n, (system, bench)) in SYSTEMS.into_iter().zip(benches).enumerate() {
            if chosen.iter().any(|it| it == system) || is_chosen(system, &SYSTEMS) && (is_full() || n < 2) {
                bench(&mut results)?;
            } else {
                results.notes.push(format!("{system}: not selected"));
            }
        }
        mesos_benches::plot::save("peers.svg", &plot::draw(&results)?)
    })
}

fn floor(results: &mut Results) -> Result<()> {
    let (shell, n_cores) = (shell()?, n_cores());
    results.note(format!("The floor: sh -c, and xargs -P{n_cores} sh -c"));
    results.run_tasks("The floor", |program, n| {
        let script = match n {
            1 => program.to_owned(),
            _ => format!("seq {n} | xargs -n1 -P{n_cores} sh -c '{program}'"),
        };
        let start = Instant::now();
        let has_succeeded = shell.run(&script).is_ok();
        Ok((ms(start), if has_succeeded { n } else { 0 }))
    })
}

fn slurm(results: &mut Results) -> Result<()> {
    let Some(slurm) = Slurm::start(200)? else {
        results.note("Slurm is not installed".to_owned());
        return Ok(());
    };
    let (shell, mut n_jobs) = (&slurm.shell, 0);
    let version = shell.run("sinfo --version")?;
    let version = version.rsplit(' ').next().unwrap_or_default();
    results.note(format!("Slurm {version}: srun, and a job array; no accounting, no scheduling delays"));
    results.run_tasks("Slurm", |program, n| {
        n_jobs += 1;
        let start = Instant::now();
        if n == 1 {
            let has_succeeded = shell.run(&format!("exec srun sh -c '{program}'")).is_ok();
            return Ok((ms(start), usize::from(has_succeeded)));
        }
        // `sbatch --wait` polls only every few seconds.
        shell.run(&format!("sbatch -Q -J job{n_jobs} -o /dev/null --array=1-{n} --wrap '{program}'"))?;
        until("Slurm's queue is empty", || Ok(shell.run("squeue -h -o %i")?.is_empty()))?;
        Ok((ms(start), shell.run(&format!("squeue -hr -n job{n_jobs} -t CD -o %i"))?.lines().count()))
    })
}
