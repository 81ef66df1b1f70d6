//! `mesos simulate pool`.

use std::path::PathBuf;

use clap::{Args, value_parser};
use mesos_api::resources::Resources;
use mesos_simulate::queue::{self, Layout, Nodes, PoolOutcome};

use super::time;
use crate::output::{self, Rows, counted, outln};
use crate::output_file;
use crate::progress::StderrProgress;

const NODE_RESOURCES: &str = "cpus:16;mem:65536";

#[derive(Args, Debug, Clone)]
pub(super) struct PoolFlags {
    /// Number of nodes, each with 16 CPUs.
    #[arg(long = "nodes", default_value_t = 20, value_parser = value_parser!(u32).range(2..=300))]
    nodes: u32,
    /// Days of virtual time.
    #[arg(long = "days", default_value_t = 7, value_parser = value_parser!(u32).range(1..=31))]
    days: u32,
    /// Random seed for the jobs.
    #[arg(long = "seed", default_value_t = 1)]
    seed: u64,
    /// Plot what services and jobs hold to this file.
    #[arg(long = "plot", value_name = "OUT.svg", value_parser = output_file::svg_path)]
    plot: Option<PathBuf>,
}

pub(super) fn run(flags: &PoolFlags) -> anyhow::Result<()> {
    output::reserve_stdout_for(flags.plot.as_deref());
    let nodes =
        Nodes { count: flags.nodes, resources: Resources::parse(NODE_RESOURCES, "*")?.scalar_quantities() };
    let title = format!(
        "{} of services and jobs on {}",
        counted(flags.days.into(), "day"),
        counted(flags.nodes.into(), "node")
    );
    outln!("{title}\n");
    let n_hours = 24 * u64::from(flags.days);
    let outcomes = Layout::ALL.map(|layout| {
        let mut progress = StderrProgress::new("hours");
        queue::run_pool(&nodes, layout, flags.days, flags.seed, &mut |done| {
            progress.set((done * n_hours as f64) as u64, n_hours, layout.name().to_owned());
        })
    });
    let heads =
        ["MACHINES", "UTILIZATION", "LOST TO PREEMPTION", "PREEMPTED JOBS", "LONGEST WAIT OF A SERVICE"];
    let heads = heads.into_iter().enumerate().map(|(n, head)| (head, n > 0)).collect();
    output::print(&Rows::new(heads, true).lines(&outcomes.each_ref().map(row)));
    if let Some(path) = &flags.plot {
        output_file::write(path, queue::plot_pool(&title, &outcomes)?)?;
        outln!("drawn: {}", path.display());
    }
    Ok(())
}

fn row(outcome: &PoolOutcome) -> Vec<String> {
    let percent = |fraction: f64| format!("{:.1} %", 100.0 * fraction);
    vec![
        outcome.layout.name().to_owned(),
        percent(outcome.utilization()),
        percent(outcome.lost_work),
        outcome.n_preempted.to_string(),
        time(outcome.longest_service_wait),
    ]
}
