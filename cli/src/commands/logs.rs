//! `mesos logs`: prints task output and daemon logs.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{ArgAction, Args};
use mesos_api::duration::parse_abbreviated;

use crate::client::{Client, ClusterFlags};
use crate::error::CommandError;
use crate::task_io::output::{Output, StartAt, TASK_OUTPUT_FILES};
use crate::task_io::retry_during_outage;
use crate::task_io::sandbox::{Sandbox, Task, tasks};

/// Polling interval while there is no new output.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long denied reads are retried. A new leader denies them until the task's agent has reregistered.
const DENIAL_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos logs web                   output of the tasks named web
  mesos logs -f --tail=20 web      print the last 20 lines, then follow
  mesos logs -t --since=10m web    the last ten minutes, with the time of each line
  mesos logs -f role:eng           all tasks of a role, as in `mesos tasks`
  mesos logs -f app:/shop/web      all instances of an app
  mesos logs web > out 2> err      separate stdout and stderr
  mesos logs --agent=a71 --tail=50 an agent's own log

An exact name or ID selects only those tasks. Otherwise a word matches the beginning or end of an ID, or a dot-separated part of a name.

With several tasks, each line begins with the name of its task. `!` marks stderr. Daemon logs are available if daemons run with
--log_dir or --external_log_file. Exits with 3 if there is no such task, sandbox or log.")]
pub(crate) struct LogsFlags {
    /// Task names, IDs, or any `mesos tasks` filter.
    #[arg(value_name = "TASK", required_unless_present_any = ["agent", "leader"])]
    tasks: Vec<String>,
    /// Follow the output until the tasks exit. Waits for tasks that do not exist yet, and picks up new ones.
    #[arg(short = 'f', long = "follow", default_value_t = false, action = ArgAction::Set)]
    follow: bool,
    /// Show only this many lines from the end of each stream.
    #[arg(long = "tail", value_name = "LINES")]
    tail: Option<usize>,
    /// Skip output older than this: an age such as 10m or 2h, or a time such as 2027-01-31T12:00:00Z.
    #[arg(long = "since", value_name = "WHEN", conflicts_with = "tail", value_parser = unix_time)]
    since: Option<f64>,
    /// Begin each line with the time at which it was written, by the agent's clock, or with `-` if that is unknown.
    #[arg(short = 't', long = "timestamps", default_value_t = false, action = ArgAction::Set, conflicts_with_all = ["agent", "leader"])]
    timestamps: bool,
    /// Show only stdout.
    #[arg(long = "stdout", default_value_t = false, action = ArgAction::Set, conflicts_with = "stderr")]
    stdout: bool,
    /// Show only stderr.
    #[arg(long = "stderr", default_value_t = false, action = ArgAction::Set)]
    stderr: bool,
    /// Show this agent's log instead of task output.
    #[arg(long = "agent", value_name = "HOST", conflicts_with_all = ["tasks", "leader"])]
    agent: Option<String>,
    /// Show the leading master's log.
    #[arg(long = "leader", default_value_t = false, action = ArgAction::Set, conflicts_with = "tasks")]
    leader: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl LogsFlags {
    fn begin(&self) -> StartAt {
        self.since.map(StartAt::Since).or(self.tail.map(StartAt::Tail)).unwrap_or(StartAt::Start)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("expected an age such as 10m or 2h, or a time with its zone such as 2027-01-31T12:00:00Z")]
struct InvalidTime;

/// Parses an age, or a timestamp of RFC 3339, into seconds since the Unix epoch.
fn unix_time(text: &str) -> Result<f64, InvalidTime> {
    match (parse_abbreviated(text), text.parse::<jiff::Timestamp>()) {
        (Ok(age), _) => Ok(crate::output::now() - age.as_secs_f64()),
        (_, Ok(time)) => Ok(time.as_duration().as_secs_f64()),
        _ => Err(InvalidTime),
    }
}

struct FollowedTask {
    task: Task,
    /// `None` until the task's agent has been reached.
    output: Option<Output>,
    begin: StartAt,
    /// Whether the task had terminated before its files were last read.
    ended: bool,
    /// Whether the next read is the final one.
    is_last: bool,
    /// Since when reads have been denied.
    denied_since: Option<Instant>,
}

#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub(crate) fn run(flags: LogsFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    if flags.agent.is_some() || flags.leader {
        return daemon(&client, &flags);
    }
    let filter = flags.tasks.join(" ");
    let mut found = tasks(&client, &filter)?;
    if found.is_empty() && flags.follow {
        eprintln!("no task matches yet; waiting");
        while found.is_empty() {
            std::thread::sleep(POLL_INTERVAL);
            found = retry_during_outage(|| tasks(&client, &filter))?;
        }
    }
    if found.is_empty() {
        return Err(
            CommandError::NotFound(format!("no task matches `{filter}`; `mesos tasks` lists them")).into()
        );
    }
    let left_out = if flags.stdout { "stderr" } else { "stdout" };
    let is_one = flags.stdout || flags.stderr;
    let files: Vec<_> = TASK_OUTPUT_FILES.into_iter().filter(|name| !is_one || *name != left_out).collect();
    let mut known: BTreeSet<_> = found.iter().map(Task::key).collect();
    let mut all: Vec<_> = found.into_iter().map(|task| FollowedTask::new(task, flags.begin())).collect();
    let (mut is_first, mut gone) = (true, Vec::new());
    while !all.is_empty() {
        if flags.follow && !is_first {
            let started =
                retry_during_outage(|| tasks(&client, &filter))?.into_iter().filter(|task| !task.has_ended());
            let new = started.filter(|task| known.insert(task.key()));
            all.extend(new.map(|task| FollowedTask::new(task, StartAt::Start)));
        }
        is_first = false;
        // Prefix lines with task names once there is more than one task.
        let has_labels = known.len() > 1;
        let mut is_quiet = true;
        for it in &mut all {
            if flags.follow && !it.ended {
                // Check the state before reading, so that output written before termination is never missed.
                if let Some(now) = retry_during_outage(|| it.task.now(&client))? {
                    it.ended = now.has_ended();
                    it.task = now;
                }
            }
            let read = match it.ended {
                // No later round would repeat this read.
                true => retry_during_outage(|| it.read(&client, &files, has_labels, flags.timestamps)),
                false => it.read(&client, &files, has_labels, flags.timestamps),
            };
            let is_denied = read
                .as_ref()
                .is_err_and(|error| matches!(error.downcast_ref(), Some(CommandError::NotAllowed(_))));
            it.denied_since = is_denied.then(|| it.denied_since.unwrap_or_else(Instant::now));
            let is_revoked = it.denied_since.is_some_and(|since| since.elapsed() > DENIAL_TIMEOUT);
            match read {
                Ok(has_read) => is_quiet &= !has_read,
                Err(error) if flags.follow && !it.ended && !is_revoked => {
                    // The agent may be restarting.
                    tracing::debug!(%error, "cannot read the output of a task");
                }
                Err(error) => return Err(error),
            }
        }
        if is_quiet {
            let done = all.extract_if(.., |it| {
                // Read once more: a custom executor may report the end before the last output is in the files.
                !flags.follow || std::mem::replace(&mut it.is_last, it.ended)
            });
            for mut it in done {
                it.finish(flags.follow);
                if it.output.as_ref().map_or(Ok(false), Output::is_gone)? {
                    gone.push(it.task.id);
                }
            }
            if !all.is_empty() {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
    }
    if !gone.is_empty() {
        let why = format!(
            "no output of {}: the sandbox was deleted, or never created; see the agent's --gc_delay",
            gone.join(", ")
        );
        return Err(CommandError::NotFound(why).into());
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the output of the tasks that match `filter`, until they have exited.
pub(crate) fn follow(cluster: ClusterFlags, filter: String) -> anyhow::Result<ExitCode> {
    let (tail, since, agent) = (None, None, None);
    let [timestamps, stdout, stderr, leader] = [false; 4];
    run(LogsFlags {
        tasks: vec![filter],
        follow: true,
        tail,
        since,
        timestamps,
        stdout,
        stderr,
        agent,
        leader,
        cluster,
    })
}

/// Prints the log of an agent or of the leading master.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
fn daemon(client: &Client, flags: &LogsFlags) -> anyhow::Result<ExitCode> {
    let agent = flags.agent.as_deref();
    let sandbox = Sandbox::of_daemon(client, agent)?;
    if sandbox.read("log", 0)?.is_none() {
        let who = agent.map_or("the leading master".to_owned(), |agent| format!("agent {agent}"));
        let why = format!(
            "{who} has no log file; start it with --log_dir=DIR, or point to its log with --external_log_file"
        );
        return Err(CommandError::NotFound(why).into());
    }
    let mut output = Output::new(sandbox, &["log"]);
    loop {
        while output.read(flags.begin())? {}
        if !flags.follow {
            return Ok(ExitCode::SUCCESS);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

impl FollowedTask {
    fn new(task: Task, begin: StartAt) -> FollowedTask {
        FollowedTask { task, output: None, begin, ended: false, is_last: false, denied_since: None }
    }

    /// Prints the task's new output. Returns false if there is none.
    fn read(
        &mut self,
        client: &Client,
        files: &[&'static str],
        has_label: bool,
        has_timestamps: bool,
    ) -> anyhow::Result<bool> {
        let output = match &mut self.output {
            Some(output) => output,
            None if self.task.is_starting() => return Ok(false),
            none => none.insert(Output::new(self.task.sandbox(client)?, files)),
        };
        output.label = has_label.then(|| self.task.id.clone());
        output.has_timestamps = has_timestamps;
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
