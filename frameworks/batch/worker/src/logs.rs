//! Bounded copies of the attempts' output in the sandbox, where the agent serves them to the web UI and to `mesos logs`.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use mesos_log_format::{Mark, index_file};

/// A log that exceeds this size is cut to its last [`TAIL_BYTES`].
const LOG_BYTES_MAX: u64 = 4 << 20;
pub(crate) const TAIL_BYTES: u64 = 1 << 20;
/// Beyond this disk usage, the logs of a worker's oldest attempts are deleted.
const TOTAL_BYTES_MAX: u64 = 32 << 20;
/// The disk usage of a log is rounded up to this, which also bounds the number of logs.
const BLOCK_BYTES: u64 = 4096;
/// Output that follows a mark within this many nanoseconds shares its time.
const MARK_INTERVAL: u64 = 10_000_000;
/// An index with more marks loses every other one.
const MARKS_MAX: usize = 16_384;

/// Returns the open file, after creating it and its directory if there is none. An existing file is truncated unless `appends` is set.
pub(crate) fn get_or_create<'a>(
    slot: &'a mut Option<File>,
    path: &Path,
    appends: bool,
) -> io::Result<&'a mut File> {
    let create = || {
        crate::open_output(
            OpenOptions::new().read(true).write(true).create(true).append(appends).truncate(!appends),
            path,
        )
    };
    let file = slot.take().map_or_else(create, Ok).or_else(|error| match path.parent() {
        Some(parent) if error.kind() == io::ErrorKind::NotFound => {
            fs::create_dir_all(parent).and_then(|()| create())
        }
        _ => Err(error),
    })?;
    Ok(slot.insert(file))
}

/// Creates `path` again with the content of `file` if it is gone, as after `git clean` in the job. Returns the file to close.
pub(crate) fn relink(mut file: File, path: &Path) -> io::Result<File> {
    if path.try_exists().unwrap_or(true) {
        return Ok(file);
    }
    let mut again = None;
    file.rewind()?;
    io::copy(&mut file, get_or_create(&mut again, path, true)?)?;
    Ok(again.unwrap_or(file))
}

/// The logs of finished attempts.
pub(crate) struct Logs {
    directory: PathBuf,
    oldest_first: VecDeque<String>,
    sizes: BTreeMap<String, u64>,
    total: u64,
}

impl Logs {
    pub(crate) fn new(directory: PathBuf) -> Logs {
        Logs { directory, oldest_first: VecDeque::new(), sizes: BTreeMap::new(), total: 0 }
    }

    /// Deletes an earlier attempt's log of this name. The new file is created with the first output.
    pub(crate) fn open(&mut self, name: &str) -> Log {
        if self.sizes.contains_key(name) {
            self.oldest_first.retain(|other| other != name);
            self.delete(name);
        }
        Log { name: name.to_owned(), path: self.directory.join(name), ..Log::default() }
    }

    pub(crate) fn close(&mut self, log: Log) {
        if let Some(file) = log.file {
            if let Err(error) = relink(file, &log.path) {
                mesos_api::try_eprintln!("cannot write `{}`: {error}", log.path.display());
            }
            let index_len = if log.index.is_some() { log.marks.len() * Mark::BYTES } else { 0 };
            let size = log.len.max(1).next_multiple_of(BLOCK_BYTES)
                + (index_len as u64).next_multiple_of(BLOCK_BYTES);
            self.total += size;
            self.sizes.insert(log.name.clone(), size);
            self.oldest_first.push_back(log.name);
        }
        while self.total > TOTAL_BYTES_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.delete(&oldest);
        }
    }

    fn delete(&mut self, name: &str) {
        self.total -= self.sizes.remove(name).unwrap_or(0);
        // The job may have deleted it.
        let _ = fs::remove_file(self.directory.join(name));
        let _ = fs::remove_file(self.directory.join(index_file(name)));
    }
}

/// The log of one stream of the current attempt.
#[derive(Default)]
pub(crate) struct Log {
    name: String,
    path: PathBuf,
    file: Option<File>,
    len: u64,
    /// All bytes appended, including those that were cut.
    n_appended: u64,
    has_failed: bool,
    marks: Vec<Mark>,
    /// Created with the second mark. Most array tasks write only once, and the file's mtime says when.
    index: Option<File>,
}

impl Log {
    /// An error stops the log, but does not fail the job.
    #[expect(clippy::disallowed_methods, reason = "not an actor; the time is only recorded")]
    pub(crate) fn append(&mut self, bytes: &[u8]) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64;
        if !self.has_failed
            && let Err(error) = self.write(bytes, now)
        {
            self.has_failed = true;
            mesos_api::try_eprintln!("cannot write `{}`: {error}", self.path.display());
        }
    }

    fn write(&mut self, bytes: &[u8], time: u64) -> io::Result<()> {
        if self.marks.last().is_none_or(|it| time.abs_diff(it.time) >= MARK_INTERVAL) {
            self.mark(Mark { offset: self.len, time })?;
        }
        let file = get_or_create(&mut self.file, &self.path, false)?;
        file.write_all(bytes)?;
        self.len += bytes.len() as u64;
        self.n_appended += bytes.len() as u64;
        if self.len > LOG_BYTES_MAX {
            let mut tail = vec![0; TAIL_BYTES as usize];
            file.read_exact_at(&mut tail, self.len - TAIL_BYTES)?;
            file.set_len(0)?;
            file.rewind()?;
            writeln!(file, "[{} bytes truncated]", self.n_appended - TAIL_BYTES)?;
            file.write_all(&tail)?;
            let (start, len) = (self.len - TAIL_BYTES, file.stream_position()?);
            self.marks.drain(..self.marks.partition_point(|it| it.offset <= start).saturating_sub(1));
            for mark in &mut self.marks {
                mark.offset = if mark.offset <= start { 0 } else { mark.offset + len - self.len };
            }
            self.len = len;
            self.write_index()?;
        }
        Ok(())
    }

    fn mark(&mut self, mark: Mark) -> io::Result<()> {
        let is_full = self.marks.len() >= MARKS_MAX;
        if is_full {
            self.marks = self.marks.iter().copied().step_by(2).collect();
        }
        self.marks.push(mark);
        match &mut self.index {
            Some(index) if !is_full => index.write_all(&mark.encode()),
            None if self.marks.len() == 1 => Ok(()),
            _ => self.write_index(),
        }
    }

    fn write_index(&mut self) -> io::Result<()> {
        self.index = None;
        let index = get_or_create(&mut self.index, &self.path.with_file_name(index_file(&self.name)), false)?;
        index.write_all(&Vec::from_iter(self.marks.iter().flat_map(|it| it.encode())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_appears_with_the_second_mark_and_follows_a_cut() {
        let sandbox = tempfile::tempdir().unwrap();
        let (mut log, path) =
            (Logs::new(sandbox.path().to_owned()).open("1.out"), sandbox.path().join(index_file("1.out")));
        let marks = || {
            Vec::from_iter(
                Mark::decode_all(&fs::read(&path).unwrap()).map(|it| (it.offset, it.time / MARK_INTERVAL)),
            )
        };
        log.write(b"a", MARK_INTERVAL).unwrap();
        log.write(b"b", MARK_INTERVAL + 1).unwrap();
        assert!(!path.exists());
        log.write(&vec![b'.'; LOG_BYTES_MAX as usize - 2], 2 * MARK_INTERVAL).unwrap();
        assert_eq!(marks(), [(0, 1), (2, 2)]);
        log.write(b"end", 3 * MARK_INTERVAL).unwrap();
        assert_eq!(marks(), [(0, 2), (log.len - 3, 3)]);
        (4..4 + 2 * MARKS_MAX as u64).for_each(|n| log.write(b".", n * MARK_INTERVAL).unwrap());
        assert!(marks().len() <= MARKS_MAX && marks().last().unwrap().0 == log.len - 1);
    }

    #[test]
    fn a_log_that_the_job_has_removed_returns_at_its_end() {
        let sandbox = tempfile::tempdir().unwrap();
        let directory = sandbox.path().join("logs");
        let mut logs = Logs::new(directory.clone());
        let mut log = logs.open("1.out");
        log.write(b"one ", 1).unwrap();
        fs::remove_dir_all(&directory).unwrap();
        log.write(b"two", 1).unwrap();
        logs.close(log);
        assert_eq!(fs::read_to_string(directory.join("1.out")).unwrap(), "one two");
    }

    #[test]
    fn logs_keep_the_latest_output_within_their_bounds() {
        let sandbox = tempfile::tempdir().unwrap();
        let path = |name: &str| sandbox.path().join("logs").join(name);
        let mut logs = Logs::new(path(""));
        let full = vec![b'.'; LOG_BYTES_MAX as usize];
        for index in 0..TOTAL_BYTES_MAX / LOG_BYTES_MAX {
            let mut log = logs.open(&index.to_string());
            log.write(&full, 1).unwrap();
            logs.close(log);
        }
        let mut log = logs.open("long");
        [&full[..], b"last ", b"words"].into_iter().for_each(|bytes| log.append(bytes));
        logs.close(log);
        let text = fs::read_to_string(path("long")).unwrap();
        assert!(text.starts_with("[3145733 bytes truncated]\n.") && text.ends_with(".last words"));
        assert!(!path("0").exists() && path("1").exists());
        logs.open("1");
        assert!(!path("1").exists(), "a retry starts with an empty log");
    }
}
