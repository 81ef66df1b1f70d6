//! Removes images that nobody uses.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, TryLockError, Weak};

use serde::{Deserialize, Serialize};

use super::Image;
use super::reference::Reference;
use super::store::{Store, read};
use crate::error::with_causes;

/// The file in a container's root file system that names its layers.
pub(in crate::containers) const LAYERS: &str = "layers";

/// When images are removed without being asked: `--image_gc_config`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImageGcConfig {
    /// The part of the disk to keep free, 0 to 1.
    #[serde(default = "headroom")]
    image_disk_headroom: f64,
    /// How often the disk is looked at.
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

/// An image, as in containers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Excluded {
    docker: Named,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Named {
    name: String,
}

impl ImageGcConfig {
    /// Reads the flag.
    pub(crate) fn parse(json: &str) -> Result<ImageGcConfig, String> {
        let config: ImageGcConfig = serde_json::from_str(json).map_err(|error| error.to_string())?;
        if !(0.0..=1.0).contains(&config.image_disk_headroom) {
            return Err("`image_disk_headroom` has to be from 0 to 1".to_owned());
        }
        config.excluded().map_err(|why| format!("`excluded_images`: {why}"))?;
        Ok(config)
    }

    pub(super) fn interval(&self) -> std::time::Duration {
        std::time::Duration::from_nanos(self.image_disk_watch_interval.nanoseconds.max(1_000_000))
    }

    pub(super) fn excluded(&self) -> Result<Vec<Reference>, String> {
        self.excluded_images.iter().map(|image| image.docker.name.parse()).collect()
    }

    /// Whether there is less space on the disk of `directory` than there should be.
    pub(super) fn is_due(&self, directory: &Path) -> bool {
        let found = nix::sys::statvfs::statvfs(directory);
        found.is_ok_and(|it| (it.blocks_available() as f64) < self.image_disk_headroom * it.blocks() as f64)
    }
}

/// The images that containers of this agent have, or are about to get.
#[derive(Clone, Default)]
pub(super) struct InUse {
    /// Read while an image is pulled or looked for, written while some are removed.
    busy: Arc<RwLock<()>>,
    images: Arc<Mutex<Vec<Weak<Image>>>>,
}

impl InUse {
    /// No image is removed while the result is held.
    pub(super) fn hold(&self) -> RwLockReadGuard<'_, ()> {
        self.busy.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, image: &Arc<Image>) {
        let mut images = self.images.lock().unwrap_or_else(PoisonError::into_inner);
        images.retain(|image| image.strong_count() > 0);
        images.push(Arc::downgrade(image));
    }

    fn layers(&self) -> BTreeSet<String> {
        let images = self.images.lock().unwrap_or_else(PoisonError::into_inner);
        images.iter().filter_map(Weak::upgrade).flat_map(|image| image.layers.clone()).collect()
    }
}

/// The layers of the containers in a directory, and of those inside them. An earlier agent may have launched them.
fn provisioned(containers: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(containers).into_iter().flatten().flatten() {
        let layers = fs::read_to_string(entry.path().join(LAYERS)).unwrap_or_default();
        found.extend(layers.lines().map(str::to_owned));
        provisioned(&entry.path().join("containers"), found);
    }
}

impl Store {
    /// Removes what an agent that was killed has left of its pulls. Blocks.
    pub(super) fn clear(&self, in_use: &InUse) {
        // If there is a new pull already, the next agent does it.
        let Ok(_alone) = in_use.busy.try_write() else { return };
        let staging = self.settings.store.join("staging");
        for left in fs::read_dir(staging).into_iter().flatten().flatten() {
            if let Err(error) = fs::remove_dir_all(left.path()) {
                tracing::warn!(path = %left.path().display(), %error, "a part of an image stays");
            }
        }
    }

    /// Removes all images but the excluded ones and those in use. Returns how many. Blocks.
    pub(super) fn prune(&self, in_use: &InUse, excluded: &[Reference]) -> Result<usize, String> {
        let _alone = match in_use.busy.try_write() {
            Ok(alone) => alone,
            Err(TryLockError::Poisoned(alone)) => alone.into_inner(),
            Err(TryLockError::WouldBlock) => {
                return Err("images are being pulled; try again later".to_owned());
            }
        };
        let failed = |error: std::io::Error| format!("cannot remove images: {}", with_causes(&error));
        let mut used = in_use.layers();
        provisioned(&self.settings.provisioned, &mut used);
        let kept: BTreeSet<_> = excluded.iter().map(|it| self.image(it)).collect();
        let entries =
            |part: &str| fs::read_dir(self.settings.store.join(part)).into_iter().flatten().flatten();
        let (mut layers, mut n_removed) = (used.clone(), 0);
        for path in entries("images").map(|entry| entry.path()) {
            let image: Option<Image> = read(&path).ok();
            match image {
                Some(image) if kept.contains(&path) || image.layers.iter().all(|it| used.contains(it)) => {
                    layers.extend(image.layers);
                }
                _ => {
                    fs::remove_file(&path).map_err(failed)?;
                    n_removed += 1;
                }
            }
        }
        // Nothing is pulled now, so what is there was left by an agent that was killed.
        let staging = self.settings.store.join("staging");
        for layer in
            entries("layers").filter(|it| !it.file_name().to_str().is_some_and(|it| layers.contains(it)))
        {
            // A layer is there as a whole or not at all.
            fs::create_dir_all(&staging).map_err(failed)?;
            fs::rename(layer.path(), staging.join(layer.file_name())).map_err(failed)?;
        }
        if entries("staging").next().is_some() {
            // After a power cut, a half-deleted layer must not be back under its name.
            let layers = fs::File::open(self.settings.store.join("layers"));
            layers.and_then(|layers| layers.sync_all()).map_err(failed)?;
        }
        for left in entries("staging") {
            fs::remove_dir_all(left.path()).map_err(failed)?;
        }
        Ok(n_removed)
    }
}

#[cfg(test)]
mod tests {
    use super::super::ImageSettings;
    use super::*;

    #[test]
    fn images_in_use_and_excluded_ones_stay() {
        let directory = tempfile::tempdir().unwrap();
        let settings = ImageSettings::in_directory(directory.path());
        let (place, store) = (settings.store.clone(), Store::new(settings.clone()));
        let add = |name: &str, layers: &[&str]| {
            let image = Image {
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
        add("recovered:1", &["recovered"]);
        let container = settings.provisioned.join("outer/containers/inner");
        fs::create_dir_all(&container).unwrap();
        fs::write(container.join(LAYERS), "recovered\n").unwrap();
        let in_use = InUse::default();
        in_use.add(&running);
        assert_eq!(store.prune(&in_use, &["kept:1".parse().unwrap()]), Ok(1));
        let left = || -> BTreeSet<_> {
            let layers = fs::read_dir(place.join("layers")).unwrap();
            layers.map(|it| it.unwrap().file_name().into_string().unwrap()).collect()
        };
        assert_eq!(left(), ["base", "kept", "recovered", "running"].map(str::to_owned).into());
        drop(running);
        assert_eq!(store.prune(&in_use, &[]), Ok(2));
        assert_eq!(left(), ["recovered".to_owned()].into());
    }

    #[test]
    fn the_flag_has_the_form_of_mesos() {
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
