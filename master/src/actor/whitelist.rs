//! The agent whitelist: a file with one hostname per line. Only agents on these hosts are offered. The file
//! is reloaded every few seconds.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Interval between reloads.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);

/// Maximum file size.
const BYTES_MAX: u64 = 64 << 20;

/// Reads the hostnames. An empty file allows no host.
pub(crate) fn read(path: &Path) -> io::Result<BTreeSet<String>> {
    let mut text = String::new();
    std::fs::File::open(path)?.take(BYTES_MAX + 1).read_to_string(&mut text)?;
    if text.len() as u64 > BYTES_MAX {
        return Err(io::Error::other(format!("the file exceeds the limit of {BYTES_MAX} bytes")));
    }
    Ok(text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect())
}

/// The whitelist path and its last known content.
#[derive(Debug, Default)]
pub(crate) struct Whitelist {
    /// Without a file every agent is offered.
    pub(crate) path: Option<PathBuf>,
    hosts: Option<BTreeSet<String>>,
    /// The error that was logged last.
    failed: Option<String>,
}

impl Whitelist {
    /// Takes the flag's value. `*` allows every host.
    pub(crate) fn new(path: Option<PathBuf>) -> Self {
        let path = path.filter(|path| path.as_os_str() != "*");
        Whitelist { path, ..Whitelist::default() }
    }

    /// Records the result of a reload, and returns the hosts if they changed. After a read error the previous
    /// list stays in effect.
    pub(crate) fn take(&mut self, read: io::Result<BTreeSet<String>>) -> Option<BTreeSet<String>> {
        match read {
            Ok(hosts) => {
                self.failed = None;
                let changed = self.hosts.as_ref() != Some(&hosts);
                changed.then(|| self.hosts.insert(hosts).clone())
            }
            Err(error) => {
                let error = error.to_string();
                if self.failed.as_ref() != Some(&error) {
                    tracing::error!(path = ?self.path, error, "cannot read the whitelist; keeping the previous list");
                    self.failed = Some(error);
                }
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn file_has_one_hostname_per_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("whitelist");
        std::fs::write(&path, "a\n  b.example.com \r\n\n a").unwrap();
        assert_eq!(read(&path).unwrap(), hosts(&["a", "b.example.com"]));
        std::fs::write(&path, "\n").unwrap();
        assert_eq!(read(&path).unwrap(), hosts(&[]));
        assert!(read(dir.path()).is_err());
        std::fs::write(&path, [0xFF]).unwrap();
        assert!(read(&path).is_err());
    }

    #[test]
    fn unchanged_or_unreadable_file_reports_no_change() {
        let mut whitelist = Whitelist::new(Some("hosts".into()));
        assert_eq!(whitelist.take(Err(io::Error::other("no such file"))), None);
        assert_eq!(whitelist.take(Ok(hosts(&[]))), Some(hosts(&[])), "an empty file is no host");
        assert_eq!(whitelist.take(Ok(hosts(&["a"]))), Some(hosts(&["a"])));
        assert_eq!(whitelist.take(Ok(hosts(&["a"]))), None);
        assert_eq!(whitelist.take(Err(io::Error::other("no such file"))), None);
        assert_eq!(whitelist.take(Ok(hosts(&["a"]))), None);
        assert_eq!(whitelist.take(Ok(hosts(&["b"]))), Some(hosts(&["b"])));
        assert_eq!(Whitelist::new(Some("*".into())).path, None);
    }
}
