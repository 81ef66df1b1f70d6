//! Tails the output files of a task or daemon, across log rotation.

use std::io::Write;
use std::time::{Duration, Instant};

use super::sandbox::{File, Sandbox};
use crate::error::CLOSED_PIPE;
use crate::framework::exit_after_teardown;
use crate::terminal::TaskOutput;

/// How many bytes at the end of a file `--tail` searches.
const TAIL_BYTES: u64 = 1 << 20;

/// The most reads of one file in a row, so that a busy file does not starve the other files.
const READS_MAX: usize = 64;

/// A task's output files.
pub(crate) const TASK_OUTPUT_FILES: [&str; 2] = ["stdout", "stderr"];

/// Where to start printing.
#[derive(Clone, Copy)]
pub(crate) enum StartAt {
    Start,
    /// This many lines before the end.
    Tail(usize),
    /// At this time, in seconds since the Unix epoch. May start earlier if lines have no timestamps.
    Since(f64),
}

/// Read state of one file.
struct Stream {
    name: &'static str,
    offset: u64,
    /// The last known size of the rotation counter: twice the number of rotations.
    sequence: u64,
    /// The number of rotations before the file that `offset` refers to.
    generation: u64,
    /// Whether to report output that was deleted before it was read. A reader that starts late expects such a gap.
    reports_gaps: bool,
    /// Whether nothing has been read yet.
    begins: bool,
    /// A buffered partial line.
    rest: Vec<u8>,
    /// The exit code of this process if the pipe that it writes to is closed.
    closed_pipe_code: u8,
}

/// Prints files of a sandbox: `stderr` to stderr, all others to stdout.
pub(crate) struct Output {
    sandbox: Sandbox,
    streams: Vec<Stream>,
    /// Prefix for each line, used when several tasks are shown.
    pub(crate) label: Option<String>,
}

impl Output {
    pub(crate) fn new(sandbox: Sandbox, files: &[&'static str]) -> Output {
        let stream = |name: &&'static str| Stream {
            name,
            offset: 0,
            sequence: 0,
            generation: 0,
            reports_gaps: false,
            begins: true,
            rest: Vec::new(),
            closed_pipe_code: 0,
        };
        Output { sandbox, streams: files.iter().map(stream).collect(), label: None }
    }

    /// Makes a closed pipe a failure, for a command whose exit kills the task. By default it is not, as in
    /// `mesos logs web | head`. Such a command also expects the output from its first byte.
    pub(crate) fn fail_on_closed_pipe(mut self) -> Output {
        for stream in &mut self.streams {
            (stream.closed_pipe_code, stream.reports_gaps) = (CLOSED_PIPE, true);
        }
        self
    }

    /// Prints new output, starting at `begin` on the first call. Returns false if there is none.
    pub(crate) fn read(&mut self, begin: StartAt) -> anyhow::Result<bool> {
        let (sandbox, label) = (&self.sandbox, self.label.as_deref());
        let mut has_read = false;
        // One listing saves four requests for each stream that is still empty.
        let is_first =
            matches!(begin, StartAt::Start) && self.streams.iter().all(|it| it.begins && it.reports_gaps);
        let listing = if is_first { sandbox.list("")? } else { None };
        for stream in &mut self.streams {
            let has_output = |file: &File| file.size > 0 && file.path.contains(stream.name);
            if listing.as_ref().is_some_and(|files| !files.iter().any(has_output)) {
                stream.begins = false;
                continue;
            }
            if stream.begins {
                stream.sequence = stream.read_sequence(sandbox)?;
                stream.generation = stream.sequence / 2;
                match begin {
                    StartAt::Start => {
                        let rotated = rotated_files(sandbox, stream.name)?;
                        if !rotated.is_empty() && stream.read_sequence(sandbox)? == 0 {
                            rotated
                                .iter()
                                .try_for_each(|older| stream.print_rest(sandbox, older, 0, label))?;
                        }
                        stream.generation = 0;
                    }
                    StartAt::Tail(lines) => stream.skip_to_tail(sandbox, lines, label)?,
                    StartAt::Since(time) => {
                        for older in rotated_files(sandbox, stream.name)? {
                            stream.print_rest(sandbox, &older, offset_at(sandbox, &older, time)?, label)?;
                        }
                        stream.offset = offset_at(sandbox, stream.name, time)?;
                    }
                }
                stream.begins = false;
            }
            for _ in 0..READS_MAX {
                if !stream.advance(sandbox, label)? {
                    break;
                }
                has_read = true;
            }
        }
        Ok(has_read)
    }

    /// Returns how many bytes of `stdout` have been printed, unless the file has been rotated.
    pub(crate) fn stdout_offset(&self) -> Option<u64> {
        self.streams.iter().find(|it| it.name == "stdout" && it.generation == 0).map(|it| it.offset)
    }

    /// Flushes buffered partial lines.
    pub(crate) fn finish(&mut self) {
        for stream in &mut self.streams {
            if !stream.rest.is_empty() {
                stream.print(b"\n".to_vec(), self.label.as_deref());
            }
        }
    }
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
pub(crate) fn read_tail(sandbox: &Sandbox, file: &str) -> anyhow::Result<Option<(u64, Vec<u8>)>> {
    let Some((size, _)) = sandbox.read(file, u64::MAX >> 1)? else { return Ok(None) };
    let begin = size.saturating_sub(TAIL_BYTES);
    let mut text = Vec::new();
    while let Some((_, piece)) = sandbox.read(file, begin + text.len() as u64)?
        && !piece.is_empty()
    {
        text.extend(piece);
    }
    Ok(Some((begin, text)))
}

/// Returns how many leading bytes of a file are known to be older than `time`: all of them if it has not been
/// modified since, otherwise up to the last line with an earlier timestamp.
fn offset_at(sandbox: &Sandbox, file: &str, time: f64) -> anyhow::Result<u64> {
    let files = sandbox.list("")?.unwrap_or_default();
    // Agents report mtime in whole seconds.
    if let Some(old) =
        files.iter().find(|it| it.path.rsplit('/').next() == Some(file) && it.mtime + 1.0 < time)
    {
        return Ok(old.size);
    }
    let mut offset = 0;
    while let Some((_, text)) = sandbox.read(file, offset)?
        && let n_older @ 1.. = older_than(&text, time)
    {
        offset += n_older as u64;
    }
    Ok(offset)
}

/// Returns the length of the leading complete lines of `text` that were written before `time`.
fn older_than(text: &[u8], time: f64) -> usize {
    let (mut end, mut n_older) = (0, 0);
    for line in text.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n")) {
        end += line.len();
        let word = line.split(|byte| b" \t\n[]".contains(byte)).find(|word| !word.is_empty());
        match word.and_then(|word| str::from_utf8(word).ok()?.parse::<jiff::Timestamp>().ok()) {
            Some(at) if at.as_duration().as_secs_f64() < time => n_older = end,
            Some(_) => break,
            None => {}
        }
    }
    n_older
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

impl Stream {
    /// Returns the size of the rotation counter, after waiting for a rotation in progress. Daemons and Apache's agents
    /// write no counter, so the size stays 0.
    #[expect(clippy::disallowed_methods, reason = "not an actor; waits for the logger")]
    fn read_sequence(&self, sandbox: &Sandbox) -> anyhow::Result<u64> {
        if !TASK_OUTPUT_FILES.contains(&self.name) {
            return Ok(0);
        }
        let counter = mesos_agent::rotation_counter_file(self.name);
        // The logger may have been killed during a rotation.
        let deadline = Instant::now() + Duration::from_secs(5);
        loop {
            let size = sandbox.read(&counter, u64::MAX >> 1)?.map_or(0, |(size, _)| size);
            if size.is_multiple_of(2) || size <= self.sequence || Instant::now() > deadline {
                return Ok(size);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Prints the next chunk, or moves on to the next file. Returns false at the end of the output.
    fn advance(&mut self, sandbox: &Sandbox, label: Option<&str>) -> anyhow::Result<bool> {
        let rotations = self.sequence / 2;
        let age = rotations.saturating_sub(self.generation);
        let file = if age == 0 { self.name.to_owned() } else { format!("{}.{age}", self.name) };
        let chunk = sandbox.read(&file, self.offset)?;
        let sequence = self.read_sequence(sandbox)?;
        if sequence > self.sequence {
            // The chunk may be from another file.
            self.sequence = sequence;
            return Ok(true);
        }
        match chunk {
            Some((_, data)) if !data.is_empty() => {
                (self.offset, self.reports_gaps) = (self.offset + data.len() as u64, true);
                self.print(data, label);
            }
            Some(_) if age > 0 => (self.generation, self.offset) = (self.generation + 1, 0),
            None if age > 0 => {
                let oldest = rotations.saturating_sub(rotated_files(sandbox, self.name)?.len() as u64);
                (self.generation, self.offset) = (oldest.max(self.generation + 1), 0);
                if std::mem::take(&mut self.reports_gaps) {
                    eprintln!(
                        "mesos: warning: log rotation deleted part of `{}` before it was read",
                        self.name
                    );
                }
            }
            // The file was rotated without a counter.
            Some((size, _)) if size < self.offset => {
                self.print_rest(sandbox, &format!("{}.1", self.name), self.offset, label)?;
                self.offset = 0;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Prints a file from `offset` to EOF.
    fn print_rest(
        &mut self,
        sandbox: &Sandbox,
        file: &str,
        mut offset: u64,
        label: Option<&str>,
    ) -> anyhow::Result<()> {
        while let Some((_, data)) = sandbox.read(file, offset)?.filter(|(_, data)| !data.is_empty()) {
            offset += data.len() as u64;
            self.print(data, label);
        }
        Ok(())
    }

    /// Seeks so that at most `lines` lines remain. Prints any of them that are in rotated files.
    fn skip_to_tail(&mut self, sandbox: &Sandbox, lines: usize, label: Option<&str>) -> anyhow::Result<()> {
        let Some((begin, text)) = read_tail(sandbox, self.name)? else { return Ok(()) };
        // A trailing newline does not start another line.
        let ends = lines + usize::from(text.ends_with(b"\n"));
        let found = if lines == 0 { Ok(text.len()) } else { rewind_lines(&text, ends) };
        self.offset = begin + found.unwrap_or(0) as u64;
        let Err(mut missing) = found else { return Ok(()) };
        // A line may span two files.
        let mut older = if begin == 0 { rotated_files(sandbox, self.name)? } else { Vec::new() };
        let mut parts = Vec::new();
        while let Some(file) = older.pop()
            && let Some((begin, text)) = read_tail(sandbox, &file)?
        {
            let found = rewind_lines(&text, missing);
            parts.push((file, begin + found.unwrap_or(0) as u64));
            match found {
                Err(still) if begin == 0 => missing = still,
                _ => break,
            }
        }
        parts.iter().rev().try_for_each(|(file, begin)| self.print_rest(sandbox, file, *begin, label))
    }

    /// Writes bytes through unchanged. With a label, buffers and prints complete lines.
    fn print(&mut self, data: Vec<u8>, label: Option<&str>) {
        let Some(label) = label else {
            let rest = std::mem::take(&mut self.rest);
            return self.write(&[rest, data].concat());
        };
        self.rest.extend(data);
        let Some(end) = self.rest.iter().rposition(|byte| *byte == b'\n') else { return };
        let rest = self.rest.split_off(end + 1);
        let lines = std::mem::replace(&mut self.rest, rest);
        let mark = if self.name == "stderr" { '!' } else { '|' };
        let mut out = Vec::new();
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            out.extend(format!("{label} {mark} ").into_bytes());
            out.extend(line);
        }
        if let Err(error) = TaskOutput::Stdout.write_all(&out).and_then(|()| TaskOutput::Stdout.flush()) {
            self.exit(&error);
        }
    }

    fn write(&self, data: &[u8]) {
        let mut out = if self.name == "stderr" { TaskOutput::Stderr } else { TaskOutput::Stdout };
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
    fn only_lines_that_are_known_to_be_older_are_skipped() {
        let text = "first\n[1970-01-01T01:00:10+01:00] old\nunknown\n1970-01-01T00:00:30.5Z new\n";
        assert!(text[older_than(text.as_bytes(), 20.0)..].starts_with("unknown"));
        assert_eq!([5.0, 40.0].map(|time| older_than(text.as_bytes(), time)), [0, text.len()]);
    }

    #[test]
    fn lines_are_counted_over_several_files() {
        assert_eq!(rewind_lines(b"one\ntwo\n", 2), Ok(4));
        assert_eq!(rewind_lines(b"one\ntwo", 1), Ok(4));
        // `hree` completes a line from the previous file.
        assert_eq!(rewind_lines(b"hree\nfour\n", 3), Err(1));
        assert_eq!(rewind_lines(b"one\ntwo\nt", 1), Ok(8));
    }
}
