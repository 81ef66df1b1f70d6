//! The standard streams of an interactive container: pipes or a pseudoterminal.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

use crate::plan::Stdio;

/// The timeout of one [`Output::read`] call, in milliseconds.
const POLL_TIMEOUT_MS: u16 = 10_000;
const CHUNK_BYTES: usize = 32 << 10;
/// A read takes up to this much if it is waiting, because each read costs the caller a thread.
const BATCH_BYTES: usize = 512 << 10;

/// The agent's end of the container's stdin.
pub struct Input {
    /// `None` once closed.
    file: Option<Arc<File>>,
    is_terminal: bool,
    remote_resize: Option<Resize>,
}

/// Sets the window size, as `[columns, rows]`, of a terminal that a Docker engine holds. Blocks.
pub type Resize = Arc<dyn Fn([u16; 2]) + Send + Sync>;

/// The agent's ends of the container's stdout and stderr.
pub struct Output {
    output: Option<File>,
    errors: Option<File>,
    /// Set if `output` has both streams in Docker's frames: whether the current frame is from stderr, and how many of
    /// its bytes are left.
    frame: Option<(bool, usize)>,
}

/// The container's ends of the streams, which the agent holds open until the launcher has opened them.
pub struct ContainerEnds {
    /// Drop these once the container is running: the output reaches EOF only when the last copy is closed.
    pub outputs: Vec<OwnedFd>,
    /// The launcher opens stdin late, so drop this only after the container has terminated.
    pub input: OwnedFd,
}

/// The result of reading a container's output.
#[derive(Debug, PartialEq, Eq)]
pub enum ReadResult {
    /// Bytes from stdout, or from the terminal.
    Output(Vec<u8>),
    /// Bytes from stderr.
    Errors(Vec<u8>),
    /// No data yet.
    Nothing,
    /// All output streams are closed.
    End,
}

impl Stdio {
    /// Connects stdin to `/dev/null`, and both outputs to `pipe`, which must stay open until the container runs.
    pub fn writing_to(pipe: &io::PipeWriter) -> Stdio {
        Stdio { input: "/dev/null".into(), output: path(pipe), errors: path(pipe) }
    }
}

fn path(end: &impl AsRawFd) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), end.as_raw_fd()).into()
}

fn winsize([columns, rows]: [u16; 2]) -> Winsize {
    Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 }
}

/// A pseudoterminal pair. See pty(7).
pub(super) struct Pty {
    /// The master side.
    pub(super) ours: File,
    /// The slave side, for the program.
    pub(super) theirs: File,
    pub(super) path: PathBuf,
}

/// Opens a pseudoterminal of size `[columns, rows]`. Both sides are close-on-exec, so concurrently spawned
/// processes do not inherit them.
pub(super) fn open_pty(size: [u16; 2]) -> io::Result<Pty> {
    let ours = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
    unlockpt(&ours)?;
    tcsetwinsize(&ours, winsize(size))?;
    let path = PathBuf::from(OsString::from_vec(ptsname(&ours, Vec::new())?.into_bytes()));
    let theirs = File::options().read(true).write(true).custom_flags(OFlag::O_NOCTTY.bits()).open(&path)?;
    Ok(Pty { ours: ours.into(), theirs, path })
}

/// Creates pipes, or a pseudoterminal if `terminal` gives a size as `[columns, rows]`.
pub fn open(terminal: Option<[u16; 2]>) -> io::Result<(Input, Output, ContainerEnds, Stdio)> {
    if let Some(size) = terminal {
        let Pty { ours: output, theirs, path: at } = open_pty(size)?;
        let input = Input::terminal(output.try_clone()?);
        let stdio = Stdio { input: at.clone(), output: at.clone(), errors: at };
        let others = ContainerEnds { outputs: Vec::new(), input: theirs.into() };
        return Ok((input, Output::one(output), others, stdio));
    }
    let ((input, to_input), (from_output, output), (from_errors, errors)) =
        (io::pipe()?, io::pipe()?, io::pipe()?);
    for pipe in [&to_input, &output, &errors] {
        // So that a command of any user can open `/dev/stderr`.
        rustix::fs::fchmod(pipe, rustix::fs::Mode::from_raw_mode(0o666))?;
    }
    // A smaller pipe works too, with more reads.
    for pipe in [&to_input, &output] {
        let _ = fcntl(pipe, FcntlArg::F_SETPIPE_SZ(BATCH_BYTES as i32));
    }
    let stdio = Stdio { input: path(&input), output: path(&output), errors: path(&errors) };
    let file = |end: OwnedFd| File::from(end);
    let own = Output {
        output: Some(file(from_output.into())),
        errors: Some(file(from_errors.into())),
        frame: None,
    };
    let to_input =
        Input { file: Some(Arc::new(file(to_input.into()))), is_terminal: false, remote_resize: None };
    let others = ContainerEnds { outputs: vec![output.into(), errors.into()], input: input.into() };
    Ok((to_input, own, others, stdio))
}

impl Input {
    pub(super) fn terminal(file: File) -> Input {
        Input { file: Some(Arc::new(file)), is_terminal: true, remote_resize: None }
    }

    /// Wraps a connection to a Docker engine. `resize` is set if the container has a terminal.
    pub(crate) fn remote(file: Option<File>, resize: Option<Resize>) -> Input {
        Input { file: file.map(Arc::new), is_terminal: resize.is_some(), remote_resize: resize }
    }

    /// Returns what to call, on another thread, instead of [`resize`](Self::resize).
    pub fn remote_resize(&self) -> Option<Resize> {
        self.remote_resize.clone()
    }

    /// Returns a handle for writing from another thread, or `None` once closed.
    pub fn file(&self) -> Option<Arc<File>> {
        self.file.clone()
    }

    /// Closes stdin. A terminal is sent the EOF character (Ctrl-D).
    pub fn close(&mut self) {
        if let Some(input) = self.file.take()
            && self.is_terminal
        {
            let _ = (&*input).write_all(&[4]);
        }
    }

    /// Sets the terminal's window size to `[columns, rows]`. Does nothing without a terminal.
    pub fn resize(&self, size: [u16; 2]) {
        let Some(terminal) = self.file.as_ref().filter(|_| self.is_terminal) else { return };
        let _ = tcsetwinsize(terminal, winsize(size));
    }
}

impl Output {
    /// Wraps a single stream that combines stdout and stderr.
    pub(super) fn one(file: File) -> Output {
        Output::remote(file, false)
    }

    /// Wraps a connection to a Docker engine.
    pub(crate) fn remote(file: File, has_frames: bool) -> Output {
        Output { output: Some(file), errors: None, frame: has_frames.then_some((false, 0)) }
    }

    /// Reads the container's next output. Blocks for at most `POLL_TIMEOUT_MS`.
    pub fn read(&mut self) -> ReadResult {
        let open: Vec<_> = [&self.output, &self.errors].into_iter().flatten().collect();
        if open.is_empty() {
            return ReadResult::End;
        }
        let mut polled: Vec<_> =
            open.iter().map(|file| PollFd::new(file.as_fd(), PollFlags::POLLIN)).collect();
        if !matches!(poll(&mut polled, PollTimeout::from(POLL_TIMEOUT_MS)), Ok(1..)) {
            return ReadResult::Nothing;
        }
        let ready = polled.iter().position(|fd| fd.any().unwrap_or(false)).unwrap_or(0);
        let is_output = ready == 0 && self.output.is_some();
        let end = if is_output { &mut self.output } else { &mut self.errors };
        if let Some((is_errors, left @ 0)) = &mut self.frame {
            let mut head = [0; 8];
            end.take_if(|file| file.read_exact(&mut head).is_err());
            (*is_errors, *left) =
                (head[0] == 2, u32::from_be_bytes([head[4], head[5], head[6], head[7]]) as usize);
            return ReadResult::Nothing;
        }
        let n_waiting = end.as_ref().and_then(|file| rustix::io::ioctl_fionread(file).ok()).unwrap_or(0);
        let length = (n_waiting as usize).clamp(CHUNK_BYTES, BATCH_BYTES);
        let mut data = vec![0; self.frame.map_or(length, |(_, left)| left.min(length))];
        // Reading a pty master fails with EIO once the slave side is closed, so treat errors as EOF.
        let n = end.as_mut().and_then(|file| file.read(&mut data).ok()).unwrap_or(0);
        if n == 0 {
            *end = None;
            return ReadResult::Nothing;
        }
        data.truncate(n);
        let is_output = self.frame.as_mut().map_or(is_output, |(is_errors, left)| {
            *left -= n;
            !*is_errors
        });
        if is_output { ReadResult::Output(data) } else { ReadResult::Errors(data) }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn run(terminal: Option<[u16; 2]>, script: &str, input: &[u8]) -> (String, String) {
        let (mut to, mut from, others, stdio) = open(terminal).unwrap();
        let file = |path: &PathBuf| File::options().read(true).write(terminal.is_some()).open(path).unwrap();
        let write = |path: &PathBuf| File::options().write(true).open(path).unwrap();
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script]).stdin(file(&stdio.input));
        let mut child = command.stdout(write(&stdio.output)).stderr(write(&stdio.errors)).spawn().unwrap();
        drop((command, others));
        (&*to.file().unwrap()).write_all(input).unwrap();
        to.close();
        let (mut output, mut errors) = (Vec::new(), Vec::new());
        loop {
            match from.read() {
                ReadResult::Output(data) => output.extend(data),
                ReadResult::Errors(data) => errors.extend(data),
                ReadResult::Nothing => {}
                ReadResult::End => break,
            }
        }
        assert!(child.wait().unwrap().success());
        (String::from_utf8(output).unwrap(), String::from_utf8(errors).unwrap())
    }

    #[test]
    fn bytes_go_through_pipes_or_a_terminal() {
        let copied = run(None, "cat; echo bad >&2", b"hello\0\n");
        assert_eq!(copied, ("hello\0\n".to_owned(), "bad\n".to_owned()));
        let (output, _) = run(Some([100, 30]), "stty size; cat >/dev/null; echo end", b"");
        assert!(output.contains("30 100\r\n"), "{output:?}");
        assert!(output.ends_with("end\r\n"), "{output:?}");
    }
}
