//! The input and output of a container that a person works in: pipes, or a terminal.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

/// How long one call of [`Output::read`] waits.
const WAIT: u16 = 10_000;
const PIECE: usize = 32 << 10;

/// Where a container's program reads and writes. The launcher opens these paths.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stdio {
    /// Its standard input. A terminal becomes the one that controls the program.
    pub(crate) input: PathBuf,
    pub(crate) output: PathBuf,
    pub(crate) errors: PathBuf,
}

/// The agent's end of the input.
pub(crate) struct Input {
    /// `None` after the end.
    file: Option<Arc<File>>,
    is_terminal: bool,
}

/// The agent's ends of the output.
pub(crate) struct Output {
    output: Option<File>,
    errors: Option<File>,
}

/// The container's ends.
pub(crate) struct Others {
    /// To be dropped when the container runs: the output ends with the last copy of these.
    pub(crate) outputs: Vec<OwnedFd>,
    /// The launcher opens this one late. To be dropped when the container has ended.
    pub(crate) input: OwnedFd,
}

/// What a container has written.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Written {
    Output(Vec<u8>),
    Errors(Vec<u8>),
    /// Nothing yet.
    Nothing,
    /// Nothing will come any more.
    End,
}

impl Stdio {
    /// For a command whose output nobody reads.
    pub(crate) fn none() -> Stdio {
        let null = PathBuf::from("/dev/null");
        Stdio { input: null.clone(), output: null.clone(), errors: null }
    }
}

fn path(end: &impl AsRawFd) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), end.as_raw_fd()).into()
}

fn winsize([columns, rows]: [u16; 2]) -> Winsize {
    Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 }
}

/// The two ends of a terminal.
pub(super) struct Pty {
    /// For who serves it.
    pub(super) ours: File,
    /// For the program.
    pub(super) theirs: File,
    pub(super) path: PathBuf,
}

/// Opens a terminal of this many columns and rows. No process that is started meanwhile inherits it.
pub(super) fn open_pty(size: [u16; 2]) -> io::Result<Pty> {
    let ours = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
    unlockpt(&ours)?;
    tcsetwinsize(&ours, winsize(size))?;
    let path = PathBuf::from(OsString::from_vec(ptsname(&ours, Vec::new())?.into_bytes()));
    let theirs = File::options().read(true).write(true).custom_flags(OFlag::O_NOCTTY.bits()).open(&path)?;
    Ok(Pty { ours: ours.into(), theirs, path })
}

/// Makes pipes, or a terminal of this many columns and rows.
pub(crate) fn open(terminal: Option<[u16; 2]>) -> io::Result<(Input, Output, Others, Stdio)> {
    if let Some(size) = terminal {
        let Pty { ours: output, theirs, path: at } = open_pty(size)?;
        let input = Input::terminal(output.try_clone()?);
        let stdio = Stdio { input: at.clone(), output: at.clone(), errors: at };
        let others = Others { outputs: Vec::new(), input: theirs.into() };
        return Ok((input, Output { output: Some(output), errors: None }, others, stdio));
    }
    let ((input, to_input), (from_output, output), (from_errors, errors)) =
        (io::pipe()?, io::pipe()?, io::pipe()?);
    for pipe in [&output, &errors] {
        // So that a command of any user can open `/dev/stderr`. See `LoggerConfig::connect`.
        rustix::fs::fchmod(pipe, rustix::fs::Mode::from_raw_mode(0o622))?;
    }
    let stdio = Stdio { input: path(&input), output: path(&output), errors: path(&errors) };
    let file = |end: OwnedFd| File::from(end);
    let own = Output { output: Some(file(from_output.into())), errors: Some(file(from_errors.into())) };
    let to_input = Input { file: Some(Arc::new(file(to_input.into()))), is_terminal: false };
    let others = Others { outputs: vec![output.into(), errors.into()], input: input.into() };
    Ok((to_input, own, others, stdio))
}

impl Input {
    pub(super) fn terminal(file: File) -> Input {
        Input { file: Some(Arc::new(file)), is_terminal: true }
    }

    /// To write to it from another thread; `None` after the end.
    pub(crate) fn file(&self) -> Option<Arc<File>> {
        self.file.clone()
    }

    /// Ends the input. A terminal gets the character that does that (Ctrl-D).
    pub(crate) fn end(&mut self) {
        if let Some(input) = self.file.take()
            && self.is_terminal
        {
            let _ = (&*input).write_all(&[4]);
        }
    }

    pub(crate) fn resize(&self, size: [u16; 2]) {
        let Some(terminal) = self.file.as_ref().filter(|_| self.is_terminal) else { return };
        let _ = tcsetwinsize(terminal, winsize(size));
    }
}

impl Output {
    /// Both streams in one.
    pub(super) fn one(file: File) -> Output {
        Output { output: Some(file), errors: None }
    }

    /// Waits for what the container writes. Blocks for some seconds at most.
    pub(crate) fn read(&mut self) -> Written {
        let open: Vec<_> = [&self.output, &self.errors].into_iter().flatten().collect();
        if open.is_empty() {
            return Written::End;
        }
        let mut polled: Vec<_> =
            open.iter().map(|file| PollFd::new(file.as_fd(), PollFlags::POLLIN)).collect();
        if !matches!(poll(&mut polled, PollTimeout::from(WAIT)), Ok(1..)) {
            return Written::Nothing;
        }
        let ready = polled.iter().position(|fd| fd.any().unwrap_or(false)).unwrap_or(0);
        let is_output = ready == 0 && self.output.is_some();
        let end = if is_output { &mut self.output } else { &mut self.errors };
        let mut data = vec![0; PIECE];
        // Reading from a terminal that nobody has open any more is an error.
        let n = end.as_mut().and_then(|file| file.read(&mut data).ok()).unwrap_or(0);
        if n == 0 {
            *end = None;
            return Written::Nothing;
        }
        data.truncate(n);
        if is_output { Written::Output(data) } else { Written::Errors(data) }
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
        to.end();
        let (mut output, mut errors) = (Vec::new(), Vec::new());
        loop {
            match from.read() {
                Written::Output(data) => output.extend(data),
                Written::Errors(data) => errors.extend(data),
                Written::Nothing => {}
                Written::End => break,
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
        assert!(output.contains("30 100\r\n") && output.ends_with("end\r\n"), "{output:?}");
    }
}
