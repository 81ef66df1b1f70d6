//! `mesos simulate`.

mod pool;
mod queue;
mod summary;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::bail;
use clap::{Args, Subcommand};
use mesos_simulate::convert::{Format, Sizes};
use mesos_simulate::fairness::Policy;
use mesos_simulate::scenario::{Scenario, Sweep, trace};
use mesos_simulate::{FrameworkOutcome, Outcome, convert, fairness, mean, quantile};

use crate::output::{self, Rows, outln};
use crate::output_file;
use crate::progress::StderrProgress;

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, arg_required_else_help = true)]
#[command(after_help = "Examples:
  mesos simulate two-teams.toml --plot two-teams.svg
  mesos simulate two-teams.toml --sweep weight.ads=1,2,4
  mesos simulate today.toml --compare with-the-new-team.toml

The real master and allocator run, in virtual time, with agents whose tasks only sleep. The same file and seed give the
same results.")]
pub(crate) struct SimulateFlags {
    #[command(subcommand)]
    command: Option<SimulateCommand>,
    /// Scenario file that describes the agents, frameworks, jobs and faults.
    #[arg(value_name = "SCENARIO")]
    scenario: Option<PathBuf>,
    /// Second scenario to compare with the first.
    #[arg(long = "compare", value_name = "SCENARIO")]
    compare: Option<PathBuf>,
    /// Run the scenario once per value, e.g. weight.ads=1,2,4. If repeated, run every combination.
    ///
    /// NAME is a framework or a group of agents in the scenario, and FIELD is one of its fields. A job field is set on
    /// every job of that framework. To vary the random seed or a master flag, write seed=1..20 or
    /// master.allocation_interval=1secs,5secs.
    #[arg(long = "sweep", value_name = "FIELD.NAME=VALUE,…")]
    sweep: Vec<Sweep>,
    /// Print ramp-up time, job time and utilization instead, as means over the seeds of --sweep.
    #[arg(long = "summary")]
    summary: bool,
    /// Plot shares, wait times and offers to this file.
    #[arg(long = "plot", value_name = "OUT.svg", value_parser = output_file::svg_path)]
    plot: Option<PathBuf>,
}

#[derive(Subcommand, Debug, Clone)]
enum SimulateCommand {
    /// Convert a published cluster trace into a scenario.
    Convert {
        /// Trace format.
        #[arg(value_enum)]
        format: Format,
        /// Trace files, in any order. They may be gzip-compressed.
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
        /// Scenario file to write. The jobs go to a .csv file next to it.
        #[arg(long = "out", value_name = "OUT.toml")]
        out: PathBuf,
        #[command(flatten)]
        sizes: Sizes,
    },
    /// Replay a trace through the batch queue, beside first come, first served.
    Queue(queue::QueueFlags),
    /// Run services with a daily cycle and a backlog of jobs in one pool, and on machines divided between them.
    Pool(pool::PoolFlags),
    /// Compare the fairness of DRF and its alternatives on random demands.
    Fairness {
        /// Number of random allocation problems.
        #[arg(long = "problems", default_value_t = 1_000)]
        problems: u32,
        /// Random seed for the demands.
        #[arg(long = "seed", default_value_t = 1)]
        seed: u64,
    },
}

pub(crate) fn run(flags: SimulateFlags) -> anyhow::Result<ExitCode> {
    match &flags.command {
        Some(SimulateCommand::Convert { format, files, out, sizes }) => convert(*format, files, out, *sizes)?,
        Some(SimulateCommand::Fairness { problems, seed }) => {
            output::print(&fairness_table(*problems, *seed));
        }
        Some(SimulateCommand::Queue(flags)) => queue::run(flags)?,
        Some(SimulateCommand::Pool(flags)) => pool::run(flags)?,
        None => simulate(&flags)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn simulate(flags: &SimulateFlags) -> anyhow::Result<()> {
    output::reserve_stdout_for(flags.plot.as_deref());
    if let Some(plot) = &flags.plot {
        output_file::check_not_input(plot, flags.scenario.iter().chain(&flags.compare))?;
    }
    let mut keys = std::collections::BTreeSet::new();
    if let Some(Sweep { key, .. }) = flags.sweep.iter().find(|it| !keys.insert(&it.key)) {
        let why = format!("--sweep has {key} twice; list all its values once, as in {key}=1,2");
        bail!(crate::error::CommandError::Usage(why));
    }
    let mut runs = Vec::new();
    for path in flags.scenario.iter().chain(&flags.compare) {
        for changes in combinations(&flags.sweep) {
            runs.push((label(flags, path, &changes), Scenario::read(path, &changes)?));
        }
    }
    /// The resolution of the progress of one run.
    const STEPS: u64 = 1000;
    let (mut progress, n_steps) = (StderrProgress::new("steps"), STEPS * runs.len() as u64);
    let mut outcomes = Vec::new();
    for (label, scenario) in runs {
        let before = STEPS * outcomes.len() as u64;
        let outcome = mesos_simulate::run(&scenario, &mut |at| {
            let detail = format!("{:.1} h simulated  {label}", at.now.as_secs_f64() / 3600.0);
            progress.set(before + (at.done * STEPS as f64) as u64, n_steps, detail);
        })?;
        outcomes.push((label, outcome));
    }
    drop(progress);
    output::print(&if flags.summary { summary::table(&outcomes) } else { report(&outcomes) });
    output::print(&notes(&outcomes));
    if let Some(path) = &flags.plot {
        output_file::write(path, mesos_simulate::plot(&outcomes)?)?;
        outln!("drawn: {}", path.display());
    }
    Ok(())
}

fn convert(format: Format, files: &[PathBuf], out: &Path, sizes: Sizes) -> anyhow::Result<()> {
    let jobs = out.with_extension("csv");
    output_file::check_not_input(out, files)?;
    output_file::check_not_input(&jobs, files)?;
    let converted = convert::convert(format, files, sizes)?;
    let mut lines = format!("{}\n", trace::HEADER);
    converted.jobs.iter().for_each(|job| lines.push_str(&format!("{job}\n")));
    let mut agents = converted.agents;
    if agents.is_empty() {
        // The trace has no machine records.
        agents.push((100, format!("cpus:{};mem:{}", sizes.cpus, sizes.mem)));
    }
    let name =
        |path: &Path| path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let mut scenario = format!("trace = {:?}\n", name(&jobs));
    for (n, (count, resources)) in agents.iter().enumerate() {
        scenario.push_str(&format!(
            "\n[[agents]]\nname = \"machine-{}\"\ncount = {count}\nresources = {resources:?}\n",
            n + 1
        ));
    }
    for (path, text) in [(jobs.as_path(), lines), (out, scenario)] {
        output_file::write(path, text)?;
    }
    let n_tasks: usize = converted.jobs.iter().map(|job| job.durations.len()).sum();
    outln!(
        "{} jobs with {n_tasks} tasks, {} left out: {}",
        converted.jobs.len(),
        converted.n_incomplete,
        out.display()
    );
    Ok(())
}

/// Tabulates how often each policy violates each fairness property, and the worst violation as a fraction of
/// the machine.
fn fairness_table(n_problems: u32, seed: u64) -> String {
    let policies = [
        ("DRF", Policy::Drf),
        ("asset fairness", Policy::AssetFairness),
        ("CEEI", Policy::Ceei),
        ("14 slots", Policy::Slots(14)),
    ];
    let heads = ["TASKS", "POLICY", "LESS THAN EQUAL PART", "ENVY", "WASTE", "LIES PAY"];
    let heads = heads.into_iter().enumerate().map(|(n, head)| (head, n > 1)).collect();
    let mut rows = Vec::new();
    for (tasks, is_whole) in [("divisible", false), ("whole", true)] {
        for (name, policy) in policies {
            let failures = fairness::measure(policy, is_whole, n_problems, seed);
            let cells = failures.counts().into_iter().zip(failures.worst()).map(|(n, worst)| match n {
                0 => "never".to_owned(),
                n => format!(
                    "{:.1} % by {:.1} %",
                    100.0 * f64::from(n) / f64::from(n_problems.max(1)),
                    100.0 * worst
                ),
            });
            rows.push([tasks.to_owned(), name.to_owned()].into_iter().chain(cells).collect());
        }
    }
    Rows::new(heads, true).lines(&rows)
}

/// Returns the Cartesian product of the sweeps' values.
fn combinations(sweeps: &[Sweep]) -> Vec<Vec<(&str, &str)>> {
    sweeps.iter().fold(vec![Vec::new()], |before, sweep| {
        let with = |changes: &Vec<(_, _)>| {
            let changes = changes.clone();
            sweep.values.iter().map(move |value| {
                let mut changes = changes.clone();
                changes.push((sweep.key.as_str(), value.as_str()));
                changes
            })
        };
        before.iter().flat_map(with).collect()
    })
}

/// Returns the label that distinguishes a run from the others.
fn label(flags: &SimulateFlags, path: &Path, changes: &[(&str, &str)]) -> String {
    let changes = changes.iter().map(|(key, value)| format!("{key}={value}"));
    let file = path.file_stem().map(|stem| stem.to_string_lossy().into_owned());
    file.filter(|_| flags.compare.is_some()).into_iter().chain(changes).collect::<Vec<_>>().join(" ")
}

const HEADS: [(&str, bool); 14] = [
    ("RUN", false),
    ("FRAMEWORK", false),
    ("JOBS", true),
    ("TASKS", true),
    ("WAITING", true),
    ("LOST", true),
    ("PREFERRED", true),
    ("SHARE", true),
    ("WAIT", true),
    ("95 %", true),
    ("JOB TIME", true),
    ("95 %", true),
    ("OFFERS", true),
    ("REFUSED", true),
];

fn report(outcomes: &[(String, Outcome)]) -> String {
    let all = || outcomes.iter().flat_map(|(_, outcome)| &outcome.frameworks);
    let prefers = all().any(|it| it.n_better < it.n_finished);
    let frameworks =
        outcomes.iter().flat_map(|(label, outcome)| outcome.frameworks.iter().map(move |it| (label, it)));
    let rows: Vec<_> = frameworks.map(|(label, framework)| row(label, framework, prefers)).collect();
    // Omit empty columns.
    let is_shown = |column: usize| rows.iter().any(|row| !row[column].is_empty());
    let heads = (0..HEADS.len()).filter(|column| is_shown(*column)).map(|column| HEADS[column]).collect();
    let only_shown = |row: &[String; HEADS.len()]| {
        row.iter().enumerate().filter(|(column, _)| is_shown(*column)).map(|(_, cell)| cell.clone()).collect()
    };
    let cells: Vec<Vec<String>> = rows.iter().map(only_shown).collect();
    let mut text = String::new();
    if let [(_, outcome)] = outcomes
        && !outcome.title.is_empty()
    {
        text.push_str(&format!("{}\n\n", outcome.title));
    }
    text.push_str(&Rows::new(heads, true).lines(&cells));
    text.push('\n');
    for (label, outcome) in outcomes {
        let used = outcome.used.iter().map(|(name, part)| format!("{name} {:.1} %", part * 100.0));
        let used = used.collect::<Vec<_>>().join(", ");
        let label = if label.is_empty() { String::new() } else { format!("{label}: ") };
        text.push_str(&format!(
            "{label}{} simulated, in use: {used}\n",
            time(outcome.duration.as_secs_f64())
        ));
    }
    text
}

/// Returns what a reader of either table has to know: lower bounds, starvation, and runs that stopped early.
fn notes(outcomes: &[(String, Outcome)]) -> String {
    let mut text = String::new();
    if outcomes.iter().flat_map(|(_, it)| &it.frameworks).any(|it| !it.incomplete.is_empty()) {
        text.push_str(
            "≥ includes waiting tasks and incomplete jobs, with their time until the end of the run.\n",
        );
    }
    for (label, outcome) in outcomes {
        let label = if label.is_empty() { String::new() } else { format!("{label}: ") };
        text.extend(outcome.note.iter().map(|note| format!("{label}{note}.\n")));
        for starved in outcome.starved() {
            text.push_str(&format!(
                "{label}`{}` is starved: its tasks waited, and none ran, in the second half of the run. See docs/simulate.md#starvation\n",
                starved.name
            ));
        }
    }
    text
}

/// Returns the prefix of a statistic that includes the lower bounds `censored`.
fn bound(censored: &[f64]) -> &'static str {
    if censored.is_empty() { "" } else { "≥ " }
}

/// Returns a framework's table row, with empty cells where nothing applies. `prefers` is set if any task has
/// a placement preference.
fn row(label: &str, framework: &FrameworkOutcome, prefers: bool) -> [String; HEADS.len()] {
    let times = |values: &[f64], censored: &[f64]| match &[values, censored].concat()[..] {
        [] => ["-".to_owned(), "-".to_owned()],
        all => [mean(all), quantile(all, 0.95)].map(|it| format!("{}{}", bound(censored), time(it))),
    };
    let unless_zero = |n: u64| if n == 0 { String::new() } else { n.to_string() };
    let percent = |part: f64| format!("{:.1} %", part * 100.0);
    let [wait, wait_95] = times(&framework.waits, &framework.waiting);
    let [job, job_95] = times(&framework.completions, &framework.incomplete);
    let preferred = match prefers {
        true => percent(framework.n_better as f64 / framework.n_finished.max(1) as f64),
        false => String::new(),
    };
    [
        label.to_owned(),
        framework.name.clone(),
        format!("{}/{}", framework.completions.len(), framework.n_jobs),
        framework.n_finished.to_string(),
        unless_zero(framework.waiting.len() as u64),
        unless_zero(framework.n_lost),
        preferred,
        percent(framework.share),
        wait,
        wait_95,
        job,
        job_95,
        framework.n_offers.to_string(),
        framework.n_refused.to_string(),
    ]
}

/// Formats seconds: `0.4 s`, `12 s`, `3.4 min`, `7.5 h`, `2.1 d`.
fn time(seconds: f64) -> String {
    match seconds {
        s if s < 10.0 => format!("{s:.1} s"),
        s if s < 120.0 => format!("{s:.0} s"),
        s if s < 7200.0 => format!("{:.1} min", s / 60.0),
        s if s < 172_800.0 => format!("{:.1} h", s / 3600.0),
        s => format!("{:.1} d", s / 86_400.0),
    }
}
