//! The init process of a container whose program is not a built-in executor.
//!
//! It starts the program, reaps the container's orphans, and kills what the program leaves behind. It also notes the program's
//! wait status: a restarted agent is not the parent of the container, and could not learn it otherwise.

use std::fs::File;
use std::io::{PipeReader, Read, Write};
use std::process::{Command, ExitCode};

use nix::errno::Errno;
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::{SigHandler, Signal, raise, signal};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;

use crate::containers::tracker::process_tree;

/// Requests to end. They are for the program; the container itself is ended with SIGKILL.
const REQUESTS: [Signal; 6] =
    [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGQUIT, Signal::SIGUSR1, Signal::SIGUSR2];

/// Follows the first process of a container with a namespace for processes. Nobody else outside can wait for it. It says on
/// `told` how the program has ended: the first process itself cannot end by a signal.
pub(super) fn follow(child: Pid, mut told: PipeReader, status: Option<File>) -> std::io::Result<ExitCode> {
    handle(&REQUESTS, SigHandler::SigIgn);
    let mut text = String::new();
    let _ = told.read_to_string(&mut text);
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
        note(ended, &mut status);
    }
    Ok(end_like(ended))
}

fn note(ended: i32, status: &mut impl Write) {
    if let Err(error) = status.write_all(ended.to_string().as_bytes()) {
        eprintln!("cannot note the status of the program: {error}");
    }
}

/// Runs the program to its end, writes its status, and ends in the same way.
pub(super) fn run(mut program: Command, mut status: impl Write) -> std::io::Result<ExitCode> {
    let child = program.spawn()?.id();
    handle(&REQUESTS, SigHandler::SigIgn);
    let ended = loop {
        match waitpid(None, None) {
            Ok(ended) if ended.pid().is_some_and(|pid| pid.as_raw() as u32 == child) => {
                if let Some(raw) = raw(ended) {
                    break raw;
                }
            }
            // Another process, which this one had adopted.
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
    };
    process_tree::kill_descendants(std::process::id());
    while !matches!(waitpid(None, None), Err(Errno::ECHILD)) {}
    note(ended, &mut status);
    Ok(end_like(ended))
}

fn end_like(ended: i32) -> ExitCode {
    match (ended >> 8) & 0xff {
        _ if ended & 0x7f != 0 => end_by(ended & 0x7f),
        code => ExitCode::from(code as u8),
    }
}

/// The status as the kernel gives it.
fn raw(status: WaitStatus) -> Option<i32> {
    match status {
        WaitStatus::Exited(_, code) => Some(code << 8),
        WaitStatus::Signaled(_, signal, dumped) => Some(signal as i32 | i32::from(dumped) << 7),
        _ => None,
    }
}

/// Ends this process by a signal, without another core dump.
fn end_by(number: i32) -> ExitCode {
    if let Ok(by) = Signal::try_from(number) {
        let _ = setrlimit(Resource::RLIMIT_CORE, 0, 0);
        handle(&[by], SigHandler::SigDfl);
        let _ = raise(by);
    }
    ExitCode::from(128 + number as u8)
}

fn handle(signals: &[Signal], how: SigHandler) {
    for each in signals {
        // SAFETY: neither of the two ways is a function.
        let _ = unsafe { signal(*each, how) };
    }
}
