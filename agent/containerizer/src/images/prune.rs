//! Garbage collection of unused images.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, TryLockError, Weak};

use serde::{Deserialize, Serialize};

use super::reference::{InvalidReference, Reference};
use super::store::{Store, read};
use crate::plan::Image;

/// The file in a container's provisioner directory that lists its layers.
pub(crate) const LAYERS: &str = "layers";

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
        mesos_checkpoint::DiskSpace::of(directory)
            .is_some_and(|it| 1.0 - it.usage() < self.image_disk_headroom)
    }
}

/// Unused images could not be removed.
#[derive(Debug, thiserror::Error)]
pub enum PruneError {
    /// The name of an excluded image is invalid. Nothing was removed.
    #[error(transparent)]
    ExcludedImage(#[from] InvalidReference),
    /// A pull holds the lock on the store. Nothing was removed; the caller may retry.
    #[error("images are being pulled; try again later")]
    PullInProgress,
    /// Deleting files failed. Some images may have been removed.
    #[error("cannot remove images")]
    Io(#[from] std::io::Error),
}

/// The images that this agent's containers use or are about to use, and the images that stacks have pinned.
#[derive(Clone, Default)]
pub(super) struct ImagesInUse {
    /// Read-locked during a pull or lookup, write-locked during pruning.
    busy: Arc<RwLock<()>>,
    images: Arc<Mutex<Vec<Weak<Image>>>>,
    digests: Arc<Mutex<BTreeSet<String>>>,
}

impl ImagesInUse {
    /// Prevents pruning while the guard is held.
    pub(super) fn hold(&self) -> RwLockReadGuard<'_, ()> {
        self.busy.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, image: &Arc<Image>) {
        let mut images = self.images.lock().unwrap_or_else(PoisonError::into_inner);
        images.retain(|image| image.strong_count() > 0);
        images.push(Arc::downgrade(image));
    }

    pub(super) fn keep(&self, digests: BTreeSet<String>) {
        *self.digests.lock().unwrap_or_else(PoisonError::into_inner) = digests;
    }

    fn is_kept(&self, image: &Image) -> bool {
        self.digests.lock().unwrap_or_else(PoisonError::into_inner).contains(&image.digest)
    }

    fn layers(&self) -> BTreeSet<String> {
        let images = self.images.lock().unwrap_or_else(PoisonError::into_inner);
        images.iter().filter_map(Weak::upgrade).flat_map(|image| image.layers.clone()).collect()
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
    /// Removes the partial pulls that a killed agent left behind. Blocks.
    pub(super) fn clear(&self, in_use: &ImagesInUse) {
        // If a pull has already started, leave the cleanup to the next agent run.
        let Ok(_alone) = in_use.busy.try_write() else { return };
        let staging = self.settings.store.join("staging");
        for left in fs::read_dir(staging).into_iter().flatten().flatten() {
            if let Err(error) = mesos_checkpoint::remove_tree(left.path()) {
                tracing::warn!(path = %left.path().display(), %error, "cannot remove a partial image");
            }
        }
    }

    /// Like [`prune`](Self::prune), but waits some time for other pulls to end. Blocks.
    #[expect(clippy::disallowed_methods, reason = "runs on the thread of a pull")]
    pub(super) fn make_room(&self, in_use: &ImagesInUse) -> Result<usize, PruneError> {
        let excluded = self.excluded()?;
        for _ in 0..300 {
            match self.prune(in_use, &excluded) {
                // Waiting for the lock would block the launches that only look an image up.
                Err(PruneError::PullInProgress) => std::thread::sleep(std::time::Duration::from_millis(100)),
                result => return result,
            }
        }
        Err(PruneError::PullInProgress)
    }

    /// Returns the images that `--image_gc_config` excludes.
    pub(super) fn excluded(&self) -> Result<Vec<Reference>, InvalidReference> {
        self.settings.gc.as_ref().map_or(Ok(Vec::new()), ImageGcConfig::excluded)
    }

    /// Removes every image that is neither excluded nor in use, and returns the count. Blocks.
    pub(super) fn prune(&self, in_use: &ImagesInUse, excluded: &[Reference]) -> Result<usize, PruneError> {
        let _alone = match in_use.busy.try_write() {
            Ok(alone) => alone,
            Err(TryLockError::Poisoned(alone)) => alone.into_inner(),
            Err(TryLockError::WouldBlock) => return Err(PruneError::PullInProgress),
        };
        let mut used = in_use.layers();
        provisioned(&self.settings.provisioned, &mut used);
        let entries =
            |part: &str| fs::read_dir(self.settings.store.join(part)).into_iter().flatten().flatten();
        let (mut layers, mut n_removed) = (used.clone(), 0);
        for path in entries("images").map(|entry| entry.path()) {
            let image: Option<Image> = read(&path).ok();
            match image {
                Some(image)
                    if excluded.iter().any(|it| super::store::is_record_of(&path, it))
                        || in_use.is_kept(&image)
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
        // No pull is running, so anything in staging was left by a killed agent.
        let staging = self.settings.store.join("staging");
        for layer in
            entries("layers").filter(|it| !it.file_name().to_str().is_some_and(|it| layers.contains(it)))
        {
            // Rename first, so that a layer disappears atomically.
            fs::create_dir_all(&staging)?;
            fs::rename(layer.path(), staging.join(layer.file_name()))?;
        }
        if entries("staging").next().is_some() {
            // Fsync the renames, so that a half-deleted layer cannot reappear after a power loss.
            let layers = fs::File::open(self.settings.store.join("layers"));
            layers.and_then(|layers| layers.sync_all())?;
        }
        for left in entries("staging") {
            mesos_checkpoint::remove_tree(left.path())?;
        }
        Ok(n_removed)
    }
}

#[cfg(test)]
mod tests {
    use super::super::ImageSettings;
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
            Arc::new(image)
        };
        let running = add("running:1", &["base", "running"]);
        add("old:1", &["base", "old"]);
        add("kept:1", &["kept"]);
        add("pinned:1", &["pinned"]);
        add("recovered:1", &["recovered"]);
        let container = settings.provisioned.join("outer/containers/inner");
        fs::create_dir_all(&container).unwrap();
        fs::write(container.join(LAYERS), "recovered\n").unwrap();
        let in_use = ImagesInUse::default();
        in_use.add(&running);
        in_use.keep(["pinned:1".to_owned()].into());
        assert_eq!(store.prune(&in_use, &["kept:1".parse().unwrap()]).unwrap(), 1);
        let left = || -> BTreeSet<_> {
            let layers = fs::read_dir(place.join("layers")).unwrap();
            layers.map(|it| it.unwrap().file_name().into_string().unwrap()).collect()
        };
        assert_eq!(left(), ["base", "kept", "pinned", "recovered", "running"].map(str::to_owned).into());
        drop(running);
        assert_eq!(store.prune(&in_use, &[]).unwrap(), 2);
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
