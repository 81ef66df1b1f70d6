//! The disk of a simulated agent. A power cut loses or tears writes that were not fsynced.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesos_agent::{CheckpointError, Disk, Write};
use parking_lot::Mutex;
use rand::RngExt as _;
use rand::rngs::StdRng;

/// Counts crash points until the agent crashes. There is one before and after each write and each
/// containerizer call.
#[derive(Clone, Default)]
pub struct Countdown(Arc<Mutex<Option<usize>>>);

impl Countdown {
    pub fn set(&self, n_points: Option<usize>) {
        *self.0.lock() = n_points;
    }

    pub fn is_over(&self) -> bool {
        *self.0.lock() == Some(0)
    }

    /// Runs `act` between two crash points, unless the agent has crashed.
    pub fn around(&self, act: impl FnOnce()) {
        self.pass();
        if !self.is_over() {
            act();
            self.pass();
        }
    }

    fn pass(&self) {
        if let Some(left) = &mut *self.0.lock() {
            *left = left.saturating_sub(1);
        }
    }
}

#[derive(Clone, PartialEq)]
enum Entry {
    File(Vec<u8>),
    Link(PathBuf),
    Directory,
}

type Entries = BTreeMap<PathBuf, Entry>;

#[derive(Default)]
pub struct MemoryDisk {
    entries: Mutex<Entries>,
    synced: Mutex<Entries>,
    pub countdown: Countdown,
}

impl MemoryDisk {
    pub fn cut_power(&self, rng: &mut StdRng) {
        let (mut entries, mut synced) = (self.entries.lock(), self.synced.lock());
        let damage = [0.1, 0.5, 1.0][rng.random_range(0..3)];
        for (path, mut entry) in std::mem::take(&mut *entries) {
            if synced.get(&path) != Some(&entry) && rng.random_bool(damage) {
                let (Entry::File(bytes), true) = (&mut entry, rng.random_bool(0.5)) else { continue };
                let intact = rng.random_range(0..=bytes.len());
                match rng.random_range(0..3) {
                    0 => bytes.truncate(intact),
                    1 => bytes[intact..].fill(0),
                    _ => bytes.fill(0),
                }
            }
            synced.insert(path, entry);
        }
        entries.clone_from(&synced);
    }
}

fn apply(write: Write, entries: &mut Entries) {
    match write {
        Write::Replace { path, bytes } => drop(entries.insert(path, Entry::File(bytes))),
        Write::Append { path, offset, bytes, header } => {
            if let Some(Entry::File(all)) = entries.get_mut(&path) {
                all.resize(offset as usize, 0);
                all.extend(bytes);
                all[..header.len()].copy_from_slice(&header);
            }
        }
        Write::Link { path, target } => drop(entries.insert(path, Entry::Link(target))),
        Write::Directory { path } => drop(entries.insert(path, Entry::Directory)),
        // Only destroyed volumes are renamed, and volumes are empty here.
        Write::Remove { path } | Write::Rename { path, .. } => drop(entries.remove(&path)),
        Write::Empty { .. } | Write::Reserve { .. } => {}
        Write::Durable(write) => apply(*write, entries),
    }
}

impl Disk for MemoryDisk {
    fn write(&self, write: &Write) -> Result<(), CheckpointError> {
        if matches!(write, Write::Append { .. }) && !self.entries.lock().contains_key(write.path()) {
            return Err(CheckpointError::Write {
                path: write.path().into(),
                source: io::ErrorKind::NotFound.into(),
            });
        }
        self.countdown.around(|| {
            apply(write.clone(), &mut self.entries.lock());
            if matches!(write, Write::Durable(_)) {
                apply(write.clone(), &mut self.synced.lock());
            }
        });
        Ok(())
    }

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, CheckpointError> {
        Ok(self.entries.lock().get(path).and_then(|entry| match entry {
            Entry::File(bytes) => Some(bytes.clone()),
            _ => None,
        }))
    }

    fn list(&self, directory: &Path) -> Result<Vec<String>, CheckpointError> {
        let entries = self.entries.lock();
        let below = entries.keys().filter_map(|path| path.strip_prefix(directory).ok()?.iter().next());
        let names: BTreeSet<_> = below.filter_map(|name| name.to_str()).map(str::to_owned).collect();
        Ok(names.into_iter().collect())
    }

    fn link_target(&self, link: &Path) -> Result<Option<PathBuf>, CheckpointError> {
        Ok(self.entries.lock().get(link).and_then(|entry| match entry {
            Entry::Link(target) => Some(target.clone()),
            _ => None,
        }))
    }

    fn probe(&self, _: &Path) -> Result<(), CheckpointError> {
        Ok(())
    }

    fn remove(&self, directory: &Path) -> io::Result<()> {
        for entries in [&self.entries, &self.synced] {
            entries.lock().retain(|path, _| !path.starts_with(directory));
        }
        Ok(())
    }

    fn usage(&self) -> Option<f64> {
        None
    }
}
