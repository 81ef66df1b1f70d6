//! `mesos particles`.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::{Args, Subcommand};
use mesos_particles as particles;
use mesos_particles::generate::generate;
use mesos_particles::{ParticlesError, plot};

use crate::framework::{FrameworkFlags, executor_command, run_framework};
use crate::output::outln;
use crate::output_file;
use crate::progress::StderrProgress;
use crate::{http, logging};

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
    /// Input file with one parabola per line, or `-` for stdin. By default, random parabolas are generated.
    #[arg(long = "input", value_name = "FILE")]
    input: Option<PathBuf>,
    /// Number of parabolas to generate.
    #[arg(long = "count", default_value_t = 1_000_000)]
    count: u64,
    /// Random seed for the generated parabolas.
    #[arg(long = "seed", default_value_t = 1)]
    seed: u64,
    /// Number of tasks.
    #[arg(long = "tasks", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    tasks: u32,
    /// Plot trajectories and a histogram of landing points to this file.
    #[arg(long = "plot", value_name = "OUT.svg", value_parser = output_file::svg_path)]
    plot: Option<PathBuf>,
    /// Fail on the first malformed line instead of counting it.
    #[arg(long = "strict")]
    strict: bool,
    #[command(flatten)]
    framework: FrameworkFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum ParticlesCommand {
    /// Write random parabolas to a file.
    Generate {
        /// Number of parabolas.
        #[arg(long = "count", default_value_t = 1_000_000)]
        count: u64,
        /// Random seed. The same seed produces the same file.
        #[arg(long = "seed", default_value_t = 1)]
        seed: u64,
        /// Output file.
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
    crate::output::reserve_stdout_for(flags.plot.as_deref());
    if let Some(plot) = &flags.plot {
        output_file::check_not_input(plot, &flags.input)?;
    }
    let given = flags.input.map(|it| if it == Path::new("-") { "/dev/stdin".into() } else { it });
    // Dropping this removes the generated or copied file.
    let mut temporary = None;
    let input = match &given {
        Some(input) if !is_stream(input) => input.clone(),
        _ => {
            let dir = temporary.insert(tempfile::Builder::new().prefix("mesos-particles-").tempdir()?);
            let path = dir.path().join("parabolas.csv");
            match &given {
                Some(stream) => copy_stream(stream, &path).with_context(|| {
                    format!("could not copy `{}` to `{}`", stream.display(), path.display())
                })?,
                None => write_parabolas(flags.count, flags.seed, &path)?,
            }
            path
        }
    };
    let masters = flags.framework.masters()?;
    let tenancy = flags.framework.tenancy.resolve(masters.as_ref())?;
    let options = particles::Options {
        input,
        tasks: flags.tasks.into(),
        strict: flags.strict,
        executor: executor_command("particles-executor", masters.as_ref())?.with_user(tenancy.user),
        role: Some(tenancy.role),
        account: http::account().cloned(),
    };
    let summary = run_framework(masters, true, |node, masters, cancel| {
        particles::run(node, masters, options, StderrProgress::new("bytes"), cancel).map_err(|mut error| {
            // Name the input, not its copy.
            if let (ParticlesError::Empty { path } | ParticlesError::Malformed { path, .. }, Some(given)) =
                (&mut error, given)
            {
                *path = given;
            }
            error
        })
    })?;
    drop(temporary);
    for line in summary.malformed_lines() {
        eprintln!("malformed: {line}");
    }
    if let Some(path) = &flags.plot {
        let svg = plot::svg(&summary.tally)?;
        output_file::write(path, svg)?;
        outln!("drawn: {}", path.display());
    }
    outln!("{summary}");
    Ok(ExitCode::SUCCESS)
}

/// Returns whether executors could not open `path` and seek in it, as with a pipe or `/dev/stdin`.
fn is_stream(path: &Path) -> bool {
    let is_special = path.metadata().is_ok_and(|it| !it.is_file() && !it.is_dir());
    is_special || output_file::is_descriptor(path)
}

fn copy_stream(from: &Path, to: &Path) -> io::Result<()> {
    let mut to = File::create(to)?;
    // Reopening stdin fails if it is a socket, or another user's pipe.
    if from == Path::new("/dev/stdin") {
        io::copy(&mut io::stdin(), &mut to).map(drop)
    } else {
        io::copy(&mut File::open(from)?, &mut to).map(drop)
    }
}

fn write_parabolas(count: u64, seed: u64, path: &Path) -> anyhow::Result<()> {
    let mut file = output_file::OutputFile::create(path, 0o666)?;
    let mut out = BufWriter::new(&mut file);
    let written = generate(count, seed, &mut out).and_then(|()| out.flush());
    written.with_context(|| format!("could not write `{}`", path.display()))?;
    drop(out);
    file.commit()
}
