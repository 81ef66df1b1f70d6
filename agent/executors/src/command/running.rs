//! Runs the command of a task: starts its process, ends it, and evaluates its exit status.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::time::Duration;

use api::v1::task_status::Reason;
use api::v1::{CommandInfo, KillPolicy, TaskState};
use nix::sys::signal::{SigHandler, Signal, signal};
use nix::unistd::{getpid, setpgid, tcsetpgrp};

use crate::containers::environment::variables;
use crate::containers::images::Runtime;
use crate::containers::isolators::docker_runtime::IMAGE_VARIABLE;
use crate::containers::launch::Program;
use crate::containers::tracker::process_tree;
use crate::containers::wait_status;
use crate::executors::reaper::{self, OwnChild};

/// The default time that a task has to end after it was asked to.
const KILL_GRACE: Duration = Duration::from_secs(3);

/// Why a task did not start.
#[derive(Debug, thiserror::Error)]
pub(in crate::executors) enum StartError {
    #[error("the task's command names no program")]
    NoProgram,
    #[error("could not execute `{program}`: {source}")]
    Execute { program: String, source: io::Error },
}

/// What is needed to start a task.
#[derive(Debug, Clone)]
pub(in crate::executors) struct Start {
    pub(in crate::executors) command: CommandInfo,
    /// The role its resources are allocated to.
    pub(in crate::executors) role: Option<String>,
}

impl Start {
    /// Starts the command, and returns its process. The caller has to reap the process. Blocks.
    pub(in crate::executors) fn start(self) -> Result<OwnChild, StartError> {
        // In a container with an image, that may name the program.
        let image =
            std::env::var(IMAGE_VARIABLE).ok().and_then(|text| serde_json::from_str::<Runtime>(&text).ok());
        let program = match image {
            Some(image) => image.program(&self.command).map_err(|_| StartError::NoProgram)?,
            None => Program::of(&self.command).ok_or(StartError::NoProgram)?,
        };
        let mut command = program.command();
        let own: BTreeMap<&str, &str> = self.command.environment.iter().flat_map(variables).collect();
        command.envs(own).env_remove(IMAGE_VARIABLE);
        if io::stdin().is_terminal() {
            // SAFETY: the function only makes system calls.
            unsafe { command.pre_exec(take_terminal) };
        } else {
            command.stdin(Stdio::null());
        }
        if let Some(role) = &self.role {
            command.env("MESOS_ALLOCATION_ROLE", role);
        }
        reaper::spawn(&mut command).map_err(|source| StartError::Execute { program: program.path, source })
    }
}

/// Makes this process the one that Ctrl-C is for, not the executor.
fn take_terminal() -> io::Result<()> {
    let own = getpid();
    setpgid(own, own)?;
    let set = |how| {
        // SAFETY: neither of the two ways is a function.
        unsafe { signal(Signal::SIGTTOU, how) }
    };
    // A process in the background is stopped for taking the terminal, unless it ignores that.
    set(SigHandler::SigIgn)?;
    tcsetpgrp(io::stdin(), own)?;
    set(SigHandler::SigDfl)?;
    Ok(())
}

/// Why a task is ended before it ends by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::executors) enum Ending {
    /// Its framework or the agent has killed it.
    Killed,
    /// It exceeded its maximum completion time.
    TooLong,
}

/// The final state of a task, with the reason and a message.
pub(in crate::executors) fn verdict(
    status: Option<i32>,
    ending: Option<Ending>,
) -> (TaskState, Option<Reason>, String) {
    let message = match status {
        Some(status) => format!("Command {}", wait_status::describe(status)),
        None => "Command ended with an unknown status".to_owned(),
    };
    match ending {
        Some(Ending::Killed) => (TaskState::TaskKilled, None, message),
        Some(Ending::TooLong) => (TaskState::TaskFailed, Some(Reason::MaxCompletionTimeReached), message),
        None if status == Some(0) => (TaskState::TaskFinished, None, message),
        None => (TaskState::TaskFailed, None, message),
    }
}

/// How long a task may take to end: the time in the kill request, otherwise the task's own.
pub(in crate::executors) fn grace(requested: Option<KillPolicy>, own: Option<KillPolicy>) -> Duration {
    [requested, own]
        .into_iter()
        .find_map(|policy| policy?.grace_period)
        .and_then(|grace| u64::try_from(grace.nanoseconds).ok())
        .map_or(KILL_GRACE, Duration::from_nanos)
}

/// Sends SIGTERM to all descendants of this program.
pub(in crate::executors) fn ask_to_end() {
    process_tree::signal_descendants(std::process::id(), Signal::SIGTERM);
}

/// Kills all descendants of this program.
pub(in crate::executors) fn end() {
    process_tree::kill_descendants(std::process::id());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grace_period_comes_from_the_kill_or_the_task_or_is_three_seconds() {
        let policy = |seconds: i64| {
            let grace_period = Some(api::v1::DurationInfo { nanoseconds: seconds * 1_000_000_000 });
            Some(KillPolicy { grace_period })
        };
        assert_eq!(grace(policy(7), policy(9)).as_secs(), 7);
        assert_eq!(grace(Some(KillPolicy::default()), policy(9)).as_secs(), 9);
        assert_eq!(grace(None, policy(0)).as_secs(), 0);
        assert_eq!((grace(None, None).as_secs(), grace(None, policy(-1)).as_secs()), (3, 3));
    }

    #[test]
    fn the_final_state_depends_on_the_exit_status_and_on_why_the_task_was_ended() {
        let shown = |status, ending| {
            let (state, reason, message) = verdict(status, ending);
            format!("{} {reason:?} {message}", state.as_str_name())
        };
        assert_eq!(shown(Some(0), None), "TASK_FINISHED None Command exited with status 0");
        assert_eq!(shown(Some(1 << 8), None), "TASK_FAILED None Command exited with status 1");
        assert_eq!(
            shown(Some(11), None),
            "TASK_FAILED None Command terminated with signal Segmentation fault"
        );
        assert_eq!(
            shown(Some(15), Some(Ending::Killed)),
            "TASK_KILLED None Command terminated with signal Terminated"
        );
        assert!(
            shown(Some(9), Some(Ending::TooLong)).starts_with("TASK_FAILED Some(MaxCompletionTimeReached)")
        );
    }
}
