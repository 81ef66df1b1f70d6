//! The standard streams of an attempt's main process.

use std::fs::{self, File, OpenOptions};
use std::io::{self, PipeReader, Read, Seek, SeekFrom, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use mesos_api::try_eprintln;
use mesos_batch_api::protocol::{Attempt, Launch};
use mesos_batch_api::{FilenameContext, Output, Shipment};
use nix::libc::{O_NOCTTY, O_TRUNC};

use crate::error::WorkerError;
use crate::logs::{Log, Logs, TAIL_BYTES, relink};
use crate::open_output;

/// The number of bytes that a stream writes between two checks of the free space.
const CHECKED_BYTES: usize = 1 << 20;

/// The streams of one attempt. Empty for an attempt without a main process.
#[derive(Default)]
pub(crate) struct Streams {
    /// The process's stdin, stdout and stderr. Holding them keeps the pipes from waking the runner just for their EOF.
    stdio: Option<[File; 3]>,
    /// The process's stdout and stderr, if they are pipes.
    pipes: Vec<Piped>,
    files: Vec<Followed>,
}

/// A stream that passes through the worker, so that an array task without output creates no file.
struct Piped {
    pipe: PipeReader,
    /// `None` discards the output.
    path: Option<PathBuf>,
    file: Option<File>,
    unchecked_bytes: usize,
    log: Log,
}

/// A regular file that the process writes directly, and that the worker reads as tail(1) does.
struct Followed {
    file: File,
    offset: u64,
    log: Log,
}

impl Streams {
    /// Opens the streams, relative to the working directory. Returns stdin, stdout and stderr.
    pub(crate) fn open(
        &mut self,
        launch: &Launch,
        attempt: &Attempt,
        logs: &mut Logs,
    ) -> Result<[BorrowedFd<'_>; 3], WorkerError> {
        let host = launch.nodes.first().map_or("", |node| &node.host);
        let Attempt { raw_id, index, .. } = *attempt;
        let names = FilenameContext { job: &launch.job, raw_id, index, step: None, host, node: 0, rank: 0 };
        let input =
            launch.program.input.as_ref().map_or_else(|| "/dev/null".to_owned(), |it| names.expand(it));
        let stdin = File::open(&input).map_err(WorkerError::file("open the input file", &input))?;
        let [out, err] = ["out", "err"].map(|suffix| format!("{}.{suffix}", index.unwrap_or(1)));
        let mut pipe = |directory: Option<&String>, name: &str| {
            let path = directory.map(|directory| Path::new(directory).join(name));
            path.as_deref().map(|path| move_earlier_output(path, attempt)).transpose()?;
            self.open_pipe(path, logs.open(name))
        };
        let (stdout, stderr) = match &launch.program.output {
            Output::Discard => (pipe(None, &out)?, pipe(None, &err)?),
            Output::Directory(directory) => (pipe(Some(directory), &out)?, pipe(Some(directory), &err)?),
            Output::Patterns { stdout, stderr, appends } => (
                self.open_file(&names.expand(stdout), *appends, logs.open(&out))?,
                self.open_file(&names.expand(stderr.as_ref().unwrap_or(stdout)), *appends, logs.open(&err))?,
            ),
        };
        Ok(self.stdio.insert([stdin, stdout, stderr]).each_ref().map(File::as_fd))
    }

    fn open_pipe(&mut self, path: Option<PathBuf>, log: Log) -> Result<File, WorkerError> {
        let (pipe, writer) = io::pipe().map_err(WorkerError::system("create a pipe"))?;
        self.pipes.push(Piped { pipe, path, file: None, unchecked_bytes: 0, log });
        Ok(OwnedFd::from(writer).into())
    }

    /// Always uses `O_APPEND`, because stderr, steps and other array tasks may write to the same file.
    fn open_file(&mut self, path: &str, appends: bool, log: Log) -> Result<File, WorkerError> {
        let flags = if appends { O_NOCTTY } else { O_NOCTTY | O_TRUNC };
        let writer =
            open_output(OpenOptions::new().append(true).create(true).custom_flags(flags), Path::new(path));
        let writer = writer.map_err(WorkerError::file("open the output file", path))?;
        let identity = |file: &File| file.metadata().ok().map(|it| (it.dev(), it.ino()));
        if let Some(metadata) = writer.metadata().ok().filter(fs::Metadata::is_file)
            && self.files.iter().all(|followed| identity(&followed.file) != identity(&writer))
            && let Ok(file) = File::open(path)
        {
            self.files.push(Followed { file, offset: metadata.len(), log });
        }
        Ok(writer)
    }

    pub(crate) fn pipes(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.pipes.iter().map(|piped| piped.pipe.as_fd())
    }

    /// Copies the output that is available now.
    pub(crate) fn copy(&mut self) -> Result<(), WorkerError> {
        // The job's own file is complete, whatever happens to the log.
        self.files.retain_mut(|file| {
            file.copy().inspect_err(|error| try_eprintln!("cannot read the job's output: {error}")).is_ok()
        });
        self.pipes.iter_mut().try_for_each(Piped::copy)
    }

    /// Adds a line to stderr if possible. The attempt's outcome has the same information.
    pub(crate) fn write_notice(&mut self, notice: &str) {
        let line = format!("mesos: error: {notice}\n");
        if let [_, stderr] = &mut self.pipes[..] {
            let _ = stderr.copy().and_then(|()| stderr.write(line.as_bytes()));
        } else if let Some([_, _, stderr]) = &mut self.stdio {
            let _ = stderr.write_all(line.as_bytes());
        }
    }

    /// Copies the last output, and closes the files. On NFS, only close(2) reports a failed write.
    pub(crate) fn finish(mut self, logs: &mut Logs) -> Result<(), WorkerError> {
        let mut result = self.copy();
        self.files.into_iter().for_each(|followed| logs.close(followed.log));
        for piped in self.pipes {
            logs.close(piped.log);
            if let Some((file, path)) = piped.file.zip(piped.path) {
                let closed = relink(file, &path).and_then(|file| Ok(nix::unistd::close(file)?));
                result = result.and(closed.map_err(WorkerError::file("write the output file", path)));
            }
        }
        result
    }
}

fn move_earlier_output(path: &Path, attempt: &Attempt) -> Result<(), WorkerError> {
    // unlink(2) would lock the directory, which all workers of the array share, even if there is no such file.
    let moved = if path.symlink_metadata().is_err() {
        Ok(())
    } else if attempt.restarts > 0 && Shipment::copy_around(path).is_none() {
        fs::rename(path, Output::of_attempt(path, attempt.restarts))
    } else {
        // The submitter keeps the earlier output of a job that runs in a copy.
        fs::remove_file(path)
    };
    moved.map_err(WorkerError::file("remove the earlier output", path))
}

impl Piped {
    fn copy(&mut self) -> Result<(), WorkerError> {
        let available = rustix::io::ioctl_fionread(&self.pipe).map_err(WorkerError::system("read a pipe"))?;
        if available == 0 {
            return Ok(());
        }
        let mut bytes = vec![0; available as usize];
        self.pipe.read_exact(&mut bytes).map_err(WorkerError::system("read a pipe"))?;
        self.write(&bytes)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), WorkerError> {
        self.log.append(bytes);
        let Some(path) = &self.path else { return Ok(()) };
        self.unchecked_bytes += bytes.len();
        if self.unchecked_bytes > CHECKED_BYTES {
            // The file is not rotated, so a program that prints in a loop would take the last space from its neighbours.
            if mesos_disk_space::spare_bytes(path.parent().unwrap_or(path)) == 0 {
                let full = io::Error::new(io::ErrorKind::StorageFull, "it would fill the disk");
                return Err(WorkerError::file("write the output file", path)(full));
            }
            self.unchecked_bytes = 0;
        }
        // The earlier output is gone, so any content is the job's own.
        let file = crate::logs::get_or_create(&mut self.file, path, true);
        file.and_then(|file| file.write_all(bytes)).map_err(WorkerError::file("write the output file", path))
    }
}

impl Followed {
    fn copy(&mut self) -> io::Result<()> {
        let end = self.file.seek(SeekFrom::End(0))?;
        if end < self.offset {
            self.offset = 0;
        }
        let start = self.offset.max(end.saturating_sub(TAIL_BYTES));
        if start > self.offset {
            self.log.append(format!("\n[{} bytes truncated]\n", start - self.offset).as_bytes());
        }
        if start < end {
            let mut bytes = Vec::new();
            self.file.seek(SeekFrom::Start(start))?;
            self.offset = start + (&self.file).take(end - start).read_to_end(&mut bytes)? as u64;
            self.log.append(&bytes);
        }
        Ok(())
    }
}
