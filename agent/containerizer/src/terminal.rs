//! Task terminals. `mesos containerizer terminal` copies a program's terminal output to the `stdout` file and
//! to every attached client.
//!
//! It is a separate process, because the task must keep its terminal across agent restarts. A client that
//! connects to its socket receives the pty master, for input and window size changes, followed by all
//! subsequent output.

use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::{PermissionsExt, fchown};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use mesos_api::v1::TtyInfo;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::unistd::{ForkResult, Pid, User, fork, setpgid};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};

use super::stdio::{Input, Output, Pty, open_pty};

/// The name of the socket in its directory.
const SOCKET: &str = "socket";
const CHUNK_BYTES: usize = 32 << 10;
/// The maximum backlog for a slow client. Beyond it the client is disconnected, because the task must not
/// block on it.
const BACKLOG_BYTES_MAX: usize = 4 << 20;
/// The default terminal size, as `[columns, rows]`.
const SIZE: [u16; 2] = [80, 24];

/// Returns the requested terminal size as `[columns, rows]`.
pub fn size_of(tty: &TtyInfo) -> [u16; 2] {
    let part = |wanted: u32, default: u16| u16::try_from(wanted).ok().filter(|it| *it > 0).unwrap_or(default);
    tty.window_size.as_ref().map_or(SIZE, |size| [part(size.columns, SIZE[0]), part(size.rows, SIZE[1])])
}

/// The container's end of a terminal.
pub(crate) struct Terminal {
    pub(crate) file: OwnedFd,
    pub(crate) path: PathBuf,
}

/// Returns the socket's path through the directory's file descriptor, because Unix socket paths are limited
/// in length.
fn socket_path(directory: &File) -> PathBuf {
    format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd()).into()
}

/// Opens a terminal and starts the process that serves it in `directory`. The output is also written to
/// `log`. Blocks.
pub(crate) fn start(
    program: &Path,
    directory: &Path,
    size: [u16; 2],
    owner: Option<&User>,
    log: OwnedFd,
) -> io::Result<Terminal> {
    fs::create_dir_all(directory)?;
    fs::set_permissions(directory, fs::Permissions::from_mode(0o700))?;
    let _ = fs::remove_file(directory.join(SOCKET));
    let listener = UnixListener::bind(socket_path(&File::open(directory)?))?;
    let Pty { ours, theirs, path } = open_pty(size)?;
    if let Some(owner) = owner {
        fchown(&theirs, Some(owner.uid.as_raw()), Some(owner.gid.as_raw()))?;
    }
    let mut command = Command::new(program);
    command.args(["containerizer", "terminal"]).env_clear().current_dir(directory);
    // Only the three standard file descriptors can be passed safely.
    command.stdin(ours).stdout(log).stderr(OwnedFd::from(listener));
    let status = command.status()?;
    if !status.success() {
        return Err(io::Error::other(format!("the terminal process failed with {status}")));
    }
    Ok(Terminal { file: theirs.into(), path })
}

/// Attaches to the terminal that is served in `directory`. Blocks briefly.
pub fn attach(directory: &Path) -> io::Result<(Input, Output)> {
    let socket = UnixStream::connect(socket_path(&File::open(directory)?))?;
    let mut byte = [0];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    recvmsg(&socket, &mut [IoSliceMut::new(&mut byte)], &mut ancillary, RecvFlags::CMSG_CLOEXEC)?;
    let mut passed = ancillary.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    let terminal = passed.next().ok_or_else(|| io::Error::other("the terminal has just been closed"))?;
    Ok((Input::terminal(terminal.into()), Output::one(OwnedFd::from(socket).into())))
}

/// An attached client.
struct AttachedClient {
    socket: UnixStream,
    waiting: Vec<u8>,
}

impl AttachedClient {
    /// Accepts a client and sends it the pty master.
    fn new(socket: UnixStream, terminal: &File) -> io::Result<AttachedClient> {
        let files = [terminal.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        ancillary.push(SendAncillaryMessage::ScmRights(&files));
        sendmsg(&socket, &[IoSlice::new(&[0])], &mut ancillary, SendFlags::empty())?;
        socket.set_nonblocking(true)?;
        Ok(AttachedClient { socket, waiting: Vec::new() })
    }

    /// Buffers and sends output. Returns false if the client has disconnected or is too slow.
    fn write(&mut self, bytes: &[u8]) -> bool {
        self.waiting.extend_from_slice(bytes);
        while !self.waiting.is_empty() {
            match self.socket.write(&self.waiting) {
                Ok(n) => drop(self.waiting.drain(..n)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return false,
            }
        }
        self.waiting.len() <= BACKLOG_BYTES_MAX
    }
}

/// `mesos containerizer terminal`: the process that `start` spawns. It forks, and the parent exits
/// immediately.
pub fn main() -> ExitCode {
    let own = |fd: io::Result<OwnedFd>| fd.map_err(|_| ExitCode::FAILURE);
    let opened = || -> Result<_, ExitCode> {
        let terminal = own(io::stdin().as_fd().try_clone_to_owned())?;
        let log = own(io::stdout().as_fd().try_clone_to_owned())?;
        let listener = own(io::stderr().as_fd().try_clone_to_owned())?;
        Ok((File::from(terminal), File::from(log), UnixListener::from(listener)))
    };
    let (terminal, log, listener) = match opened() {
        Ok(opened) => opened,
        Err(code) => return code,
    };
    // SAFETY: this process is single-threaded.
    match unsafe { fork() } {
        Ok(ForkResult::Parent { .. }) => return ExitCode::SUCCESS,
        Ok(ForkResult::Child) => {}
        Err(_) => return ExitCode::FAILURE,
    }
    // A new process group avoids signals from the agent's terminal. Stay in the session, or the agent would
    // mistake this process for an orphan.
    let _ = setpgid(Pid::from_raw(0), Pid::from_raw(0));
    serve(terminal, log, &listener);
    remove_socket();
    ExitCode::SUCCESS
}

/// Copies output until the slave side of the terminal is closed.
fn serve(mut terminal: File, mut log: File, listener: &UnixListener) {
    let mut readers: Vec<AttachedClient> = Vec::new();
    let mut piece = vec![0; CHUNK_BYTES];
    loop {
        let mut polled = vec![
            PollFd::new(terminal.as_fd(), PollFlags::POLLIN),
            PollFd::new(listener.as_fd(), PollFlags::POLLIN),
        ];
        polled.extend(readers.iter().map(|reader| {
            let wants = if reader.waiting.is_empty() { PollFlags::empty() } else { PollFlags::POLLOUT };
            PollFd::new(reader.socket.as_fd(), wants)
        }));
        if poll(&mut polled, PollTimeout::NONE).is_err() {
            continue;
        }
        let ready: Vec<_> = polled.iter().map(|it| it.revents().unwrap_or(PollFlags::POLLERR)).collect();
        let mut attached = ready[2..].iter();
        readers.retain_mut(|reader| match attached.next() {
            Some(found) if found.intersects(PollFlags::POLLHUP | PollFlags::POLLERR) => false,
            Some(found) if found.contains(PollFlags::POLLOUT) => reader.write(&[]),
            _ => true,
        });
        if !ready[0].is_empty() {
            match terminal.read(&mut piece) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // Reading a pty master fails with EIO once the slave side is closed.
                Ok(0) | Err(_) => break,
                Ok(n) => {
                    // On a full disk the output is lost, but the task keeps running.
                    let _ = log.write_all(&piece[..n]);
                    readers.retain_mut(|reader| reader.write(&piece[..n]));
                }
            }
        }
        if !ready[1].is_empty()
            && let Ok((socket, _)) = listener.accept()
            && let Ok(reader) = AttachedClient::new(socket, &terminal)
        {
            readers.push(reader);
        }
    }
    for AttachedClient { mut socket, waiting } in readers {
        let _ = socket.set_nonblocking(false);
        let _ = socket.set_write_timeout(Some(std::time::Duration::from_secs(10)));
        let _ = socket.write_all(&waiting);
    }
}

/// Removes the socket, its directory (the working directory), and any ancestors that become empty.
fn remove_socket() {
    let _ = fs::remove_file(SOCKET);
    let Ok(mut directory) = std::env::current_dir() else { return };
    while directory.file_name().is_some_and(|name| name != "terminals") && fs::remove_dir(&directory).is_ok()
    {
        directory.pop();
    }
}
