//! Runs a task's command: starts its process, stops it, and evaluates its exit status.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::time::Duration;

use mesos_api::process_options;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{CommandInfo, KillPolicy, TaskState};
use mesos_containerizer::environment::variables;
use mesos_containerizer::images::{ImageCommand, RuntimeError};
use mesos_containerizer::isolators::docker_runtime::IMAGE_VARIABLE;
use mesos_containerizer::launch::Program;
use mesos_containerizer::output_tail::OutputTail;
use mesos_containerizer::wait_status;
use mesos_supervisor::Stop;
use nix::sys::signal::{SigHandler, Signal, signal};
use nix::unistd::{getpid, setpgid, tcsetpgrp};
use rustix::fs::{FileType, fstat};

use crate::reaper;
use crate::reaper::OwnChild;

/// The default grace period between SIGTERM and SIGKILL.
const KILL_GRACE: Duration = Duration::from_secs(3);

/// Why a task did not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error("the task's command names no program")]
    NoProgram,
    #[error(transparent)]
    Image(#[from] RuntimeError),
    #[error("could not create a pipe for the output: {0}")]
    Pipe(io::Error),
    #[error("could not execute `{program}`: {source}")]
    Execute { program: String, source: io::Error },
}

/// The command and settings that a task or check is started with.
#[derive(Debug, Clone)]
pub(crate) struct CommandLaunch {
    pub(crate) command: CommandInfo,
    /// The role that the task's resources are allocated to.
    pub(crate) role: Option<String>,
}

impl CommandLaunch {
    /// Spawns the command. The caller must reap the process. Blocks.
    pub(crate) fn start(self) -> Result<OwnChild, StartError> {
        self.spawn(io::stdin().is_terminal(), Stdio::inherit(), Stdio::inherit())
    }

    /// Like [`start`](Self::start), but keeps only the end of the output, which is not part of the task's logs.
    pub(crate) fn start_check(self) -> Result<(OwnChild, OutputTail), StartError> {
        let mut output = OutputTail::default();
        let stdout = output.pipe().map_err(StartError::Pipe)?;
        let stderr = stdout.try_clone().map_err(StartError::Pipe)?;
        Ok((self.spawn(false, stdout.into(), stderr.into())?, output))
    }

    fn spawn(self, has_terminal: bool, stdout: Stdio, stderr: Stdio) -> Result<OwnChild, StartError> {
        // In a container with an image, the image may supply the program.
        let program = match image() {
            Some(image) => image.program(&self.command)?,
            None => Program::of(&self.command).ok_or(StartError::NoProgram)?,
        };
        let mut command = program.command();
        let own: BTreeMap<&str, &str> = self.command.environment.iter().flat_map(variables).collect();
        command
            .envs(own)
            .env_remove(IMAGE_VARIABLE)
            .env_remove(process_options::VARIABLE)
            .stdout(stdout)
            .stderr(stderr);
        if has_terminal {
            // SAFETY: `take_terminal` only makes system calls, which is safe between fork and exec.
            unsafe { command.pre_exec(take_terminal) };
        } else {
            // `kill 0` in a script must not reach the executor.
            command.stdin(Stdio::null()).process_group(0);
        }
        if let Some(role) = &self.role {
            command.env("MESOS_ALLOCATION_ROLE", role);
        }
        reaper::spawn(&mut command).map_err(|source| StartError::Execute { program: program.path, source })
    }
}

/// Returns the settings of the container's image, if it has one.
pub(crate) fn image() -> Option<ImageCommand> {
    serde_json::from_str(&std::env::var(IMAGE_VARIABLE).ok()?).ok()
}

/// Makes this process the terminal's foreground process group, so that Ctrl-C reaches the task instead of the
/// executor.
fn take_terminal() -> io::Result<()> {
    let own = getpid();
    setpgid(own, own)?;
    let set = |how| {
        // SAFETY: `how` is `SigIgn` or `SigDfl`, never a handler function.
        unsafe { signal(Signal::SIGTTOU, how) }
    };
    // tcsetpgrp(3) stops a background process with SIGTTOU unless that signal is ignored.
    set(SigHandler::SigIgn)?;
    tcsetpgrp(io::stdin(), own)?;
    set(SigHandler::SigDfl)?;
    Ok(())
}

/// Why the executor is killing a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KillReason {
    /// The framework or the agent requested the kill, or the task failed its health checks.
    Killed,
    /// The task exceeded its `max_completion_time`.
    MaxCompletionTime,
}

/// Returns a task's terminal state, reason and message for its wait status. The message starts with
/// `subject`: "Command" or "Container".
pub(crate) fn terminal_state(
    subject: &str,
    status: Option<i32>,
    kill_reason: Option<KillReason>,
) -> (TaskState, Option<Reason>, String) {
    let message = match status {
        Some(status) => format!("{subject} {}", wait_status::describe(status)),
        None => format!("{subject} exited with an unknown status"),
    };
    match kill_reason {
        Some(KillReason::Killed) => (TaskState::TaskKilled, None, message),
        Some(KillReason::MaxCompletionTime) => {
            (TaskState::TaskFailed, Some(Reason::MaxCompletionTimeReached), message)
        }
        None if status == Some(0) => (TaskState::TaskFinished, None, message),
        None => (TaskState::TaskFailed, None, message),
    }
}

/// Returns the kill grace period: from the kill request, else from the task's kill policy, else the default.
pub(crate) fn grace(requested: Option<KillPolicy>, own: Option<KillPolicy>) -> Duration {
    [requested, own]
        .into_iter()
        .find_map(|policy| policy?.grace_period)
        .and_then(|grace| u64::try_from(grace.nanoseconds).ok())
        .map_or(KILL_GRACE, Duration::from_nanos)
}

/// Asks the task, whose main process is `pid`, to exit.
pub(crate) fn request_stop(pid: u32, stop: Stop) {
    match stop {
        // Each thread has its own children, so the task need not be listed before a check.
        Stop::Main(signal) => mesos_process_tree::signal_by_number(pid, signal),
        Stop::All(_) | Stop::Shell(_) => stop.request(std::process::id()),
    }
}

/// Returns whether everything that this process and its children wrote to stdout and stderr has reached the files. The
/// supervisor consumes bytes from a pipe only after it has written them.
pub(crate) fn is_output_flushed() -> bool {
    [io::stdout().as_fd(), io::stderr().as_fd()].into_iter().all(|output| {
        let is_pipe = fstat(output).is_ok_and(|it| FileType::from_raw_mode(it.st_mode) == FileType::Fifo);
        !is_pipe || rustix::io::ioctl_fionread(output).unwrap_or(0) == 0
    })
}

/// Kills all descendants of this process.
pub(crate) fn kill_all() {
    mesos_process_tree::kill_descendants(std::process::id());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grace_period_comes_from_the_kill_or_the_task_or_is_three_seconds() {
        let policy = |seconds: i64| {
            let grace_period = Some(mesos_api::v1::DurationInfo { nanoseconds: seconds * 1_000_000_000 });
            Some(KillPolicy { grace_period })
        };
        assert_eq!(grace(policy(7), policy(9)).as_secs(), 7);
        assert_eq!(grace(Some(KillPolicy::default()), policy(9)).as_secs(), 9);
        assert_eq!(grace(None, policy(0)).as_secs(), 0);
        assert_eq!((grace(None, None).as_secs(), grace(None, policy(-1)).as_secs()), (3, 3));
    }

    #[test]
    fn terminal_state_depends_on_exit_status_and_kill_reason() {
        let shown = |status, kill_reason| {
            let (state, reason, message) = terminal_state("Command", status, kill_reason);
            format!("{} {reason:?} {message}", state.as_str_name())
        };
        assert_eq!(shown(Some(0), None), "TASK_FINISHED None Command exited with status 0");
        assert_eq!(shown(Some(1 << 8), None), "TASK_FAILED None Command exited with status 1");
        assert_eq!(
            shown(Some(11), None),
            "TASK_FAILED None Command terminated with signal Segmentation fault"
        );
        assert_eq!(
            shown(Some(15), Some(KillReason::Killed)),
            "TASK_KILLED None Command terminated with signal Terminated"
        );
        assert!(
            shown(Some(9), Some(KillReason::MaxCompletionTime))
                .starts_with("TASK_FAILED Some(MaxCompletionTimeReached)")
        );
    }
}
