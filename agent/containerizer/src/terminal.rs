//! Terminals of tasks: `mesos containerizer terminal` copies what a program writes to its terminal to the file `stdout`, and to
//! everybody who is attached.
//!
//! It is a process of its own, because the task has to keep its terminal when the agent restarts. Who connects to its socket gets
//! the terminal itself, for input and the size of the window, and then the output from now on.

use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::{PermissionsExt, fchown};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use api::v1::TtyInfo;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::unistd::{ForkResult, Pid, User, fork, setpgid};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};

use super::stdio::{Input, Output, Pty, open_pty};

/// The name of the socket in its directory.
const SOCKET: &str = "socket";
const PIECE: usize = 32 << 10;
/// How much may wait for somebody who reads slowly. After that he is cut off, because the task must not wait for him.
const WAITING_MAX: usize = 4 << 20;
/// The size of a terminal without a window.
const SIZE: [u16; 2] = [80, 24];

/// Columns and rows, as a framework asks for them.
pub(crate) fn size_of(tty: &TtyInfo) -> [u16; 2] {
    let part = |wanted: u32, default: u16| u16::try_from(wanted).ok().filter(|it| *it > 0).unwrap_or(default);
    tty.window_size.as_ref().map_or(SIZE, |size| [part(size.columns, SIZE[0]), part(size.rows, SIZE[1])])
}

/// The container's end of a terminal.
pub(crate) struct Terminal {
    pub(crate) file: OwnedFd,
    pub(crate) path: PathBuf,
}

/// Sockets have short paths only, so the directory is named by its descriptor.
fn short(directory: &File) -> PathBuf {
    format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd()).into()
}

/// Opens a terminal, and starts the process that serves it in `directory`. What is written also goes to `log`. Blocks.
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
    let listener = UnixListener::bind(short(&File::open(directory)?))?;
    let Pty { ours, theirs, path } = open_pty(size)?;
    if let Some(owner) = owner {
        fchown(&theirs, Some(owner.uid.as_raw()), Some(owner.gid.as_raw()))?;
    }
    let mut command = Command::new(program);
    command.args(["containerizer", "terminal"]).env_clear().current_dir(directory);
    // Only three descriptors can be passed on safely.
    command.stdin(ours).stdout(log).stderr(OwnedFd::from(listener));
    let status = command.status()?;
    if !status.success() {
        return Err(io::Error::other(format!("the process of the terminal ended with {status}")));
    }
    Ok(Terminal { file: theirs.into(), path })
}

/// Attaches to a terminal that is served in `directory`. Blocks shortly.
pub(crate) fn attach(directory: &Path) -> io::Result<(Input, Output)> {
    let socket = UnixStream::connect(short(&File::open(directory)?))?;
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

/// Somebody who is attached.
struct Reader {
    socket: UnixStream,
    waiting: Vec<u8>,
}

impl Reader {
    /// Welcomes somebody, with the terminal.
    fn new(socket: UnixStream, terminal: &File) -> io::Result<Reader> {
        let files = [terminal.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        ancillary.push(SendAncillaryMessage::ScmRights(&files));
        sendmsg(&socket, &[IoSlice::new(&[0])], &mut ancillary, SendFlags::empty())?;
        socket.set_nonblocking(true)?;
        Ok(Reader { socket, waiting: Vec::new() })
    }

    /// Whether he still reads.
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
        self.waiting.len() <= WAITING_MAX
    }
}

/// `mesos containerizer terminal`: the process that [`start`] starts. Its parent returns at once.
pub(crate) fn main() -> ExitCode {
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
    // SAFETY: this process has one thread.
    match unsafe { fork() } {
        Ok(ForkResult::Parent { .. }) => return ExitCode::SUCCESS,
        Ok(ForkResult::Child) => {}
        Err(_) => return ExitCode::FAILURE,
    }
    // Signals of the agent's terminal do not reach it. In another session, the agent would take it for an orphan.
    let _ = setpgid(Pid::from_raw(0), Pid::from_raw(0));
    serve(terminal, log, &listener);
    remove_socket();
    ExitCode::SUCCESS
}

/// Until nobody has the terminal open any more.
fn serve(mut terminal: File, mut log: File, listener: &UnixListener) {
    let mut readers: Vec<Reader> = Vec::new();
    let mut piece = vec![0; PIECE];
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
                // Reading from a terminal that nobody has open any more is an error.
                Ok(0) | Err(_) => break,
                Ok(n) => {
                    // On a full disk the output is lost, but the task goes on.
                    let _ = log.write_all(&piece[..n]);
                    readers.retain_mut(|reader| reader.write(&piece[..n]));
                }
            }
        }
        if !ready[1].is_empty()
            && let Ok((socket, _)) = listener.accept()
            && let Ok(reader) = Reader::new(socket, &terminal)
        {
            readers.push(reader);
        }
    }
    for Reader { mut socket, waiting } in readers {
        let _ = socket.set_nonblocking(false);
        let _ = socket.set_write_timeout(Some(std::time::Duration::from_secs(10)));
        let _ = socket.write_all(&waiting);
    }
}

/// Removes the socket and its directory, which is the current one, and those above that are empty then.
fn remove_socket() {
    let _ = fs::remove_file(SOCKET);
    let Ok(mut directory) = std::env::current_dir() else { return };
    while directory.file_name().is_some_and(|name| name != "terminals") && fs::remove_dir(&directory).is_ok()
    {
        directory.pop();
    }
}
