//! The size-limited log file of `--log_dir`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// At this size the file is rotated to `NAME.1`, replacing the previous one.
const MAX_BYTES: u64 = 32 << 20;

pub struct LogFile {
    path: PathBuf,
    max_bytes: u64,
}

impl LogFile {
    /// Creates the file and its directory if they are missing.
    pub fn create(path: &Path) -> io::Result<LogFile> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let log = LogFile { path: path.to_owned(), max_bytes: MAX_BYTES };
        log.open()?;
        Ok(log)
    }

    fn open(&self) -> io::Result<File> {
        File::options().append(true).create(true).mode(0o640).open(&self.path)
    }

    /// Reopens the file on each call, because an operator may have moved or deleted it.
    fn append(&self, lines: &[u8]) -> io::Result<()> {
        let mut file = self.open()?;
        if file.metadata()?.len() + lines.len() as u64 > self.max_bytes {
            let mut full = self.path.clone().into_os_string();
            full.push(".1");
            fs::rename(&self.path, full)?;
            file = self.open()?;
        }
        file.write_all(lines)
    }
}

/// Writes to the file and to stderr. An error on one, such as a full disk, does not affect the other.
pub(super) struct Tee {
    pub(super) file: Option<LogFile>,
    pub(super) to_stderr: bool,
}

impl Write for Tee {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let in_file = self.file.as_ref().map_or(Ok(()), |file| file.append(lines));
        if self.to_stderr {
            io::stderr().write_all(lines)?;
        }
        in_file.map(|()| lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_files_keep_the_latest_lines_also_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("new");
        for n in 1..=7 {
            let log = LogFile { max_bytes: 4, ..LogFile::create(&dir.join("a.log")).unwrap() };
            log.append(format!("{n}\n").as_bytes()).unwrap();
        }
        let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap();
        assert_eq!([read("a.log.1"), read("a.log")], ["5\n6\n", "7\n"]);
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 2);
    }
}
