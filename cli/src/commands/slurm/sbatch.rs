//! `sbatch`.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use mesos_batch_api::{Command, JobId, JobRow, Output, State, Watch};
use mesos_slurm::options::{Options, Tool, check_script};

use super::connection::{Queue, is_unavailable};
use super::notices::Notices;
use super::{clock, connect, submission};
use crate::output::outln;
use crate::submitter::environment;
use mesos_cli::commands::jobs::describe;

/// How Slurm introduces a refusal by its controller.
pub(super) const FAILED: &str = "Batch job submission failed";
/// The default of `max_script_size` in slurm.conf(5).
const SCRIPT_BYTES_MAX: u64 = 4 << 20;
/// The pause of `--wait` after no master has responded.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn run(args: &[String]) -> anyhow::Result<ExitCode> {
    let script = Script::load(&Options::before_script(args, clock())?)?;
    let options = Options::with_script(&script.text, args, &environment(), clock())?;
    let command =
        Command::Script { text: script.text, arguments: options.command.iter().skip(1).cloned().collect() };
    let mut program = submission::program(&options, command, output(&options))?;
    program.env.insert("ENVIRONMENT".to_owned(), "BATCH".to_owned());
    program.label = script.label;
    program.input = options.input.as_deref().map(filename);
    let queue = connect().context(FAILED)?;
    // Fetched first, so that nothing can fail between the submission and the printing of its ID.
    let cluster = (!options.clusters.is_empty()).then(|| queue.cluster()).transpose().context(FAILED)?;
    let notices = Notices::new(Tool::Sbatch, &options);
    let id = submission::send(&queue, &options, &script.name, program, notices).context(FAILED)?.id;
    let (prefix, separator) =
        if options.is_parsable { ("", ";") } else { ("Submitted batch job ", " on cluster ") };
    if !options.is_quiet {
        outln!("{prefix}{id}{}", cluster.map(|it| format!("{separator}{}", it.name)).unwrap_or_default());
    }
    if options.waits { wait(&queue, id) } else { Ok(ExitCode::SUCCESS) }
}

struct Script {
    text: String,
    /// The default name of the job.
    name: String,
    /// See [`mesos_batch_api::Program::label`].
    label: String,
}

impl Script {
    fn load(options: &Options) -> anyhow::Result<Script> {
        let (text, name, label) = match (&options.wrap, options.command.first()) {
            (Some(_), Some(_)) => bail!("Script arguments not permitted with --wrap option"),
            (Some(command), None) => (format!("#!/bin/sh\n{command}\n"), "wrap", command.clone()),
            (None, None) => (read(std::io::stdin())?, "sbatch", String::new()),
            (None, Some(given)) => {
                let path = locate(given);
                let file = File::open(&path).with_context(|| format!("Unable to open file {given}"))?;
                let name = given.rsplit('/').next().unwrap_or(given);
                (read(file)?, name, std::path::absolute(path)?.display().to_string())
            }
        };
        Ok(Script { text, name: name.to_owned(), label })
    }
}

/// Looks for a script in the working directory, and then on `PATH`.
fn locate(name: &str) -> PathBuf {
    let path = std::env::var_os("PATH").filter(|_| !name.contains('/') && !Path::new(name).exists());
    path.iter()
        .flat_map(std::env::split_paths)
        .map(|it| it.join(name))
        .find(|it| it.is_file())
        .unwrap_or(name.into())
}

fn read(source: impl Read) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    source.take(SCRIPT_BYTES_MAX + 1).read_to_end(&mut bytes).context("Unable to read the batch script")?;
    ensure!(
        bytes.len() as u64 <= SCRIPT_BYTES_MAX,
        "Batch script is larger than {} MiB",
        SCRIPT_BYTES_MAX >> 20
    );
    Ok(check_script(bytes)?)
}

fn output(options: &Options) -> Output {
    let default = if options.spec.array.is_some() { "slurm-%A_%a.out" } else { "slurm-%j.out" };
    let stdout = filename(options.output.as_deref().unwrap_or(default));
    let stderr = options.error.as_deref().map(filename).filter(|it| *it != stdout);
    Output::Patterns { stdout, stderr, appends: options.appends == Some(true) }
}

fn filename(pattern: &str) -> String {
    if pattern == "none" { "/dev/null" } else { pattern }.to_owned()
}

/// Waits until the job has ended, also through an outage of the masters. Returns the highest exit code of its tasks.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
fn wait(queue: &Queue, id: JobId) -> anyhow::Result<ExitCode> {
    let (mut watch, mut highest) = (Watch { id, ..Watch::default() }, 1);
    let (mut is_outage_reported, mut is_failure_reported) = (false, false);
    loop {
        let progress = match queue.watch(&watch) {
            Err(error) if is_unavailable(&error) => {
                if !std::mem::replace(&mut is_outage_reported, true) {
                    eprintln!("sbatch: still waiting for job {id}: {error:#}");
                }
                std::thread::sleep(RETRY_INTERVAL);
                continue;
            }
            outcome => outcome?,
        };
        is_outage_reported = false;
        // A script that exits with an error speaks for itself. One cause suffices for an array.
        let is_unexplained = |row: &&JobRow| match row.state {
            State::Completed => false,
            State::Failed => !row.message.is_empty(),
            _ => true,
        };
        if !is_failure_reported && let Some(row) = progress.results.iter().find(is_unexplained) {
            is_failure_reported = true;
            eprintln!("sbatch: error: job {id} {}", describe::status(row));
        }
        let code = |row: &JobRow| u8::try_from(row.exit.code).unwrap_or(1);
        highest = progress.results.iter().map(code).fold(highest, u8::max);
        if progress.is_done {
            let has_failed =
                progress.counts.iter().any(|(state, count)| *state != State::Completed && *count > 0);
            return Ok(ExitCode::from(if has_failed { highest } else { 0 }));
        }
        (watch.cursor, watch.counts) = (progress.cursor, progress.counts);
    }
}
