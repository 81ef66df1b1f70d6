//! The metrics `command` and `tasks`. The systems take turns, because the machine's speed drifts.

use std::time::Instant;

use mesos_benches::hyperqueue::HyperQueue;
use mesos_benches::samples::{Measure, Samples, alternate};
use mesos_benches::slurm::Slurm;
use mesos_benches::{Result, Target, ms, sized};

use crate::mesos::{ISOLATED, NOT_ISOLATED};
use crate::{COMMAND, METRICS, Metric, Results, TASKS, is_chosen, n_cores, shell, until};

const FLOOR: &str = "The floor";
const HYPERQUEUE: &str = "HyperQueue";
const N_TASKS: usize = 200;

/// Runs a number of tasks of a program. Returns the milliseconds until all were known to have ended, and how many succeeded.
type RunTasks<'a> = Box<dyn FnMut(&str, usize) -> Result<(f64, usize)> + 'a>;

/// A running system.
pub(crate) struct Runner<'a> {
    pub(crate) system: &'static str,
    pub(crate) run: RunTasks<'a>,
}

pub(crate) fn is_wanted() -> bool {
    is_chosen("command", &METRICS) || is_chosen("tasks", &METRICS)
}

/// Measures the runners in turns. `n_rounds` is for `tasks`; `command` has five times as many.
pub(crate) fn measure(results: &mut Results, runners: &mut [Runner<'_>], n_rounds: usize) -> Result<()> {
    for Runner { system, run } in runners.iter_mut() {
        // Shows that programs really run. It also warms up the system.
        if run("exit 3", 1)?.1 != 0 {
            return Err(format!("{system} reports `exit 3` as a success").into());
        }
    }
    if is_chosen("command", &METRICS) {
        for (samples, runner) in time(runners, 1, 5 * n_rounds)?.into_iter().zip(&*runners) {
            results.add(COMMAND, runner.system, samples);
        }
    }
    if is_chosen("tasks", &METRICS) {
        let n_tasks = sized(N_TASKS);
        for (samples, runner) in time(runners, n_tasks, n_rounds)?.into_iter().zip(&*runners) {
            results.add(TASKS, runner.system, samples.map(|took_ms| n_tasks as f64 * 1e3 / took_ms));
        }
    }
    Ok(())
}

fn time(runners: &mut [Runner<'_>], n_tasks: usize, n_rounds: usize) -> Result<Vec<Samples>> {
    let mut measures: Vec<Measure<'_>> = Vec::new();
    for Runner { system, run } in runners {
        measures.push(Box::new(move || match run("/bin/true", n_tasks)? {
            (took_ms, n_succeeded) if n_succeeded == n_tasks => Ok(took_ms),
            (_, n_succeeded) => Err(format!("{system} has run {n_succeeded} of {n_tasks} tasks").into()),
        }));
    }
    alternate(n_rounds, &mut measures)
}

/// Prints the ratios that have a target, as far as both systems were measured.
pub(crate) fn print_ratios(results: &Results) {
    let print = |metric: Metric, system: &str, peer: &str, target: Target| {
        if let (Some(ours), Some(theirs)) = (results.samples(metric, system), results.samples(metric, peer)) {
            ours.divided_by(theirs).print_ratio(&format!("{system} / {peer}: {}", metric.1), target);
        }
    };
    print(TASKS, ISOLATED, FLOOR, Target::AtLeast(0.45));
    print(TASKS, NOT_ISOLATED, FLOOR, Target::AtLeast(0.6));
    print(TASKS, NOT_ISOLATED, HYPERQUEUE, Target::AtLeast(2.0));
    print(COMMAND, ISOLATED, HYPERQUEUE, Target::AtMost(0.5));
}

pub(crate) fn floor(results: &mut Results) -> Result<Option<Runner<'static>>> {
    let (shell, n_cores) = (shell()?, n_cores());
    results.note(format!("{FLOOR}: sh -c, and xargs -P{n_cores} sh -c"));
    let run = move |program: &str, n_tasks| {
        let script = match n_tasks {
            1 => program.to_owned(),
            _ => format!("seq {n_tasks} | xargs -n1 -P{n_cores} sh -c '{program}'"),
        };
        let start = Instant::now();
        let has_succeeded = shell.run(&script).is_ok();
        Ok((ms(start), if has_succeeded { n_tasks } else { 0 }))
    };
    Ok(Some(Runner { system: FLOOR, run: Box::new(run) }))
}

pub(crate) fn slurm(results: &mut Results) -> Result<Option<Runner<'static>>> {
    let Some(slurm) = Slurm::start(N_TASKS as u32)? else {
        results.note("Slurm is not installed".to_owned());
        return Ok(None);
    };
    let version = slurm.shell.run("sinfo --version")?;
    let version = version.rsplit(' ').next().unwrap_or_default();
    results.note(format!("Slurm {version}: srun, and a job array; no accounting, no scheduling delays"));
    let mut n_jobs = 0;
    let run = move |program: &str, n_tasks| {
        n_jobs += 1;
        let (shell, start) = (&slurm.shell, Instant::now());
        if n_tasks == 1 {
            let has_succeeded = shell.run(&format!("exec srun sh -c '{program}'")).is_ok();
            return Ok((ms(start), usize::from(has_succeeded)));
        }
        // `sbatch --wait` polls only every few seconds.
        shell
            .run(&format!("sbatch -Q -J job{n_jobs} -o /dev/null --array=1-{n_tasks} --wrap '{program}'"))?;
        until("Slurm's queue is empty", || Ok(shell.run("squeue -h -o %i")?.is_empty()))?;
        Ok((ms(start), shell.run(&format!("squeue -hr -n job{n_jobs} -t CD -o %i"))?.lines().count()))
    };
    Ok(Some(Runner { system: "Slurm", run: Box::new(run) }))
}

pub(crate) fn hyperqueue(results: &mut Results) -> Result<Option<Runner<'static>>> {
    let Some(queue) = HyperQueue::start(n_cores())? else {
        results.note("HyperQueue is not installed".to_owned());
        return Ok(None);
    };
    results.note(format!(
        "HyperQueue {}: hq submit --wait; no isolation, no output files, state only in memory",
        queue.version
    ));
    let run = move |program: &str, n_tasks| {
        let flags = format!("--wait --array=1-{n_tasks} --stdout=none --stderr=none");
        let start = Instant::now();
        queue.shell.run(&format!(r#"exec "$HQ" submit {flags} -- sh -c '{program}'"#))?;
        let took_ms = ms(start);
        let tasks = queue.shell.run(r#""$HQ" --output-mode=json task list last"#)?;
        Ok((took_ms, tasks.matches(r#""state": "finished""#).count()))
    };
    Ok(Some(Runner { system: HYPERQUEUE, run: Box::new(run) }))
}
