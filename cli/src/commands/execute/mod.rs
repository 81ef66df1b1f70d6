//! `mesos execute`: runs tasks and streams their output. If a task does not start within a second, explains
//! why.

mod show;
mod task;

use std::process::ExitCode;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use clap::{ArgAction, Args};
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{TaskState, TaskStatus};
use mesos_api::wait_status;
use mesos_batch::execute;
use mesos_batch::execute::Event;
use mesos_detector::Masters;
use show::EventPrinter;

use crate::client::{Client, ClusterFlags};
use crate::error::CommandError;
use crate::framework::run_framework;
use crate::task_flags::{RateFlags, TaskFlags};
use crate::tenancy::TenancyFlags;
use crate::{flags, http, logging};
use mesos_cli::commands::why::{short_text, why};

/// How long a task may be pending before the reason is shown.
const EXPLAIN_DELAY: Duration = Duration::from_millis(700);
/// How often the reason is refreshed.
const EXPLAIN_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos execute -- echo hello
  mesos execute --cpus=2 --mem=1G --env=LEVEL=9 -- 'xz -$LEVEL < /etc/services | wc -c'
  mesos execute --name=top --tty -- top
  mesos execute --name=web --instances=3 --uri=https://example.org/web.tar.gz -- ./web/run
  mesos execute --image=python:3 -- python -V
  mesos execute --image=alpine:3 --volume=/data:/data:ro --kill-after=10mins -- ls /data
  mesos execute --master=m1:5050,m2:5050,m3:5050 --name=ls --no-shell --command=/bin/ls --argv=/bin/ls --argv=-l
  mesos execute --task-group=file:///tmp/group.json

The task's output goes to stdout and stderr, and status updates go to stderr. Ctrl-C kills the task.

Exits with the task's exit status, or with 128 + N if signal N terminated it. Of several tasks, a failed task determines the status.
Other exit codes come with an error on stderr: 1 if the task did not start, was lost or was killed, 4 if TLS or authentication is required,
5 if no master answers within a minute, 9 if the output cannot be read. Closing stdout kills the tasks, with exit code 141.")]
pub(crate) struct ExecuteFlags {
    /// Task name.
    #[arg(long = "name", default_value = "command")]
    name: String,
    #[command(flatten)]
    common: Box<TaskFlags>,
    #[command(flatten)]
    rates: RateFlags,
    /// Shell command to run, instead of a command after `--`. With --no-shell, the path of the executable.
    #[arg(long = "command", value_name = "COMMAND", conflicts_with = "arguments")]
    command: Option<String>,
    /// Run the command in a shell.
    #[arg(long = "shell", default_value_t = true, action = ArgAction::Set)]
    shell: bool,
    /// Program argument, starting with argv[0]. Repeatable. Requires --no-shell.
    #[arg(long = "argv", value_name = "ARG", action = ArgAction::Append, allow_hyphen_values = true)]
    argv: Vec<String>,
    /// URL to download into the task's sandbox. Archives are extracted. Repeatable.
    #[arg(long = "uri", value_name = "URL", action = ArgAction::Append)]
    uris: Vec<String>,
    /// Resources for the task. --cpus, --mem, --disk and --gpus take precedence.
    #[arg(long = "resources", default_value = "cpus:1;mem:128")]
    resources: String,
    #[command(flatten)]
    tenancy: TenancyFlags,
    /// Number of tasks to run. They are named NAME.1, NAME.2 and so on.
    #[arg(long = "instances", value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    instances: u32,
    /// Kill the task after it has run for this long.
    #[arg(long = "kill-after", value_name = "DURATION", value_parser = flags::duration)]
    kill_after: Option<Duration>,
    /// Docker or OCI image to run the command in, e.g. alpine:3. The agent needs the docker/runtime isolator.
    #[arg(long = "image", alias = "docker_image", value_name = "NAME")]
    image: Option<String>,
    /// Containerizer for the image: `mesos`, or `docker` for the Docker Engine on agents with
    /// --containerizers=docker,mesos.
    #[arg(long = "containerizer", default_value = "mesos", value_parser = ["mesos", "docker"])]
    containerizer: String,
    /// Allocate a pseudo-TTY and attach this terminal to it, if there is one. Others can connect with `mesos
    /// attach`.
    #[arg(long = "tty")]
    tty: bool,
    /// A complete `TaskInfo` as JSON. IDs are optional. Use file:///path to read it from a file.
    #[arg(long = "task", value_name = "JSON", conflicts_with_all = ["command", "arguments", "limits", "task_group"])]
    task: Option<String>,
    /// A `TaskGroupInfo` as JSON: {"tasks":[…]}. The tasks run together on one agent.
    #[arg(long = "task-group", value_name = "JSON", conflicts_with_all = ["command", "arguments", "limits"])]
    task_group: Option<String>,
    /// Minimum level logged to stderr.
    #[arg(long = "logging-level", value_name = "LEVEL", default_value = "ERROR", value_parser = flags::LOG_LEVELS)]
    logging_level: String,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: ExecuteFlags) -> anyhow::Result<ExitCode> {
    logging::start(&flags.logging_level, false);
    let mut tasks = task::of(&flags)?;
    let masters = flags.cluster.masters()?;
    let tenancy = flags.tenancy.resolve(Some(&masters))?;
    for task in &mut tasks {
        // The master chooses the default user of an image.
        if flags.tenancy.user.is_none()
            && task.command.is_some()
            && mesos_auth::admission::has_image(task.container.as_ref())
        {
            continue;
        }
        let of_executor = task.executor.as_mut().and_then(|executor| executor.command.as_mut());
        for command in task.command.iter_mut().chain(of_executor).filter(|it| it.user.is_none()) {
            command.user.clone_from(&tenancy.user);
        }
    }
    let (launched, starts) = channel();
    let (asked, needed) = (masters.clone(), task::needed(&tasks, flags.task_group.is_some()));
    std::thread::Builder::new()
        .name("explains".to_owned())
        .spawn(move || explain(&asked, &needed, &starts))?;
    let has_terminal = flags.tty && tasks.len() == 1 && show::is_in_foreground();
    let show = EventPrinter::new(Client::of(&masters)?.without_leader_wait(), tasks.len(), has_terminal);
    let (happens, events) = channel();
    let shows = std::thread::Builder::new().name("shows".to_owned()).spawn(move || show.run(&events))?;
    let (mut waiting, mut launched) = (tasks.len(), Some(launched));
    let tells = happens.clone();
    let follow = move |event: &Event| {
        if let (Event::Registered(id), Some(launched)) = (event, &launched) {
            let _ = launched.send(id.to_string());
        }
        if matches!(event, Event::Launched { .. }) {
            waiting = waiting.saturating_sub(1);
            if waiting == 0 {
                // Closing the channel stops the `explain` thread.
                drop(launched.take());
            }
        }
        let _ = tells.send(Some(event.clone()));
    };
    let options = execute::Options {
        name: flags.name,
        tasks,
        is_group: flags.task_group.is_some(),
        kill_after: flags.kill_after,
        role: tenancy.role,
        account: http::account().cloned(),
    };
    let ended = run_framework(Some(masters), false, |node, masters, cancel| {
        execute::run(node, masters, options, follow, cancel)
    });
    let _ = happens.send(None);
    let unreadable = shows.join().unwrap_or_else(|_| Some("the thread that prints it panicked".to_owned()));
    match (exit_code(&ended?), unreadable) {
        (0, None) => Ok(ExitCode::SUCCESS),
        (0, Some(reason)) => Err(CommandError::OutputIncomplete(format!(
            "the tasks finished, but their output is incomplete: {reason}"
        ))
        .into()),
        (code, unreadable) => {
            if let Some(reason) = unreadable {
                eprintln!("the output cannot be read: {reason}");
            }
            Ok(code.into())
        }
    }
}

/// Returns the exit code for the final statuses of all tasks. It is 0 only if all have finished.
fn exit_code(statuses: &[TaskStatus]) -> u8 {
    const KILLED_BY_SIGKILL: u8 = 128 + 9;
    if statuses.iter().all(|status| status.state() == TaskState::TaskFinished) {
        return 0;
    }
    let of_task = |status: &TaskStatus| match status.reason.map(|_| status.reason()) {
        Some(Reason::ContainerLimitationMemory) => Some(KILLED_BY_SIGKILL),
        _ => wait_status::shell_status_in(status.message()).filter(|code| *code != 0),
    };
    statuses.iter().filter(|status| status.state() == TaskState::TaskFailed).find_map(of_task).unwrap_or(1)
}

/// Prints why a task is still pending. `starts` delivers the framework's ID or name, and closes once all
/// tasks have launched.
pub(super) fn explain(masters: &Masters, resources: &str, starts: &Receiver<String>) {
    let (mut wait, mut told, mut framework) = (EXPLAIN_DELAY, String::new(), None);
    loop {
        match starts.recv_timeout(wait) {
            Ok(name) => {
                (framework, wait) = (Some(name), EXPLAIN_DELAY);
                continue;
            }
            Err(RecvTimeoutError::Timeout) => wait = EXPLAIN_INTERVAL,
            Err(RecvTimeoutError::Disconnected) => return,
        }
        let found = pending_reason(masters, resources, framework.as_deref());
        if let Some(text) = found.unwrap_or_else(|error| Some(format!("{error:#}")))
            && text != told
        {
            eprintln!("waiting: {text}");
            told = text;
        }
    }
}

/// Returns why the framework is not offered these resources, or `None` if an offer is imminent.
fn pending_reason(
    masters: &Masters,
    resources: &str,
    framework: Option<&str>,
) -> anyhow::Result<Option<String>> {
    let client = Client::of(masters)?;
    let room = why(&client, resources)?;
    if !room.good {
        return Ok(Some(room.answer));
    }
    // Quota, limits and reservations can withhold free resources from this framework.
    let own = framework.and_then(|framework| why(&client, framework).ok()).filter(|own| !own.good);
    Ok(own.map(|own| format!("{} But {}", room.answer, short_text(&own))))
}
