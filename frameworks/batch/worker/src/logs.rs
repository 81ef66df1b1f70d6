//! Bounded copies of the attempts' output in the sandbox, where the agent serves them to the web UI and to `mesos logs`.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// A log that exceeds this size is cut to its last [`TAIL_BYTES`].
const LOG_BYTES_MAX: u64 = 4 << 20;
pub(crate) const TAIL_BYTES: u64 = 1 << 20;
/// Beyond this disk usage, the logs of a worker's oldest attempts are deleted.
const TOTAL_BYTES_MAX: u64 = 32 << 20;
/// The disk usage of a log is rounded up to this, which also bounds the number of logs.
const BLOCK_BYTES: u64 = 4096;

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
        if log.file.is_some() {
            let size = log.len.max(1).next_multiple_of(BLOCK_BYTES);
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
}

impl Log {
    /// An error stops the log, but does not fail the job.
    pub(crate) fn append(&mut self, bytes: &[u8]) {
        if !self.has_failed
            && let Err(error) = self.write(bytes)
        {
            self.has_failed = true;
            mesos_api::try_eprintln!("cannot write `{}`: {error}", self.path.display());
        }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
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
            self.len = file.stream_position()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_keep_the_latest_output_within_their_bounds() {
        let sandbox = tempfile::tempdir().unwrap();
        let path = |name: &str| sandbox.path().join("logs").join(name);
        let mut logs = Logs::new(path(""));
        let full = vec![b'.'; LOG_BYTES_MAX as usize];
        for index in 0..TOTAL_BYTES_MAX / LOG_BYTES_MAX {
            let mut log = logs.open(&index.to_string());
            log.append(&full);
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
