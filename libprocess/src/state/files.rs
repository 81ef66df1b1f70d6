//! A [`StateStore`] with one file for each key, on a real or a simulated disk.
//!
//! A value is written to a temporary file, fsynced, and renamed over the old file, so a crash leaves the old or the new value.
//! A file holds a CRC-32 of the rest, the version and the value. Integers are little-endian.

use std::fmt::Write as _;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{StateStore, StoreError, Versioned};
use crate::actor::hosting::Environment;
use crate::future::{Future, Promise};

/// One directory.
pub(crate) trait Disk: Send + Sync {
    /// Takes an exclusive lock, until the result is dropped or the program exits.
    fn lock(&self, name: String) -> Future<io::Result<Box<dyn Send>>>;
    fn read(&self, name: String) -> Future<io::Result<Vec<u8>>>;
    /// Overwrites and fsyncs a file. After a crash, it may have any content.
    fn write(&self, name: String, content: Vec<u8>) -> Future<io::Result<()>>;
    /// Atomically replaces a file, and fsyncs the directory.
    fn rename(&self, from: String, to: String) -> Future<io::Result<()>>;
}

pub(crate) struct FileStore {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) environment: Arc<dyn Environment>,
}

impl FileStore {
    fn run<T: Send + 'static>(
        &self,
        task: impl std::future::Future<Output = T> + Send + 'static,
    ) -> Future<T> {
        let (promise, future) = Promise::new();
        self.environment.spawn_task(Box::pin(async move { promise.set(task.await) }));
        future
    }
}

impl StateStore for FileStore {
    fn read(&self, key: &str) -> Future<Result<Option<Versioned>, StoreError>> {
        let (disk, stem) = (self.disk.clone(), escaped(key));
        self.run(async move { read(&*disk, &stem).await })
    }

    fn compare_and_set(
        &self,
        key: &str,
        expected: Option<u64>,
        value: Vec<u8>,
    ) -> Future<Result<u64, StoreError>> {
        let (disk, stem) = (self.disk.clone(), escaped(key));
        self.run(async move {
            let _lock = done(disk.lock(format!("{stem}.lock"))).await.map_err(failed)?;
            if read(&*disk, &stem).await?.map(|stored| stored.version) != expected {
                return Err(StoreError::Conflict);
            }
            let version = expected.unwrap_or(0).wrapping_add(1);
            let checked = [&version.to_le_bytes()[..], &value].concat();
            let content = [&crc32fast::hash(&checked).to_le_bytes()[..], &checked].concat();
            done(disk.write(format!("{stem}.tmp"), content)).await.map_err(failed)?;
            done(disk.rename(format!("{stem}.tmp"), format!("{stem}.state"))).await.map_err(failed)?;
            Ok(version)
        })
    }
}

async fn read(disk: &dyn Disk, stem: &str) -> Result<Option<Versioned>, StoreError> {
    let content = match done(disk.read(format!("{stem}.state"))).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        content => content.map_err(failed)?,
    };
    let intact =
        content.split_first_chunk().filter(|(crc, rest)| **crc == crc32fast::hash(rest).to_le_bytes());
    match intact.and_then(|(_, rest)| rest.split_first_chunk()) {
        Some((version, value)) => {
            Ok(Some(Versioned { version: u64::from_le_bytes(*version), value: value.to_vec() }))
        }
        None => Err(StoreError::Failed(format!(
            "the file `{stem}.state` is damaged; restore it, or delete it to start without state"
        ))),
    }
}

async fn done<T>(operation: Future<io::Result<T>>) -> io::Result<T> {
    operation.await.map_err(io::Error::other)?
}

fn failed(error: io::Error) -> StoreError {
    StoreError::Failed(error.to_string())
}

/// Percent-encodes a key for a file name.
fn escaped(key: &str) -> String {
    key.bytes().fold(String::new(), |mut name, byte| {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' => name.push(byte.into()),
            _ => _ = write!(name, "%{byte:02X}"),
        }
        name
    })
}

/// A directory that is created on the first write.
pub(crate) struct RealDisk {
    pub(crate) directory: PathBuf,
    pub(crate) environment: Arc<dyn Environment>,
}

impl RealDisk {
    fn blocking<T: Send + 'static>(
        &self,
        name: String,
        operation: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Future<io::Result<T>> {
        let (path, (promise, future)) = (self.directory.join(name), Promise::new());
        self.environment.blocking(Box::new(move || {
            let with_path =
                |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
            promise.set(operation(&path).map_err(with_path));
        }));
        future
    }
}

impl Disk for RealDisk {
    fn lock(&self, name: String) -> Future<io::Result<Box<dyn Send>>> {
        self.blocking(name, |path| {
            create_parent(path)?;
            let file = create(path)?;
            file.lock()?;
            Ok(Box::new(file) as Box<dyn Send>)
        })
    }

    fn read(&self, name: String) -> Future<io::Result<Vec<u8>>> {
        self.blocking(name, |path| std::fs::read(path))
    }

    fn write(&self, name: String, content: Vec<u8>) -> Future<io::Result<()>> {
        self.blocking(name, move |path| {
            let mut file = create(path)?;
            file.write_all(&content)?;
            file.sync_all()
        })
    }

    fn rename(&self, from: String, to: String) -> Future<io::Result<()>> {
        self.blocking(to, move |path| {
            std::fs::rename(path.with_file_name(from), path)?;
            fsync_parent(path)
        })
    }
}

fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)
}

fn create_parent(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|parent| !parent.exists()) else { return Ok(()) };
    create_parent(parent)?;
    DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    fsync_parent(parent)
}

fn fsync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}
