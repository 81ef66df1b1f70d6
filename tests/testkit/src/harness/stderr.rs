//! Keeps the stderr of daemons out of a passing run. The test harness captures only what the test's own threads print.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::stat::fstat;
use nix::unistd::dup2_stderr;

const LINES_SHOWN: usize = 100;

thread_local! {
    /// What the daemons of this thread's test have written.
    static CAPTURED: File = {
        let file = tempfile::tempfile().expect("a temporary file");
        fcntl(&file, FcntlArg::F_SETFL(OFlag::O_APPEND)).expect("the file can be appended to");
        file
    };
}

/// Captures the stderr of `command`, unless the command redirects it.
pub(super) fn capture(command: &mut Command) {
    // `Command` does not tell whether it redirects a stream, so the child compares its stderr with the test's.
    let identity = || fstat(io::stderr()).map(|file| (file.st_dev, file.st_ino));
    let inherited = identity();
    let captured = CAPTURED.with(|file| file.try_clone().expect("a file descriptor"));
    let redirect = move || {
        if identity() == inherited {
            dup2_stderr(&captured)?;
        }
        Ok(())
    };
    // SAFETY: fstat(2) and dup2(2) are async-signal-safe.
    unsafe { command.pre_exec(redirect) };
}

/// Prints the last lines that were captured on this thread, and forgets them.
pub(super) fn print_captured() {
    let mut bytes = Vec::new();
    // This runs during a panic, where another panic would abort the process.
    let _ = CAPTURED.try_with(|mut file| {
        file.rewind()?;
        file.read_to_end(&mut bytes)?;
        file.set_len(0)
    });
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    if !lines.is_empty() {
        eprintln!(
            "--- stderr of the daemons\n{}",
            lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n")
        );
    }
}
