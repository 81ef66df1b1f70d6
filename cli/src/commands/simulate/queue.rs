//! `mesos simulate queue`.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::{Args, value_parser};
use mesos_api::resources::Resources;
use mesos_simulate::queue::{self, Nodes, Policy, Replay};
use mesos_simulate::{mean, quantile};

use super::time;
use crate::output::{self, Rows, counted, outln};
use crate::output_file;

#[derive(Args, Debug, Clone)]
pub(super) struct QueueFlags {
    /// Trace in the Standard Workload Format (SWF), or a .csv file from `mesos simulate convert`. By default, a mix of
    /// small jobs and gangs is generated.
    #[arg(value_name = "TRACE")]
    trace: Option<PathBuf>,
    /// Number of nodes.
    #[arg(long = "nodes", default_value_t = 16, value_parser = value_parser!(u32).range(1..=100_000))]
    nodes: u32,
    /// Resources of each node.
    #[arg(long = "resources", default_value = "cpus:16;mem:65536")]
    resources: String,
    /// Number of jobs to generate.
    #[arg(long = "jobs", default_value_t = 2_000, conflicts_with = "trace", value_parser = value_parser!(u32).range(1..=1_000_000))]
    jobs: u32,
    /// Random seed for the generated jobs.
    #[arg(long = "seed", default_value_t = 1, conflicts_with = "trace")]
    seed: u64,
    /// Plot the utilization and the number of waiting jobs to this file.
    #[arg(long = "plot", value_name = "OUT.svg", value_parser = output_file::svg_path)]
    plot: Option<PathBuf>,
}

pub(super) fn run(flags: &QueueFlags) -> anyhow::Result<()> {
    output::reserve_stdout_for(flags.plot.as_deref());
    if let Some(plot) = &flags.plot {
        output_file::check_not_input(plot, &flags.trace)?;
    }
    let resources =
        Resources::parse(&flags.resources, "*").context("invalid --resources")?.scalar_quantities();
    let nodes = Nodes { count: flags.nodes, resources };
    let mut jobs = match &flags.trace {
        Some(path) => queue::read_trace(path)?,
        None => queue::mixed_workload(flags.jobs, &nodes, flags.seed),
    };
    if let refusals @ [first, ..] = &nodes.refuse_infeasible(&mut jobs)[..] {
        outln!("jobs that exceed --nodes and --resources: {}. The first: {first}", refusals.len());
    }
    ensure!(!jobs.is_empty(), "no job can be replayed");
    if let n @ 1.. = jobs.iter().filter(|job| job.times_out).count() {
        outln!("jobs that are killed at their time limit, before their recorded run time: {n}");
    }
    let (n_jobs, n_nodes) = (counted(jobs.len() as f64, "job"), counted(flags.nodes.into(), "node"));
    let title = format!("{n_jobs} on {n_nodes} with {}", flags.resources);
    outln!("{title}\n");
    let replays = Policy::ALL.map(|policy| queue::replay(&jobs, &nodes, policy));
    let heads = ["POLICY", "UTILIZATION", "MAKESPAN", "WAIT", "95 %", "GANG WAIT", "LONGEST WAIT"];
    let heads = heads.into_iter().enumerate().map(|(n, head)| (head, n > 0)).collect();
    output::print(&Rows::new(heads, true).lines(&replays.each_ref().map(row)));
    if let Some(path) = &flags.plot {
        output_file::write(path, queue::plot(&title, &replays)?)?;
        outln!("drawn: {}", path.display());
    }
    Ok(())
}

fn row(replay: &Replay) -> Vec<String> {
    let (waits, gang_waits) = (replay.waits(1), replay.waits(2));
    vec![
        replay.policy.name().to_owned(),
        format!("{:.1} %", 100.0 * replay.utilization()),
        time(replay.makespan()),
        time(mean(&waits)),
        time(quantile(&waits, 0.95)),
        if gang_waits.is_empty() { "-".to_owned() } else { time(mean(&gang_waits)) },
        time(quantile(&waits, 1.0)),
    ]
}
