//! `cargo bench --workspace --bench commands [-- WORD…]`: every everyday command and API operation, as a member of a cluster
//! from `mesos init`. Needs root and the release binary: run `cargo build --release` first. A word selects the operations that
//! contain it.
//!
//! Each operation is timed on a small cluster, and on one with ten times as many machines, services, jobs and log lines. It is
//! timed near the master, and over a link with a delay. The table has the worst operations first:
//!
//! - *growth* is the time on the large cluster, divided by that on the small one. It must not exceed that of the input. An
//!   operation on one thing may take three times as long, because the large cluster's machines share the same cores.
//! - *round trips* is the time that the link adds, divided by its round-trip time. It includes the handshake of TLS, but not
//!   that of TCP.

mod operations;
mod workload;

use std::time::{Duration, Instant};

use mesos_benches::samples::Samples;
use mesos_benches::shell::Shell;
use mesos_benches::{Result, chosen_parts, host, is_full, link, member, ms, note, print_load};
use mesos_testkit::{Cluster, Role};

use self::operations::{Action, OPERATIONS, Operation, Scope};

/// How many times larger the large cluster is.
const SCALE: usize = 10;
/// In each direction.
const DELAY: Duration = Duration::from_millis(20);
const GROWTH_OF_ONE_MAX: f64 = 3.0;
const ROUND_TRIPS_MAX: f64 = 8.0;
const N_RUNS_NEAR: usize = 3;
const N_RUNS_FAR: usize = 3;

/// The median milliseconds of one operation on one cluster.
struct Times {
    near: f64,
    far: f64,
}

impl Times {
    fn round_trips(&self) -> f64 {
        (self.far - self.near) / (2e3 * DELAY.as_secs_f64())
    }
}

struct Row {
    name: String,
    scope: Scope,
    small: Times,
    large: Times,
}

impl Row {
    fn growth(&self) -> f64 {
        self.large.near / self.small.near
    }

    fn round_trips(&self) -> f64 {
        self.small.round_trips().max(self.large.round_trips())
    }

    /// Over 1 if the operation misses a bound.
    fn badness(&self) -> f64 {
        let growth_max = match self.scope {
            Scope::One => GROWTH_OF_ONE_MAX,
            Scope::All => SCALE as f64,
        };
        (self.growth() / growth_max).max(self.round_trips() / ROUND_TRIPS_MAX)
    }
}

fn main() {
    host::run(|| {
        if !nix::unistd::geteuid().is_root() {
            println!("skipped: the bench `commands` needs root");
            return Ok(());
        }
        print_load();
        let words = chosen_parts();
        let is_chosen = |name: String| words.is_empty() || words.iter().any(|word| name.contains(word));
        let operations: Vec<_> = OPERATIONS.iter().filter(|operation| is_chosen(operation.name())).collect();
        let small = on_own_thread(1, &operations)?;
        if !is_full() {
            return Ok(());
        }
        let large = on_own_thread(SCALE, &operations)?;
        let mut rows = Vec::new();
        for (operation, (small, large)) in operations.iter().zip(small.into_iter().zip(large)) {
            rows.push(Row { name: operation.name(), scope: operation.scope, small, large });
        }
        print_table(rows);
        Ok(())
    })
}

/// A cluster moves its thread to its network.
fn on_own_thread(scale: usize, operations: &[&Operation]) -> Result<Vec<Times>> {
    let measure = || measure_cluster(scale, operations).map_err(|error| error.to_string());
    let outcome = std::thread::scope(|scope| scope.spawn(measure).join());
    Ok(outcome.map_err(|_| "a measurement has panicked")??)
}

fn measure_cluster(scale: usize, operations: &[&Operation]) -> Result<Vec<Times>> {
    println!("filling a cluster of {scale} machines");
    let cluster = member::cluster(workload::CPUS_PER_MACHINE)?.network().workers(scale - 1).start();
    let shell = member::shell(&cluster)?;
    workload::create(&cluster, &shell, scale)?;
    let medians = |n_runs: usize| -> Result<Vec<f64>> {
        operations.iter().map(|operation| median(&cluster, &shell, operation, n_runs)).collect()
    };
    println!("timing {} operations near its master", operations.len());
    let near = medians(N_RUNS_NEAR)?;
    println!("timing them over the link");
    link::delay(&shell, cluster.machines[0].address(Role::Master), DELAY)?;
    let far = medians(N_RUNS_FAR)?;
    Ok(near.into_iter().zip(far).map(|(near, far)| Times { near, far }).collect())
}

fn median(cluster: &Cluster, shell: &Shell, operation: &Operation, n_runs: usize) -> Result<f64> {
    let mut samples = Samples::default();
    for _ in 0..if is_full() { n_runs } else { 1 } {
        shell.run(operation.prepare)?;
        let start = Instant::now();
        match operation.action {
            Action::Command(script) => drop(shell.run(&format!("exec {script}"))?),
            Action::Request { method, path, body } => {
                let token = cluster.member().token;
                let (status, answer) = cluster.request(cluster.port, method, path, Some(&token), body);
                if status != 200 {
                    return Err(format!("{method} {path} has the status {status}: {answer}").into());
                }
            }
        }
        samples.0.push(ms(start));
    }
    note(&format!("  {:.62}", operation.name()), samples.median(), "ms");
    Ok(samples.median())
}

fn print_table(mut rows: Vec<Row>) {
    rows.sort_by(|first, second| second.badness().total_cmp(&first.badness()));
    println!(
        "\n{:<64} {:>9} {:>9} {:>7}   round trips: small, large",
        "operation", "small, ms", "large, ms", "growth"
    );
    for row in rows {
        let verdict = if row.badness() > 1.0 { "not reached" } else { "" };
        println!(
            "{:<64.64} {:>9.1} {:>9.1} {:>7.1} {:>21.1} {:>6.1}  {verdict}",
            row.name,
            row.small.near,
            row.large.near,
            row.growth(),
            row.small.round_trips(),
            row.large.round_trips()
        );
    }
    println!(
        "The bounds are a growth of {SCALE}, or {GROWTH_OF_ONE_MAX} for one thing, and {ROUND_TRIPS_MAX} round trips."
    );
}
