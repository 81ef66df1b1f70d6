//! Tails the output files of a task or daemon, across log rotation, and in the order in which they were written.

use std::collections::VecDeque;
use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::Context;

use super::sandbox::{File, Sandbox};
use super::times::{Piece, Times};
use crate::error::CLOSED_PIPE;
use crate::signals::exit_after_teardown;
use crate::terminal::TaskOutput;

/// How many bytes at the end of a file [`read_tail`] returns, and how many `--tail` searches at a time.
pub(crate) const TAIL_BYTES: u64 = 1 << 20;
/// How many bytes `--tail` searches first. They come in one response, and mostly have all the lines.
const FIRST_TAIL_BYTES: u64 = 32 << 10;

/// The most reads of one task in a row, so that a busy task does not starve the others.
const READS_MAX: usize = 64;

/// How many bytes of a file are read at once. The output of several tasks is held in memory until it is merged.
const READ_BYTES_MAX: u64 = 16 << 20;
const MERGED_READ_BYTES_MAX: u64 = 1 << 20;

/// How a file is read.
#[derive(Clone, Copy)]
struct Reading {
    needs_times: bool,
    n_bytes_max: u64,
}

/// A task's output files.
pub const TASK_OUTPUT_FILES: [&str; 2] = ["stdout", "stderr"];

/// Where to start printing.
#[derive(Clone, Copy)]
pub enum StartAt {
    Start,
    /// This many lines before the end.
    Tail(usize),
    /// At this time, in seconds since the Unix epoch.
    Since(f64),
}

/// Where to stop printing.
#[derive(Clone, Copy, Default)]
enum End {
    #[default]
    Never,
    /// Where the output ends when it is first read.
    Now,
    /// At this offset, in the file that follows this many rotations.
    At { generation: u64, offset: u64 },
}

/// A position in one file.
#[derive(Default)]
struct Cursor {
    offset: u64,
    times: Times,
}

/// Read state of one file and its rotated copies.
#[derive(Default)]
struct Stream {
    name: &'static str,
    /// The rotated files to read first, by name.
    backlog: VecDeque<(String, Cursor)>,
    cursor: Cursor,
    /// What has been read and not yet printed.
    pieces: VecDeque<Piece>,
    /// The last known size of the rotation counter: twice the number of rotations.
    sequence: u64,
    /// The number of rotations before the file that `cursor` refers to.
    generation: u64,
    /// Whether to report output that was deleted before it was read. A reader that starts late expects such a gap.
    reports_gaps: bool,
    /// Whether such a gap has been reported.
    has_gap: bool,
    /// Whether nothing has been read yet.
    begins: bool,
    end: End,
    /// Whether the latest read has not found the file.
    is_missing: bool,
    /// A buffered partial line.
    rest: Vec<u8>,
    /// When its first byte was written.
    rest_time: Option<u64>,
    /// The exit code of this process if the pipe that it writes to is closed.
    closed_pipe_code: u8,
}

/// Prints files of a sandbox: `stderr` to stderr, all others to stdout.
pub struct Output {
    sandbox: Sandbox,
    streams: Vec<Stream>,
    /// Prefix for each line, used when several tasks are shown.
    pub label: Option<String>,
    /// Whether each line begins with the time at which it was written.
    pub(crate) has_timestamps: bool,
    /// Whether labelled lines wait for [`merge`].
    pub(crate) is_merged: bool,
    held: VecDeque<Piece>,
    /// Whether the latest read has reached the end of all files.
    is_caught_up: bool,
    /// Whether the agent had lost output at the time at which this output ends, if that is known.
    listed_loss: Option<bool>,
}

/// Prints the held lines by time, until one task has to be read again, because its next line may be the oldest.
pub(crate) fn merge(outputs: &mut [&mut Output]) {
    while let Some(output) =
        outputs.iter_mut().filter(|it| !it.held.is_empty()).min_by_key(|it| it.held[0].time)
    {
        output.held.pop_front().into_iter().for_each(|it| output.streams[0].write("stdout", &it.data));
        if output.held.is_empty() && !output.is_caught_up {
            return;
        }
    }
}

impl Output {
    pub fn new(sandbox: Sandbox, files: &[&'static str]) -> Output {
        let stream = |name: &&'static str| Stream { name, begins: true, ..Stream::default() };
        Output {
            sandbox,
            streams: files.iter().map(stream).collect(),
            label: None,
            has_timestamps: false,
            is_merged: false,
            held: VecDeque::new(),
            is_caught_up: false,
            listed_loss: None,
        }
    }

    /// Makes a closed pipe a failure, for a command whose exit kills the task. By default it is not, as in
    /// `mesos logs web | head`. Such a command also expects the output from its first byte.
    pub fn fail_on_closed_pipe(mut self) -> Output {
        for stream in &mut self.streams {
            (stream.closed_pipe_code, stream.reports_gaps) = (CLOSED_PIPE, true);
        }
        self
    }

    /// Stops at what has been written before the first read. Otherwise a task that writes more often than it is read has no end.
    pub(crate) fn until_now(mut self) -> Output {
        self.streams.iter_mut().for_each(|stream| stream.end = End::Now);
        self
    }

    /// Prints new output, starting at `begin` on the first call. Returns false if there is none.
    pub fn read(&mut self, begin: StartAt) -> anyhow::Result<bool> {
        if !self.held.is_empty() {
            return Ok(true);
        }
        let is_first = self.streams.iter().all(|stream| stream.begins);
        let listing = if is_first { self.list_logs()? } else { None };
        if let Some(files) = &listing
            && self.streams.iter().all(|stream| matches!(stream.end, End::Now))
        {
            self.listed_loss = Some(files.iter().any(|file| file.name() == mesos_log_format::LOSS_FILE));
        }
        // The streams that may have more output.
        let mut open = Vec::new();
        for stream in &mut self.streams {
            let size = listing.as_deref().and_then(|files| unrotated_size(files, stream.name));
            if stream.begins {
                match size {
                    Some(size) => stream.seek_unrotated(&self.sandbox, begin, size)?,
                    None => stream.seek(&self.sandbox, begin)?,
                }
                stream.begins = false;
            }
            open.push(size != Some(0));
        }
        let needs_times = self.has_timestamps || self.is_merged || open.iter().filter(|it| **it).count() > 1;
        let n_bytes_max = if self.label.is_some() { MERGED_READ_BYTES_MAX } else { READ_BYTES_MAX };
        let reading = Reading { needs_times, n_bytes_max };
        let mut has_read = false;
        for round in 0..READS_MAX {
            for (stream, is_open) in self.streams.iter_mut().zip(&mut open) {
                if *is_open && stream.pieces.is_empty() {
                    *is_open = stream.advance(&self.sandbox, reading)?;
                }
                has_read |= *is_open;
            }
            // The next piece of an open stream may be the oldest.
            while !self.streams.iter().zip(&open).any(|(it, is_open)| *is_open && it.pieces.is_empty())
                && self.print_oldest(round)
            {}
            if !open.contains(&true) {
                break;
            }
        }
        self.is_caught_up = !open.contains(&true);
        Ok(has_read)
    }

    /// One listing saves the requests with which each stream would look for its rotations and its size.
    fn list_logs(&self) -> anyhow::Result<Option<Vec<File>>> {
        let mut names = Vec::new();
        for Stream { name, .. } in &self.streams {
            // The signs of a rotation come last. Without them, the size is that of the first file.
            names.extend([(*name).to_owned(), mesos_log_format::counter_file(name), format!("{name}.1")]);
        }
        names.push(mesos_log_format::LOSS_FILE.to_owned());
        self.sandbox.look_up(&names)
    }

    /// Returns whether output was deleted before it was read.
    pub fn has_gap(&self) -> bool {
        self.streams.iter().any(|it| it.has_gap)
    }

    /// Returns whether the agent has failed to write some of the output.
    pub(crate) fn has_loss(&self) -> anyhow::Result<bool> {
        match self.listed_loss {
            Some(has_loss) => Ok(has_loss),
            None => Ok(size_of_file(&self.sandbox, mesos_log_format::LOSS_FILE)?.is_some()),
        }
    }

    /// Returns whether the latest read has found nothing because the agent has no such sandbox.
    pub fn is_gone(&self) -> anyhow::Result<bool> {
        Ok(self.streams.iter().all(|it| it.is_missing) && self.sandbox.list("")?.is_none())
    }

    /// Prints one piece, if there is one. Streams without times take turns, by `round`.
    fn print_oldest(&mut self, round: usize) -> bool {
        let age = |(n, it): (usize, &Stream)| Some((it.pieces.front()?.time, (n + round) % 2, n));
        let Some((.., n)) = self.streams.iter().enumerate().filter_map(age).min() else { return false };
        let stream = &mut self.streams[n];
        match stream.pieces.pop_front() {
            Some(piece) if self.is_merged => {
                let time = piece.time;
                self.held.push_back(Piece {
                    time,
                    data: stream.format(piece, self.label.as_deref(), self.has_timestamps),
                });
            }
            Some(piece) => stream.print(piece, self.label.as_deref(), self.has_timestamps),
            None => {}
        }
        true
    }

    /// Returns how many bytes of `stdout` have been printed, unless the file has been rotated.
    pub fn stdout_offset(&self) -> Option<u64> {
        let stdout = self.streams.iter().find(|it| it.name == "stdout" && it.generation == 0)?;
        stdout.cursor.offset.checked_sub(stdout.pieces.iter().map(|it| it.data.len() as u64).sum())
    }

    /// Flushes buffered partial lines.
    pub fn finish(&mut self) {
        for stream in self.streams.iter_mut().filter(|it| !it.rest.is_empty()) {
            stream.print(
                Piece { time: None, data: b"\n".to_vec() },
                self.label.as_deref(),
                self.has_timestamps,
            );
        }
    }
}

impl Cursor {
    fn at(offset: u64) -> Cursor {
        Cursor { offset, times: Times::default() }
    }

    /// Returns the file's size and its next chunk, without advancing.
    fn peek(
        &mut self,
        sandbox: &Sandbox,
        file: &str,
        Reading { needs_times, n_bytes_max }: Reading,
    ) -> anyhow::Result<Option<(u64, Vec<u8>)>> {
        let chunk = sandbox.read_many(file, self.offset, n_bytes_max)?;
        if let Some((_, data)) = chunk.as_ref().filter(|(_, data)| needs_times && !data.is_empty()) {
            self.times.load(sandbox, file, self.offset, self.offset + data.len() as u64)?;
        }
        Ok(chunk)
    }

    fn consume(&mut self, data: &[u8]) -> Vec<Piece> {
        let pieces = self.times.cut(self.offset, data);
        self.offset += data.len() as u64;
        pieces
    }
}

/// Returns the size of the file `name` in a listing, unless it is missing or has been rotated.
fn unrotated_size(files: &[File], name: &str) -> Option<u64> {
    let (counter, copy_prefix) = (mesos_log_format::counter_file(name), format!("{name}."));
    if files.iter().any(|file| file.name() == counter || file.name().starts_with(&copy_prefix)) {
        return None;
    }
    files.iter().find(|file| file.name() == name).map(|file| file.size)
}

/// Returns the names of a file's rotated copies, oldest first.
fn rotated_files(sandbox: &Sandbox, name: &str) -> anyhow::Result<Vec<String>> {
    let files = sandbox.list("")?.unwrap_or_default();
    let number =
        |path: &str| path.rsplit('/').next()?.strip_prefix(name)?.strip_prefix('.')?.parse::<u32>().ok();
    let mut numbers: Vec<_> = files.iter().filter_map(|file| number(&file.path)).collect();
    numbers.sort_unstable_by(|one, other| other.cmp(one));
    Ok(numbers.into_iter().map(|number| format!("{name}.{number}")).collect())
}

/// Returns the offset and contents of a file's last `TAIL_BYTES`.
pub fn read_tail(sandbox: &Sandbox, file: &str) -> anyhow::Result<Option<(u64, Vec<u8>)>> {
    let Some(size) = size_of_file(sandbox, file)? else { return Ok(None) };
    read_before(sandbox, file, size, TAIL_BYTES).map(Some)
}

fn size_of_file(sandbox: &Sandbox, file: &str) -> anyhow::Result<Option<u64>> {
    Ok(sandbox.read(file, u64::MAX >> 1)?.map(|(size, _)| size))
}

/// Returns the offset and contents of the `n_bytes` that precede `end`.
fn read_before(sandbox: &Sandbox, file: &str, end: u64, n_bytes: u64) -> anyhow::Result<(u64, Vec<u8>)> {
    let begin = end.saturating_sub(n_bytes);
    let (mut text, length) = (Vec::new(), (end - begin) as usize);
    while text.len() < length
        && let Some((_, piece)) =
            sandbox.read_many(file, begin + text.len() as u64, (length - text.len()) as u64)?
        && !piece.is_empty()
    {
        text.extend(piece);
    }
    text.truncate(length);
    Ok((begin, text))
}

/// Returns how many leading bytes of a file were written before `time`.
fn offset_at(sandbox: &Sandbox, file: &str, time: f64) -> anyhow::Result<u64> {
    let size = size_of_file(sandbox, file)?.unwrap_or(0);
    let offset = Times::offset_at(sandbox, file, size, (time * 1e9) as u64)?.or((size == 0).then_some(0));
    offset.with_context(|| {
        format!("--since needs the times of `{file}`, which its agent has not recorded; use --tail")
    })
}

/// Returns the offset after the `ends`-th newline from the end. `Err` holds how many newlines remain to be
/// found in earlier text.
fn rewind_lines(text: &[u8], mut ends: usize) -> Result<usize, usize> {
    for (at, byte) in text.iter().enumerate().rev() {
        if *byte == b'\n' {
            if ends == 1 {
                return Ok(at + 1);
            }
            ends -= 1;
        }
    }
    Err(ends)
}

/// Returns where the last `lines` lines of a file begin: the rotated files that have some of them, oldest first and each
/// with an offset, and the offset in the file itself.
fn find_tail(sandbox: &Sandbox, name: &str, lines: usize) -> anyhow::Result<(Vec<(String, u64)>, u64)> {
    let size = size_of_file(sandbox, name)?.unwrap_or(0);
    if lines == 0 {
        return Ok((Vec::new(), size));
    }
    // The last byte is not searched: a trailing newline does not start another line.
    let mut missing = match rewind_file(sandbox, name, size.saturating_sub(1), lines)? {
        Ok(offset) => return Ok((Vec::new(), offset)),
        Err(missing) => missing,
    };
    // A line may span two files.
    let mut parts = Vec::new();
    for file in rotated_files(sandbox, name)?.into_iter().rev() {
        let is_last = size == 0 && parts.is_empty();
        let end = size_of_file(sandbox, &file)?.unwrap_or(0).saturating_sub(is_last.into());
        let found = rewind_file(sandbox, &file, end, missing)?;
        parts.insert(0, (file, found.unwrap_or(0)));
        let Err(still) = found else { break };
        missing = still;
    }
    Ok((parts, 0))
}

/// Like [`rewind_lines`], for the bytes of a file that precede `end`.
fn rewind_file(
    sandbox: &Sandbox,
    file: &str,
    mut end: u64,
    mut ends: usize,
) -> anyhow::Result<Result<u64, usize>> {
    let mut n_bytes = FIRST_TAIL_BYTES;
    while end > 0 {
        let (begin, text) = read_before(sandbox, file, end, n_bytes)?;
        n_bytes = TAIL_BYTES;
        match rewind_lines(&text, ends) {
            Ok(offset) => return Ok(Ok(begin + offset as u64)),
            Err(missing) => (end, ends) = (begin, missing),
        }
    }
    Ok(Err(ends))
}

/// Formats nanoseconds since the Unix epoch as in RFC 3339, or as `-` if the time is unknown, and adds a space.
pub(crate) fn timestamp(time: Option<u64>) -> String {
    let time = time.and_then(|it| jiff::Timestamp::from_nanosecond(it.into()).ok());
    time.map_or_else(|| format!("{:24} ", "-"), |it| format!("{it:.3} "))
}

impl Stream {
    /// Returns the size of the rotation counter, after waiting for a rotation in progress. Daemons and Apache's agents
    /// write no counter, so the size stays 0.
    #[expect(clippy::disallowed_methods, reason = "not an actor; waits for the supervisor")]
    fn read_sequence(&self, sandbox: &Sandbox) -> anyhow::Result<u64> {
        if !TASK_OUTPUT_FILES.contains(&self.name) {
            return Ok(0);
        }
        let counter = mesos_log_format::counter_file(self.name);
        // The supervisor may have been killed during a rotation.
        let deadline = Instant::now() + Duration::from_secs(5);
        loop {
            let size = size_of_file(sandbox, &counter)?.unwrap_or(0);
            if size.is_multiple_of(2) || size <= self.sequence || Instant::now() > deadline {
                return Ok(size);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Finds the place at which the output begins.
    fn seek(&mut self, sandbox: &Sandbox, begin: StartAt) -> anyhow::Result<()> {
        self.sequence = self.read_sequence(sandbox)?;
        self.generation = self.sequence / 2;
        let mut older = Vec::new();
        match begin {
            StartAt::Start => {
                let rotated = rotated_files(sandbox, self.name)?;
                if !rotated.is_empty() && self.read_sequence(sandbox)? == 0 {
                    older.extend(rotated.into_iter().map(|file| (file, 0)));
                }
                self.generation = 0;
            }
            StartAt::Tail(lines) => (older, self.cursor.offset) = find_tail(sandbox, self.name, lines)?,
            StartAt::Since(time) => {
                for file in rotated_files(sandbox, self.name)? {
                    let offset = offset_at(sandbox, &file, time)?;
                    older.push((file, offset));
                }
                self.cursor.offset = offset_at(sandbox, self.name, time)?;
            }
        }
        self.backlog = older.into_iter().map(|(file, offset)| (file, Cursor::at(offset))).collect();
        if let End::Now = self.end {
            // In this order, a rotation in between moves the end further, and so loses nothing.
            let size = size_of_file(sandbox, self.name)?;
            self.end = End::At { generation: self.read_sequence(sandbox)? / 2, offset: size.unwrap_or(0) };
            self.is_missing = size.is_none();
        }
        Ok(())
    }

    /// Like [`seek`](Self::seek), for a file that had `size` bytes, and had never been rotated.
    fn seek_unrotated(&mut self, sandbox: &Sandbox, begin: StartAt, size: u64) -> anyhow::Result<()> {
        self.cursor.offset = match begin {
            _ if size == 0 => 0,
            StartAt::Start => 0,
            StartAt::Tail(0) => size,
            StartAt::Tail(lines) => rewind_file(sandbox, self.name, size - 1, lines)?.unwrap_or(0),
            StartAt::Since(time) => offset_at(sandbox, self.name, time)?,
        };
        if let End::Now = self.end {
            self.end = End::At { generation: 0, offset: size };
        }
        Ok(())
    }

    /// Reads the next chunk, or moves on to the next file. Returns false at the end of the output.
    fn advance(&mut self, sandbox: &Sandbox, reading: Reading) -> anyhow::Result<bool> {
        if let Some((file, cursor)) = self.backlog.front_mut() {
            match cursor.peek(sandbox, file, reading)?.filter(|(_, data)| !data.is_empty()) {
                Some((_, data)) => self.pieces.extend(cursor.consume(&data)),
                None => drop(self.backlog.pop_front()),
            }
            return Ok(true);
        }
        if let End::At { generation, offset } = self.end
            && (self.generation, self.cursor.offset) >= (generation, offset)
        {
            return Ok(false);
        }
        let rotations = self.sequence / 2;
        let age = rotations.saturating_sub(self.generation);
        let file = if age == 0 { self.name.to_owned() } else { format!("{}.{age}", self.name) };
        let chunk = self.cursor.peek(sandbox, &file, reading)?;
        let sequence = self.read_sequence(sandbox)?;
        if sequence > self.sequence {
            // The chunk and its times may be from another file.
            (self.sequence, self.cursor) = (sequence, Cursor::at(self.cursor.offset));
            return Ok(true);
        }
        self.is_missing = chunk.is_none();
        match chunk {
            Some((_, data)) if !data.is_empty() => {
                self.reports_gaps = true;
                self.pieces.extend(self.cursor.consume(&data));
            }
            Some(_) if age > 0 => (self.generation, self.cursor) = (self.generation + 1, Cursor::default()),
            None if age > 0 => {
                let oldest = rotations.saturating_sub(rotated_files(sandbox, self.name)?.len() as u64);
                (self.generation, self.cursor) = (oldest.max(self.generation + 1), Cursor::default());
                if std::mem::take(&mut self.reports_gaps) {
                    self.has_gap = true;
                    eprintln!(
                        "mesos: warning: log rotation deleted part of `{}` before it was read",
                        self.name
                    );
                }
            }
            // The file was rotated without a counter.
            Some((size, _)) if size < self.cursor.offset => {
                self.backlog.push_back((format!("{}.1", self.name), std::mem::take(&mut self.cursor)));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Writes bytes through unchanged. With a label or timestamps, buffers and prints complete lines.
    fn print(&mut self, piece: Piece, label: Option<&str>, has_timestamps: bool) {
        let text = self.format(piece, label, has_timestamps);
        // With a label, the mark tells the streams apart.
        self.write(if label.is_some() { "stdout" } else { self.name }, &text);
    }

    fn format(&mut self, Piece { time, data }: Piece, label: Option<&str>, has_timestamps: bool) -> Vec<u8> {
        if label.is_none() && !has_timestamps {
            return [std::mem::take(&mut self.rest), data].concat();
        }
        let mark = if self.name == "stderr" { '!' } else { '|' };
        let mut out = Vec::new();
        for part in data.split_inclusive(|byte| *byte == b'\n') {
            if self.rest.is_empty() {
                self.rest_time = time;
            }
            self.rest.extend(part);
            if part.ends_with(b"\n") {
                out.extend(label.into_iter().flat_map(|label| format!("{label} {mark} ").into_bytes()));
                out.extend(if has_timestamps { timestamp(self.rest_time) } else { String::new() }.bytes());
                out.append(&mut self.rest);
            }
        }
        out
    }

    fn write(&self, to: &str, data: &[u8]) {
        let mut out = if to == "stderr" { TaskOutput::Stderr } else { TaskOutput::Stdout };
        if let Err(error) = out.write_all(data).and_then(|()| out.flush()) {
            self.exit(&error);
        }
    }

    /// Exits the process after a write has failed.
    fn exit(&self, error: &std::io::Error) -> ! {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            exit_after_teardown(self.closed_pipe_code.into());
        }
        // `eprintln!` would panic if stderr is the stream that failed.
        let _ = writeln!(std::io::stderr(), "mesos: could not write the output: {error}");
        exit_after_teardown(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_counted_over_several_files() {
        assert_eq!(rewind_lines(b"one\ntwo\n", 2), Ok(4));
        assert_eq!(rewind_lines(b"one\ntwo", 1), Ok(4));
        // `hree` completes a line from the previous file.
        assert_eq!(rewind_lines(b"hree\nfour\n", 3), Err(1));
        assert_eq!(rewind_lines(b"one\ntwo\nt", 1), Ok(8));
    }
}
