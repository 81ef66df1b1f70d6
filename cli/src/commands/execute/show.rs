//! Shows what happens to the tasks of `mesos execute`, and what they write.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use api::v1::{TaskState, TaskStatus};
use frameworks::execute::Event;

use crate::client::Client;
use crate::commands::work::{Begin, OF_TASK, Output, Task, Wishes, talk};

/// How often the output of running tasks is read.
const READ_INTERVAL: Duration = Duration::from_millis(200);
/// The last words of a task may pass through another process: see `--max_stdout_size` of agents.
const LAST_WORDS: Duration = Duration::from_millis(10);

/// Whether this program can read from its terminal. A job in the background would be stopped.
pub(super) fn is_in_foreground() -> bool {
    let is_terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    is_terminal && nix::unistd::tcgetpgrp(std::io::stdin()).is_ok_and(|group| group == nix::unistd::getpgrp())
}

/// Prints events to stderr, and the output of tasks in between. Nothing of the framework waits for it.
pub(super) struct Show {
    client: Client,
    is_one: bool,
    /// The task gets this terminal.
    has_terminal: bool,
    framework: String,
    launched: BTreeMap<String, Task>,
    running: BTreeMap<String, Output>,
    /// Why the output of some task cannot be read.
    problem: Option<String>,
}

impl Show {
    pub(super) fn new(client: Client, n_tasks: usize, has_terminal: bool) -> Show {
        Show {
            client,
            is_one: n_tasks == 1,
            has_terminal,
            framework: String::new(),
            launched: BTreeMap::new(),
            running: BTreeMap::new(),
            problem: None,
        }
    }

    /// Goes on until there is no next event.
    pub(super) fn run(mut self, events: &Receiver<Option<Event>>) {
        loop {
            match events.recv_timeout(READ_INTERVAL) {
                Ok(Some(event)) => self.happened(event),
                Err(RecvTimeoutError::Timeout) => {
                    for output in self.running.values_mut() {
                        // The agent may be restarting. At the end it counts.
                        let _ = output.read(Begin::Start);
                    }
                }
                Ok(None) | Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        if let Some(problem) = self.problem {
            eprintln!("the output cannot be read: {problem}");
        }
    }

    fn happened(&mut self, event: Event) {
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
            Event::Update(status) => self.updated(&status),
            Event::NoMaster(why) => eprintln!("{why}; trying again"),
            Event::Connected(true) => eprintln!("reconnected to the master"),
            Event::Connected(false) => eprintln!("lost the connection to the master; reconnecting"),
        }
    }

    fn updated(&mut self, status: &TaskStatus) {
        let (id, has_ended) = (status.task_id.as_str(), status.state().is_terminal());
        let runs = status.state() == TaskState::TaskRunning;
        let message = status.message.as_deref().map(|text| format!(": {text}")).unwrap_or_default();
        let who = if self.is_one { String::new() } else { format!("{id}: ") };
        let text = format!("{who}{}{message}", status.state().as_str_name());
        // The output comes before the end, and after the begin.
        if !has_ended {
            eprintln!("{text}");
        }
        // Before it runs, its directory may be missing.
        if (runs || has_ended)
            && let Some(task) = self.launched.remove(id)
        {
            match task.sandbox(&self.client) {
                Ok(sandbox) => {
                    let mut output = Output::new(sandbox, &OF_TASK);
                    output.label = (!self.is_one).then(|| id.to_owned());
                    if self.has_terminal && runs {
                        return self.join(&task, output);
                    }
                    self.running.insert(id.to_owned(), output);
                }
                Err(error) => self.problem = Some(format!("{error:#}")),
            }
        }
        if has_ended {
            if let Some(mut output) = self.running.remove(id)
                && let Err(error) = read_rest(&mut output)
            {
                self.problem = Some(format!("{error:#}"));
            }
            eprintln!("{text}");
        }
    }

    /// Gives this terminal to the task, until the task ends.
    fn join(&mut self, task: &Task, mut written: Output) {
        let wishes = Wishes { input: true, is_terminal: true, can_leave: false };
        // A shell has written its first line already.
        let joined =
            written.read(Begin::Start).and_then(|_| talk(&task.ways(&self.client)?, &task.attach(), wishes));
        if let Err(error) = joined {
            self.problem = Some(format!("{error:#}"));
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the last words")]
fn read_rest(output: &mut Output) -> anyhow::Result<()> {
    while output.read(Begin::Start)? {
        std::thread::sleep(LAST_WORDS);
    }
    output.finish();
    Ok(())
}
