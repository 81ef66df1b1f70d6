//! Prints the output of a job: from its results directory if the files are there, and otherwise from the bounded copy
//! in its worker's sandbox.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{anyhow, bail};
use mesos_batch_api::{Job, JobRef, JobRow, NodeShare, State};
use mesos_batch_shipping::journal::Journal;

use super::results::{local_directory, open_if_present};
use crate::commands::jobs::describe;
use crate::commands::jobs::session::QueueSession;
use crate::error::{CLOSED_PIPE, CommandError};
use crate::problems::last_lines;
use crate::signals::is_aborted;
use crate::task_io::output::{TAIL_BYTES, read_tail};
use crate::task_io::sandbox::{Sandbox, Task};
use crate::terminal::TaskOutput;

const READ_BYTES_MAX: u64 = 16 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// `mesos logs JOB`.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub(crate) fn print_output(queue: &QueueSession, selected: &JobRef, follows: bool) -> anyhow::Result<()> {
    let (view, mut row) = queue.one_task(selected)?;
    let index = selected.indices.as_ref().and_then(|it| it.first());
    let mut reader = Reader::new(queue, &view.job, index.unwrap_or(1));
    loop {
        reader.update(row.clone());
        if row.state.is_terminal() || !follows {
            if let Some(results) = &reader.directory
                && has_stale_output(&view.job, results, &row)?
            {
                reader.directory = None;
            }
            if !reader.print_local()? && row.nodes.is_empty() {
                eprintln!(
                    "attempt {} has no output: job {selected} {}",
                    row.restarts + 1,
                    describe::status(&row)
                );
            }
            return reader.print_remote();
        }
        reader.poll()?;
        std::thread::sleep(POLL_INTERVAL);
        row = queue.with_timeout(Duration::MAX).one_task(selected)?.1;
    }
}

/// Returns the last lines of the stderr of the row's attempt.
pub(crate) fn stderr_tail(queue: &QueueSession, job: &Job, row: &JobRow) -> anyhow::Result<Vec<String>> {
    let name = format!("{}.err", row.index.unwrap_or(1));
    if let Some(results) = local_directory(job)
        && !has_stale_output(job, &results, row)?
        && let Some(mut file) = open_if_present(&results.join(&name))?
    {
        let mut end = Vec::new();
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
        file.take(TAIL_BYTES).read_to_end(&mut end)?;
        return Ok(last_lines(&end));
    }
    let Some(node) = row.nodes.first() else { return Ok(Vec::new()) };
    Ok(last_lines(&read_tail(&sandbox_of(queue, node)?, &format!("logs/{name}"))?.unwrap_or_default().1))
}

/// Returns whether the output in `results` may be from an earlier attempt than the row's.
fn has_stale_output(job: &Job, results: &Path, row: &JobRow) -> anyhow::Result<bool> {
    if row.restarts == 0 || !job.spec.returns_output() {
        return Ok(false);
    }
    Ok(!(row.state.is_terminal() && row.n_archives > 0 && Journal::read(results)?.has_delivered(row)))
}

pub(super) fn task_of(queue: &QueueSession, node: &NodeShare) -> anyhow::Result<Task> {
    let (id, framework_id) = (&node.task_id, queue.api.cluster()?.framework_id);
    Ok(Task::running(id.clone(), framework_id, node.agent_id.clone(), id.clone()))
}

pub(super) fn sandbox_of(queue: &QueueSession, node: &NodeShare) -> anyhow::Result<Sandbox> {
    task_of(queue, node)?.sandbox(&queue.master)
}

/// Prints a single job's output on a thread, while the caller waits for the queue.
pub(super) struct LiveOutput {
    rows: Sender<JobRow>,
    thread: JoinHandle<anyhow::Result<()>>,
}

impl LiveOutput {
    pub(super) fn start(queue: &QueueSession, job: &Job) -> io::Result<LiveOutput> {
        let (mut reader, (rows, updates)) = (Reader::new(queue, job, 1), channel());
        // A person prefers the latest output, but a pipe or a file has to get all of it.
        reader.streams[0].waits_for_file = !io::stdout().is_terminal();
        reader.streams[1].waits_for_file = !io::stderr().is_terminal();
        let run = move || loop {
            match updates.recv_timeout(POLL_INTERVAL) {
                Ok(row) => reader.update(row),
                Err(RecvTimeoutError::Timeout) => reader.poll()?,
                Err(RecvTimeoutError::Disconnected) => return reader.finish(),
            }
        };
        Ok(LiveOutput { rows, thread: std::thread::Builder::new().name("output".to_owned()).spawn(run)? })
    }

    pub(super) fn update(&self, row: &JobRow) {
        // If the thread has failed, `finish` reports that.
        let _ = self.rows.send(row.clone());
    }

    /// Prints the rest of the output, which must be in the results directory by now.
    pub(super) fn finish(self) -> anyhow::Result<()> {
        drop(self.rows);
        let printed = self.thread.join().map_err(|_| anyhow!("the output thread panicked"))?;
        Ok(printed.map_err(|error| {
            CommandError::OutputIncomplete(format!(
                "the job has ended, but its output is incomplete: {error:#}"
            ))
        })?)
    }
}

struct Reader {
    queue: QueueSession,
    job: Job,
    directory: Option<PathBuf>,
    /// The latest attempt that has started.
    row: JobRow,
    sandbox: Option<Sandbox>,
    streams: [Stream; 2],
}

impl Reader {
    fn new(queue: &QueueSession, job: &Job, index: u32) -> Reader {
        let streams = [("out", false), ("err", true)].map(|(suffix, is_stderr)| Stream {
            name: format!("{index}.{suffix}"),
            is_stderr,
            ..Stream::default()
        });
        Reader {
            queue: queue.clone(),
            job: job.clone(),
            directory: local_directory(job),
            row: JobRow::default(),
            sandbox: None,
            streams,
        }
    }

    fn update(&mut self, row: JobRow) {
        self.row.state = row.state;
        if row.nodes.is_empty() || (row.restarts, &row.nodes) == (self.row.restarts, &self.row.nodes) {
            return;
        }
        (self.row, self.sandbox) = (row, None);
        for stream in self.streams.iter_mut().filter(|it| it.file.is_none()) {
            (stream.offset, stream.cut) = (0, Cut::default());
        }
    }

    /// Prints new output. The sandbox may not exist yet, or its agent may be restarting.
    fn poll(&mut self) -> anyhow::Result<()> {
        // Output that is fetched arrives after its attempt has ended, when the next attempt may be running.
        if !self.job.spec.returns_output() {
            self.print_local()?;
        }
        self.try_print_remote();
        Ok(())
    }

    fn try_print_remote(&mut self) {
        if let Err(error) = self.print_remote() {
            tracing::debug!(%error, "cannot read the output of the job");
        }
    }

    /// Prints the rest. The output of a job that could not return its files is only in the sandbox.
    fn finish(&mut self) -> anyhow::Result<()> {
        self.streams.iter_mut().for_each(|stream| stream.waits_for_file = false);
        self.print_local()?;
        if self.row.state != State::Completed {
            self.try_print_remote();
        }
        Ok(())
    }

    /// Returns whether the results directory has output.
    fn print_local(&mut self) -> anyhow::Result<bool> {
        if let Some(directory) = &self.directory {
            self.streams.iter_mut().try_for_each(|stream| stream.print_local(directory))?;
        }
        Ok(self.is_local())
    }

    fn is_local(&self) -> bool {
        self.streams.iter().any(|stream| stream.file.is_some())
    }

    fn print_remote(&mut self) -> anyhow::Result<()> {
        let Some(node) = self.row.nodes.first().filter(|_| !self.is_local()) else { return Ok(()) };
        let sandbox = match &mut self.sandbox {
            Some(sandbox) => sandbox,
            none => {
                let sandbox = sandbox_of(&self.queue, node)?;
                if sandbox.list("")?.is_none() {
                    bail!(CommandError::NotFound(format!("{} does not have the job's sandbox", node.host)));
                }
                none.insert(sandbox)
            }
        };
        self.streams.iter_mut().try_for_each(|stream| stream.print_remote(sandbox))
    }
}

#[derive(Default)]
struct Stream {
    name: String,
    is_stderr: bool,
    /// How many bytes of the attempt's output have been printed or skipped.
    offset: u64,
    file: Option<File>,
    cut: Cut,
    /// Whether to wait for the complete file once the sandbox has dropped output that is not printed yet.
    waits_for_file: bool,
    /// Whether Ctrl-C has also terminated the reader of the pipe, as in `mesos submit | tee log`.
    is_closed: bool,
}

/// The beginning of a log, which the worker has replaced with a notice.
#[derive(Clone, Copy, Default, PartialEq)]
struct Cut {
    n_removed: u64,
    notice_len: u64,
}

impl Cut {
    fn of(log: &[u8]) -> Option<Cut> {
        let notice = str::from_utf8(log.split_inclusive(|byte| *byte == b'\n').next()?).ok()?;
        let n_removed = notice.strip_prefix('[')?.strip_suffix(" bytes truncated]\n")?.parse().ok()?;
        Some(Cut { n_removed, notice_len: notice.len() as u64 })
    }
}

impl Stream {
    /// Opens the file each time, which revalidates NFS caches and finds the file of a new attempt.
    fn print_local(&mut self, directory: &Path) -> anyhow::Result<()> {
        let Some(mut file) = open_if_present(&directory.join(&self.name))? else { return Ok(()) };
        if let Some(mut old) = self.file.take()
            && old.metadata().ok().map(|it| it.ino()) != Some(file.metadata()?.ino())
        {
            // On NFS, a removed file cannot be read.
            let _ = self.print(&mut old);
            self.offset = 0;
        }
        file.seek(SeekFrom::Start(self.offset))?;
        self.print(&mut file)?;
        self.file = Some(file);
        Ok(())
    }

    fn print_remote(&mut self, sandbox: &Sandbox) -> anyhow::Result<()> {
        let path = format!("logs/{}", self.name);
        while !self.is_closed {
            if self.cut.n_removed > self.offset {
                if self.waits_for_file {
                    return Ok(());
                }
                eprintln!(
                    "warning: {} bytes of {} are not shown",
                    self.cut.n_removed - self.offset,
                    self.name
                );
                self.offset = self.cut.n_removed;
            }
            let at = (self.offset - self.cut.n_removed).saturating_add(self.cut.notice_len);
            let Some((_, bytes)) =
                sandbox.read_many(&path, at, READ_BYTES_MAX)?.filter(|(size, _)| *size != at)
            else {
                return Ok(());
            };
            let cut = sandbox.read(&path, 0)?.and_then(|(_, start)| Cut::of(&start)).unwrap_or_default();
            if std::mem::replace(&mut self.cut, cut) == cut {
                if bytes.is_empty() {
                    return Ok(());
                }
                self.print(&mut &bytes[..])?;
            }
        }
        Ok(())
    }

    #[expect(clippy::disallowed_methods, reason = "not an actor; waits for a signal")]
    fn print(&mut self, from: &mut dyn Read) -> io::Result<()> {
        if self.is_closed {
            return Ok(());
        }
        let to = &mut if self.is_stderr { TaskOutput::Stderr } else { TaskOutput::Stdout };
        match io::copy(from, to).and_then(|n_bytes| to.flush().map(|()| n_bytes)) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                // The reader may die of a Ctrl-C before this process has handled it.
                std::thread::sleep(POLL_INTERVAL);
                if !is_aborted() {
                    std::process::exit(CLOSED_PIPE.into());
                }
                // The files of the cancelled job have yet to be fetched.
                self.is_closed = true;
                Ok(())
            }
            copied => copied.map(|n_bytes| self.offset += n_bytes),
        }
    }
}
