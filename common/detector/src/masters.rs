//! The masters to follow, as in `--master=m1:5050,m2:5050,m3:5050`.

use std::fmt;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use libprocess::Upid;

use crate::{HostPort, InvalidHostPort, Leader, zookeeper};

/// Maximum number of masters that a detector queries.
pub const MAX_MASTERS: usize = 16;
/// Maximum size of a masters file, in bytes.
const MAX_FILE: u64 = 64 * 1024;

/// How to find the leading master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Masters {
    /// A fixed leader; no master is queried. Written as `master@10.0.0.1:5050`.
    Appointed(Upid),
    /// One or more masters to query for the leader. Written as `m1:5050,m2:5050,m3:5050`; ports are optional.
    Listed(Vec<HostPort>),
    /// The masters registered in ZooKeeper. Written as `zk://z1:2181,z2:2181/mesos`.
    ZooKeeper(zookeeper::Address),
    /// A file that contains one of the other forms, reloaded every few seconds. Written as
    /// `file:///etc/mesos/masters`. A list in it is extended by the [learned masters](Masters::learned_file).
    File(PathBuf),
}

/// An error from parsing `Masters`.
#[allow(missing_docs)] // The texts describe it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMasters {
    #[error("no master specified; expected a comma-separated list of host:port, for example {EXAMPLE}")]
    Empty,
    #[error(transparent)]
    HostPort(#[from] InvalidHostPort),
    #[error(
        "`{0}` is not a process address; use master@10.0.0.1:5050, or a host name without `master@`, \
         for example m1:5050"
    )]
    NoAddress(String),
    #[error("{0} masters specified; at most {MAX_MASTERS} are supported")]
    TooMany(usize),
    #[error(transparent)]
    ZooKeeper(#[from] zookeeper::InvalidAddress),
    #[error("`{0}` has no absolute path; write three slashes, for example file:///etc/mesos/masters")]
    RelativePath(String),
}

/// An error from loading a masters file.
#[allow(missing_docs)] // The texts describe it.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("cannot read the masters from `{path}`")]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("`{path}` is not a valid list of masters")]
    Invalid { path: PathBuf, source: InvalidMasters },
    #[error("`{path}` names another file, `{other}`; write the masters themselves, for example {EXAMPLE}")]
    Nested { path: PathBuf, other: PathBuf },
}

/// An error from resolving the masters' addresses.
#[allow(missing_docs)] // The texts describe it.
#[derive(Debug, thiserror::Error)]
pub enum UnresolvedMasters {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("cannot resolve any master: {}", reasons.join("; "))]
    Names { reasons: Vec<String> },
}

const EXAMPLE: &str = "m1:5050,m2:5050,m3:5050";

impl Masters {
    /// Returns the appointed leader, if any. Only its PID is known.
    pub fn appointed(&self) -> Option<Leader> {
        match self {
            Masters::Appointed(master) => Some(Leader::unannounced(master.id(), master.address())),
            _ => None,
        }
    }

    /// Loads the masters from the file if this is `File`; otherwise returns a clone. May block.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable, is invalid, or refers to another file.
    pub fn read(&self) -> Result<Masters, FileError> {
        match self {
            Masters::File(path) => Ok(match read(path)? {
                Masters::Listed(mut hosts) => {
                    let mut learned = Masters::learned(path);
                    learned.retain(|it| !hosts.contains(it));
                    hosts.extend(learned.into_iter().take(MAX_MASTERS.saturating_sub(hosts.len())));
                    Masters::Listed(hosts)
                }
                other => other,
            }),
            _ => Ok(self.clone()),
        }
    }

    /// Returns the file in which an agent keeps the current members of the Raft group, beside the operator's `list`.
    pub fn learned_file(list: &Path) -> PathBuf {
        list.with_extension("learned")
    }

    /// Returns the masters in [that file](Self::learned_file). It is only a cache, so a missing or damaged file has none.
    pub fn learned(list: &Path) -> Vec<HostPort> {
        match read(&Masters::learned_file(list)) {
            Ok(Masters::Listed(hosts)) => hosts,
            _ => Vec::new(),
        }
    }

    /// Returns the hosts that a detector connects to first: the masters, or the ZooKeeper servers, which are assumed to
    /// be on the same network. May block on file I/O.
    ///
    /// # Errors
    ///
    /// Fails if the masters file cannot be loaded.
    pub fn hosts(&self) -> Result<Vec<HostPort>, FileError> {
        Ok(match self.read()? {
            Masters::Appointed(master) => vec![master.address().into()],
            Masters::Listed(hosts) => hosts,
            Masters::ZooKeeper(address) => address.servers().to_vec(),
            // `read` never returns this.
            Masters::File(_) => Vec::new(),
        })
    }

    /// Returns the address of the first master that resolves, so that the caller can pick the network
    /// interface that routes to the masters. May block on file I/O and DNS.
    ///
    /// # Errors
    ///
    /// Fails if the masters file cannot be loaded or no name resolves.
    pub fn first_address(&self) -> Result<SocketAddr, UnresolvedMasters> {
        let mut reasons = Vec::new();
        for host in &self.hosts()? {
            match host.resolve().map(|addresses| addresses.first().copied()) {
                Ok(Some(address)) => return Ok(address),
                Ok(None) => reasons.push(format!("{host}: it has no address")),
                Err(error) => reasons.push(format!("{host}: {error}")),
            }
        }
        Err(UnresolvedMasters::Names { reasons })
    }
}

fn read(path: &Path) -> Result<Masters, FileError> {
    let unreadable = |source| FileError::Unreadable { path: path.to_owned(), source };
    let mut text = String::new();
    let mut file = std::fs::File::open(path).map_err(unreadable)?.take(MAX_FILE + 1);
    file.read_to_string(&mut text).map_err(unreadable)?;
    if text.len() as u64 > MAX_FILE {
        return Err(unreadable(io::Error::other(format!("it is longer than {MAX_FILE} bytes"))));
    }
    // Masters are on separate lines, or separated by commas.
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let text = lines.collect::<Vec<_>>().join(",");
    match text.parse() {
        Ok(Masters::File(other)) => Err(FileError::Nested { path: path.to_owned(), other }),
        Ok(masters) => Ok(masters),
        Err(source) => Err(FileError::Invalid { path: path.to_owned(), source }),
    }
}

impl FromStr for Masters {
    type Err = InvalidMasters;

    /// Does no DNS lookup or file I/O.
    fn from_str(text: &str) -> Result<Masters, InvalidMasters> {
        let text = text.trim();
        if text.starts_with("zk://") {
            return Ok(Masters::ZooKeeper(text.parse()?));
        }
        if let Some(path) = text.strip_prefix("file://") {
            return match Path::new(path) {
                path if path.is_absolute() => Ok(Masters::File(path.to_owned())),
                _ => Err(InvalidMasters::RelativePath(text.to_owned())),
            };
        }
        if text.contains('@') {
            let appointed = Upid::parse_ip(text).filter(|it| !it.id().is_empty() && it.address().port() > 0);
            return match appointed {
                Some(master) => Ok(Masters::Appointed(master)),
                None => Err(InvalidMasters::NoAddress(text.to_owned())),
            };
        }
        let mut hosts: Vec<HostPort> = Vec::new();
        for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            let host = name.parse()?;
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        match hosts.len() {
            0 => Err(InvalidMasters::Empty),
            n if n > MAX_MASTERS => Err(InvalidMasters::TooMany(n)),
            _ => Ok(Masters::Listed(hosts)),
        }
    }
}

impl fmt::Display for Masters {
    /// Uses the command-line syntax.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Masters::Appointed(master) => master.fmt(f),
            Masters::Listed(hosts) => {
                for (n, host) in hosts.iter().enumerate() {
                    write!(f, "{}{host}", if n == 0 { "" } else { "," })?;
                }
                Ok(())
            }
            Masters::ZooKeeper(address) => address.fmt(f),
            Masters::File(path) => write!(f, "file://{}", path.display()),
        }
    }
}

impl From<Upid> for Masters {
    fn from(master: Upid) -> Masters {
        Masters::Appointed(master)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> String {
        text.parse::<Masters>().unwrap_err().to_string()
    }

    #[test]
    fn display_round_trips() {
        for (text, shown) in [
            ("m1", "m1:5050"),
            (" m1:5050, m2 ,m3:99,", "m1:5050,m2:5050,m3:99"),
            ("m1,m1:5050", "m1:5050"),
            ("master@10.0.0.1:5050", "master@10.0.0.1:5050"),
            ("file:///etc/mesos/masters", "file:///etc/mesos/masters"),
            ("[::1]:5050,::2", "[::1]:5050,[::2]:5050"),
            ("zk://z1:2181/mesos/", "zk://z1:2181/mesos"),
        ] {
            let masters: Masters = text.parse().unwrap();
            assert_eq!(masters.to_string(), shown);
            assert_eq!(shown.parse::<Masters>(), Ok(masters));
        }
    }

    #[test]
    fn errors_show_a_valid_example() {
        let text = error(" , ");
        assert!(text.contains("m1:5050,m2:5050,m3:5050"), "{text:?}");
        let text = error("m1:http");
        assert!(text.contains("`http` is not a valid port"), "{text:?}");
        let text = error("zk://z1:2181");
        assert!(text.contains("zk://z1:2181,z2:2181,z3:2181/mesos"), "{text:?}");
        let text = error("file://masters");
        assert!(text.contains("file:///etc/mesos/masters"), "{text:?}");
        let text = error("master@m1:5050");
        assert!(text.contains("m1:5050"), "{text:?}");
        let text = error("master@10.0.0.1");
        assert!(text.contains("master@10.0.0.1:5050"), "{text:?}");
        let many: Vec<_> = (0..17).map(|n| format!("m{n}")).collect();
        let text = error(&many.join(","));
        assert!(text.contains("17 masters"), "{text:?}");
    }

    #[test]
    fn a_file_names_masters_on_lines_or_with_commas_but_no_other_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("masters");
        let masters: Masters = format!("file://{}", path.display()).parse().unwrap();
        let read = |content: &str| {
            std::fs::write(&path, content).unwrap();
            masters.read()
        };
        assert!(matches!(masters.read(), Err(FileError::Unreadable { .. })));
        assert_eq!(read("# of rack 1\nm1\nm2:99, m3\n\n").unwrap().to_string(), "m1:5050,m2:99,m3:5050");
        std::fs::write(Masters::learned_file(&path), "m4\nm1\n").unwrap();
        assert_eq!(read("m1\n").unwrap().to_string(), "m1:5050,m4:5050");
        assert_eq!(read("master@10.0.0.1:1\n").unwrap().to_string(), "master@10.0.0.1:1");
        assert!(matches!(read(""), Err(FileError::Invalid { source: InvalidMasters::Empty, .. })));
        assert!(matches!(read("file:///x"), Err(FileError::Nested { .. })));
        assert!(matches!(read(&"m".repeat(100_000)), Err(FileError::Unreadable { .. })));
    }

    #[test]
    fn first_address_skips_unresolvable_masters() {
        let masters: Masters = "no-such-host.invalid,127.0.0.1:99".parse().unwrap();
        assert_eq!(masters.first_address().unwrap(), "127.0.0.1:99".parse().unwrap());
        let masters: Masters = "no-such-host.invalid".parse().unwrap();
        let error = masters.first_address().unwrap_err().to_string();
        assert!(error.contains("no-such-host.invalid:5050"), "{error:?}");
    }
}
