//! One master's copy of the shipments.
//!
//! ```text
//! OWNER/cache/HASH                 every chunk of the owner
//! OWNER/SHIPMENT/HASH              a hard link to the chunk, so that the filesystem counts the references
//! OWNER/SHIPMENT/NAME.record
//! ```
//!
//! A disk that has a record also has all its chunks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use libprocess::Time;
use mesos_api::expiry::{Clocks, Countdowns, Expiry};
use serde::{Deserialize, Serialize};
use tempfile::{NamedTempFile, TempDir};

use super::Replicate;
use crate::protocol::{
    Data, Hash, NAMES_MAX, OBJECT_BYTES_MAX, Operation, RELEASED, Reply, StoreError, hash, hex,
};
use crate::tree::if_present;

const CACHE: &str = "cache";
const RECORD_SUFFIX: &str = ".record";
const NAME_BYTES_MAX: usize = 80;
/// How long a shipment is kept after its last write or active job, and an unreferenced chunk after its upload.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// What each directory entry is charged in addition to its content, so that the quota bounds inodes too.
const ENTRY_BYTES: u64 = 4096;
/// The maximum number of summaries in a reply.
pub(crate) const SUMMARIES_MAX: usize = 256;

/// Returns the hash that stands for an owner on the disks.
pub(crate) fn owner_key(owner: &str) -> u128 {
    hash(owner.as_bytes())[..16].iter().fold(0, |key, byte| key << 8 | u128::from(*byte))
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ShipmentKey {
    pub(crate) owner: u128,
    pub(crate) id: u64,
}

impl ShipmentKey {
    fn of(directory: &Path) -> Option<ShipmentKey> {
        let mut numbers = directory.iter().rev().map_while(|it| u128::from_str_radix(it.to_str()?, 16).ok());
        Some(ShipmentKey { id: numbers.next()?.try_into().ok()?, owner: numbers.next()? })
    }
}

/// What the masters compare of a shipment.
#[derive(Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) key: ShipmentKey,
    /// The hash of the names of its records.
    pub(crate) digest: Hash,
    /// The start of its retention.
    pub(crate) modified: SystemTime,
}

impl From<io::Error> for StoreError {
    fn from(error: io::Error) -> StoreError {
        StoreError::Disk(error.to_string())
    }
}

/// Describes what the disk of a directory lacks, such as `3 MB free`, if it counts as full. May block.
pub type Shortage = fn(&Path) -> Option<String>;

pub(crate) struct Disk {
    /// If `None`, the first request creates `temporary`.
    root: Option<PathBuf>,
    temporary: Option<TempDir>,
    limit: u64,
    shortage: Shortage,
    /// Bytes by owner directory. `None` until it is measured.
    usage: Option<BTreeMap<PathBuf, u64>>,
    /// Of the shipments that no job needs, by directory.
    countdowns: Countdowns<PathBuf>,
}

/// The directories that a request concerns.
struct Paths {
    owner: PathBuf,
    shipment: PathBuf,
}

impl Paths {
    fn new(root: &Path, owner: u128, shipment: u64) -> Paths {
        let owner = root.join(format!("{owner:032x}"));
        Paths { shipment: owner.join(format!("{shipment:016x}")), owner }
    }

    fn cached(&self, hash: &Hash) -> PathBuf {
        self.owner.join(CACHE).join(hex(hash))
    }
}

impl Disk {
    pub(crate) fn new(root: Option<PathBuf>, limit: u64, shortage: Shortage) -> Disk {
        Disk { root, temporary: None, limit, shortage, usage: None, countdowns: Countdowns::default() }
    }

    /// A write is fsynced when this returns.
    pub(crate) fn perform(&mut self, message: &Replicate) -> Result<Reply, StoreError> {
        let paths = Paths::new(&self.root()?, message.owner, message.request.shipment);
        let reply = self.apply(&paths, &message.request.operation)?;
        if let (Reply::Stored, Some(modified)) = (&reply, message.modified) {
            if_present(File::open(&paths.shipment).and_then(|it| it.set_modified(modified)))?;
        }
        Ok(reply)
    }

    fn apply(&mut self, paths: &Paths, operation: &Operation) -> Result<Reply, StoreError> {
        let found = |bytes: Option<Vec<u8>>| bytes.map_or(Reply::Missing, |bytes| Reply::Data(Data(bytes)));
        match operation {
            Operation::LinkChunk(hash) => self.link(paths, hash),
            Operation::PutChunk(Data(bytes)) => {
                let hash = hash(bytes);
                self.put(paths, &paths.cached(&hash), bytes)?;
                link_durably(paths, &hash)
            }
            Operation::GetChunk(expected) => {
                let bytes = if_present(fs::read(paths.shipment.join(hex(expected))))?;
                // Another master may have an intact copy, and the next upload must not link to this one.
                if bytes.as_ref().is_some_and(|bytes| hash(bytes) != *expected) {
                    if_present(fs::remove_file(paths.cached(expected)))?;
                    return Err(io::Error::other(format!("the chunk {} is corrupt", hex(expected))).into());
                }
                Ok(found(bytes))
            }
            Operation::PutRecord(name, Data(bytes)) => {
                let path = record_path(&paths.shipment, name)?;
                if !bytes.chunks(size_of::<Hash>()).all(|chunk| paths.shipment.join(hex(chunk)).exists()) {
                    return Ok(Reply::Missing);
                }
                // A release has to work when the quota is exhausted.
                if name == RELEASED {
                    if_present(File::create(path))?;
                } else {
                    self.put(paths, &path, bytes)?;
                }
                if_present(sync(&paths.shipment))?;
                Ok(Reply::Stored)
            }
            Operation::GetRecord(name) => {
                Ok(found(if_present(fs::read(record_path(&paths.shipment, name)?))?))
            }
            Operation::ListAfter(after) => {
                let names = record_names(&paths.shipment)?.into_iter().filter(|name| name > after);
                Ok(Reply::Names(names.take(NAMES_MAX).collect()))
            }
            Operation::Repair(_) => Err(StoreError::Invalid),
        }
    }

    /// Describes the first [`SUMMARIES_MAX`] shipments whose keys sort after `after`.
    pub(crate) fn summaries(&self, after: Option<ShipmentKey>) -> io::Result<Vec<Summary>> {
        let Some(root) = &self.root else { return Ok(Vec::new()) };
        let mut shipments = BTreeMap::new();
        for owner in entries(root)? {
            shipments.extend(
                entries(&owner)?.into_iter().filter_map(|path| Some((ShipmentKey::of(&path)?, path))),
            );
        }
        let summarize = |(key, path): (_, PathBuf)| {
            let digest = hash(record_names(&path)?.join(" ").as_bytes());
            Ok(Summary { key, digest, modified: path.metadata()?.modified()? })
        };
        shipments
            .into_iter()
            .filter(|(key, _)| Some(*key) > after)
            .take(SUMMARIES_MAX)
            .map(summarize)
            .collect()
    }

    /// Deletes the released and expired shipments, except for those in `active`, which has owners and IDs.
    pub(crate) fn sweep(&mut self, active: &[(String, u64)], now: Clocks) -> Result<(), StoreError> {
        let Some(root) = &self.root else { return Ok(()) };
        let active: BTreeSet<_> =
            active.iter().map(|(owner, id)| Paths::new(root, owner_key(owner), *id).shipment).collect();
        self.usage = None;
        let mut unused = Vec::new();
        for owner in entries(root)? {
            for shipment in entries(&owner)?.into_iter().filter(|it| !it.ends_with(CACHE)) {
                if active.contains(&shipment) {
                    File::open(shipment)?.set_modified(UNIX_EPOCH + (now.wall - Time::EPOCH))?;
                } else if record_path(&shipment, RELEASED)?.exists() {
                    fs::remove_dir_all(shipment)?;
                } else {
                    let written =
                        shipment.metadata()?.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
                    unused.push((shipment, Expiry::after(Time::EPOCH + written, RETENTION)));
                }
            }
        }
        self.countdowns.expired(unused, now).into_iter().try_for_each(fs::remove_dir_all)?;
        // An unreferenced chunk only saves an upload, so its date suffices.
        let is_old = |it: &Metadata| {
            it.modified().is_ok_and(|at| at + RETENTION < UNIX_EPOCH + (now.wall - Time::EPOCH))
        };
        Ok(entries(root)?.iter().try_for_each(|owner| evict(owner, is_old))?)
    }

    fn root(&mut self) -> io::Result<PathBuf> {
        if let Some(root) = &self.root {
            return Ok(root.clone());
        }
        let temporary = self.temporary.insert(TempDir::with_prefix("mesos-shipping-")?);
        Ok(self.root.insert(temporary.path().to_owned()).clone())
    }

    fn link(&mut self, paths: &Paths, hash: &Hash) -> Result<Reply, StoreError> {
        if paths.cached(hash).exists() {
            self.reserve(&paths.owner, ENTRY_BYTES)?;
        }
        // The reservation may have evicted the chunk.
        if paths.cached(hash).exists() { link_durably(paths, hash) } else { Ok(Reply::Missing) }
    }

    /// Creates the file unless it exists. Charges for a link too.
    fn put(&mut self, paths: &Paths, path: &Path, bytes: &[u8]) -> Result<(), StoreError> {
        if bytes.len() > OBJECT_BYTES_MAX {
            return Err(StoreError::Invalid);
        }
        self.reserve(&paths.owner, bytes.len() as u64 + 2 * ENTRY_BYTES)?;
        if !path.exists() {
            let cache = paths.owner.join(CACHE);
            create_durably(&cache)?;
            create_durably(&paths.shipment)?;
            // After a crash, the temporary file is evicted like an unreferenced chunk.
            let mut file = NamedTempFile::new_in(cache)?;
            file.write_all(bytes)?;
            file.as_file().sync_data()?;
            file.persist(path).map_err(io::Error::from)?;
        }
        Ok(())
    }

    /// Charges the owner. Evicts the unreferenced chunks if there is no room.
    fn reserve(&mut self, owner: &Path, n_bytes: u64) -> Result<(), StoreError> {
        let root = self.root()?;
        self.charge(&root, owner, n_bytes).or_else(|_| {
            entries(&root)?.iter().try_for_each(|owner| evict(owner, |_| true))?;
            self.usage = None;
            self.charge(&root, owner, n_bytes)
        })
    }

    fn charge(&mut self, root: &Path, owner: &Path, n_bytes: u64) -> Result<(), StoreError> {
        create_durably(root)?;
        if let Some(lack) = (self.shortage)(root) {
            return Err(io::Error::other(format!("its disk has {lack}")).into());
        }
        let usage = match &mut self.usage {
            Some(usage) => usage,
            none => none.insert(measure(root)?),
        };
        let (total, own) = (usage.values().sum::<u64>(), usage.get(owner).copied().unwrap_or(0));
        if total + n_bytes > self.limit || own + n_bytes > self.limit / 2 {
            return Err(StoreError::Full { limit: self.limit });
        }
        usage.insert(owner.to_owned(), own + n_bytes);
        Ok(())
    }
}

fn record_path(shipment: &Path, name: &str) -> Result<PathBuf, StoreError> {
    let is_valid =
        name.len() <= NAME_BYTES_MAX && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-');
    is_valid.then(|| shipment.join(format!("{name}{RECORD_SUFFIX}"))).ok_or(StoreError::Invalid)
}

fn record_names(shipment: &Path) -> io::Result<Vec<String>> {
    let name = |path: &PathBuf| Some(path.file_name()?.to_str()?.strip_suffix(RECORD_SUFFIX)?.to_owned());
    let mut names: Vec<_> = entries(shipment)?.iter().filter_map(name).collect();
    names.sort_unstable();
    Ok(names)
}

fn link_durably(paths: &Paths, hash: &Hash) -> Result<Reply, StoreError> {
    create_durably(&paths.shipment)?;
    let link = paths.shipment.join(hex(hash));
    if !link.exists() {
        fs::hard_link(paths.cached(hash), link)?;
    }
    sync(&paths.shipment)?;
    Ok(Reply::Stored)
}

fn create_durably(directory: &Path) -> io::Result<()> {
    let Some(parent) = directory.parent().filter(|_| !directory.exists()) else { return Ok(()) };
    create_durably(parent)?;
    DirBuilder::new().mode(0o700).create(directory)?;
    sync(parent)
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// A missing directory has no entries.
fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    if_present(fs::read_dir(directory))?.into_iter().flatten().map(|entry| Ok(entry?.path())).collect()
}

fn evict(owner: &Path, is_due: impl Fn(&Metadata) -> bool) -> io::Result<()> {
    for path in entries(&owner.join(CACHE))? {
        let chunk = path.metadata()?;
        if chunk.nlink() == 1 && is_due(&chunk) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn measure(root: &Path) -> io::Result<BTreeMap<PathBuf, u64>> {
    entries(root)?.into_iter().map(|owner| size(&owner).map(|size| (owner, size))).collect()
}

/// Divides the size of a file among its hard links.
fn size(path: &Path) -> io::Result<u64> {
    let file = path.symlink_metadata()?;
    let content = match file.is_dir() {
        true => entries(path)?.iter().map(|it| size(it)).sum::<io::Result<u64>>()?,
        false => file.len() / file.nlink().max(1),
    };
    Ok(ENTRY_BYTES + content)
}
