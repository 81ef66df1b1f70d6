//! The fork server, `mesos containerizer fork-server`: an idle launcher process that forks the launchers of
//! all containers.
//!
//! Executing the binary for each container would cost a millisecond of CPU time and 0.6 MB for the dynamic
//! linker's relocations. Forked launchers share those pages. They are created with `CLONE_PARENT`, so they
//! are children of the agent just like spawned launchers. See clone(2).
//!
//! A launcher inherits the server's memory. The server therefore never reads a plan, which may contain
//! secrets, and never generates random numbers, which would repeat. It is single-threaded and has no open
//! files except its output and the agent's socket. All launchers share one address space layout, which
//! differs from the agent's.

use std::io::{self, IoSlice, IoSliceMut, Stdin};
use std::mem::MaybeUninit;
use std::ops::Range;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::{Mutex, PoisonError};

use mesos_api::try_eprintln;
use nix::libc;
use nix::sys::prctl::set_name;
use nix::sys::signal::{SigSet, SigmaskHow};
use nix::unistd::{dup2_stderr, dup2_stdin, dup2_stdout};
use procfs::FromRead;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recv, recvmsg, send, sendmsg, socketpair,
};

use crate::logger;

/// The environment variable that marks a container's processes with their sandbox. See `orphans.rs`.
pub(super) const SANDBOX_VARIABLE: &str = "MESOS_DIRECTORY";
/// The subcommand in a request for a logger, which is forked like a launcher.
pub(super) const LOGGER: &str = "log";
/// The space reserved for a launcher's command line. Longer IDs are truncated.
const ARGUMENTS_BYTES: usize = 256;
/// The space reserved for the sandbox path.
const SANDBOX_BYTES: usize = libc::PATH_MAX as usize;

/// The agent's handle to the fork server, which starts with the first container.
#[derive(Default)]
pub struct ForkServer(Mutex<Option<Server>>);

struct Server {
    process: Child,
    socket: OwnedFd,
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl ForkServer {
    /// Forks a launcher with `files` as its stdin, stdout and stderr, and returns its pid. `word`, `id` and
    /// `sandbox` appear in process listings. `program` starts the server if it is not running. Blocks
    /// briefly.
    pub(super) fn fork(
        &self,
        program: impl FnOnce() -> Command,
        [word, id]: [&str; 2],
        sandbox: &Path,
        files: [BorrowedFd<'_>; 3],
    ) -> io::Result<u32> {
        let id = &id.as_bytes()[..id.len().min(ARGUMENTS_BYTES)];
        let mut server = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let running = match server.take() {
            Some(running) => running,
            None => Server::start(program())?,
        };
        // On failure the server is dropped, and the next launch starts a new one.
        let answer = running.ask(&[word.as_bytes(), id, sandbox.as_os_str().as_bytes()], files)?;
        *server = Some(running);
        u32::try_from(answer).map_err(|_| io::Error::from_raw_os_error(-answer))
    }
}

impl Server {
    fn start(mut program: Command) -> io::Result<Server> {
        let (socket, other) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        // Placeholders that each launcher overwrites with its own arguments and sandbox.
        program.arg("fork-server").arg(" ".repeat(ARGUMENTS_BYTES));
        program.env(SANDBOX_VARIABLE, " ".repeat(SANDBOX_BYTES));
        let process = program.stdin(other).stdout(Stdio::null()).spawn()?;
        Ok(Server { process, socket })
    }

    /// Sends a fork request. Returns the new pid, or a negated errno.
    fn ask(&self, texts: &[&[u8]], files: [BorrowedFd<'_>; 3]) -> io::Result<i32> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        ancillary.push(SendAncillaryMessage::ScmRights(&files));
        sendmsg(&self.socket, &[IoSlice::new(&texts.join(&0))], &mut ancillary, SendFlags::NOSIGNAL)?;
        let mut answer = [0; size_of::<i32>()];
        match rustix::io::retry_on_intr(|| recv(&self.socket, &mut answer, RecvFlags::empty()))?.1 {
            0 => Err(io::Error::other("the fork server has exited")),
            _ => Ok(i32::from_ne_bytes(answer)),
        }
    }
}

/// `mesos containerizer fork-server`: runs `launch` in each forked launcher, and exits when the agent does.
pub fn main(launch: impl FnOnce() -> ExitCode) -> ExitCode {
    match serve() {
        Ok(Role::Launcher) => launch(),
        Ok(Role::Logger) => logger::main(),
        Ok(Role::Server) => ExitCode::SUCCESS,
        Err(error) => {
            try_eprintln!("the fork server of an agent has failed: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The role of the process in which `serve` returns.
enum Role {
    /// The server itself, after the agent has exited.
    Server,
    Launcher,
    Logger,
}

fn serve() -> io::Result<Role> {
    // Use the same process name as an exec'd launcher.
    let _ = set_name(c"mesos");
    // Block all signals. The agent handles the signals from its terminal.
    let signals = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let (agent, title) = (io::stdin(), ProcessTitle::find()?);
    let mut text = vec![0; ARGUMENTS_BYTES + 2 * SANDBOX_BYTES];
    loop {
        let Some((length, files)) = receive(&agent, &mut text)? else { return Ok(Role::Server) };
        let forked = fork_for_parent();
        if let Ok(0) = forked {
            signals.thread_set_mask()?;
            // The new stdin replaces the socket.
            dup2_stdin(&files[0])?;
            dup2_stdout(&files[1])?;
            dup2_stderr(&files[2])?;
            title.replace(&text[..length]);
            let is_logger = text[..length].split(|byte| *byte == 0).next() == Some(LOGGER.as_bytes());
            return Ok(if is_logger { Role::Logger } else { Role::Launcher });
        }
        drop(files);
        let answer = forked.unwrap_or_else(|error| -error.raw_os_error().unwrap_or(libc::EIO));
        send(&agent, &answer.to_ne_bytes(), SendFlags::NOSIGNAL)?;
    }
}

/// Receives the next request. Returns `None` if the agent has exited.
fn receive(agent: &Stdin, text: &mut [u8]) -> io::Result<Option<(usize, [OwnedFd; 3])>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let received = rustix::io::retry_on_intr(|| {
        recvmsg(agent, &mut [IoSliceMut::new(text)], &mut ancillary, RecvFlags::CMSG_CLOEXEC)
    })?;
    if received.bytes == 0 {
        return Ok(None);
    }
    let files = ancillary.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(files) => Some(files),
        _ => None,
    });
    let files: Vec<OwnedFd> = files.flatten().collect();
    let files =
        files.try_into().map_err(|_| io::Error::other("a request must carry three file descriptors"))?;
    Ok(Some((received.bytes, files)))
}

/// Forks a sibling process with `CLONE_PARENT`. Returns its pid in the caller and 0 in the new process.
fn fork_for_parent() -> io::Result<i32> {
    let flags = libc::c_long::from(libc::CLONE_PARENT | libc::SIGCHLD);
    let none: libc::c_long = 0;
    // SAFETY: with no other flags and no new stack, this is equivalent to fork(2). The process is
    // single-threaded, so the child cannot inherit a lock held by another thread.
    let pid = unsafe { libc::syscall(libc::SYS_clone, flags, none, none, none, none) };
    if pid < 0 { Err(io::Error::last_os_error()) } else { Ok(pid as i32) }
}

/// The memory ranges behind `/proc/PID/cmdline` and `/proc/PID/environ`.
struct ProcessTitle {
    arguments: Range<usize>,
    environment: Range<usize>,
}

impl ProcessTitle {
    fn find() -> io::Result<ProcessTitle> {
        let stat = procfs::process::Stat::from_file("/proc/self/stat").map_err(io::Error::other)?;
        let addresses = [stat.arg_start, stat.arg_end, stat.env_start, stat.env_end];
        match addresses.map(|address| address.unwrap_or(0) as usize) {
            [first, end, variables, last]
                if 0 < first && first < end && end <= variables && variables < last =>
            {
                Ok(ProcessTitle { arguments: first..end, environment: variables..last })
            }
            _ => Err(io::Error::other("/proc/self/stat has no valid argument addresses")),
        }
    }

    /// Sets the command line to `containerizer launch ID` and the environment to the sandbox variable.
    fn replace(&self, request: &[u8]) {
        let mut texts = request.splitn(3, |byte| *byte == 0);
        let [word, id, sandbox] = std::array::from_fn(|_| texts.next().unwrap_or_default());
        let program = std::env::args_os().next().unwrap_or_default();
        write(&self.arguments, &[program.as_bytes(), b"containerizer", word, id].join(&0));
        write(&self.environment, &[SANDBOX_VARIABLE.as_bytes(), sandbox].join(&b'='));
    }
}

/// Overwrites the range with `text`, truncated to fit and padded with zeroes.
fn write(there: &Range<usize>, text: &[u8]) {
    let length = text.len().min(there.len() - 1);
    let start: *mut u8 = std::ptr::with_exposed_provenance_mut(there.start);
    // SAFETY: the kernel allocated this memory for the argument or environment strings, and nothing else
    // writes to it. The process is single-threaded, so nothing reads it concurrently. The range stays
    // NUL-terminated for later readers.
    unsafe {
        start.copy_from_nonoverlapping(text.as_ptr(), length);
        start.add(length).write_bytes(0, there.len() - length);
    }
}
