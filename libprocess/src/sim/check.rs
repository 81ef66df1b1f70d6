//! Runs a scenario with many seeds, checks that it is deterministic, and shrinks a failure.

use std::collections::BTreeSet;
use std::fmt;

use super::faults::{Fault, Faults};
use super::{Seed, Simulation};
use crate::base::panic::catch_panic;

/// The most runs that shrinking one failure may take.
const MAX_SHRINK_RUNS: usize = 500;

/// Runs `scenario` once for each seed, and a second time to check that it is deterministic. If `LIBPROCESS_SEED` is
/// set, runs only that seed.
///
/// The scenario must create its own state, because it is run many times.
///
/// # Panics
///
/// Panics with the report of the first [`Failure`].
#[track_caller]
pub fn check(seeds: impl IntoIterator<Item = u64>, scenario: impl Fn(&mut Simulation)) {
    let result = match Seed::given() {
        Some(seed) => try_check([seed.0], scenario),
        None => try_check(seeds, scenario),
    };
    if let Err(failure) = result {
        panic!("{failure}");
    }
}

/// Like [`check`], but returns the failure, and ignores `LIBPROCESS_SEED`.
///
/// # Errors
///
/// Fails at the first seed for which the scenario or a process panics, or for which two runs differ.
pub fn try_check(
    seeds: impl IntoIterator<Item = u64>,
    scenario: impl Fn(&mut Simulation),
) -> Result<(), Failure> {
    for seed in seeds.into_iter().map(Seed) {
        let run = |only| Run::of(seed, only, &scenario);
        let (first, second) = (run(None), run(None));
        if first.digest != second.digest {
            let lines = |run: &Run| {
                run.log.lines().chain(["(end of the log)"]).map(str::to_owned).collect::<Vec<_>>()
            };
            let different = lines(&first).into_iter().zip(lines(&second)).find(|(one, other)| one != other);
            let (first, second) = different.unwrap_or_default();
            return Err(Failure::Nondeterministic { seed, first, second });
        }
        if first.panic.is_some() || second.panic.is_some() {
            let failed = if first.panic.is_some() { first } else { second };
            let n_faults_before = failed.faults.len();
            let Run { panic, faults, diagram, .. } = shrink(failed, |only| run(Some(only)));
            return Err(Failure::Panic {
                seed,
                message: panic.unwrap_or_default(),
                n_faults_before,
                faults,
                diagram,
            });
        }
    }
    Ok(())
}

/// Why [`check`] has failed. It displays as a report.
#[derive(Debug)]
pub enum Failure {
    /// The scenario or a process panicked.
    Panic {
        /// The seed that replays the original run.
        seed: Seed,
        /// The panic message of the shrunk run.
        message: String,
        /// The number of faults in the original run.
        n_faults_before: usize,
        /// The faults that are left after shrinking, in order.
        faults: Vec<Fault>,
        /// The [sequence diagram](Simulation::sequence_diagram) of the shrunk run.
        diagram: String,
    },
    /// Two runs with one seed differ. The usual causes are `tokio::select!` without `biased;`, the iteration order of a `HashMap`, the real clock, and
    /// random numbers that do not come from the context.
    Nondeterministic {
        /// The seed of both runs.
        seed: Seed,
        /// The first log line that differs, in the first run. Empty if the log's text was not kept.
        first: String,
        /// That line in the second run.
        second: String,
    },
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Panic { seed: Seed(seed), message, n_faults_before, faults, diagram } => {
                writeln!(f, "seed {seed} failed (replay with LIBPROCESS_SEED={seed}): {message}")?;
                writeln!(f, "\nIt fails with {} of its {n_faults_before} faults:", faults.len())?;
                faults.iter().try_for_each(|fault| writeln!(f, "- {fault}"))?;
                write!(f, "\n```mermaid\n{diagram}```")
            }
            Failure::Nondeterministic { seed: Seed(seed), first, second } => write!(
                f,
                "two runs with seed {seed} differ; look for `tokio::select!` without `biased;`, iteration over a HashMap, \
                 another thread, the real clock, or random numbers that do not come from `ctx.rng()`\n first run: {first}\nsecond run: {second}"
            ),
        }
    }
}

impl std::error::Error for Failure {}

struct Run {
    panic: Option<String>,
    faults: Vec<Fault>,
    digest: u64,
    log: String,
    diagram: String,
}

impl Run {
    fn of(seed: Seed, only: Option<BTreeSet<Fault>>, scenario: &dyn Fn(&mut Simulation)) -> Run {
        let mut sim = Simulation::new(seed);
        sim.world.state.lock().faults = Some(Faults::new(only));
        let panic = catch_panic(|| scenario(&mut sim)).err().map(|panic| panic.0);
        let faults = sim.world.state.lock().faults.take().unwrap_or_default().injected;
        let diagram = panic.as_ref().map(|_| sim.sequence_diagram()).unwrap_or_default();
        Run { panic, faults, digest: sim.digest(), log: sim.log(), diagram }
    }

    /// The first line of the panic message without its numbers, which vary with the faults. Leaving out a crash can
    /// break the scenario in another way, and that must not be mistaken for the original failure.
    fn symptom(&self) -> Option<String> {
        Some(
            self.panic.as_ref()?.lines().next().unwrap_or_default().replace(|c: char| c.is_ascii_digit(), ""),
        )
    }
}

/// Removes ever smaller groups of faults while the run still fails in the same way. This is delta debugging: Zeller and
/// Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", 2002.
fn shrink(mut failed: Run, run: impl Fn(BTreeSet<Fault>) -> Run) -> Run {
    let symptom = failed.symptom();
    let (mut size, mut start, mut has_shrunk) = (failed.faults.len(), 0, false);
    for _ in 0..MAX_SHRINK_RUNS {
        if start >= failed.faults.len() {
            if failed.faults.is_empty() || size == 1 && !has_shrunk {
                break;
            }
            (size, start, has_shrunk) = (size.div_ceil(2), 0, false);
        }
        let others = failed.faults[..start].iter().chain(failed.faults.iter().skip(start + size));
        let candidate = run(others.cloned().collect());
        if candidate.symptom() == symptom {
            (failed, has_shrunk) = (candidate, true);
        } else {
            start += size;
        }
    }
    failed
}
