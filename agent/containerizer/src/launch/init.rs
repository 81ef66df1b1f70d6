//! The init process of a container whose program is not a built-in executor.
//!
//! It starts the program, reaps the container's orphans and kills the processes that the program leaves
//! behind. It also records the program's wait status, because a restarted agent is not the container's parent
//! and cannot wait for it.

use std::fs::File;
use std::io::{PipeReader, Read, Write};
use std::os::fd::OwnedFd;
use std::process::{Command, ExitCode};

use mesos_api::try_eprintln;
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::{SigHandler, SigSet, Signal, raise, signal};
use nix::unistd::{Pid, dup2_stderr, dup2_stdout};
use rustix::io::retry_on_intr;
use rustix::process::{WaitOptions, wait};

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
    let ended = reap_until(child.as_raw())?;
    let ended = text.trim().parse().unwrap_or(ended);
    if let Some(mut status) = status {
        record_status(ended, &mut status);
    }
    // Close the output pipes, so that the logger exits at the same time as this process.
    let _ = dup2_stdout(&status_pipe).and_then(|()| dup2_stderr(&status_pipe));
    Ok(exit_with_status(ended))
}

fn record_status(ended: i32, status: &mut impl Write) {
    if let Err(error) = status.write_all(ended.to_string().as_bytes()) {
        try_eprintln!("cannot record the program's exit status: {error}");
    }
}

/// Runs the program to completion, records its wait status, and exits with the same status. Closes `agent`
/// once the container can receive signals.
pub(super) fn run(
    mut program: Command,
    agent: Option<OwnedFd>,
    mut status: impl Write,
) -> std::io::Result<ExitCode> {
    let child = program.spawn()?.id();
    handle(&IGNORED_SIGNALS, SigHandler::SigIgn);
    SigSet::from(process_tree::WAIT_FOR_ALL).thread_block()?;
    drop(agent);
    let ended = reap_until(child.cast_signed())?;
    if !is_pending(process_tree::WAIT_FOR_ALL) {
        mesos_process_tree::kill_descendants(std::process::id());
    }
    while retry_on_intr(|| wait(WaitOptions::empty())).is_ok() {}
    record_status(ended, &mut status);
    Ok(exit_with_status(ended))
}

fn is_pending(signal: Signal) -> bool {
    let mut pending = *SigSet::empty().as_ref();
    // SAFETY: both calls get a pointer to an initialized set.
    unsafe {
        nix::libc::sigpending(&raw mut pending) == 0
            && nix::libc::sigismember(&raw const pending, signal as i32) == 1
    }
}

fn exit_with_status(ended: i32) -> ExitCode {
    match (ended >> 8) & 0xff {
        _ if ended & 0x7f != 0 => exit_by_signal(ended & 0x7f),
        // The exit handlers of a forked process take longer than the exit itself: they fault in pages only to free them.
        // SAFETY: _exit(2) is always safe to call, and this process has no buffered output.
        code => unsafe { nix::libc::_exit(code) },
    }
}

/// Reaps adopted orphans until `child` exits, and returns its raw wait status. See waitpid(2). The `nix` wrapper fails for
/// a process that a real-time signal has killed.
fn reap_until(child: i32) -> std::io::Result<i32> {
    loop {
        if let Some((pid, status)) = retry_on_intr(|| wait(WaitOptions::empty()))?
            && pid.as_raw_nonzero().get() == child
        {
            return Ok(status.as_raw());
        }
    }
}

/// Restores the signals that the agent may have inherited as ignored, as under nohup(1). A shell cannot trap such a signal.
pub(super) fn reset_signals() {
    // The Rust runtime has set these three, and a spawned program gets their defaults.
    let is_inherited = |it: &Signal| ![Signal::SIGPIPE, Signal::SIGSEGV, Signal::SIGBUS].contains(it);
    handle(&Signal::iterator().filter(is_inherited).collect::<Vec<_>>(), SigHandler::SigDfl);
    let _ = SigSet::empty().thread_set_mask();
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
