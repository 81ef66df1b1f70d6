//! `mesos logs`: the output of tasks, and the logs of daemons.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgAction, Args};

use super::output::{Begin, OF_TASK, Output};
use super::sandbox::{Sandbox, Task, tasks};
use crate::client::{Client, ClusterFlags};
use crate::commands::apps::task_filter;
use crate::refusal::Refusal;

/// How often a task that writes nothing is asked again.
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos logs web                   what the tasks called web have written
  mesos logs -f --tail=20 web      their last 20 lines, and then all that follows
  mesos logs -f role:eng           all tasks of a role, as in `mesos tasks`
  mesos logs -f app:/shop/web      all instances of an app
  mesos logs web > out 2> err      stdout and stderr apart
  mesos logs --agent=a71 --tail=50 the log of an agent itself

With several tasks, each line begins with the name of its task. `!` marks stderr. Daemons have a log here if they run with
--log_dir or --external_log_file. Exits with 3 if there is no such task or log.")]
pub(crate) struct LogsFlags {
    /// The tasks: names, ids, or any filter of `mesos tasks`.
    #[arg(value_name = "TASK", required_unless_present_any = ["agent", "leader"])]
    tasks: Vec<String>,
    /// Go on until the tasks end. Waits for tasks that do not exist yet, and adds those that start meanwhile.
    #[arg(short = 'f', long = "follow", default_value_t = false, action = ArgAction::Set)]
    follow: bool,
    /// Begin with the last lines.
    #[arg(long = "tail", value_name = "LINES")]
    tail: Option<usize>,
    /// Leave out what is older than this: 10mins.
    ///
    /// Exact for lines that begin with a time such as 2026-01-31T12:00:00Z. A file without times is left out only if it was not
    /// written since then.
    #[arg(long = "since", value_name = "DURATION", conflicts_with = "tail")]
    since: Option<api::flag::Duration>,
    /// Only the standard output.
    #[arg(long = "stdout", default_value_t = false, action = ArgAction::Set, conflicts_with = "stderr")]
    stdout: bool,
    /// Only the standard error.
    #[arg(long = "stderr", default_value_t = false, action = ArgAction::Set)]
    stderr: bool,
    /// The log of this agent, not of tasks.
    #[arg(long = "agent", value_name = "HOST", conflicts_with_all = ["tasks", "leader"])]
    agent: Option<String>,
    /// The log of the leading master.
    #[arg(long = "leader", default_value_t = false, action = ArgAction::Set, conflicts_with = "tasks")]
    leader: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl LogsFlags {
    fn begin(&self) -> Begin {
        let since = self.since.map(|age| Begin::Since(crate::output::now() - age.as_secs_f64()));
        since.or(self.tail.map(Begin::Tail)).unwrap_or(Begin::Start)
    }
}

struct Followed {
    task: Task,
    /// `None` until its agent was reached.
    output: Option<Output>,
    begin: Begin,
    /// Set when the task had ended before its files were last read.
    ended: bool,
    /// Its files are read once more.
    is_last: bool,
}

#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub(crate) fn run(flags: LogsFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    if flags.agent.is_some() || flags.leader {
        return daemon(&client, &flags);
    }
    let filter = flags.tasks.iter().map(|word| task_filter(word)).collect::<Vec<_>>().join(" ");
    let mut found = tasks(&client, &filter)?;
    if found.is_empty() && flags.follow {
        eprintln!("no task matches yet; waiting");
        while found.is_empty() {
            std::thread::sleep(PAUSE);
            found = tasks(&client, &filter)?;
        }
    }
    if found.is_empty() {
        return Err(Refusal::NotFound(format!("no task matches `{filter}`; `mesos tasks` lists them")).into());
    }
    let left_out = if flags.stdout { "stderr" } else { "stdout" };
    let is_one = flags.stdout || flags.stderr;
    let files: Vec<_> = OF_TASK.into_iter().filter(|name| !is_one || *name != left_out).collect();
    let mut known: BTreeSet<_> = found.iter().map(Task::key).collect();
    let mut all: Vec<_> = found.into_iter().map(|task| Followed::new(task, flags.begin())).collect();
    let mut is_first = true;
    while !all.is_empty() {
        if flags.follow && !is_first {
            let started = tasks(&client, &filter)?.into_iter().filter(|task| !task.has_ended());
            let new = started.filter(|task| known.insert(task.key()));
            all.extend(new.map(|task| Followed::new(task, Begin::Start)));
        }
        is_first = false;
        // From the second task on, lines need names.
        let has_labels = known.len() > 1;
        let mut is_quiet = true;
        for it in &mut all {
            if flags.follow && !it.ended {
                // Asked before reading: what a task wrote before its end is read in any case.
                if let Some(now) = it.task.now(&client)? {
                    it.ended = now.has_ended();
                    it.task = now;
                }
            }
            match it.read(&client, &files, has_labels) {
                Ok(has_read) => is_quiet &= !has_read,
                Err(error) if flags.follow && !it.ended => {
                    // The agent may be restarting.
                    tracing::debug!(%error, "cannot read the output of a task");
                }
                Err(error) => return Err(error),
            }
        }
        if is_quiet {
            all.retain_mut(|it| {
                // The last words may pass through another process: see `--max_stdout_size` of agents.
                let goes_on = flags.follow && !std::mem::replace(&mut it.is_last, it.ended);
                if !goes_on {
                    it.finish(flags.follow);
                }
                goes_on
            });
            if !all.is_empty() {
                std::thread::sleep(PAUSE);
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The log of an agent or of the leading master.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
fn daemon(client: &Client, flags: &LogsFlags) -> anyhow::Result<ExitCode> {
    let agent = flags.agent.as_deref();
    let sandbox = Sandbox::of_daemon(client, agent)?;
    if sandbox.read("log", 0)?.is_none() {
        let who = agent.map_or("the leading master".to_owned(), |agent| format!("agent {agent}"));
        let why = format!(
            "{who} names no log; start it with --log_dir=DIR, or name the file of its log with --external_log_file"
        );
        return Err(Refusal::NotFound(why).into());
    }
    let mut output = Output::new(sandbox, &["log"]);
    loop {
        while output.read(flags.begin())? {}
        if !flags.follow {
            return Ok(ExitCode::SUCCESS);
        }
        std::thread::sleep(PAUSE);
    }
}

impl Followed {
    fn new(task: Task, begin: Begin) -> Followed {
        Followed { task, output: None, begin, ended: false, is_last: false }
    }

    /// Prints what the task has written since the last time. False if that is nothing.
    fn read(&mut self, client: &Client, files: &[&'static str], has_label: bool) -> anyhow::Result<bool> {
        let output = match &mut self.output {
            Some(output) => output,
            None if self.task.begins() => return Ok(false),
            none => none.insert(Output::new(self.task.sandbox(client)?, files)),
        };
        output.label = has_label.then(|| self.task.id.clone());
        output.read(self.begin)
    }

    fn finish(&mut self, tells_end: bool) {
        if let Some(output) = &mut self.output {
            output.finish();
        }
        if tells_end {
            let reason = Some(&self.task.reason).filter(|reason| !reason.is_empty());
            let reason = reason.map(|reason| format!(", {reason}")).unwrap_or_default();
            eprintln!("{} — {}{reason} —", self.task.id, self.task.state);
        }
    }
}
