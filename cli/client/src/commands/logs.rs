//! `mesos logs`: prints the output of stacks, services, jobs and tasks, and the logs of daemons.

use std::collections::BTreeSet;
use std::io::BufReader;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use clap::Args;
use mesos_api::duration::parse_abbreviated;
use mesos_api::logs::{LINES_MAX, LogLine, Logs, Stream, source};
use mesos_api::names::{Kind, Object};
use mesos_batch_api::JobRef;
use mesos_services_api::responses::ServiceRow;

use super::jobs::session::QueueSession;
use super::services::Services;
use super::submit::print_output;
use super::task_names;
use crate::client::{Client, ClusterFlags, with_query};
use crate::error::CommandError;
use crate::lists::{AGENTS, find, text};
use crate::names;
use crate::output::outln;
use crate::parallel;
use crate::poll::{INTERVAL, outage_notice, retry_during_outage};
use crate::task_io::output::{Output, StartAt, TASK_OUTPUT_FILES, merge, timestamp};
use crate::task_io::sandbox::{ROWS, Sandbox, Task, crashed, ended, ended_since, is_workload, tasks};

/// How long denied reads are retried. A new leader denies them until the task's agent has reregistered.
const DENIAL_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Args, Debug, Clone, Default)]
#[command(after_help = "Examples:
  mesos logs shop                  all services of a stack, merged by time
  mesos logs -f --tail=20 web      print the last 20 lines of a service, then follow
  mesos logs -t --since=10m web    the last ten minutes, with the time of each line
  mesos logs shop --grep=timeout   search the whole log, also of earlier instances
  mesos logs -f train              follow a job; train_3 for one task of a sweep
  mesos logs train --tail=50       the last lines of a job, or of all tasks of a sweep
  mesos logs --agent=a71 --tail=50 an agent's own log

Prints what the sandboxes still hold, by default the last 100 MB of each stream. Includes the last five instances that crashed, or with
--since all that have run in that time. With several instances, each line begins with a short name, and `!` marks stderr.
stdout and stderr are merged as they are read, so lines in a burst may be out of order. For a job, they are merged only with -t.
Daemon logs are available if daemons run with --log_dir or --external_log_file. Exits with 3 if there is no such name, log or match,
and with 9 if rotation overtakes it, if a full disk has cost a part of a task's whole log, if it reaches 100 instances, or if a sweep, or a job with -t or --since, has more than 1,000 lines.")]
pub(crate) struct LogsFlags {
    /// Stacks and services; or one job, one task, or a filter of `mesos tasks`.
    #[arg(value_name = "NAME", required_unless_present_any = ["agent", "leader"])]
    tasks: Vec<String>,
    /// Follow the output until the job or task ends, or the service stops. Picks up new instances.
    #[arg(short = 'f', long = "follow")]
    follow: bool,
    /// Show only this many lines from the end of each stream.
    #[arg(long = "tail", value_name = "LINES")]
    tail: Option<usize>,
    /// Skip output older than this: an age such as 10m or 2h, or a time such as 2027-01-31T12:00:00Z.
    #[arg(long = "since", value_name = "WHEN", conflicts_with_all = ["tail", "agent", "leader"], value_parser = unix_time)]
    since: Option<f64>,
    /// Begin each line with the time at which it was written, by the agent's clock, or with `-` if that is unknown.
    #[arg(short = 't', long = "timestamps", conflicts_with_all = ["agent", "leader"])]
    timestamps: bool,
    /// Show only the lines that contain this text, ignoring case: the last 1,000, or as many as --tail says.
    #[arg(long = "grep", value_name = "TEXT", conflicts_with_all = ["follow", "agent", "leader"])]
    grep: Option<String>,
    /// Print the last 1,000 lines, or as many as --tail says, as one JSON object.
    #[arg(long = "json", conflicts_with_all = ["follow", "agent", "leader"])]
    json: bool,
    /// Show only stdout.
    #[arg(long = "stdout", conflicts_with = "stderr")]
    stdout: bool,
    /// Show only stderr.
    #[arg(long = "stderr")]
    stderr: bool,
    /// Show this agent's log instead of task output.
    #[arg(long = "agent", value_name = "HOST", conflicts_with_all = ["tasks", "leader"])]
    agent: Option<String>,
    /// Show the leading master's log.
    #[arg(long = "leader", conflicts_with = "tasks")]
    leader: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl LogsFlags {
    fn begin(&self) -> StartAt {
        self.since.map(StartAt::Since).or(self.tail.map(StartAt::Tail)).unwrap_or(StartAt::Start)
    }

    fn output(&self, sandbox: Sandbox, files: &[&'static str]) -> Output {
        let output = Output::new(sandbox, files);
        if self.follow { output } else { output.until_now() }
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
    /// Whether it ended before the command started, and is shown only if its output is still there.
    is_earlier: bool,
    /// Whether a read has failed for good.
    has_failed: bool,
    has_warned: bool,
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
    let (word, mut has_waited) = (flags.tasks.join(" "), false);
    // Several words are names if the first one is, and otherwise a filter.
    let objects = || match (
        names::find(names::Scope::Anywhere, &client, &flags.tasks[0], Kind::ALL)?,
        &flags.tasks[..],
    ) {
        (Some(_), [_, _, ..]) => {
            let all = names::resolve_all(&client, &flags.tasks, Kind::ALL)?;
            ensure!(
                all.iter().all(|it| it.kind != Kind::Job),
                CommandError::Usage("name only one job".to_owned())
            );
            Ok(all)
        }
        (object, words) => Ok(Vec::from_iter(object.filter(|_| words.len() == 1))),
    };
    if flags.grep.is_some() || flags.json {
        return match &objects()?[..] {
            [Object { kind, id }] => search(&client, &[(&kind.to_string(), id)], &flags),
            [] => task_names::sandbox_task(&client, &word)
                .and_then(|it| search(&client, &[("task", &it.id), ("framework", &it.framework_id)], &flags)),
            _ => bail!(CommandError::Usage(
                "--grep and --json take one name, such as that of the stack".to_owned()
            )),
        };
    }
    let (filter, mut found, is_of_services) = loop {
        let look = || {
            let objects = objects()?;
            let filter = match &objects[..] {
                [] => word.strip_prefix("task:").unwrap_or(&word).to_owned(),
                [Object { kind: Kind::Job, .. }] => {
                    return Ok((objects.into_iter().next(), Vec::new(), String::new()));
                }
                services => task_names::task_filter(&client, services)?,
            };
            // Each service that has stopped has a last instance.
            let mut each = match filter.strip_prefix("service:") {
                Some(ids) if !objects.is_empty() => {
                    ids.split(',').map(|id| format!("service:{id}")).collect()
                }
                _ => vec![filter.clone()],
            };
            let found = parallel::map(&mut each, |filter| tasks(&client, filter));
            let found = found.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
            Ok((objects.into_iter().next(), found.concat(), filter))
        };
        match if has_waited { retry_during_outage(look) } else { look() }? {
            (Some(Object { kind: Kind::Job, id }), ..) => return job(&client, &id, &flags),
            (object, found, filter) if !found.is_empty() => break (filter, found, object.is_some()),
            (Some(object), ..) if !flags.follow => {
                bail!(CommandError::NotFound(format!(
                    "{object} has no instance yet; see `mesos why {}`",
                    object.id
                )))
            }
            _ if !flags.follow => {
                return Err(names::or_unknown(
                    CommandError::NotFound(format!("no task matches `{word}`")).into(),
                    &word,
                ));
            }
            _ if !std::mem::replace(&mut has_waited, true) => eprintln!("no task matches yet; waiting"),
            _ => std::thread::sleep(INTERVAL),
        }
    };
    if is_of_services {
        found.extend(ended_replicas(&client, &filter, &found)?);
    }
    let earlier = match flags.since {
        _ if !is_workload(&filter) => Vec::new(),
        Some(time) => ended_since(&client, &filter, time)?,
        None => crashed(&client, &filter)?,
    };
    let mut failure: Option<anyhow::Error> =
        (found.len().max(earlier.len()) >= ROWS).then(|| CommandError::TasksOmitted(ROWS).into());
    if let Some(omission) = failure.as_ref().filter(|_| flags.follow) {
        eprintln!("warning: {omission}");
    }
    let left_out = if flags.stdout { "stderr" } else { "stdout" };
    let is_one = flags.stdout || flags.stderr;
    let files: Vec<_> = TASK_OUTPUT_FILES.into_iter().filter(|name| !is_one || *name != left_out).collect();
    let mut known: BTreeSet<_> = found.iter().map(Task::key).collect();
    let earlier = earlier.into_iter().filter(|task| known.insert(task.key()));
    let mut all = Vec::from_iter(
        earlier.map(|task| FollowedTask { is_earlier: true, ..FollowedTask::new(task, flags.begin()) }),
    );
    all.extend(found.into_iter().map(|task| FollowedTask::new(task, flags.begin())));
    let (mut is_first, mut gone) = (true, Vec::new());
    // Between two crashes, a service has no task.
    let expects_more = || {
        let rows = || {
            Services::of(&client)
                .rows(&(filter.replacen("service:", "id:", 1) + " not:state:finished,stopped,scheduled"))
        };
        let goes_on = |it: &ServiceRow| it.state != "failed" || !it.runs_once && it.schedule.is_none();
        anyhow::Ok(flags.follow && is_of_services && retry_during_outage(rows)?.iter().any(goes_on))
    };
    while !all.is_empty() || expects_more()? {
        if flags.follow && !is_first {
            let started = retry_during_outage(|| tasks(&client, &filter))?
                .into_iter()
                .filter(|task| is_of_services || !task.has_ended());
            let new = started.filter(|task| known.insert(task.key()));
            all.extend(new.map(|task| FollowedTask::new(task, StartAt::Start)));
        }
        is_first = false;
        // Prefix lines with task names once there is more than one task.
        let has_labels = known.len() > 1;
        let mut is_quiet = true;
        if flags.follow {
            // Check the states before reading, so that output written before termination is never missed.
            retry_during_outage(|| {
                parallel::map(&mut all, |task| task.refresh(&client))
                    .into_iter()
                    .collect::<anyhow::Result<()>>()
            })?;
        }
        // With several tasks, a read prints nothing: its lines wait for `merge`.
        let read_task = |task: &mut FollowedTask| task.read(&client, &files, has_labels, &flags);
        let reads = parallel::map(&mut all, read_task);
        for (it, mut read) in all.iter_mut().zip(reads) {
            if it.ended && read.as_ref().is_err_and(|error| outage_notice(error).is_some()) {
                // No later round would repeat this read.
                read = retry_during_outage(|| read_task(it));
            }
            let is_denied = read
                .as_ref()
                .is_err_and(|error| matches!(error.downcast_ref(), Some(CommandError::NotAllowed(_))));
            it.denied_since = is_denied.then(|| it.denied_since.unwrap_or_else(Instant::now));
            let is_revoked = it.denied_since.is_some_and(|since| since.elapsed() > DENIAL_TIMEOUT);
            match read {
                Ok(has_read) => is_quiet &= !has_read,
                Err(error) if it.is_earlier && flags.since.is_none() => {
                    eprintln!("warning: no output of the crashed task {}: {error:#}", it.task.id);
                    it.has_failed = true;
                }
                Err(error) if flags.follow && !it.ended && !it.is_earlier && !is_revoked => {
                    // The agent may be restarting.
                    if !it.has_warned && !is_denied {
                        eprintln!("waiting for the output of {}: {error:#}", it.task.id);
                    }
                    it.has_warned = true;
                }
                // The output of the others is still of use.
                Err(error) => {
                    if flags.follow {
                        eprintln!("warning: no more output of {}: {error:#}", it.task.id);
                    }
                    (it.has_failed, failure) = (true, Some(error));
                }
            }
        }
        merge(&mut Vec::from_iter(all.iter_mut().filter_map(|it| it.output.as_mut())));
        all.retain(|it| !it.has_failed);
        if is_quiet {
            let done = all.extract_if(.., |it| {
                // Read once more: a custom executor may report the end before the last output is in the files.
                !flags.follow || it.is_earlier || std::mem::replace(&mut it.is_last, it.ended)
            });
            for mut it in done {
                it.finish(flags.follow && !it.is_earlier);
                let Some(output) = &it.output else { continue };
                if output.has_gap() {
                    failure.get_or_insert(CommandError::RotatedAway(it.task.id.clone()).into());
                }
                // It is not known whether the loss is within a --tail or a --since. The log itself has a notice.
                match matches!(it.begin, StartAt::Start).then(|| output.has_loss()) {
                    Some(Ok(true)) => {
                        _ = failure.get_or_insert(CommandError::OutputLost(it.task.id.clone()).into())
                    }
                    Some(Err(error)) => _ = failure.get_or_insert(error),
                    Some(Ok(false)) | None => {}
                }
                if !it.is_earlier && output.is_gone()? {
                    gone.push(it.task.id);
                }
            }
            if !all.is_empty() || flags.follow {
                std::thread::sleep(INTERVAL);
            }
        }
    }
    if !gone.is_empty() {
        let why = format!(
            "no output of {}: the sandbox was deleted, or never created; see the agent's --gc_delay",
            gone.join(", ")
        );
        bail!(CommandError::NotFound(why));
    }
    failure.map_or(Ok(ExitCode::SUCCESS), Err)
}

/// Returns the instances of one-off services that have ended, and are missing from `found`.
fn ended_replicas(client: &Client, filter: &str, found: &[Task]) -> anyhow::Result<Vec<Task>> {
    let mut tasks = Vec::new();
    for row in Services::of(client).rows(&filter.replacen("service:", "id:", 1))? {
        let n_active =
            found.iter().filter(|it| it.service.as_ref() == Some(&row.id) && !it.has_ended()).count();
        if row.runs_once && row.instances > n_active.max(1) {
            tasks.extend(ended(client, &row.id, row.instances - n_active)?);
        }
    }
    tasks.retain(|task| !found.iter().any(|it| it.key() == task.key()));
    Ok(tasks)
}

/// Prints the whole output of one task, or else asks the nodes for the end of theirs.
fn job(client: &Client, id: &str, flags: &LogsFlags) -> anyhow::Result<ExitCode> {
    let (queue, job): (_, JobRef) = (QueueSession::of(client), id.parse()?);
    let selects_lines =
        flags.tail.is_some() || flags.since.is_some() || flags.timestamps || flags.stdout || flags.stderr;
    if flags.follow && selects_lines {
        bail!(CommandError::Usage(
            "--follow prints all output of a job, and takes no flags that select lines".to_owned()
        ));
    }
    let is_sweep =
        !flags.follow && job.indices.is_none() && queue.view(job.clone())?.job.spec.array.is_some();
    // The nodes have only the end of the output.
    if (flags.stdout || flags.stderr) && flags.tail.is_none() && !is_sweep {
        let why =
            "a job's stdout and stderr go to the same streams of this command; redirect one, or add --tail";
        bail!(CommandError::Usage(why.to_owned()));
    }
    if selects_lines || is_sweep {
        return search(client, &[("job", id)], flags);
    }
    print_output(&queue, &job, flags.follow).map(|()| ExitCode::SUCCESS)
}

/// Prints what `GET /logs` finds for `subject`. Fails if some logs cannot be read, or if nothing is found.
fn search(client: &Client, subject: &[(&str, &str)], flags: &LogsFlags) -> anyhow::Result<ExitCode> {
    let (limit, since) = (flags.tail.unwrap_or(LINES_MAX).to_string(), flags.since.map(|it| it.to_string()));
    let stream = flags.stdout.then_some("stdout").or(flags.stderr.then_some("stderr"));
    let options = [
        ("limit", Some(&*limit)),
        ("search", flags.grep.as_deref()),
        ("since", since.as_deref()),
        ("stream", stream),
    ];
    let query = Vec::from_iter(
        subject.iter().copied().chain(options.into_iter().filter_map(|(name, value)| Some((name, value?)))),
    );
    // Unlike `get`, this waits for a slow answer.
    let logs: Logs = serde_json::from_reader(BufReader::new(client.open(&with_query("/logs", &query))?))?;
    if flags.json {
        outln!("{}", serde_json::json!(logs));
    }
    // A search has to say where its only match is.
    let has_labels = flags.grep.is_some() || logs.lines.iter().any(|it| it.source != logs.lines[0].source);
    for LogLine { time, source, stream, text } in logs.lines.iter().filter(|_| !flags.json) {
        let label =
            has_labels.then(|| format!("{source} {} ", if *stream == Stream::Stderr { '!' } else { '|' }));
        let time = flags.timestamps.then(|| timestamp(time.map(|it| (it * 1e9) as u64)));
        outln!("{}{}{text}", label.unwrap_or_default(), time.unwrap_or_default());
    }
    logs.warnings.iter().for_each(|it| eprintln!("warning: {it}"));
    ensure!(logs.errors.is_empty(), "some logs could not be read: {}", logs.errors.join("; "));
    ensure!(
        !logs.lines.is_empty() || flags.grep.is_none() && logs.warnings.is_empty(),
        CommandError::NotFound("no line was found".to_owned())
    );
    if logs.has_more && flags.tail.is_none() {
        // These two flags ask for the last lines.
        ensure!(flags.grep.is_some() || flags.json, CommandError::LinesOmitted(logs.lines.len()));
        eprintln!("warning: only the last {} lines are shown", logs.lines.len());
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the output of the tasks that match `filter`, until they have exited.
pub(crate) fn follow(cluster: ClusterFlags, filter: String) -> anyhow::Result<ExitCode> {
    run(LogsFlags { tasks: vec![filter], follow: true, cluster, ..LogsFlags::default() })
}

/// Opens the log directory of the agent with this name, or of the leading master if `agent` is `None`.
pub(super) fn daemon_logs(client: &Client, agent: Option<&str>) -> anyhow::Result<Sandbox> {
    let agent = agent.map(|name| find(&AGENTS, client, name, "")).transpose()?;
    Ok(Sandbox::of_daemon(client, agent.map(|it| text(&it, "id"))))
}

/// Prints the log of an agent or of the leading master.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
fn daemon(client: &Client, flags: &LogsFlags) -> anyhow::Result<ExitCode> {
    let agent = flags.agent.as_deref();
    let sandbox = daemon_logs(client, agent)?;
    if sandbox.read("log", 0)?.is_none() {
        let who = agent.map_or("the leading master".to_owned(), |agent| format!("agent {agent}"));
        let why = format!(
            "{who} has no log file; start it with --log_dir=DIR, or point to its log with --external_log_file"
        );
        bail!(CommandError::NotFound(why));
    }
    let mut output = flags.output(sandbox, &["log"]);
    loop {
        while output.read(flags.begin())? {}
        if !flags.follow {
            return Ok(ExitCode::SUCCESS);
        }
        std::thread::sleep(INTERVAL);
    }
}

impl FollowedTask {
    fn new(task: Task, begin: StartAt) -> FollowedTask {
        FollowedTask {
            task,
            output: None,
            begin,
            ended: false,
            is_earlier: false,
            has_failed: false,
            has_warned: false,
            is_last: false,
            denied_since: None,
        }
    }

    /// Fetches the state of a task that may still end.
    fn refresh(&mut self, client: &Client) -> anyhow::Result<()> {
        if !self.ended
            && !self.is_earlier
            && let Some(now) = self.task.now(client)?
        {
            self.ended = now.has_ended();
            self.task = now;
        }
        Ok(())
    }

    /// Prints the task's new output. Returns false if there is none.
    fn read(
        &mut self,
        client: &Client,
        files: &[&'static str],
        has_label: bool,
        flags: &LogsFlags,
    ) -> anyhow::Result<bool> {
        let output = match &mut self.output {
            Some(output) => output,
            None if self.task.is_starting() => return Ok(false),
            none => none.insert(flags.output(self.task.sandbox(client)?, files)),
        };
        (output.label, output.is_merged) =
            (has_label.then(|| source(self.task.service.as_deref(), &self.task.id)), has_label);
        output.has_timestamps = flags.timestamps;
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
