//! Checkpoints: files that a restarted agent reads. It finds their whole content or none.

mod disk;
mod files;
pub(crate) mod journal;
mod layout;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use prost::Message;

pub use self::disk::Disk;
pub(crate) use self::disk::FileSystem;
use self::files::{append, empty, link, parent, remove, rename, replace, sync_upwards};
pub(crate) use self::layout::{ExecutorPath, FORKED_PID, LATEST, Layout, SENTINEL, TASK_INFO, is_mount};

/// The largest record to read. The agent received each record in one message, and messages are smaller than this, so a
/// larger length means a damaged file.
const RECORD_BYTES_MAX: u32 = 256 * 1024 * 1024;

/// A checkpoint that could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// A write failed.
    #[error("could not write checkpoint `{path}`")]
    Write {
        /// The file, link or directory.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// A record could not be written, so the file that it depends on was deleted: see [`Write::Append`].
    #[error("could not write checkpoint `{path}`; its task is no longer checkpointed")]
    LeftOut {
        /// The file of records.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// A read failed.
    #[error("could not read checkpoint `{path}`")]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// A record is longer than any that the agent writes.
    #[error(
        "checkpoint `{path}` announces a record of {length} bytes, more than the {RECORD_BYTES_MAX} ever written"
    )]
    TooLong {
        /// The file.
        path: PathBuf,
        /// The length of the record.
        length: u32,
    },
    /// A record is not a message of the expected kind.
    #[error("checkpoint `{path}` holds no {kind}")]
    Decode {
        /// The file.
        path: PathBuf,
        /// The expected kind of message.
        kind: &'static str,
        /// Where the decoder stopped.
        source: prost::DecodeError,
    },
}

/// One change on disk, as a value: the workload can request it without access to the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// Replaces the content of a file atomically.
    Replace {
        /// The file. Missing directories are created.
        path: PathBuf,
        /// Its new content.
        bytes: Vec<u8>,
    },
    /// Appends bytes to a file.
    Append {
        /// The file. It is created if it does not exist, with its directories.
        path: PathBuf,
        /// What to add.
        bytes: Vec<u8>,
        /// `path` is read only if this file exists. If the append fails, this file is deleted, so that outdated records
        /// are never read.
        key: PathBuf,
    },
    /// Creates or replaces a symbolic link.
    Link {
        /// The link.
        path: PathBuf,
        /// What it points to.
        target: PathBuf,
    },
    /// Creates a directory, if it does not exist.
    Directory {
        /// The directory. Missing ones above it are created, too.
        path: PathBuf,
    },
    /// Gives a directory another name, if it exists.
    Rename {
        /// The directory.
        path: PathBuf,
        /// Its new name. Missing directories above it are created.
        to: PathBuf,
    },
    /// Moves what is in a directory to another one on the same disk, which may be inside it.
    Empty {
        /// The directory. It stays.
        path: PathBuf,
        /// Where its contents go. Missing directories are created.
        into: PathBuf,
    },
    /// Removes a file or link, if it exists.
    Remove {
        /// The file.
        path: PathBuf,
    },
    /// A change that survives a power cut. It waits for the disk, so it is too slow for the files of each task.
    Durable(Box<Write>),
}

impl Write {
    /// The same change, synced to the disk.
    #[must_use]
    pub fn durable(self) -> Write {
        Write::Durable(Box::new(self))
    }

    /// Whether it makes earlier writes of its file obsolete.
    fn replaces(&self) -> bool {
        match self {
            Write::Durable(write) => write.replaces(),
            write => matches!(write, Write::Replace { .. }),
        }
    }

    /// A file with one message in Mesos's format: its length in four bytes of native order, then the message.
    pub fn message(path: PathBuf, message: &impl Message) -> Write {
        Write::Replace { path, bytes: record(message) }
    }

    /// Appends a record to a file, which is read only if `key` exists.
    pub fn record(path: PathBuf, key: PathBuf, message: &impl Message) -> Write {
        Write::Append { path, bytes: record(message), key }
    }

    /// A text file.
    pub fn text(path: PathBuf, text: impl Into<String>) -> Write {
        Write::Replace { path, bytes: text.into().into_bytes() }
    }

    /// An empty file that serves as a flag.
    pub fn marker(path: PathBuf) -> Write {
        Write::Replace { path, bytes: Vec::new() }
    }

    /// The file or link that it changes.
    pub fn path(&self) -> &Path {
        match self {
            Write::Replace { path, .. }
            | Write::Append { path, .. }
            | Write::Link { path, .. }
            | Write::Directory { path }
            | Write::Rename { path, .. }
            | Write::Empty { path, .. }
            | Write::Remove { path } => path,
            Write::Durable(write) => write.path(),
        }
    }

    /// Performs the change. Blocks.
    pub fn perform(&self) -> Result<(), CheckpointError> {
        self.change(false)
    }

    fn change(&self, syncs: bool) -> Result<(), CheckpointError> {
        let path = self.path();
        let written = match self {
            Write::Durable(write) => {
                write.change(true)?;
                write.sync()
            }
            Write::Replace { bytes, .. } => replace(path, bytes, syncs),
            Write::Append { bytes, key, .. } => match append(path, bytes) {
                Err(source) if remove(key).is_ok() => {
                    return Err(CheckpointError::LeftOut { path: path.to_owned(), source });
                }
                appended => appended,
            },
            Write::Link { target, .. } => link(path, target),
            Write::Directory { .. } => fs::create_dir_all(path),
            Write::Rename { to, .. } => rename(path, to),
            Write::Empty { into, .. } => empty(path, into),
            Write::Remove { .. } => remove(path),
        };
        written.map_err(|source| CheckpointError::Write { path: path.to_owned(), source })
    }

    /// Syncs the directories that the change has touched.
    fn sync(&self) -> io::Result<()> {
        match self {
            Write::Append { path, .. } | Write::Directory { path } => sync_upwards(path),
            Write::Rename { path, to } => sync_upwards(to).and_then(|()| sync_upwards(parent(path))),
            Write::Empty { path, into } => sync_upwards(into).and_then(|()| sync_upwards(path)),
            write => sync_upwards(parent(write.path())),
        }
    }
}

fn record(message: &impl Message) -> Vec<u8> {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(4 + length);
    bytes.extend_from_slice(&(length as u32).to_ne_bytes());
    message.encode_raw(&mut bytes);
    bytes
}

/// The content of a file of records.
#[derive(Debug)]
pub struct Records<M> {
    /// The complete records, in order.
    pub records: Vec<M>,
    /// The size of the complete records. The bytes after them were being written when the agent died.
    pub whole_bytes: u64,
    /// The number of bytes after them.
    pub partial_bytes: u64,
}

/// Reads all complete records of `path`; none if it does not exist.
pub fn read_records<M: Message + Default>(
    path: &Path,
    kind: &'static str,
) -> Result<Records<M>, CheckpointError> {
    parse_records(path, &read(path)?.unwrap_or_default(), kind)
}

/// The content of a file; `None` if it does not exist.
fn read(path: &Path) -> Result<Option<Vec<u8>>, CheckpointError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(CheckpointError::Read { path: path.to_owned(), source }),
    }
}

/// The complete records in `bytes`, the content of `path`. A partial last record is no error, because an append may be
/// interrupted. A record that is not a valid `kind` is an error.
pub(crate) fn parse_records<M: Message + Default>(
    path: &Path,
    bytes: &[u8],
    kind: &'static str,
) -> Result<Records<M>, CheckpointError> {
    let (mut records, mut at) = (Vec::new(), 0);
    while let Some((prefix, rest)) = bytes[at..].split_first_chunk::<4>() {
        let length = u32::from_ne_bytes(*prefix);
        if length > RECORD_BYTES_MAX {
            return Err(CheckpointError::TooLong { path: path.to_owned(), length });
        }
        let Some(body) = rest.get(..length as usize) else { break };
        let record = M::decode(body).map_err(|source| CheckpointError::Decode {
            path: path.to_owned(),
            kind,
            source,
        })?;
        records.push(record);
        at += 4 + length as usize;
    }
    Ok(Records { records, whole_bytes: at as u64, partial_bytes: (bytes.len() - at) as u64 })
}

/// The size of the records before the first damaged one. A power cut can leave zeros or other bytes in a file that was not synced.
pub(crate) fn intact_bytes<M: Message + Default>(bytes: &[u8]) -> usize {
    let mut at = 0;
    while let Some((prefix, rest)) = bytes[at..].split_first_chunk::<4>()
        && let Some(body) = rest.get(..u32::from_ne_bytes(*prefix) as usize)
        && !body.is_empty()
        && M::decode(body).is_ok()
    {
        at += 4 + body.len();
    }
    at
}

#[cfg(test)]
mod tests {
    use api::internal::{StatusUpdateRecord, status_update_record};
    use api::v1::FrameworkInfo;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_message_is_written_with_its_length_and_read_back() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("meta/slaves/S0/framework.info");
        let info = FrameworkInfo { user: "me".into(), name: "pi".into(), ..Default::default() };
        Write::message(path.clone(), &info).perform().unwrap();
        let bytes = fs::read(&path).unwrap();
        assert_eq!(bytes[..4], (info.encoded_len() as u32).to_ne_bytes());
        assert_eq!(read_records::<FrameworkInfo>(&path, "FrameworkInfo").unwrap().records, [info]);
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600, "others may not read it");
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1, "no temporary file stays");
    }

    #[test]
    fn a_file_is_replaced_only_if_it_changes_or_has_to_be_synced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("framework.pid");
        let text = |text: &str| Write::text(path.clone(), text);
        text("a").perform().unwrap();
        for (write, replaces) in [(text("a"), false), (text("b"), true), (text("b").durable(), true)] {
            let old = fs::File::open(&path).unwrap();
            write.perform().unwrap();
            assert_eq!(old.metadata().unwrap().nlink() == 0, replaces, "{write:?}");
        }
    }

    #[test]
    fn records_are_read_up_to_the_one_that_was_cut_off() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("task.updates");
        let ack = |n: u8| StatusUpdateRecord {
            r#type: status_update_record::Type::Ack as i32,
            update: None,
            uuid: Some(vec![n; 16]),
        };
        for n in 0..3 {
            Write::record(path.clone(), "/none".into(), &ack(n)).perform().unwrap();
        }
        let whole = fs::metadata(&path).unwrap().len();
        append(&path, &[40, 0, 0]).unwrap();
        let read = read_records::<StatusUpdateRecord>(&path, "StatusUpdateRecord").unwrap();
        assert_eq!(read.records, vec![ack(0), ack(1), ack(2)]);
        assert_eq!((read.whole_bytes, read.partial_bytes), (whole, 3));
    }

    #[test]
    fn if_an_append_fails_the_key_of_the_file_is_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let (records, key) = (directory.path().join("task.updates"), directory.path().join("task.info"));
        // A directory in place of the file makes the append fail even for root.
        fs::create_dir(&records).unwrap();
        Write::marker(key.clone()).perform().unwrap();
        let write = Write::record(records, key.clone(), &FrameworkInfo::default());
        assert!(matches!(write.perform(), Err(CheckpointError::LeftOut { .. })));
        assert!(!key.exists());
        fs::create_dir(&key).unwrap();
        assert!(matches!(write.perform(), Err(CheckpointError::Write { .. })), "the key cannot be deleted");
    }

    #[test]
    fn a_missing_file_has_no_records_and_garbage_is_an_error_that_names_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x");
        let read = || read_records::<FrameworkInfo>(&path, "FrameworkInfo");
        assert_eq!(read().unwrap().records, []);
        fs::write(&path, [3, 0, 0, 0, 0xff, 0xff, 0xff]).unwrap();
        let error = read().unwrap_err();
        assert!(error.to_string().ends_with("holds no FrameworkInfo"), "{error}");
        fs::write(&path, [0xff; 8]).unwrap();
        assert!(matches!(read(), Err(CheckpointError::TooLong { .. })));
    }

    #[test]
    fn a_link_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("runs/latest");
        for target in ["a", "b"] {
            Write::Link { path: path.clone(), target: target.into() }.perform().unwrap();
            assert_eq!(fs::read_link(&path).unwrap(), Path::new(target));
        }
    }
}
