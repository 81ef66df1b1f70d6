//! `mesos pi`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use frameworks::pi::{self, plot};
use frameworks::work::ExecutorCommand;

use super::framework::{FrameworkFlags, run_framework};
use crate::http;
use crate::logging;
use crate::progress::StderrProgress;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos pi
  mesos pi --tasks 100 --points 50000000
  mesos pi --plot pi.svg
  mesos pi --master m1:5050,m2:5050,m3:5050

The last line on stdout is the result: pi = 3.14159 ± 0.00026 (20 tasks, 40000000 points, 1.2 s)")]
pub(crate) struct PiFlags {
    /// The number of tasks.
    #[arg(long = "tasks", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    tasks: u32,
    /// The number of random points for each task.
    #[arg(long = "points", default_value_t = 2_000_000)]
    points: u64,
    /// The seed of the random points. The same seed and number of points give the same π.
    #[arg(long = "seed", default_value_t = 1)]
    seed: u64,
    /// Draw to this file how the estimate approaches π.
    #[arg(long = "plot", value_name = "OUT.svg")]
    plot: Option<PathBuf>,
    #[command(flatten)]
    framework: FrameworkFlags,
}

pub(crate) fn run(flags: PiFlags) -> anyhow::Result<ExitCode> {
    logging::start(&flags.framework.logging_level, false);
    let masters = flags.framework.masters()?;
    let options = pi::Options {
        tasks: flags.tasks.into(),
        points_per_task: flags.points,
        seed: flags.seed,
        executor: ExecutorCommand::this_program("pi-executor")?,
        account: http::account().cloned(),
    };
    let summary = run_framework(masters, true, |node, masters, cancel| {
        pi::run(node, masters, options, StderrProgress::new("points"), cancel)
    })?;
    if let Some(path) = &flags.plot {
        let svg = plot::svg(flags.seed, &summary)?;
        std::fs::write(path, svg).with_context(|| format!("could not write `{}`", path.display()))?;
        println!("drawn: {}", path.display());
    }
    println!("{summary}");
    Ok(ExitCode::SUCCESS)
}
