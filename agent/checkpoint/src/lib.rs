//! Checkpoints: the files from which a restarted agent recovers. A reader sees either a complete checkpoint
//! or none.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test waits with a deadline"))]

mod disk;
mod files;
pub mod journal;
mod layout;
mod mount;
mod space;
mod tree;

use std::path::{Path, PathBuf};
use std::{fs, io};

use prost::Message;

pub use self::disk::{Disk, FileSystem};
use self::files::{append, fsync_ancestors, link, parent, remove, rename, replace};
pub use self::layout::{CONTAINER_INFO, ExecutorPath, LATEST, Layout, SENTINEL, TASK_INFO, is_mount};
pub use self::mount::{DiskMatch, MountDisk};
pub use self::space::{Capacity, DiskSpace};
pub use self::tree::{allocated_bytes, for_each_entry, remove_tree};

/// Maximum record size. Each record arrived in one message, and messages are smaller than this, so a larger
/// length prefix indicates corruption.
const RECORD_BYTES_MAX: u32 = 256 * 1024 * 1024;

/// An error reading or writing a checkpoint.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// A write failed.
    #[error("could not write checkpoint `{path}`")]
    Write {
        /// The file, link or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// [`Write::Empty`] failed.
    #[error("could not erase the destroyed volume on `{path}`")]
    Erase {
        /// The disk's mount point.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// An append failed, so the log's key file was deleted. See [`Write::Append`].
    #[error("could not write checkpoint `{path}`; its task is no longer checkpointed")]
    LeftOut {
        /// The record log.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A read failed.
    #[error("could not read checkpoint `{path}`")]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A length prefix exceeds the maximum record size.
    #[error(
        "checkpoint `{path}` has a record of {length} bytes, more than the maximum of {RECORD_BYTES_MAX}"
    )]
    TooLong {
        /// The file.
        path: PathBuf,
        /// The length prefix, in bytes.
        length: u32,
    },
    /// A record does not decode as the expected message type.
    #[error("checkpoint `{path}` does not contain a valid {kind}")]
    Decode {
        /// The file.
        path: PathBuf,
        /// The name of the expected message type.
        kind: &'static str,
        /// The protobuf decoding error.
        source: prost::DecodeError,
    },
}

/// A file system change represented as a value, so that the workload can request it without doing I/O.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// Replaces the content of a file atomically.
    Replace {
        /// The file. Missing directories are created.
        path: PathBuf,
        /// The new content.
        bytes: Vec<u8>,
    },
    /// Appends bytes to a file.
    Append {
        /// The file. It is created if it does not exist, with its directories.
        path: PathBuf,
        /// The bytes to append.
        bytes: Vec<u8>,
        /// The file whose existence makes `path` valid. It is deleted if the append fails, so that stale
        /// records are never read.
        key: PathBuf,
    },
    /// Creates or replaces a symbolic link.
    Link {
        /// The link.
        path: PathBuf,
        /// The link target.
        target: PathBuf,
    },
    /// Creates a directory, if it does not exist.
    Directory {
        /// The directory. Missing parents are created too.
        path: PathBuf,
    },
    /// Renames a directory that is to be deleted, if it exists. On a full disk, deletes it instead.
    Rename {
        /// The directory.
        path: PathBuf,
        /// The new path. Missing parents are created.
        to: PathBuf,
    },
    /// Moves a `MOUNT` disk's contents aside for deletion. On a full disk, deletes them instead. Does nothing if the disk
    /// is not at its mount point, or if the volume is [unused](MountDisk::unused).
    Empty {
        /// The disk to empty.
        disk: Box<MountDisk>,
        /// The destination, a child of the disk's [`Layout::destroyed_volumes`]. Missing directories are created.
        into: PathBuf,
    },
    /// Removes a file or link, if it exists.
    Remove {
        /// The file.
        path: PathBuf,
    },
    /// A write that is fsynced and so survives power loss. Too slow for per-task files.
    Durable(Box<Write>),
}

impl Write {
    /// Returns this write, followed by an fsync.
    #[must_use]
    pub fn durable(self) -> Write {
        Write::Durable(Box::new(self))
    }

    /// Returns whether this write supersedes earlier writes to the same file.
    fn replaces(&self) -> bool {
        match self {
            Write::Durable(write) => write.replaces(),
            write => matches!(write, Write::Replace { .. }),
        }
    }

    /// Replaces a file with one message in Mesos's checkpoint format: a 4-byte native-endian length, then the
    /// protobuf encoding.
    pub fn message(path: PathBuf, message: &impl Message) -> Write {
        Write::Replace { path, bytes: record(message) }
    }

    /// Like [`Write::message`], with one record for each message.
    pub fn messages(path: PathBuf, messages: &[impl Message]) -> Write {
        Write::Replace { path, bytes: messages.iter().flat_map(record).collect() }
    }

    /// Appends a record to a file, which is read only if `key` exists.
    pub fn record(path: PathBuf, key: PathBuf, message: &impl Message) -> Write {
        Write::Append { path, bytes: record(message), key }
    }

    /// Replaces a file with text.
    pub fn text(path: PathBuf, text: impl Into<String>) -> Write {
        Write::Replace { path, bytes: text.into().into_bytes() }
    }

    /// Creates an empty marker file.
    pub fn marker(path: PathBuf) -> Write {
        Write::Replace { path, bytes: Vec::new() }
    }

    /// Returns the path that this write changes.
    pub fn path(&self) -> &Path {
        match self {
            Write::Replace { path, .. }
            | Write::Append { path, .. }
            | Write::Link { path, .. }
            | Write::Directory { path }
            | Write::Rename { path, .. }
            | Write::Remove { path } => path,
            Write::Empty { disk, .. } => &disk.root,
            Write::Durable(write) => write.path(),
        }
    }

    /// Applies the write. Blocks on I/O.
    ///
    /// # Errors
    ///
    /// Returns `CheckpointError::LeftOut` if an append failed and its key file was deleted, and
    /// `CheckpointError::Write` for any other I/O error.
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
            Write::Empty { disk, into } => {
                return disk
                    .erase(into)
                    .map_err(|source| CheckpointError::Erase { path: path.to_owned(), source });
            }
            Write::Remove { .. } => remove(path),
        };
        written.map_err(|source| CheckpointError::Write { path: path.to_owned(), source })
    }

    /// Fsyncs the directories that the write touched.
    fn sync(&self) -> io::Result<()> {
        match self {
            Write::Append { path, .. } | Write::Directory { path } => fsync_ancestors(path),
            Write::Rename { path, to } => fsync_ancestors(to).and_then(|()| fsync_ancestors(parent(path))),
            Write::Empty { disk, .. } if disk.unused.exists() => Ok(()),
            Write::Empty { disk, into } => fsync_ancestors(into).and_then(|()| fsync_ancestors(&disk.root)),
            write => fsync_ancestors(parent(write.path())),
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

/// The decoded content of a record log.
#[derive(Debug)]
pub struct Records<M> {
    /// The complete records, in order.
    pub records: Vec<M>,
    /// Total size of the complete records. Any bytes after them are a torn write from a crash.
    pub whole_bytes: u64,
    /// Size of the trailing partial record.
    pub partial_bytes: u64,
}

/// Reads all complete records from `path`. A missing file has no records.
///
/// # Errors
///
/// Returns `CheckpointError::Read` on an I/O error, and `CheckpointError::TooLong` or
/// `CheckpointError::Decode` for a corrupt record.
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

/// Decodes the complete records in `bytes`, the content of `path`. A partial last record is not an error,
/// because an append may be interrupted. A record that is not a valid `kind` is an error.
pub fn parse_records<M: Message + Default>(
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

/// Returns the size of the records before the first corrupt one. Power loss can leave zeros or garbage in a
/// file that was not fsynced.
pub fn intact_bytes<M: Message + Default>(bytes: &[u8]) -> usize {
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
    use std::os::unix::fs::MetadataExt;

    use mesos_api::internal::{StatusUpdateRecord, status_update_record};
    use mesos_api::v1::FrameworkInfo;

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
        assert!(error.to_string().ends_with("FrameworkInfo"), "{error}");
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
