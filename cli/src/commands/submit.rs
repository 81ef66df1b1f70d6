//! `mesos submit`: runs a command as an array job and records the results.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::{ArgAction, Args};
use mesos_api::v1::Label;
use mesos_api::v1::master::call;
use mesos_batch::arrays;
use mesos_batch::arrays::{ArrayError, ArrayIndices, ArrayTaskOutcome, Inputs, Results, State, Summary};
use mesos_detector::Masters;
use mesos_driver::run::{Cancel, ExecutorCommand, ProgressCounters, ProgressObserver};

use super::execute::explain;
use crate::client::{Client, ClusterFlags};
use crate::error::CommandError;
use crate::framework::run_framework;
use crate::output::{counted, number, outln, span};
use crate::progress::StderrProgress;
use crate::task_flags::TaskFlags;
use crate::tenancy::TenancyFlags;
use crate::{flags, http, logging};

/// How often --after polls the other array.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of failed array tasks listed.
const FAILURES_SHOWN_MAX: usize = 10;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos submit --array=1-10000 -- ./process {}
  mesos submit --array=0-100:10 --cpus=2 --mem=4G --env=SEED={} -- python3 train.py --rate={}
  mesos submit --array=1-50 --after=process --name=merge -- ./merge {}   after all tasks of `process` have succeeded
  mesos submit --array=1-9 -- 'gzip < {}.txt > {}.gz'

{} is replaced by the array index, which is also in $MESOS_STEP and $SLURM_ARRAY_TASK_ID. The command runs in this directory, on agents that
share it. Each array task adds a line to NAME.results/results.jsonl. The output of index 17 is in NAME.results/17.out and 17.err.
Each of these files is truncated at 1 MiB.

After Ctrl-C or a crash, rerun the same command to resume with the array tasks that have not succeeded.

Exit codes: 0 if all array tasks exit with 0, 1 if one does not, 4 if TLS or authentication is required, 5 if no master answers within a
minute.")]
pub(crate) struct SubmitFlags {
    /// Array indices: 1-100, 0-30:10 or 1,5,9-12.
    #[arg(long = "array", value_name = "NUMBERS", default_value = "1")]
    array: ArrayIndices,
    /// Name of the array. Defaults to the program's name.
    #[arg(long = "name")]
    name: Option<String>,
    /// Wait until these arrays have succeeded. They must have been submitted from this directory.
    #[arg(long = "after", value_name = "NAME,…", value_delimiter = ',', action = ArgAction::Set)]
    after: Vec<String>,
    /// Resources for each array task. --cpus, --mem, --disk and --gpus take precedence.
    #[arg(long = "resources", default_value = "cpus:1;mem:128")]
    resources: String,
    #[command(flatten)]
    task: Box<TaskFlags>,
    /// Maximum number of array tasks running concurrently.
    #[arg(long = "at_once", value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    at_once: Option<u32>,
    /// Working directory on each agent, which need not be shared. Files written there stay on the agent.
    #[arg(long = "chdir", value_name = "DIR", value_parser = absolute)]
    chdir: Option<String>,
    #[command(flatten)]
    tenancy: TenancyFlags,
    /// Minimum level logged to stderr.
    #[arg(long = "logging_level", value_name = "LEVEL", default_value = "ERROR", value_parser = flags::LOG_LEVELS)]
    logging_level: String,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[expect(clippy::disallowed_methods, reason = "not an actor; the time is only shown")]
pub(crate) fn run(flags: SubmitFlags) -> anyhow::Result<ExitCode> {
    logging::start(&flags.logging_level, false);
    let (program, command) = match (flags.task.shell_line(true), &flags.task.arguments[..]) {
        (Some(line), _) => (
            line.split_whitespace().next().unwrap_or_default(),
            ["/bin/sh", "-c", line].map(str::to_owned).to_vec(),
        ),
        (None, words @ [program, ..]) => (program.as_str(), words.to_vec()),
        (None, []) => {
            return Err(CommandError::Usage("nothing to run; pass a command after `--`".to_owned()).into());
        }
    };
    let resources = flags.task.resources(&flags.resources)?;
    let (env, volumes) = (flags.task.env(), flags.task.task_volumes()?);
    let program = Path::new(program).file_stem().map(|it| it.to_string_lossy().into_owned());
    let name = flags.name.or(program).filter(|name| !name.is_empty() && !name.contains('/'));
    let name =
        name.ok_or_else(|| CommandError::Usage("--name must not be empty or contain `/`".to_owned()))?;
    let directory = directory(&name);
    let is_resumed = directory.exists();
    let mounts = volumes.iter().map(|it| format!("--volume={}:{}", it.host_path(), it.container_path));
    let inputs = Inputs {
        command: command.clone(),
        chdir: flags.chdir.clone(),
        flags: env.iter().map(|(name, value)| format!("--env={name}={value}")).chain(mounts).collect(),
    };
    let results = Results::open(&directory, inputs, &flags.array)?;
    let before = results.summary(&flags.array).n_succeeded;
    let n = flags.array.n();
    if before == n {
        outln!("{} had succeeded before; remove {} to run them again", array_tasks(n), directory.display());
        return Ok(ExitCode::SUCCESS);
    }
    if before > 0 {
        eprintln!("{} of {} had succeeded before", number(before as f64), array_tasks(n));
    }
    let masters = flags.cluster.masters()?;
    let tenancy = flags.tenancy.resolve(Some(&masters))?;
    // Agents that share this directory also know its owner, and `nobody` could not write to it.
    let user = if flags.chdir.is_none() { flags.tenancy.user } else { tenancy.user };
    let options = arrays::Options {
        name,
        label: label(&directory)?,
        command,
        env,
        secret_env: flags.task.secrets.variables().collect(),
        volumes,
        is_shared: flags.chdir.is_none(),
        directory: match flags.chdir {
            Some(directory) => directory,
            None => std::env::current_dir()?.to_string_lossy().into_owned(),
        },
        n_agents: None,
        resources,
        at_once_max: flags.at_once.map(|n| n as usize),
        role: tenancy.role,
        executor: ExecutorCommand::this_program("submit-executor")?.or_in_path("mesos").with_user(user),
        account: http::account().cloned(),
    };
    let mut started = Instant::now();
    let ran = run_framework(Some(masters), false, |node, masters, cancel| {
        wait_for(&flags.after, cancel)?;
        if is_resumed && let Err(error) = tear_down_earlier_runs(&masters, &options.label) {
            eprintln!("warning: array tasks of an earlier run may still be running: {error:#}");
        }
        let options = arrays::Options { n_agents: n_agents(&masters), ..options };
        started = Instant::now();
        let (waits, starts) = channel();
        let _ = waits.send(options.name.clone());
        let (asked, needed) = (masters.clone(), options.resources.clone().to_unreserved().to_string());
        std::thread::Builder::new()
            .name("explains".to_owned())
            .spawn(move || explain(&asked, &needed, &starts))?;
        let shown = ArrayProgress { progress: StderrProgress::new("array tasks"), waits: Some(waits) };
        arrays::run(node, masters, flags.array, results, options, shown, cancel).map_err(anyhow::Error::from)
    });
    match ran {
        Ok(summary) => {
            let took = started.elapsed();
            if summary.n_truncated > 0 {
                let which = array_tasks(summary.n_truncated);
                eprintln!(
                    "warning: the output of {which} was truncated at 1 MiB; redirect large output to a file"
                );
            }
            outln!("{}", format_summary(&summary, n - before, took, &directory));
            Ok(if summary.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
        Err(error) if matches!(error.downcast_ref(), Some(ArrayError::Cancelled)) => {
            let done = match arrays::state(&directory) {
                Ok(State::Idle { n_succeeded, .. }) => number(n_succeeded as f64),
                _ => "some".to_owned(),
            };
            bail!("stopped; {done} of {} have succeeded; rerun the same command to resume", array_tasks(n))
        }
        Err(error) => Err(error),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("expected an absolute path, such as /tmp")]
struct RelativePath;

fn absolute(path: &str) -> Result<String, RelativePath> {
    path.starts_with('/').then(|| path.to_owned()).ok_or(RelativePath)
}

/// Identifies an array by its results directory. The inode tells equal paths on different machines apart.
fn label(results: &Path) -> std::io::Result<Label> {
    let value = format!("{}:{}", results.canonicalize()?.display(), results.metadata()?.ino());
    Ok(Label { key: "mesos.array_results".to_owned(), value: Some(value) })
}

/// Removes the frameworks that killed runs of this array have left. Until their failover timeout, their workers would
/// hold resources and run the same array tasks as this run. The lock on the results proves that those runs are dead.
fn tear_down_earlier_runs(masters: &Masters, label: &Label) -> anyhow::Result<()> {
    let client = Client::of(masters)?.without_leader_wait();
    let all = client.ask(call::Type::GetFrameworks)?.get_frameworks.ok_or_else(|| client.not_a_master())?;
    for info in all.frameworks.into_iter().filter(|it| !it.connected).map(|it| it.framework_info) {
        if info.labels.is_some_and(|it| it.labels.contains(label))
            && let Some(framework_id) = info.id
        {
            client.call(call::Teardown { framework_id })?;
        }
    }
    Ok(())
}

/// Returns the number of agents, or `None` if no master responds right now.
fn n_agents(masters: &Masters) -> Option<usize> {
    let summary: mesos_api::views::Summary =
        Client::of(masters).ok()?.without_leader_wait().get_json("/views/summary").ok()?;
    Some(summary.agents)
}

fn directory(name: &str) -> PathBuf {
    PathBuf::from(format!("{name}.results"))
}

fn array_tasks(n: u64) -> String {
    counted(n as f64, "array task")
}

/// Waits until these arrays have succeeded. Fails if an incomplete array is not running.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for other programs")]
fn wait_for(names: &[String], cancel: &Cancel) -> anyhow::Result<()> {
    for name in names {
        let mut is_told = false;
        loop {
            let state = arrays::state(&directory(name))
                .with_context(|| format!("no array `{name}` was submitted from this directory"))?;
            match state {
                State::Idle { n_succeeded, n } if n_succeeded == n => break,
                State::Idle { n_succeeded, n } => {
                    let why = format!(
                        "only {} of {} of `{name}` have succeeded",
                        number(n_succeeded as f64),
                        array_tasks(n)
                    );
                    return Err(CommandError::Conflict(why).into());
                }
                State::Running if cancel.is_cancelled() => return Err(ArrayError::Cancelled.into()),
                State::Running => {}
            }
            if !std::mem::replace(&mut is_told, true) {
                eprintln!("waiting for `{name}`");
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    Ok(())
}

/// Formats a summary line, and a second line that lists failures.
fn format_summary(summary: &Summary, n_run: u64, took: Duration, directory: &Path) -> String {
    let n_failed = summary.failed.len();
    let each = took.as_secs_f64() * 1000.0 / n_run as f64;
    let mut text = format!(
        "{} succeeded, {} failed; {} in {}, {each:.2} ms each; see {}",
        number(summary.n_succeeded as f64),
        number(n_failed as f64),
        array_tasks(n_run),
        span(took.as_secs_f64()),
        directory.display()
    );
    let why = |outcome: &ArrayTaskOutcome| match (outcome.exit, outcome.signal, &outcome.error) {
        (_, _, Some(error)) => error.clone(),
        (Some(status), ..) => format!("status {status}"),
        (_, Some(signal), _) => format!("signal {signal}"),
        _ => "unknown".to_owned(),
    };
    if n_failed > 0 {
        let named = summary
            .failed
            .iter()
            .take(FAILURES_SHOWN_MAX)
            .map(|(index, outcome)| format!("{index} ({})", why(outcome)));
        text += &format!("\nfailed: {}", named.collect::<Vec<_>>().join(", "));
    }
    if n_failed > FAILURES_SHOWN_MAX {
        text += &format!(" and {} more", n_failed - FAILURES_SHOWN_MAX);
    }
    text
}

/// Shows progress, and stops the `explain` thread once the first executor starts.
struct ArrayProgress {
    progress: StderrProgress,
    waits: Option<Sender<String>>,
}

impl ProgressObserver for ArrayProgress {
    fn changed(&mut self, state: &ProgressCounters) {
        if state.executors > 0 {
            self.waits = None;
        }
        self.progress.changed(state);
    }

    fn note(&mut self, text: &str) {
        self.progress.note(text);
    }
}
