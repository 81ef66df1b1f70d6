//! `mesos submit`: runs a command many times on a cluster, and keeps what came of it.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::{ArgAction, Args};
use detector::Masters;
use frameworks::arrays::{self, ArrayError, Results, State, StepOutcome, Steps, Summary};
use frameworks::work::{Cancel, ExecutorCommand, Progress, RunState};

use super::execute::explain;
use super::framework::run_framework;
use crate::client::{Client, ClusterFlags};
use crate::output::{counted, number, span};
use crate::progress::StderrProgress;
use crate::refusal::Refusal;
use crate::{flags, http, logging};

/// How often --after looks at the other array.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);
/// How many failed steps are named.
const SHOWN: usize = 10;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos submit --array=1-10000 -- ./step {}
  mesos submit --array=0-100:10 --resources='cpus:2;mem:4096' -- python3 train.py --rate={}
  mesos submit --array=1-50 --after=step --name=merge -- ./merge {}      when all of `step` have succeeded
  mesos submit --array=1-9 -- sh -c 'gzip < {}.txt > {}.gz'

{} stands for the number, which is also in $MESOS_STEP and $SLURM_ARRAY_TASK_ID. The command runs in this directory, on agents that
share it. Each step has a line in NAME.results/results.jsonl, and what step 17 writes is in NAME.results/17.out and 17.err.

After Ctrl-C, or if anything else ends this program, the same command goes on with the steps that have not succeeded.

Exit codes: 0 if all steps exit with 0, 1 if one does not, 4 if the cluster wants keys or an account, 5 if no master answers within a
minute.")]
pub(crate) struct SubmitFlags {
    /// The numbers of the steps: 1-100, 0-30:10 or 1,5,9-12.
    #[arg(long = "array", value_name = "NUMBERS", default_value = "1")]
    array: Steps,
    /// The name of the array. By default, that of the program.
    #[arg(long = "name")]
    name: Option<String>,
    /// Wait until all steps of these arrays have succeeded. They run, or ran, in this directory.
    #[arg(long = "after", value_name = "NAME,…", value_delimiter = ',', action = ArgAction::Set)]
    after: Vec<String>,
    /// What each step has while it runs.
    #[arg(long = "resources", default_value = "cpus:1;mem:128")]
    resources: String,
    /// How many steps run at once, at most.
    #[arg(long = "at_once", value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    at_once: Option<u32>,
    /// Run the steps in this directory of each agent, which need not be shared. The files that they write stay there.
    #[arg(long = "chdir", value_name = "DIR", value_parser = absolute)]
    chdir: Option<String>,
    /// The role that gets the resources.
    #[arg(long = "role", default_value = "*")]
    role: String,
    /// The lowest level that is logged to stderr.
    #[arg(long = "logging_level", value_name = "LEVEL", default_value = "ERROR", value_parser = flags::LOG_LEVELS)]
    logging_level: String,
    #[command(flatten)]
    cluster: ClusterFlags,
    /// The program and its arguments.
    #[arg(value_name = "COMMAND", last = true, required = true)]
    command: Vec<String>,
}

#[expect(clippy::disallowed_methods, reason = "not an actor; the time is only shown")]
pub(crate) fn run(flags: SubmitFlags) -> anyhow::Result<ExitCode> {
    logging::start(&flags.logging_level, false);
    let program = Path::new(&flags.command[0]).file_stem().map(|it| it.to_string_lossy().into_owned());
    let name = flags.name.or(program).filter(|name| !name.is_empty() && !name.contains('/'));
    let name = name.ok_or_else(|| Refusal::Usage("--name has to be a name without /".to_owned()))?;
    let directory = directory(&name);
    let results = Results::open(&directory, &flags.command, flags.chdir.as_deref(), &flags.array)?;
    let before = results.summary(&flags.array).n_succeeded;
    let n = flags.array.n();
    if before == n {
        println!("{} had succeeded before; remove {} to run them again", steps(n), directory.display());
        return Ok(ExitCode::SUCCESS);
    }
    if before > 0 {
        eprintln!("{} of {} had succeeded before", number(before as f64), steps(n));
    }
    let masters = flags.cluster.masters()?;
    let options = arrays::Options {
        name,
        command: flags.command,
        is_shared: flags.chdir.is_none(),
        directory: match flags.chdir {
            Some(directory) => directory,
            None => std::env::current_dir()?.to_string_lossy().into_owned(),
        },
        n_agents: None,
        resources: flags.resources,
        at_once_max: flags.at_once.map(|n| n as usize),
        role: flags.role,
        executor: ExecutorCommand::this_program("submit-executor")?,
        account: http::account().cloned(),
    };
    let mut started = Instant::now();
    let ran = run_framework(Some(masters), false, |node, masters, cancel| {
        wait_for(&flags.after, cancel)?;
        let options = arrays::Options { n_agents: n_agents(&masters), ..options };
        started = Instant::now();
        let (waits, starts) = channel();
        let _ = waits.send(options.name.clone());
        let (asked, needed) = (masters.clone(), options.resources.clone());
        std::thread::Builder::new()
            .name("explains".to_owned())
            .spawn(move || explain(&asked, &needed, &starts))?;
        let shown = Shown { progress: StderrProgress::new("steps"), waits: Some(waits) };
        arrays::run(node, masters, flags.array, results, options, shown, cancel).map_err(anyhow::Error::from)
    });
    match ran {
        Ok(summary) => {
            let took = started.elapsed();
            println!("{}", told(&summary, n - before, took, &directory));
            Ok(if summary.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
        Err(error) if matches!(error.downcast_ref(), Some(ArrayError::Cancelled)) => {
            let done = match arrays::state(&directory) {
                Ok(State::Idle { n_succeeded, .. }) => number(n_succeeded as f64),
                _ => "some".to_owned(),
            };
            bail!(
                "stopped; {done} of {} have succeeded, and the same command goes on with the others",
                steps(n)
            )
        }
        Err(error) => Err(error),
    }
}

fn absolute(path: &str) -> Result<String, &'static str> {
    path.starts_with('/').then(|| path.to_owned()).ok_or("expected an absolute path, such as /tmp")
}

/// `None` if no master tells it now.
fn n_agents(masters: &Masters) -> Option<usize> {
    let summary: serde_json::Value = Client::of(masters).ok()?.impatient().get_json("/views/summary").ok()?;
    usize::try_from(summary["agents"].as_u64()?).ok()
}

fn directory(name: &str) -> PathBuf {
    PathBuf::from(format!("{name}.results"))
}

fn steps(n: u64) -> String {
    counted(n as f64, "step")
}

/// Waits until these arrays have succeeded. One that no program works on has to be complete.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for other programs")]
fn wait_for(names: &[String], cancel: &Cancel) -> anyhow::Result<()> {
    for name in names {
        let mut is_told = false;
        loop {
            let state = arrays::state(&directory(name))
                .with_context(|| format!("there is no array `{name}` here"))?;
            match state {
                State::Idle { n_succeeded, n } if n_succeeded == n => break,
                State::Idle { n_succeeded, n } => {
                    let why = format!(
                        "only {} of {} of `{name}` have succeeded",
                        number(n_succeeded as f64),
                        steps(n)
                    );
                    return Err(Refusal::Conflict(why).into());
                }
                State::Running if cancel.is_cancelled() => return Err(ArrayError::Cancelled.into()),
                State::Running => {}
            }
            if !std::mem::replace(&mut is_told, true) {
                eprintln!("waiting for `{name}`");
            }
            std::thread::sleep(LOOK_INTERVAL);
        }
    }
    Ok(())
}

/// The results in one line, and failures in another.
fn told(summary: &Summary, n_run: u64, took: Duration, directory: &Path) -> String {
    let n_failed = summary.failed.len();
    let each = took.as_secs_f64() * 1000.0 / n_run as f64;
    let mut text = format!(
        "{} succeeded, {} failed; {} in {}, {each:.2} ms each; see {}",
        number(summary.n_succeeded as f64),
        number(n_failed as f64),
        steps(n_run),
        span(took.as_secs_f64()),
        directory.display()
    );
    let why = |outcome: &StepOutcome| match (outcome.exit, outcome.signal, &outcome.error) {
        (_, _, Some(error)) => error.clone(),
        (Some(status), ..) => format!("status {status}"),
        (_, Some(signal), _) => format!("signal {signal}"),
        _ => "unknown".to_owned(),
    };
    if n_failed > 0 {
        let named =
            summary.failed.iter().take(SHOWN).map(|(step, outcome)| format!("{step} ({})", why(outcome)));
        text += &format!("\nfailed: {}", named.collect::<Vec<_>>().join(", "));
    }
    if n_failed > SHOWN {
        text += &format!(" and {} more", n_failed - SHOWN);
    }
    text
}

/// Shows the progress. The explanation why nothing starts ends with the first executor.
struct Shown {
    progress: StderrProgress,
    waits: Option<Sender<String>>,
}

impl Progress for Shown {
    fn changed(&mut self, state: &RunState) {
        if state.executors > 0 {
            self.waits = None;
        }
        self.progress.changed(state);
    }

    fn note(&mut self, text: &str) {
        self.progress.note(text);
    }
}
