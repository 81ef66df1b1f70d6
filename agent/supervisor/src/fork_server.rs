//! The fork server, `mesos containerizer fork-server`: an idle launcher process that forks the launchers of
//! all containers.
//!
//! Executing the binary for each container would cost a millisecond of CPU time and 0.6 MB for the dynamic
//! linker's relocations. Forked launchers share those pages. They are created with `CLONE_PARENT`, so they
//! are children of the supervisor. See clone(2).
//!
//! A launcher inherits the server's memory, which is why the supervisor does not fork them itself: it has the
//! output and the secrets of all containers. The server never reads a plan, and never generates random numbers, which
//! would repeat. It is single-threaded and has no open files except the supervisor's socket and lock.

use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::parent_id;
use std::process::{Child, Command, ExitCode};
use std::time::Duration;

use nix::libc;
use nix::sys::prctl::set_name;
use nix::unistd::{dup2_stderr, dup2_stdin, dup2_stdout};
use procfs::FromRead;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};

use crate::Title;
use crate::descriptors::{receive, send};

/// The environment variable with a container's sandbox.
const SANDBOX_VARIABLE: &str = "MESOS_DIRECTORY";
/// The space reserved for a launcher's command line. Longer IDs are truncated.
const ARGUMENTS_BYTES: usize = 256;
/// The space reserved for the sandbox path.
const SANDBOX_BYTES: usize = libc::PATH_MAX as usize;
/// How long the supervisor waits for a fork. A server that was stopped must not stop the supervisor for good.
const FORK_TIMEOUT: Duration = Duration::from_secs(30);

/// The supervisor's handle to a fork server. Dropping it kills and reaps the server.
pub(crate) struct ForkServer {
    process: Child,
    socket: OwnedFd,
}

impl Drop for ForkServer {
    fn drop(&mut self) {
        // The supervisor may have reaped it, and then its pid is free.
        if matches!(self.process.try_wait(), Ok(None)) {
            let _ = self.process.kill();
            let _ = self.process.wait();
        }
    }
}

impl ForkServer {
    /// Starts a server. `program` is `mesos containerizer`.
    pub(crate) fn start(mut program: Command) -> io::Result<ForkServer> {
        let (socket, other) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        set_socket_timeout(&socket, Timeout::Recv, Some(FORK_TIMEOUT))?;
        // Placeholders that each launcher overwrites with its own arguments and sandbox.
        program.arg("fork-server").arg(" ".repeat(ARGUMENTS_BYTES));
        program.env(SANDBOX_VARIABLE, " ".repeat(SANDBOX_BYTES));
        let process = program.stdin(other).spawn()?;
        Ok(ForkServer { process, socket })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Forks a launcher, and returns its pid. `files` are its stdin, stdout and stderr, and optionally its cgroup. After an
    /// error, the server must be dropped, and it may have forked a launcher nevertheless.
    pub(crate) fn fork(&self, title: &Title, files: &[BorrowedFd<'_>]) -> io::Result<u32> {
        let id = &title.id.as_bytes()[..title.id.len().min(ARGUMENTS_BYTES)];
        send(
            &self.socket,
            &[title.verb.as_bytes(), id, title.sandbox.as_os_str().as_bytes()].join(&0),
            files,
        )?;
        let mut answer = [0; size_of::<i32>()];
        if receive(&self.socket, &mut answer)?.0 == 0 {
            return Err(io::Error::other("the fork server has exited"));
        }
        // A pid, or a negated errno.
        let answer = i32::from_ne_bytes(answer);
        u32::try_from(answer).map_err(|_| io::Error::from_raw_os_error(-answer))
    }
}

/// What a launcher gets from the fork server.
pub struct Inheritance {
    /// Whether the launcher was created in [its cgroup](crate::Files::cgroup).
    pub is_in_cgroup: bool,
    /// The launcher's parent.
    pub supervisor: Supervisor,
}

/// A first process's tie to its supervisor. The process must keep it until it exits, and must kill its container if the
/// supervisor dies: the container counts as gone once this is dropped.
pub struct Supervisor {
    pid: u32,
    _lock: OwnedFd,
}

impl Supervisor {
    /// Returns whether this process has got another parent.
    pub fn has_died(&self) -> bool {
        parent_id() != self.pid
    }
}

/// `mesos containerizer fork-server`: runs `launch` in each forked launcher, with all signals blocked. Exits when the
/// supervisor closes its socket.
pub fn main(launch: impl FnOnce(Inheritance) -> ExitCode) -> ExitCode {
    match serve() {
        Ok(Role::Launcher(inheritance)) => launch(inheritance),
        Ok(Role::Server) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// The role of the process in which `serve` returns.
enum Role {
    Server,
    Launcher(Inheritance),
}

fn serve() -> io::Result<Role> {
    // It was executed through a file descriptor, whose number is now the process name.
    let _ = set_name(c"mesos");
    let (socket, title) = (io::stdin(), ProcessTitle::find()?);
    // If the supervisor has died already, no launcher is started.
    let supervisor = Supervisor { pid: parent_id(), _lock: crate::lock::inherit()? };
    let mut text = vec![0; ARGUMENTS_BYTES + 2 * SANDBOX_BYTES];
    loop {
        let (length, files) = receive(&socket, &mut text)?;
        let Some([input, output, errors, cgroup @ ..]) = files.as_deref() else { return Ok(Role::Server) };
        // If this fails, the launcher moves itself into the cgroup, and reports any error to the task's owner.
        let cloned = cgroup.first().and_then(|cgroup| fork_into(cgroup).ok());
        let forked = cloned.map_or_else(fork_for_parent, Ok);
        if let Ok(0) = forked {
            // The new stdin replaces the socket.
            dup2_stdin(input)?;
            dup2_stdout(output)?;
            dup2_stderr(errors)?;
            title.replace(&text[..length]);
            return Ok(Role::Launcher(Inheritance { is_in_cgroup: cloned.is_some(), supervisor }));
        }
        drop(files);
        let answer = forked.unwrap_or_else(|error| -error.raw_os_error().unwrap_or(libc::EIO));
        send(&socket, &answer.to_ne_bytes(), &[])?;
    }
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

/// Like [`fork_for_parent`], into a v2 cgroup. Moving a process there afterwards makes the kernel synchronize with all CPUs,
/// which takes milliseconds. Needs Linux 5.7. See `CLONE_INTO_CGROUP` in clone(2).
fn fork_into(cgroup: &OwnedFd) -> io::Result<i32> {
    const CLONE_INTO_CGROUP: u64 = 1 << 33;
    // `struct clone_args`. With `CLONE_PARENT`, the exit signal must be 0, and the caller's is used.
    let mut arguments = [0u64; 11];
    (arguments[0], arguments[10]) =
        (libc::CLONE_PARENT as u64 | CLONE_INTO_CGROUP, cgroup.as_raw_fd() as u64);
    // SAFETY: as in `fork_for_parent`. The kernel only reads the arguments, which have no pointers.
    let pid = unsafe { libc::syscall(libc::SYS_clone3, arguments.as_ptr(), size_of_val(&arguments)) };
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
