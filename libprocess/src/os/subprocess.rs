//! Runs a program for a process, and collects its output.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Output, Stdio};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;

use super::children;
use crate::future::{Future, Promise};

/// A program to run with [`Context::subprocess`](crate::Context::subprocess). Corresponds to `process::subprocess` in Apache's libprocess.
#[derive(Debug)]
pub struct Subprocess {
    /// The program, its arguments and its environment. Its standard streams and process group are overridden.
    pub command: Command,
    /// The bytes for its standard input. Empty by default.
    pub stdin: Vec<u8>,
    /// The most bytes of standard output, and of standard error. The default is 16 MiB.
    pub max_output: usize,
}

impl From<Command> for Subprocess {
    fn from(command: Command) -> Subprocess {
        Subprocess { command, stdin: Vec::new(), max_output: 16 << 20 }
    }
}

/// Kills a child's process group and reaps the child when dropped.
struct Running(Child);

impl Running {
    fn reap(os_pid: u32) -> Future<Option<i32>> {
        let (promise, status) = Promise::new();
        children::reap(os_pid, promise, |watch| {
            if let Ok(runtime) = tokio::runtime::Handle::try_current() {
                runtime.spawn(watch.run());
            }
        });
        status
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The child is not reaped yet, so its PID cannot have been reused.
        let _ = killpg(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGKILL);
        drop(Running::reap(self.0.id()));
    }
}

/// Runs a subprocess on the current tokio runtime. Dropping the future kills it.
pub(crate) async fn run(Subprocess { mut command, stdin, max_output }: Subprocess) -> io::Result<Output> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    // `spawn` waits for execve(2), which reads the disk.
    let mut running = tokio::task::spawn_blocking(move || command.spawn().map(Running)).await??;
    let child = &mut running.0;
    let (input, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let feed = async {
        let Some(input) = input else { return Ok(()) };
        match pipe::Sender::from_owned_fd(input.into())?.write_all(&stdin).await {
            // The program need not read its input.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            written => written,
        }
    };
    let (stdout, stderr) =
        (read(stdout.map(OwnedFd::from), max_output), read(stderr.map(OwnedFd::from), max_output));
    let ((), stdout, stderr) = tokio::try_join!(feed, stdout, stderr)?;
    children::wait_without_reaping(running.0.id()).await?;
    let os_pid = running.0.id();
    // The program has exited by itself. Its pipes were taken, so nothing leaks.
    std::mem::forget(running);
    let status = Running::reap(os_pid).await.ok().flatten();
    let status = status.ok_or_else(|| io::Error::other("the subprocess was reaped by someone else"))?;
    Ok(Output { status: ExitStatus::from_raw(status), stdout, stderr })
}

async fn read(pipe: Option<OwnedFd>, limit: usize) -> io::Result<Vec<u8>> {
    let mut output = Vec::new();
    if let Some(pipe) = pipe {
        pipe::Receiver::from_owned_fd(pipe)?
            .take((limit as u64).saturating_add(1))
            .read_to_end(&mut output)
            .await?;
    }
    if output.len() > limit {
        let why = format!("the subprocess wrote more than {limit} bytes; raise `Subprocess::max_output`");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(output)
}
