//! Prints the status updates and output of the tasks of `mesos execute`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use mesos_api::v1::{TaskState, TaskStatus};
use mesos_api::{empty_output, lost_output, pull_progress};
use mesos_batch::execute::Event;

use crate::client::Client;
use crate::output::now;
use crate::poll::retry_during_outage;
use crate::task_io::session::SessionRefused;
use crate::task_io::{Output, SessionOptions, StartAt, TASK_OUTPUT_FILES, Task, exec_session};

/// How often the output of running tasks is read.
const READ_INTERVAL: Duration = Duration::from_millis(200);
/// How long after a task's exit its status update is expected at the latest.
const EXIT_REPORT_SECS: f64 = 2.0;

/// Returns whether this process may read from its terminal. A background job would be stopped by SIGTTIN.
pub(super) fn is_in_foreground() -> bool {
    let is_terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    is_terminal && nix::unistd::tcgetpgrp(std::io::stdin()).is_ok_and(|group| group == nix::unistd::getpgrp())
}

/// Prints events to stderr, interleaved with task output. Runs on its own thread, so the framework never
/// blocks on it.
pub(super) struct EventPrinter {
    client: Client,
    is_one: bool,
    /// Whether to attach this terminal to the task.
    has_terminal: bool,
    framework: String,
    /// The tasks that may have no sandbox yet.
    launched: BTreeMap<String, Task>,
    /// The tasks that run, and whose output has not been opened.
    started: BTreeMap<String, Task>,
    running: BTreeMap<String, Output>,
    /// The agents that the master relays to.
    relayed: BTreeSet<String>,
    /// A task that has lost part of its output.
    incomplete: Option<String>,
    /// The error from reading a task's output, if any.
    problem: Option<String>,
    /// Why the agent did not attach this terminal, and the Unix time at which to say so if the task has not ended.
    attach_refusal: Option<(String, f64)>,
    /// The last line about an image pull.
    pull_progress: String,
}

impl EventPrinter {
    pub(super) fn new(client: Client, n_tasks: usize, has_terminal: bool) -> EventPrinter {
        EventPrinter {
            client,
            is_one: n_tasks == 1,
            has_terminal,
            framework: String::new(),
            launched: BTreeMap::new(),
            started: BTreeMap::new(),
            running: BTreeMap::new(),
            relayed: BTreeSet::new(),
            incomplete: None,
            problem: None,
            attach_refusal: None,
            pull_progress: String::new(),
        }
    }

    /// Runs until it receives `None` or the channel closes. Returns why some output could not be read, if so.
    pub(super) fn run(mut self, events: &Receiver<Option<Event>>) -> Option<String> {
        loop {
            match events.recv_timeout(READ_INTERVAL) {
                Ok(Some(event)) => self.on_event(event),
                Err(RecvTimeoutError::Timeout) => {
                    if let Some((why, _)) = self.attach_refusal.take_if(|(_, due)| *due < now()) {
                        eprintln!("input is not forwarded to the task: {why}");
                    }
                    for (id, task) in std::mem::take(&mut self.started) {
                        match self.open(&id, &task) {
                            Ok(output) => drop(self.running.insert(id, output)),
                            // The master may be failing over.
                            Err(_) => drop(self.started.insert(id, task)),
                        }
                    }
                    for output in self.running.values_mut() {
                        // The agent may be restarting. Only an error in the final read is reported.
                        let _ = output.read(StartAt::Start);
                    }
                }
                Ok(None) | Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        self.problem.or(self.incomplete.map(|id| format!("part of what {id} printed is lost")))
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Registered(id) => {
                eprintln!("framework {id}");
                self.framework = id.to_string();
            }
            Event::Launched { task, agent, hostname, executor } => {
                eprintln!("task {task} on {hostname}");
                let id = task.to_string();
                let framework = self.framework.clone();
                let task = Task::running(id.clone(), framework, agent.to_string(), executor.to_string());
                self.launched.insert(id, task);
            }
            Event::Update(status) if pull_progress::is_report(&status) => {
                if let Some(line) = status.message.filter(|it| *it != self.pull_progress) {
                    eprintln!("{line}");
                    self.pull_progress = line;
                }
            }
            Event::Update(status) => self.on_update(&status),
            Event::NoMaster(why) => eprintln!("{why}; trying again"),
            Event::Connected(true) => eprintln!("reconnected to the master"),
            Event::Connected(false) => eprintln!("lost the connection to the master; reconnecting"),
        }
    }

    fn on_update(&mut self, status: &TaskStatus) {
        let id = status.task_id.as_str();
        let message = status.message.as_deref().map(|text| format!(": {text}")).unwrap_or_default();
        let who = if self.is_one { String::new() } else { format!("{id}: ") };
        // A terminal update follows the output, and the others precede it.
        if status.state().is_terminal() {
            self.finish(id, status);
        }
        eprintln!("{who}{}{message}", status.state().as_str_name());
        if status.state() == TaskState::TaskRunning
            && let Some(task) = self.launched.remove(id)
        {
            match self.has_terminal.then(|| self.open(id, &task)) {
                Some(Ok(output)) => return self.join(id, &task, output),
                Some(Err(error)) => {
                    self.attach_refusal = Some((format!("{error:#}"), now() + EXIT_REPORT_SECS))
                }
                None => {}
            }
            self.started.insert(id.to_owned(), task);
        }
    }

    fn open(&mut self, id: &str, task: &Task) -> anyhow::Result<Output> {
        let sandbox = task.sandbox_with(&self.client, &mut self.relayed)?;
        let mut output = Output::new(sandbox, &TASK_OUTPUT_FILES).fail_on_closed_pipe();
        output.label = (!self.is_one).then(|| id.to_owned());
        Ok(output)
    }

    /// Prints the rest of a terminated task's output.
    fn finish(&mut self, id: &str, status: &TaskStatus) {
        // No later read would make up for a failed one. Do not wait for a lost agent, or once for each task.
        let has_exited =
            matches!(status.state(), TaskState::TaskFinished | TaskState::TaskFailed | TaskState::TaskKilled);
        let should_retry = has_exited && self.problem.is_none();
        // A rejected task never has a sandbox.
        let has_output = status.state() != TaskState::TaskError && !empty_output::is_reported(status);
        let unopened = self.launched.remove(id).or(self.started.remove(id)).filter(|_| has_output);
        let opened = unopened.map(|task| retry_if(should_retry, || self.open(id, &task)));
        let mut has_gap = lost_output::is_reported(status);
        if let Some(output) = opened.or(self.running.remove(id).map(Ok)) {
            let read = output.and_then(|mut output| {
                retry_if(should_retry, || read_rest(&mut output, status))?;
                Ok(output.has_gap())
            });
            match read {
                Ok(has_missed) => has_gap |= has_missed,
                Err(error) => self.problem = Some(format!("{error:#}")),
            }
        }
        if has_gap {
            self.incomplete = Some(id.to_owned());
        }
    }

    /// Attaches this terminal to the task until the task exits.
    fn join(&mut self, id: &str, task: &Task, mut written: Output) {
        let options =
            SessionOptions { input: true, is_terminal: true, can_detach: false, ..SessionOptions::default() };
        // A shell has already printed its first prompt.
        let joined = written.read(StartAt::Start).and_then(|_| {
            exec_session(&task.endpoints(&self.client)?, &task.attach(written.stdout_offset()), options)
        });
        match joined {
            Ok(_) => {}
            // A short task has exited by now, and the rest of its output is in the file.
            Err(error) if error.is::<SessionRefused>() => {
                self.running.insert(id.to_owned(), written);
                self.attach_refusal = Some((format!("{error:#}"), now() + EXIT_REPORT_SECS));
            }
            Err(error) => self.problem = Some(format!("{error:#}")),
        }
    }
}

fn retry_if<T>(condition: bool, mut request: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    if condition { retry_during_outage(request) } else { request() }
}

/// Reads to the end of the files, which are complete before the agent reports that the task has terminated.
fn read_rest(output: &mut Output, status: &TaskStatus) -> anyhow::Result<()> {
    while output.read(StartAt::Start)? {}
    output.finish();
    // A task that has not finished may never have had a sandbox.
    let is_gone = status.state() == TaskState::TaskFinished && output.is_gone()?;
    anyhow::ensure!(!is_gone, "the sandbox of {} is gone", status.task_id);
    Ok(())
}
