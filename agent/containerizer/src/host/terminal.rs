//! Task terminals. `mesos containerizer terminal` copies a program's terminal output to the `stdout` file and
//! to every attached client.
//!
//! It is a separate process, because the task must keep its terminal across agent restarts. A client that
//! connects to its socket receives the pty master, for input and window size changes, followed by all
//! subsequent output. A client that has read the beginning from the file connects to a second socket and sends
//! its offset, so that it misses nothing in between.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::{PermissionsExt, fchown};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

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
/// The socket on which a client first sends the offset of the next byte that it wants, as a big-endian `u64`.
const RESUME_SOCKET: &str = "resume";
/// How much recent output is kept for clients that resume.
const HISTORY_BYTES: usize = 1 << 20;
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
fn socket_path(directory: &File, name: &str) -> PathBuf {
    format!("/proc/self/fd/{}/{name}", directory.as_raw_fd()).into()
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
    for socket in [SOCKET, RESUME_SOCKET] {
        let _ = fs::remove_file(directory.join(socket));
    }
    let listener = UnixListener::bind(socket_path(&File::open(directory)?, SOCKET))?;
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
///
/// The output starts `offset` bytes after the terminal's first byte, but at most 1 MiB before its last. Without an
/// offset, it starts with the next byte.
pub fn attach(directory: &Path, offset: Option<u64>) -> io::Result<(Input, Output)> {
    let name = if offset.is_some() { RESUME_SOCKET } else { SOCKET };
    let mut socket = UnixStream::connect(socket_path(&File::open(directory)?, name))?;
    if let Some(offset) = offset {
        socket.write_all(&offset.to_be_bytes())?;
    }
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

/// The last `HISTORY_BYTES` of the output.
#[derive(Default)]
struct History {
    bytes: VecDeque<u8>,
    /// The offset of the first of `bytes` in the whole output.
    start: u64,
}

impl History {
    fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend(bytes);
        let excess = self.bytes.len().saturating_sub(HISTORY_BYTES);
        self.bytes.drain(..excess);
        self.start += excess as u64;
    }

    /// Returns the output from `offset` on. A notice replaces what is no longer kept.
    fn since(&self, offset: u64) -> Vec<u8> {
        let notice = match self.start.saturating_sub(offset) {
            0 => String::new(),
            n => format!("\r\n[{n} bytes of output omitted; see `mesos logs`]\r\n"),
        };
        let skipped = usize::try_from(offset.saturating_sub(self.start)).unwrap_or(usize::MAX);
        notice.bytes().chain(self.bytes.iter().skip(skipped).copied()).collect()
    }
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

    /// Accepts a client of `RESUME_SOCKET`, and queues the output that it has missed.
    fn resume(mut socket: UnixStream, terminal: &File, history: &History) -> io::Result<AttachedClient> {
        // Only the agent can connect, and it sends the offset at once.
        socket.set_read_timeout(Some(Duration::from_secs(10)))?;
        let mut offset = [0; 8];
        socket.read_exact(&mut offset)?;
        let waiting = history.since(u64::from_be_bytes(offset));
        Ok(AttachedClient { waiting, ..AttachedClient::new(socket, terminal)? })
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
    let Ok(resume_listener) = UnixListener::bind(RESUME_SOCKET) else { return ExitCode::FAILURE };
    // SAFETY: this process is single-threaded.
    match unsafe { fork() } {
        Ok(ForkResult::Parent { .. }) => return ExitCode::SUCCESS,
        Ok(ForkResult::Child) => {}
        Err(_) => return ExitCode::FAILURE,
    }
    // A new process group avoids signals from the agent's terminal.
    let _ = setpgid(Pid::from_raw(0), Pid::from_raw(0));
    serve(terminal, log, &listener, &resume_listener);
    remove_sockets();
    ExitCode::SUCCESS
}

/// Copies output until the slave side of the terminal is closed.
fn serve(mut terminal: File, mut log: File, listener: &UnixListener, resume_listener: &UnixListener) {
    let mut history = History::default();
    let mut readers: Vec<AttachedClient> = Vec::new();
    let mut piece = vec![0; CHUNK_BYTES];
    loop {
        let mut polled = vec![
            PollFd::new(terminal.as_fd(), PollFlags::POLLIN),
            PollFd::new(listener.as_fd(), PollFlags::POLLIN),
            PollFd::new(resume_listener.as_fd(), PollFlags::POLLIN),
        ];
        polled.extend(readers.iter().map(|reader| {
            let wants = if reader.waiting.is_empty() { PollFlags::empty() } else { PollFlags::POLLOUT };
            PollFd::new(reader.socket.as_fd(), wants)
        }));
        if poll(&mut polled, PollTimeout::NONE).is_err() {
            continue;
        }
        let ready: Vec<_> = polled.iter().map(|it| it.revents().unwrap_or(PollFlags::POLLERR)).collect();
        let mut attached = ready[3..].iter();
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
                    history.push(&piece[..n]);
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
        if !ready[2].is_empty()
            && let Ok((socket, _)) = resume_listener.accept()
            && let Ok(reader) = AttachedClient::resume(socket, &terminal, &history)
        {
            readers.push(reader);
        }
    }
    for AttachedClient { mut socket, waiting } in readers {
        let _ = socket.set_nonblocking(false);
        let _ = socket.set_write_timeout(Some(Duration::from_secs(10)));
        let _ = socket.write_all(&waiting);
    }
}

/// Removes the sockets, their directory (the working directory), and any ancestors that become empty.
fn remove_sockets() {
    for socket in [SOCKET, RESUME_SOCKET] {
        let _ = fs::remove_file(socket);
    }
    let Ok(mut directory) = std::env::current_dir() else { return };
    while directory.file_name().is_some_and(|name| name != "terminals") && fs::remove_dir(&directory).is_ok()
    {
        directory.pop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::stdio::ReadResult;

    #[test]
    fn history_keeps_the_end_of_the_output() {
        let mut history = History::default();
        history.push(b"one two");
        assert_eq!((history.since(4), history.since(u64::MAX)), (b"two".to_vec(), Vec::new()));
        history.push(&vec![b'.'; HISTORY_BYTES - 2]);
        assert_eq!(history.since(5).len(), HISTORY_BYTES);
        assert!(history.since(6).starts_with(b"o."));
        assert!(history.since(0).starts_with(b"\r\n[5 bytes of output omitted; see `mesos logs`]\r\nwo."));
    }

    #[test]
    fn a_client_resumes_at_its_offset() {
        let directory = tempfile::tempdir().unwrap();
        let [plain, resume] =
            [SOCKET, RESUME_SOCKET].map(|it| UnixListener::bind(directory.path().join(it)).unwrap());
        let Pty { ours, mut theirs, .. } = open_pty(SIZE).unwrap();
        let (mut logged, log) = io::pipe().unwrap();
        let server = std::thread::spawn(move || serve(ours, OwnedFd::from(log).into(), &plain, &resume));
        theirs.write_all(b"read missed ").unwrap();
        logged.read_exact(&mut [0; 12]).unwrap();

        let outputs = [Some(5), None].map(|offset| attach(directory.path(), offset).unwrap().1);
        theirs.write_all(b"new").unwrap();
        logged.read_exact(&mut [0; 3]).unwrap();
        drop(theirs);
        server.join().unwrap();
        let texts = outputs.map(|mut output| {
            let mut text = Vec::new();
            loop {
                match output.read() {
                    ReadResult::Output(data) | ReadResult::Errors(data) => text.extend(data),
                    ReadResult::Nothing => {}
                    ReadResult::End => return String::from_utf8(text).unwrap(),
                }
            }
        });
        assert_eq!(texts, ["missed new", "new"]);
    }
}
