//! `mesos execute`: runs tasks and shows what they write. It says within a second why a task does not start.

mod show;
mod task;

use std::process::ExitCode;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use api::v1::TaskState;
use clap::{ArgAction, Args};
use detector::Masters;
use frameworks::execute::{self, Event};

use super::framework::run_framework;
use super::look::why::why;
use crate::client::{Client, ClusterFlags};
use crate::{flags, http, logging};
use show::Show;

/// A task that has not started after this time needs an explanation.
const PATIENCE: Duration = Duration::from_millis(700);
/// How often the explanation is looked at again.
const ASK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos execute --command='echo hello'
  mesos execute --name=top --tty --command=top
  mesos execute --name=web --instances=3 --uri=https://example.org/web.tar.gz --command='./web/run'
  mesos execute --image=alpine:3 --volume=/data:/data:ro --command='ls /data' --kill_after=10mins
  mesos execute --master=m1:5050,m2:5050,m3:5050 --name=ls --no-shell --command=/bin/ls --argv=/bin/ls --argv=-l
  mesos execute --task_group=file:///tmp/group.json

What the task writes goes to stdout and stderr, and what happens to it to stderr. Ctrl-C ends the task.

Exit codes: 0 if all tasks finish, 1 if one does not, 4 if the cluster wants keys or an account, 5 if no master answers within a
minute.")]
pub(crate) struct ExecuteFlags {
    /// The name of the task.
    #[arg(long = "name", default_value = "command")]
    name: String,
    /// The shell command. With --no-shell, the path of the program.
    #[arg(long = "command", value_name = "COMMAND", required_unless_present_any = ["task", "task_group"])]
    command: Option<String>,
    /// Run the command in a shell.
    #[arg(long = "shell", default_value_t = true, action = ArgAction::Set)]
    shell: bool,
    /// An argument of the program, argv[0] first. Repeat it for each argument. Needs --no-shell.
    #[arg(long = "argv", value_name = "ARG", action = ArgAction::Append, allow_hyphen_values = true)]
    argv: Vec<String>,
    /// Environment variables of the command, as a JSON object of strings: {"KEY":"value"}.
    #[arg(long = "env", value_name = "JSON")]
    env: Option<String>,
    /// A file to download into the directory of the task. Archives are extracted. Repeat it for each.
    #[arg(long = "uri", value_name = "URL", action = ArgAction::Append)]
    uris: Vec<String>,
    /// The resources of the task.
    #[arg(long = "resources", default_value = "cpus:1;mem:128")]
    resources: String,
    /// The role that gets the resources.
    #[arg(long = "role", default_value = "*")]
    role: String,
    /// How many such tasks to run. They are called web.1, web.2 and so on.
    #[arg(long = "instances", value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    instances: u32,
    /// Kill the task when it has run for so long.
    #[arg(long = "kill_after", value_name = "DURATION", value_parser = flags::duration)]
    kill_after: Option<Duration>,
    /// An image of Docker or OCI to run the command in: alpine:3. Its agent needs the isolator docker/runtime.
    #[arg(long = "image", alias = "docker_image", value_name = "NAME")]
    image: Option<String>,
    /// Who runs the image: `mesos`, or `docker` for the Docker engine of an agent with --containerizers=docker,mesos.
    #[arg(long = "containerizer", default_value = "mesos", value_parser = ["mesos", "docker"])]
    containerizer: String,
    /// A directory of the agent's machine that the task sees: /data:/data, or /data:/data:ro to read only. Repeat it for each. Or a
    /// JSON array of `Volume`.
    #[arg(long = "volume", alias = "volumes", value_name = "HOST:TASK", action = ArgAction::Append)]
    volumes: Vec<String>,
    /// Give the command a terminal: this one, if there is one here. Others go to it with `mesos attach`.
    #[arg(long = "tty", default_value_t = false, action = ArgAction::Set)]
    tty: bool,
    /// A whole `TaskInfo` as JSON. It needs no ids. file:///path reads it from a file.
    #[arg(long = "task", value_name = "JSON", conflicts_with_all = ["command", "task_group"])]
    task: Option<String>,
    /// A `TaskGroupInfo` as JSON: {"tasks":[…]}. They run together on one agent.
    #[arg(long = "task_group", value_name = "JSON", conflicts_with = "command")]
    task_group: Option<String>,
    /// The lowest level that is logged to stderr.
    #[arg(long = "logging_level", value_name = "LEVEL", default_value = "ERROR", value_parser = flags::LOG_LEVELS)]
    logging_level: String,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: ExecuteFlags) -> anyhow::Result<ExitCode> {
    logging::start(&flags.logging_level, false);
    let tasks = task::of(&flags)?;
    let masters = flags.cluster.masters()?;
    let (launched, starts) = channel();
    let (asked, needed) = (masters.clone(), task::needed(&tasks, flags.task_group.is_some()));
    std::thread::Builder::new()
        .name("explains".to_owned())
        .spawn(move || explain(&asked, &needed, &starts))?;
    let has_terminal = flags.tty && tasks.len() == 1 && show::is_in_foreground();
    let show = Show::new(Client::of(&masters)?.impatient(), tasks.len(), has_terminal);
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
                // Ends the explanations.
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
        role: flags.role,
        account: http::account().cloned(),
    };
    let ended = run_framework(Some(masters), false, |node, masters, cancel| {
        execute::run(node, masters, options, follow, cancel)
    });
    let _ = happens.send(None);
    let _ = shows.join();
    let finished = ended?.iter().all(|status| status.state() == TaskState::TaskFinished);
    Ok(if finished { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Tells why no agent takes a task. `starts` brings the id or name of the framework, and closes when all tasks have started.
pub(super) fn explain(masters: &Masters, resources: &str, starts: &Receiver<String>) {
    let (mut wait, mut told, mut framework) = (PATIENCE, String::new(), None);
    loop {
        match starts.recv_timeout(wait) {
            Ok(name) => {
                (framework, wait) = (Some(name), PATIENCE);
                continue;
            }
            Err(RecvTimeoutError::Timeout) => wait = ASK_INTERVAL,
            Err(RecvTimeoutError::Disconnected) => return,
        }
        let found = obstacle(masters, resources, framework.as_deref());
        if let Some(text) = found.unwrap_or_else(|error| Some(format!("{error:#}")))
            && text != told
        {
            eprintln!("waiting: {text}");
            told = text;
        }
    }
}

/// Why the framework does not get these resources. `None` if an offer is on its way.
fn obstacle(masters: &Masters, resources: &str, framework: Option<&str>) -> anyhow::Result<Option<String>> {
    let client = Client::of(masters)?;
    let room = why(&client, resources)?;
    if !room.good {
        return Ok(Some(room.answer));
    }
    // Quota, limits and reservations can keep the room from this framework.
    let own = framework.and_then(|framework| why(&client, framework).ok()).filter(|own| !own.good);
    Ok(own.map(|own| format!("{} But {}", room.answer, own.line())))
}
