//! `mesos particles`.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::{ArgAction, Args, Subcommand};
use frameworks::particles::{self, generate::generate, plot};
use frameworks::work::ExecutorCommand;

use super::framework::{FrameworkFlags, run_framework};
use crate::http;
use crate::logging;
use crate::progress::StderrProgress;

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "Examples:
  mesos particles --count 1000000 --plot landing.svg
  mesos particles --input parabolas.csv --tasks 8 --master m1:5050,m2:5050,m3:5050
  mesos particles generate --count 1000000 --seed 7 --out parabolas.csv

Each line of the input is a parabola `a,b,c`: y = a·x² + b·x + c. The particle lands at the larger root: left if it is
negative, right if it is zero or positive, never if there is no root.")]
pub(crate) struct ParticlesFlags {
    #[command(subcommand)]
    command: Option<ParticlesCommand>,
    /// A file with one parabola a line. By default, random parabolas are generated.
    #[arg(long = "input", value_name = "FILE")]
    input: Option<PathBuf>,
    /// The number of generated parabolas.
    #[arg(long = "count", default_value_t = 1_000_000)]
    count: u64,
    /// The seed of the generated parabolas.
    #[arg(long = "seed", default_value_t = 1)]
    seed: u64,
    /// The number of tasks.
    #[arg(long = "tasks", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    tasks: u32,
    /// Draw trajectories and a histogram of the landings to this file.
    #[arg(long = "plot", value_name = "OUT.svg")]
    plot: Option<PathBuf>,
    /// Fail at the first malformed line. By default, malformed lines are counted.
    #[arg(long = "strict", default_value_t = false, action = ArgAction::Set)]
    strict: bool,
    #[command(flatten)]
    framework: FrameworkFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum ParticlesCommand {
    /// Write random parabolas to a file.
    Generate {
        /// The number of parabolas.
        #[arg(long = "count", default_value_t = 1_000_000)]
        count: u64,
        /// The seed. The same seed gives the same file.
        #[arg(long = "seed", default_value_t = 1)]
        seed: u64,
        /// The file to write.
        #[arg(long = "out", value_name = "FILE")]
        out: PathBuf,
    },
}

pub(crate) fn run(flags: ParticlesFlags) -> anyhow::Result<ExitCode> {
    logging::start(&flags.framework.logging_level, false);
    if let Some(ParticlesCommand::Generate { count, seed, out }) = &flags.command {
        write_parabolas(*count, *seed, out)?;
        return Ok(ExitCode::SUCCESS);
    }
    // Dropping it removes the generated file.
    let mut generated = None;
    let input = match flags.input {
        Some(input) => input,
        None => {
            let dir = generated.insert(tempfile::Builder::new().prefix("mesos-particles-").tempdir()?);
            let path = dir.path().join("parabolas.csv");
            write_parabolas(flags.count, flags.seed, &path)?;
            path
        }
    };
    let masters = flags.framework.masters()?;
    let options = particles::Options {
        input,
        tasks: flags.tasks.into(),
        strict: flags.strict,
        executor: ExecutorCommand::this_program("particles-executor")?,
        account: http::account().cloned(),
    };
    let summary = run_framework(masters, true, |node, masters, cancel| {
        particles::run(node, masters, options, StderrProgress::new("bytes"), cancel)
    })?;
    drop(generated);
    for line in summary.malformed_lines() {
        eprintln!("malformed: {line}");
    }
    if let Some(path) = &flags.plot {
        let svg = plot::svg(&summary.tally)?;
        std::fs::write(path, svg).with_context(|| format!("could not write `{}`", path.display()))?;
        println!("drawn: {}", path.display());
    }
    println!("{summary}");
    Ok(ExitCode::SUCCESS)
}

fn write_parabolas(count: u64, seed: u64, path: &Path) -> anyhow::Result<()> {
    let written = File::create(path).and_then(|file| {
        let mut out = BufWriter::new(file);
        generate(count, seed, &mut out)?;
        out.flush()
    });
    written.with_context(|| format!("could not write `{}`", path.display()))
}
