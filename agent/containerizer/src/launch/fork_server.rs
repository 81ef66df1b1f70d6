//! The fork server, `mesos containerizer fork-server`: a launcher that waits, and forks the launchers of all containers.
//!
//! To execute this program for each container would take a millisecond of a processor, and 0.6 MB for the addresses that
//! the dynamic linker fills in. Forked launchers share them. They are children of the agent, not of the server
//! (`CLONE_PARENT`), so the agent finds no difference.
//!
//! A launcher begins with the memory of the server. So the server reads no plan, which may have secrets, and draws no
//! random numbers, which would repeat. It has one thread, and no open files but its output and the agent's socket. Addresses
//! in memory are the same in all launchers, but not those of the agent.

use std::io::{self, IoSlice, IoSliceMut, Stdin};
use std::mem::MaybeUninit;
use std::ops::Range;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::{Mutex, PoisonError};

use nix::libc;
use nix::sys::prctl::set_name;
use nix::sys::signal::{SigSet, SigmaskHow};
use nix::unistd::{dup2_stderr, dup2_stdin, dup2_stdout};
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recv, recvmsg, send, sendmsg, socketpair,
};

use crate::containers::logger;

/// Marks the processes of a container, with its sandbox: see `leftovers.rs`.
pub(super) const SANDBOX_VARIABLE: &str = "MESOS_DIRECTORY";
/// The word of a request for a logger, which is forked like a launcher.
pub(super) const LOGGER: &str = "log";
/// Room for the arguments that a launcher shows. Longer ids are cut off.
const ARGUMENTS_BYTES: usize = 256;
/// Room for the path of a sandbox: as long as a path can be.
const SANDBOX_BYTES: usize = libc::PATH_MAX as usize;

/// The agent's side of the server, which is started when the first container is.
pub(crate) struct ForkServer(Mutex<Option<Server>>);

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
    pub(crate) fn new() -> ForkServer {
        ForkServer(Mutex::default())
    }

    /// Forks a launcher with these files as its input, output and errors. Returns its pid. Lists of processes show it with
    /// `word`, `id` and `sandbox`. `program` starts the server, if that does not run. Blocks shortly.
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
        // If this fails, the next launch starts another one.
        let answer = running.ask(&[word.as_bytes(), id, sandbox.as_os_str().as_bytes()], files)?;
        *server = Some(running);
        u32::try_from(answer).map_err(|_| io::Error::from_raw_os_error(-answer))
    }
}

impl Server {
    fn start(mut program: Command) -> io::Result<Server> {
        let (socket, other) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        // The launchers write their own arguments and sandbox over these.
        program.arg("fork-server").arg(" ".repeat(ARGUMENTS_BYTES));
        program.env(SANDBOX_VARIABLE, " ".repeat(SANDBOX_BYTES));
        let process = program.stdin(other).stdout(Stdio::null()).spawn()?;
        Ok(Server { process, socket })
    }

    /// The pid of the new process, or the negative number of an error.
    fn ask(&self, texts: &[&[u8]], files: [BorrowedFd<'_>; 3]) -> io::Result<i32> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        ancillary.push(SendAncillaryMessage::ScmRights(&files));
        sendmsg(&self.socket, &[IoSlice::new(&texts.join(&0))], &mut ancillary, SendFlags::NOSIGNAL)?;
        let mut answer = [0; size_of::<i32>()];
        match rustix::io::retry_on_intr(|| recv(&self.socket, &mut answer, RecvFlags::empty()))?.1 {
            0 => Err(io::Error::other("the fork server has ended")),
            _ => Ok(i32::from_ne_bytes(answer)),
        }
    }
}

/// `mesos containerizer fork-server`: runs `launch` in each process that it forks, and ends with the agent.
pub(crate) fn main(launch: impl FnOnce() -> ExitCode) -> ExitCode {
    match serve() {
        Ok(Role::Launcher) => launch(),
        Ok(Role::Logger) => logger::main(),
        Ok(Role::Server) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("the fork server of an agent has failed: {error}");
            ExitCode::FAILURE
        }
    }
}

/// What this process is, after a fork.
enum Role {
    /// The server itself, when the agent has ended.
    Server,
    Launcher,
    Logger,
}

fn serve() -> io::Result<Role> {
    // As in the launcher, which may be executed instead.
    let _ = set_name(c"mesos");
    // The agent decides what signals of its terminal mean.
    let signals = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let (agent, shown) = (io::stdin(), Shown::find()?);
    let mut text = vec![0; ARGUMENTS_BYTES + 2 * SANDBOX_BYTES];
    loop {
        let Some((length, files)) = receive(&agent, &mut text)? else { return Ok(Role::Server) };
        let forked = fork_for_parent();
        if let Ok(0) = forked {
            signals.thread_set_mask()?;
            // The first one takes the place of the socket.
            dup2_stdin(&files[0])?;
            dup2_stdout(&files[1])?;
            dup2_stderr(&files[2])?;
            shown.replace(&text[..length]);
            let is_logger = text[..length].split(|byte| *byte == 0).next() == Some(LOGGER.as_bytes());
            return Ok(if is_logger { Role::Logger } else { Role::Launcher });
        }
        drop(files);
        let answer = forked.unwrap_or_else(|error| -error.raw_os_error().unwrap_or(libc::EIO));
        send(&agent, &answer.to_ne_bytes(), SendFlags::NOSIGNAL)?;
    }
}

/// The next request; `None` if the agent has ended.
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
    let files = files.try_into().map_err(|_| io::Error::other("a request has three files"))?;
    Ok(Some((received.bytes, files)))
}

/// Forks a child of this process's parent. Returns its pid, and 0 in it.
fn fork_for_parent() -> io::Result<i32> {
    let flags = libc::c_long::from(libc::CLONE_PARENT | libc::SIGCHLD);
    let none: libc::c_long = 0;
    // SAFETY: without other flags and a new stack, this is `fork`. This process has one thread, so no lock is held by another
    // one, which the child would not have.
    let pid = unsafe { libc::syscall(libc::SYS_clone, flags, none, none, none, none) };
    if pid < 0 { Err(io::Error::last_os_error()) } else { Ok(pid as i32) }
}

/// The memory where the kernel finds the arguments and the environment that a process was started with.
struct Shown {
    arguments: Range<usize>,
    environment: Range<usize>,
}

impl Shown {
    fn find() -> io::Result<Shown> {
        let text = std::fs::read_to_string("/proc/self/stat")?;
        // The name is in parentheses, and may itself contain spaces. The state is the third field.
        let fields = text.rsplit_once(") ").map_or("", |(_, fields)| fields).split_ascii_whitespace();
        let addresses: Vec<usize> = fields.skip(48 - 3).take(4).filter_map(|it| it.parse().ok()).collect();
        match addresses[..] {
            [first, end, variables, last]
                if 0 < first && first < end && end <= variables && variables < last =>
            {
                Ok(Shown { arguments: first..end, environment: variables..last })
            }
            _ => Err(io::Error::other("the kernel does not tell where the arguments are")),
        }
    }

    /// Shows a launcher: `containerizer launch ID`, and its sandbox.
    fn replace(&self, request: &[u8]) {
        let mut texts = request.splitn(3, |byte| *byte == 0);
        let [word, id, sandbox] = std::array::from_fn(|_| texts.next().unwrap_or_default());
        let program = std::env::args_os().next().unwrap_or_default();
        write(&self.arguments, &[program.as_bytes(), b"containerizer", word, id].join(&0));
        write(&self.environment, &[SANDBOX_VARIABLE.as_bytes(), sandbox].join(&b'='));
    }
}

/// Writes a text there, as much of it as fits, and zeros behind it.
fn write(there: &Range<usize>, text: &[u8]) {
    let length = text.len().min(there.len() - 1);
    let start: *mut u8 = std::ptr::with_exposed_provenance_mut(there.start);
    // SAFETY: the kernel has made this memory for these texts, and nobody writes it. This process has one thread, so nobody
    // reads it now. What is read later ends with a zero, as before.
    unsafe {
        start.copy_from_nonoverlapping(text.as_ptr(), length);
        start.add(length).write_bytes(0, there.len() - length);
    }
}
