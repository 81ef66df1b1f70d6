//! Reproduces table 2 of the Mesos paper (Hindman et al., NSDI 2011): ramp-up time, completion time and
//! utilization for a framework entitled to k slots. The scenarios are in `docs/paper`.

use std::path::Path;

use mesos_simulate::scenario::Scenario;
use mesos_simulate::{Outcome, mean};

/// K is the number of slots, T the mean task duration of the other frameworks, and BETA the job's run time on
/// all slots, in units of T.
const K: u32 = 100;
const T: f64 = 100.0;
const BETA: f64 = 1.0;

/// The measurements of a scenario, in units of T.
#[derive(Debug)]
struct Measured {
    ramp_up: f64,
    completion: f64,
    utilisation: f64,
}

/// Measures a scenario, averaged over `n_seeds` seeds.
fn measure(scenario: &str, changes: &[(&str, &str)], n_seeds: u64) -> Measured {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../docs/paper/{scenario}.toml"));
    let run = |seed: u64| -> Outcome {
        let seed = seed.to_string();
        let changes: Vec<_> = changes.iter().copied().chain([("seed", seed.as_str())]).collect();
        let scenario = Scenario::read(&path, &changes).unwrap();
        mesos_simulate::run(&scenario, &mut |_| {}).unwrap()
    };
    let runs: Vec<_> = (1..=n_seeds).map(run).collect();
    let over_all = |of: fn(&Outcome) -> f64| mean(&runs.iter().map(of).collect::<Vec<_>>());
    let measured = Measured {
        ramp_up: over_all(|outcome| outcome.frameworks[1].ramp_up.unwrap() / T),
        completion: over_all(|outcome| outcome.frameworks[1].completions[0] / T),
        utilisation: over_all(|outcome| outcome.frameworks[1].working),
    };
    println!("{scenario}: {measured:?}");
    measured
}

/// The k-th harmonic number: the exact mean of the maximum of k unit exponentials, which the paper
/// approximates as ln k.
fn harmonic(k: u32) -> f64 {
    (1..=k).map(|n| 1.0 / f64::from(n)).sum()
}

/// The tolerance for effects outside the paper's model: a slot waits up to 20 ms for its next offer, which is
/// 1 % of a task of T/50, and the number of slots is finite, which adds another 1 %.
const MODEL: f64 = 0.025;

/// Three standard errors of the mean over `n_seeds` seeds. The maximum of many unit exponentials has a
/// standard deviation of π/√6. With random seeds, a correct implementation would fail once in a few hundred
/// runs.
fn noise(n_seeds: u64) -> f64 {
    3.0 * 1.2825 / (n_seeds as f64).sqrt()
}

fn near(what: &str, measured: f64, theory: f64, tolerance: f64) {
    assert!(
        (measured - theory).abs() <= tolerance,
        "{what}: measured {measured:.3}, expected {theory:.3} ± {tolerance:.3}"
    );
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn elastic_framework_among_constant_tasks() {
    let it = measure("elastic-constant", &[], 1);
    near("ramp-up", it.ramp_up, 1.0, MODEL);
    near("completion", it.completion, 0.5 + BETA, MODEL * (0.5 + BETA));
    near("utilisation", it.utilisation, 1.0, MODEL);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn elastic_framework_among_exponential_tasks() {
    const SEEDS: u64 = 5;
    let it = measure("elastic-exponential", &[], SEEDS);
    // It completes at C, when k (C − 1 + e^−C) slots times T have been worked: C − 1 + e^−C = β.
    let work = |c: f64| c - 1.0 + (-c).exp();
    let mut c = 0.0;
    while work(c) < BETA {
        c += 1e-4;
    }
    // The paper says (1 + β) T, which leaves out e^−C: 2, not 1.84.
    assert!((c - 1.841).abs() < 1e-3, "{c}");
    // The work done by then is a sum over k independent slots, so its noise is that of one slot divided by √k.
    near("completion", it.completion, c, MODEL * c + noise(SEEDS * u64::from(K)));
    near("utilisation", it.utilisation, 1.0, MODEL);
    // The job completed before it had all slots. A long enough job ramps up at the same time as a rigid job,
    // because the same seed gives the other frameworks the same tasks. A test below checks that this time is
    // T ln k.
    let changes = [("tasks.f", "1000"), ("duration.f", "100secs"), ("master.allocation_interval", "100ms")];
    let long = measure("elastic-exponential", &changes, 2);
    let rigid = measure("rigid-exponential", &[], 2);
    near("ramp-up", long.ramp_up, rigid.ramp_up, 0.01);
}

#[test]
fn rigid_framework_among_constant_tasks() {
    let it = measure("rigid-constant", &[], 1);
    near("ramp-up", it.ramp_up, 1.0, MODEL);
    near("completion", it.completion, 1.0 + BETA, MODEL * (1.0 + BETA));
    let utilisation = BETA / (0.5 + BETA);
    near("utilisation", it.utilisation, utilisation, MODEL * utilisation);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn rigid_framework_among_exponential_tasks() {
    const SEEDS: u64 = 20;
    let it = measure("rigid-exponential", &[], SEEDS);
    let h = harmonic(K);
    near("ramp-up", it.ramp_up, h, MODEL * h + noise(SEEDS));
    near("completion", it.completion, h + BETA, MODEL * h + noise(SEEDS));
    // Each slot is held from its acquisition, at time 1 on average, until all slots are acquired.
    let utilisation = BETA / (h - 1.0 + BETA);
    // The ramp-up time is the noisy part of the denominator.
    let relative = noise(SEEDS) / (h - 1.0 + BETA);
    near("utilisation", it.utilisation, utilisation, utilisation * (MODEL + 1.5 * relative));
}
