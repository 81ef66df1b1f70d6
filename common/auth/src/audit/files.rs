//! The rotated files of the audit log.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::PathBuf;

use super::{Entry, Outcome};

/// The size at which a file is rotated, in bytes.
const FILE_BYTES: u64 = 8 << 20;
/// The number of files that each stream keeps.
const GENERATIONS: usize = 8;

/// Each stream is rotated separately, so that a flood of refusals or launches cannot erase the record of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stream {
    Changes,
    Schedulers,
    Refusals,
}

impl Stream {
    pub(super) fn for_outcome(self, outcome: Outcome) -> Stream {
        if matches!(outcome, Outcome::Ok | Outcome::Unknown) { self } else { Stream::Refusals }
    }
}

#[derive(Clone)]
pub(super) struct Files {
    pub(super) dir: PathBuf,
    file_bytes: u64,
}

impl Files {
    pub(super) fn new(dir: PathBuf) -> Files {
        Files { dir, file_bytes: FILE_BYTES }
    }

    fn path(&self, stream: Stream, generation: usize) -> PathBuf {
        let suffix = if generation == 0 { String::new() } else { format!(".{generation}") };
        self.dir.join(format!("{stream:?}.jsonl{suffix}").to_lowercase())
    }

    /// Appends whole lines and fsyncs them. After an error, the same lines can be appended again.
    pub(super) fn append(&self, stream: Stream, lines: &[u8]) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        let path = self.path(stream, 0);
        if path.metadata().is_ok_and(|it| it.len() >= self.file_bytes) {
            for generation in (1..GENERATIONS).rev() {
                if_present(fs::rename(self.path(stream, generation - 1), self.path(stream, generation)))?;
            }
        }
        let mut file = File::options().read(true).append(true).create(true).mode(0o600).open(path)?;
        let (length, mut last) = (file.metadata()?.len(), *b"\n");
        match length.checked_sub(1) {
            Some(offset) => file.read_exact_at(&mut last, offset)?,
            None => File::open(&self.dir)?.sync_all()?,
        }
        // A power loss may have torn the last line.
        if last != *b"\n" {
            file.write_all(b"\n")?;
        }
        file.write_all(lines).and_then(|()| file.sync_data()).inspect_err(|_| drop(file.set_len(length)))
    }

    /// Returns the latest `limit` matching entries, oldest first. Skips torn lines.
    pub(super) fn latest(&self, limit: usize, matches: impl Fn(&Entry) -> bool) -> io::Result<Vec<Entry>> {
        let mut found = Vec::new();
        for stream in [Stream::Changes, Stream::Schedulers, Stream::Refusals] {
            let full = found.len() + limit;
            for generation in 0..GENERATIONS {
                let room = full - found.len();
                if room == 0 {
                    break;
                }
                let text = if_present(fs::read(self.path(stream, generation)))?;
                let lines = text.rsplit(|byte| *byte == b'\n');
                let entries = lines.filter_map(|line| serde_json::from_slice::<Entry>(line).ok());
                found.extend(entries.filter(&matches).take(room));
            }
        }
        found.reverse();
        found.sort_by_key(|entry| entry.time);
        Ok(found.split_off(found.len().saturating_sub(limit)))
    }
}

fn if_present<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(T::default()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use mesos_api::Timestamp;

    use super::*;

    fn append(files: &Files, stream: Stream, time: u64) {
        let entry = Entry { time: Timestamp(time), ..Entry::new(None, "POST", "/", Outcome::Ok) };
        files.append(stream, (serde_json::to_string(&entry).unwrap() + "\n").as_bytes()).unwrap();
    }

    fn times(files: &Files, limit: usize) -> Vec<u64> {
        files.latest(limit, |_| true).unwrap().iter().map(|it| it.time.0).collect()
    }

    #[test]
    fn a_flood_of_refusals_is_bounded_and_erases_no_change() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files { dir: dir.path().join("audit"), file_bytes: 1 };
        append(&files, Stream::Changes, 1);
        (2..=20).for_each(|time| append(&files, Stream::Refusals, time));
        assert_eq!(times(&files, 100), [1, 13, 14, 15, 16, 17, 18, 19, 20]);
        assert_eq!(times(&files, 2), [19, 20]);
    }

    #[test]
    fn a_torn_line_does_not_damage_the_next() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::new(dir.path().to_owned());
        fs::write(files.path(Stream::Changes, 0), r#"{"time":"19"#).unwrap();
        append(&files, Stream::Changes, 1);
        assert_eq!(times(&files, 100), [1]);
    }
}
