//! Checkpoints: the files from which a restarted agent recovers. A reader sees either a complete checkpoint
//! or none.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test waits with a deadline"))]

mod disk;
mod files;
pub mod journal;
mod layout;
mod log;
mod mount;
mod tree;

use std::path::{Path, PathBuf};
use std::{fs, io};

use prost::Message;

pub use self::disk::{Disk, FileSystem};
use self::files::{append, fsync_ancestors, link, parent, remove, rename, replace, reserve};
pub use self::layout::{ExecutorPath, LATEST, Layout, is_mount};
pub use self::log::{Damage, Log};
pub use self::mount::{DiskMatch, MountDisk};
pub use self::tree::{allocated, for_each_entry, remove_tree};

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
    /// A read failed.
    #[error("could not read checkpoint `{path}`")]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A record is longer than the rest of its file.
    #[error("checkpoint `{path}` ends in the middle of a record")]
    Truncated {
        /// The file.
        path: PathBuf,
    },
    /// A [`Log`] is damaged.
    #[error("checkpoint `{path}` is damaged")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: Damage,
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
    /// Adds bytes to a [`Log`], and then overwrites its header.
    Append {
        /// The file, which must exist.
        path: PathBuf,
        /// Where the bytes go.
        offset: u64,
        /// The new records.
        bytes: Vec<u8>,
        /// The new start of the file.
        header: Vec<u8>,
    },
    /// Allocates disk space to a file without changing its size, if the file system can. See fallocate(2).
    Reserve {
        /// The file, which must exist.
        path: PathBuf,
        /// The start of the range, in bytes.
        offset: u64,
        /// Its length.
        length: u64,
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
    /// A write that is fsynced and so survives power loss. Too slow for each task.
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
            | Write::Reserve { path, .. }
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
    /// Returns `CheckpointError::Write` on an I/O error.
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
            Write::Append { offset, bytes, header, .. } => append(path, *offset, bytes, header),
            Write::Reserve { offset, length, .. } => reserve(path, *offset, *length),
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

/// Reads all records from `path`. A missing file has no records.
///
/// # Errors
///
/// Returns `CheckpointError::Read` on an I/O error, and `CheckpointError::Truncated` or
/// `CheckpointError::Decode` for a corrupt record.
pub fn read_records<M: Message + Default>(
    path: &Path,
    kind: &'static str,
) -> Result<Vec<M>, CheckpointError> {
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

/// Decodes the records in `bytes`, the content of `path`.
///
/// # Errors
///
/// Returns `CheckpointError::Truncated` or `CheckpointError::Decode` if a record is not a whole and valid `kind`.
pub fn parse_records<M: Message + Default>(
    path: &Path,
    bytes: &[u8],
    kind: &'static str,
) -> Result<Vec<M>, CheckpointError> {
    let (mut records, mut rest) = (Vec::new(), bytes);
    while !rest.is_empty() {
        let split = rest
            .split_first_chunk()
            .and_then(|(length, rest)| rest.split_at_checked(u32::from_ne_bytes(*length) as usize));
        let (body, after) = split.ok_or_else(|| CheckpointError::Truncated { path: path.to_owned() })?;
        let record = M::decode(body).map_err(|source| CheckpointError::Decode {
            path: path.to_owned(),
            kind,
            source,
        })?;
        records.push(record);
        rest = after;
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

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
        assert_eq!(read_records::<FrameworkInfo>(&path, "FrameworkInfo").unwrap(), [info]);
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600, "others may not read it");
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1, "no temporary file stays");
    }

    #[test]
    fn a_missing_file_has_no_records_and_garbage_is_an_error_that_names_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x");
        let read = || read_records::<FrameworkInfo>(&path, "FrameworkInfo");
        assert_eq!(read().unwrap(), []);
        fs::write(&path, [3, 0, 0, 0, 0xff, 0xff, 0xff]).unwrap();
        let error = read().unwrap_err();
        assert!(error.to_string().ends_with("FrameworkInfo"), "{error}");
        fs::write(&path, [0xff; 8]).unwrap();
        assert!(matches!(read(), Err(CheckpointError::Truncated { .. })));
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
