//! `mesos pi`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use mesos_pi as pi;
use mesos_pi::plot;

use crate::framework::{FrameworkFlags, executor_command, run_framework};
use crate::output::outln;
use crate::output_file;
use crate::progress::StderrProgress;
use crate::{http, logging};

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos pi
  mesos pi --tasks 100 --points 50000000
  mesos pi --plot pi.svg
  mesos pi --master m1:5050,m2:5050,m3:5050

The last line on stdout is the result: pi = 3.14159 ± 0.00026 (20 tasks, 40000000 points, 1.2 s)")]
pub(crate) struct PiFlags {
    /// Number of tasks.
    #[arg(long = "tasks", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    tasks: u32,
    /// Number of random points per task.
    #[arg(long = "points", default_value_t = 2_000_000)]
    points: u64,
    /// Random seed. The same seed and point count produce the same estimate.
    #[arg(long = "seed", default_value_t = 1)]
    seed: u64,
    /// Plot the estimate's convergence to this file.
    #[arg(long = "plot", value_name = "OUT.svg", value_parser = output_file::svg_path)]
    plot: Option<PathBuf>,
    #[command(flatten)]
    framework: FrameworkFlags,
}

pub(crate) fn run(flags: PiFlags) -> anyhow::Result<ExitCode> {
    logging::start(&flags.framework.logging_level, false);
    crate::output::reserve_stdout_for(flags.plot.as_deref());
    let masters = flags.framework.masters()?;
    let tenancy = flags.framework.tenancy.resolve(masters.as_ref())?;
    let options = pi::Options {
        tasks: flags.tasks.into(),
        points_per_task: flags.points,
        seed: flags.seed,
        executor: executor_command("pi-executor", masters.as_ref())?.with_user(tenancy.user),
        role: Some(tenancy.role),
        account: http::account().cloned(),
    };
    let summary = run_framework(masters, true, |node, masters, cancel| {
        pi::run(node, masters, options, StderrProgress::new("points"), cancel)
    })?;
    if let Some(path) = &flags.plot {
        let svg = plot::svg(flags.seed, &summary)?;
        output_file::write(path, svg)?;
        outln!("drawn: {}", path.display());
    }
    outln!("{summary}");
    Ok(ExitCode::SUCCESS)
}
