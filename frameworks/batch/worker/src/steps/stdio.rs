//! Connects the standard streams of ranks to files, pipes and pseudoterminals.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::mpsc;

use super::output::{Destination, Lines, Output};
use super::{NodeLaunch, RankSpec, Sink, Source, Stream, WindowSize};
use crate::error::WorkerError;

const CONTROL_D: &[u8] = b"\x04";

/// The worker's end of a pipe or a pseudoterminal.
pub(super) type End = Arc<AsyncFd<File>>;

/// The worker's ends of a rank's streams.
#[derive(Default)]
pub(super) struct Ends {
    pub(super) input: Option<End>,
    pub(super) outputs: Vec<Output>,
    pub(super) terminal: Option<End>,
}

/// The files of a step on this node. Each output file is opened once, so that ranks can share it.
pub(super) struct Files {
    inputs: BTreeMap<u32, File>,
    outputs: BTreeMap<PathBuf, File>,
}

impl Files {
    /// Can block for long, on a FIFO or a network file system.
    pub(super) fn open(launch: &NodeLaunch, directory: &Path) -> io::Result<Files> {
        let failed =
            |path: &Path, error| io::Error::other(format!("cannot open {}: {error}", path.display()));
        directory.metadata().map_err(WorkerError::directory(directory)).map_err(io::Error::other)?;
        let mut options = OpenOptions::new();
        options.append(true).create(true).mode(0o666 & !launch.umask.unwrap_or(0));
        options.custom_flags(if launch.appends { 0 } else { nix::libc::O_TRUNC });
        let mut files = Files { inputs: BTreeMap::new(), outputs: BTreeMap::new() };
        for rank in &launch.ranks {
            if let Source::File(path) = &rank.stdin {
                files.inputs.insert(
                    rank.rank,
                    File::open(directory.join(path)).map_err(|error| failed(path, error))?,
                );
            }
            for sink in [&rank.stdout, &rank.stderr] {
                if let Sink::File(path) = sink
                    && !files.outputs.contains_key(path)
                {
                    let file = crate::open_output(&options, &directory.join(path))
                        .map_err(|error| failed(path, error))?;
                    files.outputs.insert(path.clone(), file);
                }
            }
        }
        Ok(files)
    }

    /// Sets the three streams of `command`.
    pub(super) fn connect(
        &mut self,
        command: &mut Command,
        rank: &RankSpec,
        is_line_buffered: bool,
    ) -> io::Result<Ends> {
        if let Some(size) = rank.terminal {
            return connect_terminal(command, size);
        }
        let mut ends = Ends::default();
        if let Some(file) = self.inputs.remove(&rank.rank) {
            command.stdin(file);
        } else {
            let (reader, writer) = io::pipe()?;
            command.stdin(reader);
            ends.input = Some(register(writer.into())?);
        }
        let mut output = |sink: &Sink, stream| -> io::Result<OwnedFd> {
            let destination = match sink {
                Sink::File(path) if rank.label.is_empty() => {
                    return Ok(self.outputs[path].try_clone()?.into());
                }
                Sink::File(path) => Destination::File(Arc::new(self.outputs[path].try_clone()?)),
                Sink::Client => Destination::Client(stream),
            };
            let (reader, writer) = io::pipe()?;
            let lines = Lines::new(&rank.label, is_line_buffered);
            ends.outputs.push(Output { end: register(reader.into())?, lines, destination });
            Ok(writer.into())
        };
        command.stdout(output(&rank.stdout, Stream::Stdout)?).stderr(output(&rank.stderr, Stream::Stderr)?);
        Ok(ends)
    }
}

fn connect_terminal(command: &mut Command, size: WindowSize) -> io::Result<Ends> {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let end = register(openpt(flags)?)?;
    unlockpt(&end)?;
    resize(&end, size)?;
    let peer = ioctl_tiocgptpeer(&end, flags)?;
    command.stdin(peer.try_clone()?).stdout(peer.try_clone()?).stderr(peer);
    let output = Output {
        end: end.clone(),
        lines: Lines::new("", false),
        destination: Destination::Client(Stream::Stdout),
    };
    Ok(Ends { input: Some(end.clone()), outputs: vec![output], terminal: Some(end) })
}

fn register(fd: OwnedFd) -> io::Result<End> {
    rustix::io::ioctl_fionbio(&fd, true)?;
    // SAFETY: the `AsyncFd` owns the file, and the `Arc` keeps it from being replaced.
    Ok(Arc::new(unsafe { AsyncFd::register(File::from(fd))? }))
}

pub(super) fn resize(terminal: &End, (ws_col, ws_row): WindowSize) -> io::Result<()> {
    Ok(tcsetwinsize(terminal, Winsize { ws_row, ws_col, ws_xpixel: 0, ws_ypixel: 0 })?)
}

/// Writes chunks to a rank's stdin, until they end or the rank closes it.
pub(super) async fn feed(end: End, mut chunks: mpsc::Receiver<Bytes>, is_terminal: bool) -> io::Result<()> {
    while let Some(chunk) = chunks.recv().await {
        write_all(&end, chunk).await?;
    }
    if is_terminal { write_all(&end, CONTROL_D.into()).await } else { Ok(()) }
}

async fn write_all(end: &End, mut data: Bytes) -> io::Result<()> {
    while !data.is_empty() {
        let mut guard = end.ready(Interest::WRITABLE).await?;
        // A full terminal that has hung up stays ready, and does not fail a write.
        if guard.ready().is_write_closed() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        if let Ok(written) = guard.try_io(|end| end.get_ref().write(&data)) {
            data.advance(written?);
        }
    }
    Ok(())
}
