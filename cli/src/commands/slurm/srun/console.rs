//! The local ends of a step's streams. Threads read and write them, so that a blocked stream never delays a signal.

use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use mesos_batch_api::Exit;
use mesos_batch_worker::open_output;
use mesos_batch_worker::steps::{StepEvent, Stream, WindowSize};
use nix::libc::{EIO, O_TRUNC, SIGPIPE};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use tokio::sync::{Notify, mpsc};
use tokio::task::{JoinHandle, spawn_blocking};

use super::launch::{Launcher, Redirect};
use crate::commands::slurm::notices::Notices;
use crate::task_io::RawModeGuard;

const CHUNK_BYTES: usize = 32 << 10;
const EVENTS_MAX: usize = 16;
/// How often `srun` in the background tries to read the terminal.
const BACKGROUND_RETRY: Duration = Duration::from_millis(200);

/// Notified when ranks exit.
#[derive(Default)]
pub(super) struct Exits {
    pub(super) any: Notify,
    pub(super) failure: Notify,
}

pub(super) struct Console {
    printer: JoinHandle<io::Result<()>>,
    _raw_mode: Option<RawModeGuard>,
}

impl Console {
    /// Also returns the channels for a [`Relay`](mesos_batch_worker::steps::Relay).
    pub(super) fn open(
        launcher: &Launcher,
        notices: Notices,
        exits: Arc<Exits>,
    ) -> anyhow::Result<(Console, mpsc::Receiver<Vec<u8>>, mpsc::Sender<StepEvent>)> {
        let [stdin, stdout, stderr] = launcher.redirects.map(|it| launcher.shared_file(it));
        let mut writing = File::options();
        writing.create(true).append(true).custom_flags(if launcher.appends() { 0 } else { O_TRUNC });
        let stdin = open(stdin, |path| File::open(path), io::stdin())?;
        let printer = Printer {
            stdout: open(stdout, |path| open_output(&writing, path), io::stdout())?,
            stderr: open(stderr, |path| open_output(&writing, path), io::stderr())?,
            hosts: launcher.hosts(),
            step: launcher.grant.id,
            notices,
            exits,
        };
        let _raw_mode =
            (launcher.options.has_pty && stdin.is_terminal()).then(RawModeGuard::enable).transpose()?;
        let (chunks, input) = mpsc::channel(1);
        if !matches!(launcher.redirects[0], Redirect::NodeFiles(_)) {
            spawn_blocking(move || {
                if let Err(error) = read(stdin, &chunks) {
                    notices.warn(format_args!("error: cannot read stdin: {error}"));
                }
            });
        }
        let (events, received) = mpsc::channel(EVENTS_MAX);
        Ok((Console { printer: spawn_blocking(move || printer.run(received)), _raw_mode }, input, events))
    }

    /// Waits until all output is written. If its reader has left early, returns the exit of any command in a pipeline.
    pub(super) async fn close(self) -> anyhow::Result<Option<Exit>> {
        match self.printer.await? {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                Ok(Some(Exit { code: 0, signal: SIGPIPE }))
            }
            written => written.map(|()| None).context("cannot write the output of the step"),
        }
    }
}

pub(super) fn window_size() -> WindowSize {
    crossterm::terminal::window_size().map_or((80, 24), |size| (size.columns, size.rows))
}

fn open(
    path: Option<PathBuf>,
    opener: impl Fn(&Path) -> io::Result<File>,
    inherited: impl AsFd,
) -> anyhow::Result<File> {
    let Some(path) = path else { return Ok(inherited.as_fd().try_clone_to_owned()?.into()) };
    opener(&path).with_context(|| format!("cannot open {}", path.display()))
}

#[allow(clippy::disallowed_methods)] // This thread is not an actor.
fn read(stdin: File, chunks: &mpsc::Sender<Vec<u8>>) -> io::Result<()> {
    // Reading the terminal from the background then fails with EIO, instead of stopping `srun`. See read(2).
    SigSet::from(Signal::SIGTTIN).thread_block()?;
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        match blocking(&stdin, PollFlags::POLLIN, |mut file| file.read(&mut buffer)) {
            Ok(length) if length > 0 && chunks.blocking_send(buffer[..length].to_vec()).is_ok() => {}
            Err(error) if error.raw_os_error() == Some(EIO) && stdin.is_terminal() => {
                std::thread::sleep(BACKGROUND_RETRY)
            }
            // `nohup` opens stdin for writing only.
            Err(error) if error.raw_os_error() == Some(nix::libc::EBADF) => return Ok(()),
            end => return end.map(drop),
        }
    }
}

/// Repeats a read or write that would block. A parent such as `mpirun` can leave an inherited stream non-blocking.
fn blocking(
    file: &File,
    ready: PollFlags,
    mut transfer: impl FnMut(&File) -> io::Result<usize>,
) -> io::Result<usize> {
    loop {
        match transfer(file) {
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                let _ = poll(&mut [PollFd::new(file.as_fd(), ready)], PollTimeout::NONE);
            }
            result => return result,
        }
    }
}

struct Printer {
    stdout: File,
    stderr: File,
    step: u32,
    /// By rank.
    hosts: Vec<String>,
    notices: Notices,
    exits: Arc<Exits>,
}

impl Printer {
    fn run(self, mut events: mpsc::Receiver<StepEvent>) -> io::Result<()> {
        while let Some(event) = events.blocking_recv() {
            match event {
                StepEvent::Output(stream, data) => self.write(stream, &data)?,
                StepEvent::Exited(rank, exit) => self.exited(rank, &exit),
                StepEvent::Terminating(notice) if notice.is_empty() => self.notices.info("Job step aborted"),
                StepEvent::Terminating(notice) => {
                    // The worker writes the job's own notice, often to the same file.
                    let notice =
                        notice.replacen("JOB", "STEP", 1).replacen(" ON ", &format!(".{} ON ", self.step), 1);
                    self.notices.warn(format_args!("error: {notice}"));
                }
            }
        }
        Ok(())
    }

    fn write(&self, stream: Stream, mut data: &[u8]) -> io::Result<()> {
        let file = if stream == Stream::Stdout { &self.stdout } else { &self.stderr };
        while !data.is_empty() {
            data = &data[blocking(file, PollFlags::POLLOUT, |mut file| file.write(data))?..];
        }
        Ok(())
    }

    fn exited(&self, rank: u32, exit: &Exit) {
        self.exits.any.notify_one();
        let how = match *exit {
            Exit { code: 0, signal: 0 } => return,
            Exit { code, signal: 0 } => format!("Exited with exit code {code}"),
            Exit { signal, .. } => match Signal::try_from(signal) {
                Ok(Signal::SIGKILL) => "Killed".to_owned(),
                Ok(Signal::SIGTERM) => "Terminated".to_owned(),
                Ok(name) => format!("Killed by {name}"),
                Err(_) => format!("Killed by signal {signal}"),
            },
        };
        self.exits.failure.notify_one();
        let host = self.hosts.get(rank as usize).map_or("?", String::as_str);
        self.notices.warn(format_args!("error: {host}: task {rank}: {how}"));
    }
}
