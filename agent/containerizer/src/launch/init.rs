//! The init process of a container whose program is not a built-in executor.
//!
//! It starts the program, reaps the container's orphans and kills the processes that the program leaves
//! behind. It also records the program's wait status, because a restarted agent is not the container's parent
//! and cannot wait for it.

use std::fs::File;
use std::io::{PipeReader, Read, Write};
use std::process::{Command, ExitCode};

use nix::errno::Errno;
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::{SigHandler, Signal, raise, signal};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;

use crate::tracker::process_tree;

/// Signals that init ignores because they are meant for the program. The container itself is destroyed with
/// SIGKILL.
const IGNORED_SIGNALS: [Signal; 6] =
    [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGQUIT, Signal::SIGUSR1, Signal::SIGUSR2];

/// Waits for PID 1 of a container's PID namespace, which only its parent can do, and exits with the program's
/// status. PID 1 sends that status over a pipe, because it cannot terminate itself with a signal. See
/// pid_namespaces(7).
pub(super) fn follow(
    child: Pid,
    mut status_pipe: PipeReader,
    status: Option<File>,
) -> std::io::Result<ExitCode> {
    handle(&IGNORED_SIGNALS, SigHandler::SigIgn);
    let mut text = String::new();
    let _ = status_pipe.read_to_string(&mut text);
    let ended = loop {
        match waitpid(child, None) {
            Ok(ended) => {
                if let Some(raw) = raw(ended) {
                    break raw;
                }
            }
            Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
    };
    let ended = text.trim().parse().unwrap_or(ended);
    if let Some(mut status) = status {
        record_status(ended, &mut status);
    }
    Ok(exit_with_status(ended))
}

fn record_status(ended: i32, status: &mut impl Write) {
    if let Err(error) = status.write_all(ended.to_string().as_bytes()) {
        eprintln!("cannot record the program's exit status: {error}");
    }
}

/// Runs the program to completion, records its wait status, and exits with the same status.
pub(super) fn run(mut program: Command, mut status: impl Write) -> std::io::Result<ExitCode> {
    let child = program.spawn()?.id();
    handle(&IGNORED_SIGNALS, SigHandler::SigIgn);
    let ended = loop {
        match waitpid(None, None) {
            Ok(ended) if ended.pid().is_some_and(|pid| pid.as_raw() as u32 == child) => {
                if let Some(raw) = raw(ended) {
                    break raw;
                }
            }
            // An adopted orphan.
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
    };
    process_tree::kill_descendants(std::process::id());
    while !matches!(waitpid(None, None), Err(Errno::ECHILD)) {}
    record_status(ended, &mut status);
    Ok(exit_with_status(ended))
}

fn exit_with_status(ended: i32) -> ExitCode {
    match (ended >> 8) & 0xff {
        _ if ended & 0x7f != 0 => exit_by_signal(ended & 0x7f),
        code => ExitCode::from(code as u8),
    }
}

/// Encodes a raw wait status. See waitpid(2).
fn raw(status: WaitStatus) -> Option<i32> {
    match status {
        WaitStatus::Exited(_, code) => Some(code << 8),
        WaitStatus::Signaled(_, signal, dumped) => Some(signal as i32 | i32::from(dumped) << 7),
        _ => None,
    }
}

/// Terminates this process with a signal, without a second core dump.
fn exit_by_signal(number: i32) -> ExitCode {
    if let Ok(by) = Signal::try_from(number) {
        let _ = setrlimit(Resource::RLIMIT_CORE, 0, 0);
        handle(&[by], SigHandler::SigDfl);
        let _ = raise(by);
    }
    ExitCode::from(128 + number as u8)
}

fn handle(signals: &[Signal], how: SigHandler) {
    for each in signals {
        // SAFETY: `how` is `SigIgn` or `SigDfl`, never a handler function.
        let _ = unsafe { signal(*each, how) };
    }
}
