//! Injects faults into a cluster of four machines from `mesos init` while clients use it, in the manner of Jepsen's nemesis.
//!
//! `cargo xtask machines` runs a short, fixed list of faults. `cargo xtask nemesis` draws faults from seeds. Timing is
//! real, so two runs of a seed are similar, not identical. `faults.rs` checks what `mesos status` reports, and
//! `workload.rs` has the invariants. A violation is a panic, which keeps the logs.
//!
//! | variable | |
//! | --- | --- |
//! | `NEMESIS_SEEDS` | a seed, or a range such as `1-20` |
//! | `NEMESIS_SECONDS` | for how long each seed injects faults |
//! | `NEMESIS_FAULTS` | draw only these faults, such as `Restore,FullDisk` |
//! | `NEMESIS_JOBS` | how many seeds run at once; by default, one for each core |

mod client;
mod damage;
mod faults;
mod machines;
mod queue;
mod workload;

use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use mesos_testkit::SOON;
use parking_lot::Mutex;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus as SeededRng;

use self::faults::{Fault, Length, Nemesis};
use self::workload::Workload;

/// The time within which `mesos status` is documented to report a problem.
const REPORT_WITHIN: Duration = Duration::from_secs(15);

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn the_cluster_reports_faults_and_recovers_from_them() {
    match std::env::var("NEMESIS_SEEDS") {
        Ok(seeds) => long_run(&seeds),
        Err(_) => short_run(),
    }
}

/// Shares the machine with other tests, so it does not check how soon a problem is reported.
fn short_run() {
    let has_passed = run(0, SOON, |nemesis| {
        for fault in [
            Fault::RebootChanged,
            Fault::WrongClock,
            Fault::FullDisk,
            Fault::DamagedRegistry,
            Fault::PowerOffLeader,
            Fault::Restore,
        ] {
            nemesis.inject(fault, Length::UntilReported);
        }
    });
    assert!(has_passed);
}

fn long_run(seeds: &str) {
    let number = |text: &str| text.parse::<u64>().unwrap_or_else(|_| panic!("`{text}` is not a number"));
    let setting = |name, default| std::env::var(name).map_or(default, |text| number(&text));
    let (first, last) = seeds.split_once('-').unwrap_or((seeds, seeds));
    let seeds = number(first)..=number(last);
    assert!(!seeds.is_empty(), "the range of seeds is empty");
    let duration = Duration::from_secs(setting("NEMESIS_SECONDS", 120));
    let faults = std::env::var("NEMESIS_FAULTS")
        .map_or(Fault::ALL.to_vec(), |names| names.split(',').map(Fault::named).collect());
    let random_faults = |nemesis: &mut Nemesis<'_>| {
        let start = Instant::now();
        while start.elapsed() < duration {
            std::thread::sleep(Duration::from_millis(nemesis.rng.random_range(0..3000)));
            let fault = *faults.choose(&mut nemesis.rng).expect("a fault");
            let length = *Length::ALL.choose(&mut nemesis.rng).expect("a length");
            nemesis.inject(fault, length);
        }
    };

    let (queue, failed) = (Mutex::new(seeds.clone()), Mutex::new(Vec::new()));
    let n_cores = std::thread::available_parallelism().map_or(1, |n| n.get() as u64);
    std::thread::scope(|scope| {
        for _ in 0..setting("NEMESIS_JOBS", n_cores).max(1) {
            scope.spawn(|| {
                for seed in std::iter::from_fn(|| queue.lock().next()) {
                    if !run(seed, REPORT_WITHIN, random_faults) {
                        failed.lock().push(seed);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner();
    println!("{} seeds, {} with a violation", seeds.count(), failed.len());
    assert!(failed.is_empty(), "seeds with a violation: {failed:?}");
}

/// Runs `inject` against a new cluster, and returns whether all invariants held.
fn run(seed: u64, report_within: Duration, inject: impl FnOnce(&mut Nemesis<'_>) + Send) -> bool {
    let dir = tempfile::Builder::new().prefix(&format!("nemesis-{seed}-")).tempdir().expect("a directory");
    // Tasks run as `nobody`, and record their starts here.
    std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o777)).expect("our own directory");
    let test = || {
        let mut rng = SeededRng::seed_from_u64(seed);
        let mut cluster = machines::start(dir.path());
        let workload = Workload::start(dir.path(), rng.random());
        inject(&mut Nemesis {
            cluster: &mut cluster,
            workload: &workload,
            rng,
            report_within,
            healthy_masters: Vec::new(),
        });
        workload.check(&cluster);
        machines::check_daemons(&mut cluster);
    };
    // The cluster moves its thread into new namespaces.
    let thread = std::thread::Builder::new().name(format!("seed {seed}"));
    let has_passed =
        std::thread::scope(|scope| thread.spawn_scoped(scope, test).expect("a thread").join().is_ok());
    if !has_passed {
        println!("seed {seed}: VIOLATION; the logs are in {}", dir.keep().display());
    }
    has_passed
}

/// Prints a line with the seed, and the time in the format of the daemons' logs.
fn log(text: impl std::fmt::Display) {
    println!("{:.1} {}: {text}", jiff::Timestamp::now(), std::thread::current().name().unwrap_or_default());
}
