//! The logger, `mesos containerizer log`: copies a container's output from two pipes to `stdout` and `stderr`
//! in its sandbox.
//!
//! A container must not get the files themselves. `/dev/stderr` is a symlink to `/proc/self/fd/2`, so `echo >
//! /dev/stderr` reopens the file with `O_TRUNC` and erases it. A pipe ignores that flag. See proc_pid_fd(5).
//!
//! The logger is independent of both the container and the agent, so it writes the last output of a killed
//! container and survives agent restarts. It runs as the container's user and exits when all write ends of
//! the pipes are closed.
//!
//! Bytes are consumed from a pipe only after they are in the file, so a writer that finds its pipe empty
//! knows that the file is complete.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, PipeReader, PipeWriter, Read};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::ExitCode;

use mesos_api::try_eprintln;
use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::SigSet;
use nix::unistd::{Gid, Pid, Uid, setgid, setgroups, setpgid, setuid};
use rustix::fs::{FileType, Mode, fchmod, fstat};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use serde::{Deserialize, Serialize};

use super::rotation::{Limits, LogFile};

/// The copy buffer size: the default capacity of a pipe.
const CHUNK_BYTES: usize = 64 << 10;

/// The configuration that the agent sends to a logger.
#[derive(Serialize, Deserialize)]
pub(super) struct LoggerConfig {
    pub(super) limits: Limits,
    /// The uid and gid to switch to; `None` for the agent's own.
    pub(super) user: Option<(u32, u32)>,
}

impl LoggerConfig {
    /// Calls `spawn` with the logger's stdin, and returns the pipes that become the container's stdout and stderr. The
    /// logger's own stdout and stderr must be the log files. It keeps the agent's user until `spawn` has returned.
    /// `sandbox` is passed as a file descriptor, because a tenant can replace the path of a nested sandbox with a symlink.
    pub(super) fn connect(
        &self,
        sandbox: OwnedFd,
        spawn: impl FnOnce(OwnedFd) -> io::Result<()>,
    ) -> io::Result<[OwnedFd; 2]> {
        let ((from_stdout, stdout), (from_stderr, stderr)) = (io::pipe()?, io::pipe()?);
        for pipe in [&stdout, &stderr] {
            // Opening `/dev/stderr` checks the pipe's mode, and a task may switch to any user. Other
            // processes cannot reach the pipe, because `/proc/PID/fd` requires ptrace access.
            fchmod(pipe, Mode::from_raw_mode(0o666))?;
        }
        let (ours, theirs) = UnixStream::pair()?;
        // The copy keeps the socket open if the logger has already failed.
        spawn(theirs.try_clone()?.into())?;
        let readers = [from_stdout.as_fd(), from_stderr.as_fd(), sandbox.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        ancillary.push(SendAncillaryMessage::ScmRights(&readers));
        sendmsg(&ours, &[IoSlice::new(&serde_json::to_vec(self)?)], &mut ancillary, SendFlags::NOSIGNAL)?;
        Ok([stdout.into(), stderr.into()])
    }
}

/// Returns whether everything that this process and its children wrote to stdout and stderr has reached the
/// files.
pub fn is_flushed() -> bool {
    [io::stdout().as_fd(), io::stderr().as_fd()].into_iter().all(|output| {
        let is_pipe = fstat(output).is_ok_and(|it| FileType::from_raw_mode(it.st_mode) == FileType::Fifo);
        !is_pipe || rustix::io::ioctl_fionread(output).unwrap_or(0) == 0
    })
}

/// Runs until both pipes are closed.
pub fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            try_eprintln!("the logger of this container has failed: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> io::Result<()> {
    // Without its logger, a container dies of SIGPIPE. Signals sent to the agent's process group, or to all
    // processes with its name, must therefore not kill the logger.
    SigSet::all().thread_block()?;
    // Stay in the agent's session. In another session, the agent would mistake the logger for a container's
    // orphan.
    setpgid(Pid::from_raw(0), Pid::from_raw(0))?;
    let mut buffer = vec![0; CHUNK_BYTES];
    let (config, mut pipes) = receive(&mut buffer)?;
    nix::unistd::fchdir(pipes.pop().ok_or(io::ErrorKind::UnexpectedEof)?)?;
    if let Some((uid, gid)) = config.user {
        setgroups(&[])?;
        setgid(Gid::from_raw(gid))?;
        setuid(Uid::from_raw(uid))?;
    }
    let files = [io::stdout().as_fd().try_clone_to_owned()?, io::stderr().as_fd().try_clone_to_owned()?];
    // A rotated file must not stay open: its space would never be freed.
    nix::unistd::dup2_stdout(io::stdin())?;
    nix::unistd::dup2_stderr(io::stdin())?;
    let files = ["stdout", "stderr"].into_iter().zip(files).zip(config.limits);
    let files = files.map(|((name, file), limit)| LogFile::new(name, file.into(), limit));
    let mut streams: Vec<(File, LogFile)> = pipes.into_iter().map(File::from).zip(files).collect();
    let mut scratch = io::pipe()?;
    while !streams.is_empty() {
        let mut polled: Vec<_> =
            streams.iter().map(|(pipe, _)| PollFd::new(pipe.as_fd(), PollFlags::POLLIN)).collect();
        if poll(&mut polled, PollTimeout::NONE).is_err() {
            continue;
        }
        let ready: Vec<_> = polled.iter().map(|it| it.any().unwrap_or(true)).collect();
        let mut ready = ready.into_iter();
        streams.retain_mut(|(pipe, file)| {
            !ready.next().unwrap_or(false)
                || match copy(pipe, file, &mut scratch, &mut buffer) {
                    Ok(length) => length > 0,
                    Err(error) => error.kind() == io::ErrorKind::Interrupted,
                }
        });
    }
    Ok(())
}

/// Reads what [`LoggerConfig::connect`] has sent: the two pipes, then the sandbox.
fn receive(buffer: &mut [u8]) -> io::Result<(LoggerConfig, Vec<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let length =
        recvmsg(io::stdin(), &mut [IoSliceMut::new(buffer)], &mut ancillary, RecvFlags::empty())?.bytes;
    let pipes = ancillary.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(pipes) => Some(pipes),
        _ => None,
    });
    let pipes = pipes.flatten().collect();
    Ok((serde_json::from_slice(&buffer[..length])?, pipes))
}

/// Copies one chunk and returns its length, or 0 at EOF. Peeks with tee(2), writes, and only then consumes.
fn copy(
    pipe: &mut File,
    file: &mut LogFile,
    (from_scratch, to_scratch): &mut (PipeReader, PipeWriter),
    buffer: &mut [u8],
) -> io::Result<usize> {
    // SAFETY: both descriptors are open, and the call touches no memory of this process.
    let peeked = unsafe { libc::tee(pipe.as_raw_fd(), to_scratch.as_raw_fd(), buffer.len(), 0) };
    let Ok(length) = usize::try_from(peeked) else {
        // The agent's own seccomp profile may forbid tee(2). Then a chunk reaches the file a moment after it has left the pipe.
        let length = pipe.read(buffer)?;
        file.write(&buffer[..length]);
        return Ok(length);
    };
    let chunk = &mut buffer[..length];
    from_scratch.read_exact(chunk)?;
    file.write(chunk);
    pipe.read_exact(chunk)?;
    Ok(length)
}
