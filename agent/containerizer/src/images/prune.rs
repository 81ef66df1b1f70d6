//! Garbage collection of unused images.
//!
//! 1. An image is in use from before its first layer is looked up or stored, so a prune can run during a pull.
//! 2. A pull that finds the disk under pressure prunes once before it writes on, so that unused images do not fill the disk.
//! 3. A pull fails rather than take the last space from the running tasks and the daemons.
//! 4. A pull that runs out of space before it has pruned, as under a quota, prunes and starts over.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use mesos_api::error::with_causes;
use mesos_disk_space::DiskSpace;
use serde::{Deserialize, Serialize};

use super::ImageSettings;
use super::progress::Progress;
use super::reference::{InvalidReference, Reference};
use super::store::{Store, read};
use crate::plan::Image;

/// The file in a container's provisioner directory that lists its layers.
pub(crate) const LAYERS: &str = "layers";
/// The prefix of a layer in `staging` that is being deleted.
const REMOVED: &str = "removed-";

/// The configuration of automatic image garbage collection (`--image_gc_config`).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImageGcConfig {
    /// The fraction of the disk to keep free, from 0 to 1.
    #[serde(default = "headroom")]
    image_disk_headroom: f64,
    /// How often disk usage is checked.
    #[serde(default)]
    image_disk_watch_interval: Interval,
    #[serde(default)]
    excluded_images: Vec<Excluded>,
}

fn headroom() -> f64 {
    0.1
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Interval {
    nanoseconds: u64,
}

impl Default for Interval {
    fn default() -> Interval {
        Interval { nanoseconds: 3600 * 1_000_000_000 }
    }
}

/// An image to keep, in the shape of the `Image` message.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Excluded {
    docker: DockerImage,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct DockerImage {
    name: String,
}

/// `--image_gc_config` is invalid.
#[derive(Debug, thiserror::Error)]
pub enum GcConfigError {
    /// The JSON is malformed or has an unknown field.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The headroom is not a fraction.
    #[error("`image_disk_headroom` must be between 0 and 1")]
    Headroom,
    /// The name of an excluded image is invalid.
    #[error("`excluded_images`: {0}")]
    ExcludedImage(InvalidReference),
}

impl ImageGcConfig {
    /// Reads the flag.
    ///
    /// # Errors
    /// [`GcConfigError`] if the JSON or one of its values is invalid.
    pub fn parse(json: &str) -> Result<ImageGcConfig, GcConfigError> {
        let config: ImageGcConfig = serde_json::from_str(json)?;
        if !(0.0..=1.0).contains(&config.image_disk_headroom) {
            return Err(GcConfigError::Headroom);
        }
        config.excluded().map_err(GcConfigError::ExcludedImage)?;
        Ok(config)
    }

    pub(super) fn interval(&self) -> std::time::Duration {
        std::time::Duration::from_nanos(self.image_disk_watch_interval.nanoseconds.max(1_000_000))
    }

    pub(super) fn excluded(&self) -> Result<Vec<Reference>, InvalidReference> {
        self.excluded_images.iter().map(|image| image.docker.name.parse()).collect()
    }

    /// Returns whether the free bytes or inodes on the filesystem of `directory` are below the headroom.
    pub(super) fn is_due(&self, directory: &Path) -> bool {
        DiskSpace::of(directory).is_some_and(|it| 1.0 - it.usage() < self.image_disk_headroom)
    }
}

/// Unused images could not be removed.
#[derive(Debug, thiserror::Error)]
pub enum PruneError {
    /// The name of an excluded image is invalid. Nothing was removed.
    #[error(transparent)]
    ExcludedImage(#[from] InvalidReference),
    /// Deleting files failed. Some images may have been removed.
    #[error("cannot remove images")]
    Io(#[from] io::Error),
}

/// The images that this agent's containers use or are about to use, and the images that stacks have pinned.
#[derive(Default)]
pub(super) struct ImagesInUse {
    images: Mutex<Vec<Weak<Image>>>,
    digests: Mutex<BTreeSet<String>>,
    /// Held for a whole prune, so that none returns while another is still freeing space.
    pruning: Mutex<()>,
}

impl ImagesInUse {
    /// Blocks while a prune selects and renames layers.
    fn lock(&self) -> MutexGuard<'_, Vec<Weak<Image>>> {
        self.images.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Protects an image's layers, also those that are not stored yet, until the last reference is dropped. Blocks.
    pub(super) fn add(&self, image: Image) -> Arc<Image> {
        let (image, mut images) = (Arc::new(image), self.lock());
        images.retain(|image| image.strong_count() > 0);
        images.push(Arc::downgrade(&image));
        image
    }

    pub(super) fn keep(&self, digests: BTreeSet<String>) {
        *self.digests.lock().unwrap_or_else(PoisonError::into_inner) = digests;
    }

    fn is_kept(&self, image: &Image) -> bool {
        self.digests.lock().unwrap_or_else(PoisonError::into_inner).contains(&image.digest)
    }
}

/// Collects the layers of the containers under a directory, including nested containers and containers from a
/// previous agent run.
fn provisioned(containers: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(containers).into_iter().flatten().flatten() {
        let layers = fs::read_to_string(entry.path().join(LAYERS)).unwrap_or_default();
        found.extend(layers.lines().map(str::to_owned));
        provisioned(&entry.path().join("containers"), found);
    }
}

impl Store {
    /// Rules 2 and 3. A pull calls it for each chunk that it reads. Blocks.
    pub(super) fn make_room(&self, progress: &Progress) -> io::Result<()> {
        let ImageSettings { store, headroom, .. } = &self.settings;
        let pressure = || DiskSpace::of(store).filter(|it| it.is_under_pressure(*headroom));
        if pressure().is_none() {
            return Ok(());
        }
        progress.pruned.get_or_init(|| self.prune_or_warn());
        let Some(space @ DiskSpace { bytes, inodes }) = pressure() else { return Ok(()) };
        let left = if space.spare().bytes == 0 {
            format!("{} MB", bytes.available >> 20)
        } else if space.spare().inodes == 0 {
            format!("{} inodes", inodes.available)
        } else {
            return Ok(());
        };
        Err(io::Error::new(
            io::ErrorKind::StorageFull,
            format!("it does not fit on the disk, which has {left} left"),
        ))
    }

    pub(super) fn prune_or_warn(&self) {
        if let Err(error) = self.prune(Vec::new()) {
            tracing::warn!(error = with_causes(&error), "cannot free disk space");
        }
    }

    /// Removes every image that is not in use, unless `excluded` or `--image_gc_config` names it. Blocks.
    pub(super) fn prune(&self, mut excluded: Vec<Reference>) -> Result<(), PruneError> {
        excluded.extend(self.settings.gc.as_ref().map_or(Ok(Vec::new()), ImageGcConfig::excluded)?);
        let _pruning = self.in_use.pruning.lock().unwrap_or_else(PoisonError::into_inner);
        let index = self.in_use.lock();
        let mut used: BTreeSet<_> =
            index.iter().filter_map(Weak::upgrade).flat_map(|it| it.layers.clone()).collect();
        provisioned(&self.settings.provisioned, &mut used);
        let entries =
            |part: &str| fs::read_dir(self.settings.store.join(part)).into_iter().flatten().flatten();
        let (mut layers, mut n_removed) = (used.clone(), 0);
        // A name that begins with a dot is the temporary file of a record that is being written.
        for path in entries("images").filter(|it| !has_prefix(it, ".")).map(|entry| entry.path()) {
            let image: Option<Image> = read(&path).ok();
            match image {
                Some(image)
                    if excluded.iter().any(|it| super::store::is_record_of(&path, it))
                        || self.in_use.is_kept(&image)
                        || image.layers.iter().all(|it| used.contains(it)) =>
                {
                    layers.extend(image.layers);
                }
                _ => {
                    fs::remove_file(&path)?;
                    n_removed += 1;
                }
            }
        }
        let mut unused =
            entries("layers").filter(|it| !it.file_name().to_str().is_some_and(|it| layers.contains(it)));
        // Rename first, so that a layer disappears atomically. A full disk has no room for a directory to hold it.
        let renamed = unused.try_for_each(|layer| {
            fs::rename(layer.path(), self.staging()?.join(format!("{REMOVED}{}", uuid::Uuid::new_v4())))
        });
        drop(index);
        let removed: Vec<_> = entries("staging").filter(|it| has_prefix(it, REMOVED)).collect();
        if !removed.is_empty() {
            // Fsync the renames, so that a half-deleted layer cannot reappear after a power loss.
            fs::File::open(self.settings.store.join("layers"))?.sync_all()?;
        }
        if n_removed > 0 {
            tracing::info!(images = n_removed, "removed unused images");
        }
        let results: Vec<_> = removed.iter().map(|it| mesos_checkpoint::remove_tree(it.path())).collect();
        Ok(results.into_iter().fold(renamed, Result::and)?)
    }
}

fn has_prefix(entry: &fs::DirEntry, prefix: &str) -> bool {
    entry.file_name().as_encoded_bytes().starts_with(prefix.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn used_and_excluded_images_are_not_pruned() {
        let directory = tempfile::tempdir().unwrap();
        let settings = ImageSettings::in_directory(directory.path());
        let (place, store) = (settings.store.clone(), Store::new(settings.clone()));
        let add = |name: &str, layers: &[&str]| {
            let image = Image {
                digest: name.to_owned(),
                layers: layers.iter().map(|it| (*it).to_owned()).collect(),
                runtime: Default::default(),
            };
            layers.iter().for_each(|layer| fs::create_dir_all(place.join("layers").join(layer)).unwrap());
            fs::create_dir_all(place.join("images")).unwrap();
            let name: Reference = name.parse().unwrap();
            fs::write(store.image(&name), serde_json::to_vec(&image).unwrap()).unwrap();
            image
        };
        let running = add("running:1", &["base", "running"]);
        add("old:1", &["base", "old"]);
        add("kept:1", &["kept"]);
        add("pinned:1", &["pinned"]);
        add("recovered:1", &["recovered"]);
        let container = settings.provisioned.join("outer/containers/inner");
        fs::create_dir_all(&container).unwrap();
        fs::write(container.join(LAYERS), "recovered\n").unwrap();
        let running = store.in_use.add(running);
        store.in_use.keep(["pinned:1".to_owned()].into());
        store.prune(vec!["kept:1".parse().unwrap()]).unwrap();
        let left = || -> BTreeSet<_> {
            let layers = fs::read_dir(place.join("layers")).unwrap();
            layers.map(|it| it.unwrap().file_name().into_string().unwrap()).collect()
        };
        assert_eq!(left(), ["base", "kept", "pinned", "recovered", "running"].map(str::to_owned).into());
        drop(running);
        store.prune(Vec::new()).unwrap();
        assert_eq!(fs::read_dir(place.join("images")).unwrap().count(), 2);
        assert_eq!(left(), ["pinned", "recovered"].map(str::to_owned).into());
    }

    #[test]
    fn flag_accepts_the_mesos_format() {
        let config = ImageGcConfig::parse(
            r#"{"image_disk_headroom": 0.2, "image_disk_watch_interval": {"nanoseconds": 5000000000},
                "excluded_images": [{"type": "DOCKER", "docker": {"name": "alpine:3"}}]}"#,
        );
        let config = config.unwrap();
        assert_eq!((config.interval().as_secs(), config.excluded().unwrap().len()), (5, 1));
        assert_eq!(ImageGcConfig::parse("{}").unwrap().interval().as_secs(), 3600);
        assert!(ImageGcConfig::parse(r#"{"image_disk_headroom": 2}"#).is_err());
    }
}
