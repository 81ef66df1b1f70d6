//! The images on this machine: `layers/ID` has the files of a layer, `images/NAME` says which layers an image has.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::digest::{NAME_LENGTH, hash};
use super::manifest::{Config, Manifest, Saved};
use super::progress::Progress;
use super::reference::Reference;
use super::registry::ImageRegistry;
use super::{Image, ImageSettings, address, layer};
use crate::checkpoint::Write;
use crate::error::with_causes;

/// The kernel does not mount more.
const LAYERS_MAX: usize = 128;

#[derive(Clone)]
pub(super) struct Store {
    pub(super) settings: ImageSettings,
}

pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<T, String> {
    let failed = |why: String| format!("`{}`: {why}", path.display());
    let text = fs::read(path).map_err(|error| failed(error.to_string()))?;
    serde_json::from_slice(&text).map_err(|error| failed(error.to_string()))
}

/// Makes a directory for the files of images. Tasks must not reach it: an image can bring a program that runs as root.
pub(in crate::containers) fn make_private(directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    fs::set_permissions(directory, fs::Permissions::from_mode(0o700))
}

impl Store {
    pub(super) fn new(settings: ImageSettings) -> Store {
        Store { settings }
    }

    fn layer(&self, name: &str) -> PathBuf {
        self.settings.store.join("layers").join(name)
    }

    pub(super) fn image(&self, reference: &Reference) -> PathBuf {
        self.settings.store.join("images").join(reference.to_string().replace('/', "%"))
    }

    /// An image that was pulled before.
    pub(super) fn find(&self, reference: &Reference) -> Option<Image> {
        let image: Image = read(&self.image(reference)).ok()?;
        image.layers.iter().all(|name| self.layer(name).is_dir()).then_some(image)
    }

    /// Blocks until the image is there. `accounts` are tried before those of the agent.
    pub(super) fn pull(
        &self,
        reference: &Reference,
        accounts: Option<&str>,
        progress: &Progress,
    ) -> Result<Image, String> {
        let failed = |what: &str, error: io::Error| {
            format!("cannot {what} the image `{reference}`: {}", with_causes(&error))
        };
        let store = &self.settings.store;
        for part in ["layers", "images", "staging"] {
            make_private(&store.join(part)).map_err(|error| failed("store", error))?;
        }
        let staging = tempfile::tempdir_in(store.join("staging")).map_err(|error| failed("store", error))?;
        let (layers, config) = if self.settings.registry.starts_with('/') {
            let (blobs, config) = self.archive(reference, staging.path())?;
            let layers = blobs.iter().map(|blob| self.add(blob, staging.path()));
            let layers: io::Result<Vec<String>> = layers.collect();
            (layers.map_err(|error| failed("unpack", error))?, config)
        } else {
            let pull = |address: &str| {
                // A failed attempt leaves files that were never checked.
                let own = tempfile::tempdir_in(staging.path()).map_err(|error| failed("store", error))?;
                ImageRegistry::new(&self.settings, address, reference, accounts, progress)
                    .pull(self, own.path())
            };
            let mirrors = address::mirrors(&self.settings, reference);
            let mirrored = mirrors.iter().find_map(|it| pull(it).inspect_err(|why| progress.say(why)).ok());
            mirrored.map_or_else(|| pull(&address::of(&self.settings, reference)), Ok)?
        };
        let image = Image { layers, runtime: config.config.unwrap_or_default() };
        let text = serde_json::to_vec(&image).map_err(|error| failed("store", error.into()))?;
        let index = Write::Replace { path: self.image(reference), bytes: text };
        index.durable().perform().map_err(|error| failed("store", io::Error::other(error)))?;
        Ok(image)
    }

    /// Whether a layer was unpacked before.
    pub(super) fn has(&self, name: &str) -> bool {
        self.layer(name).is_dir()
    }

    /// Unpacks a layer of an archive, unless it is there, and returns its name.
    fn add(&self, blob: &Path, staging: &Path) -> io::Result<String> {
        let name = hash(blob)?[..NAME_LENGTH].to_owned();
        if !self.has(&name) {
            let unpacked = staging.join("layer");
            layer::unpack(File::open(blob)?, &unpacked)?;
            self.keep(&unpacked, &name)?;
        }
        Ok(name)
    }

    /// Moves an unpacked layer into the store. A layer in the store is trusted for good, so its files are synced first.
    pub(super) fn keep(&self, unpacked: &Path, name: &str) -> io::Result<()> {
        // One syncfs(2) takes far less time than an fsync for each of thousands of files. The layer's own mode may deny reading.
        rustix::fs::syncfs(File::open(self.settings.store.join("layers"))?)?;
        match fs::rename(unpacked, self.layer(name)) {
            // Another image with this layer was faster.
            Err(_) if self.has(name) => fs::remove_dir_all(unpacked),
            done => done,
        }
    }

    /// The layers and the description of an image in an archive, as `docker save` and others write it.
    fn archive(&self, reference: &Reference, staging: &Path) -> Result<(Vec<PathBuf>, Config), String> {
        let archive = Path::new(&self.settings.registry).join(format!("{reference}.tar"));
        let failed = |error: io::Error| format!("cannot read the image `{}`: {error}", archive.display());
        let files = staging.join("archive");
        fs::create_dir(&files).map_err(failed)?;
        let file = File::open(&archive).map_err(failed)?;
        // Nothing in it can lead out of the directory.
        tar::Archive::new(io::BufReader::new(file)).unpack(&files).map_err(failed)?;
        let below = |path: &str| -> Result<PathBuf, String> {
            let path = files.join(path).canonicalize().map_err(failed)?;
            let is_inside = path.starts_with(files.canonicalize().map_err(failed)?);
            if is_inside {
                Ok(path)
            } else {
                Err(format!("`{}` names files outside of it", archive.display()))
            }
        };
        if files.join("manifest.json").exists() {
            let saved: Vec<Saved> = read(&files.join("manifest.json"))?;
            let saved = saved.first().ok_or_else(|| format!("`{}` has no image", archive.display()))?;
            let layers: Result<_, _> = saved.layers.iter().map(|path| below(path)).collect();
            return Ok((layers?, read(&below(&saved.config)?)?));
        }
        if files.join("repositories").exists() {
            return old_archive(reference, &files, below);
        }
        let blob = |digest: &str| below(&format!("blobs/{}", digest.replace(':', "/")));
        let mut manifest: Manifest = read(&files.join("index.json"))?;
        while let Some(inner) = manifest.for_this_machine() {
            manifest = read(&blob(&inner.digest)?)?;
        }
        let config =
            manifest.config.as_ref().ok_or_else(|| format!("`{}` has no image", archive.display()))?;
        let layers: Result<_, _> = manifest.layers.iter().map(|layer| blob(&layer.digest)).collect();
        Ok((layers?, read(&blob(&config.digest)?)?))
    }
}

/// Older versions of Docker had a directory for each layer, which names the one below.
fn old_archive(
    reference: &Reference,
    files: &Path,
    below: impl Fn(&str) -> Result<PathBuf, String>,
) -> Result<(Vec<PathBuf>, Config), String> {
    let repositories: BTreeMap<String, BTreeMap<String, String>> = read(&files.join("repositories"))?;
    let tag = reference.tag.as_deref().unwrap_or("latest");
    let found = repositories.iter().find(|(name, _)| name.ends_with(&reference.repository));
    let top = found.and_then(|(_, tags)| tags.get(tag));
    let top = top.ok_or_else(|| format!("the archive has no image `{reference}`"))?;
    let config = read(&below(&format!("{top}/json"))?)?;
    let (mut layers, mut next) = (Vec::new(), Some(top.clone()));
    while let Some(id) = next.filter(|id| !id.is_empty()) {
        if layers.len() > LAYERS_MAX {
            return Err(format!("the image `{reference}` has too many layers"));
        }
        layers.push(below(&format!("{id}/layer.tar"))?);
        let Parent { parent } = read(&below(&format!("{id}/json"))?)?;
        next = parent;
    }
    layers.reverse();
    Ok((layers, config))
}

#[derive(Deserialize)]
struct Parent {
    parent: Option<String>,
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;
    use std::process::Command;

    use super::*;

    /// An ext4 on a loop device.
    struct Disk(tempfile::TempDir);

    impl Disk {
        fn shell(&self, line: &str) -> bool {
            Command::new("sh").args(["-c", line]).current_dir(&self.0).output().unwrap().status.success()
        }

        /// Loses all that was not synced, and mounts the file system again.
        fn cut_power(&self) {
            // See EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH in the kernel's admin-guide/ext4.
            let (root, no_flush) = (File::open(self.0.path().join("mnt")).unwrap(), 2u32);
            // SAFETY: the call only reads the number.
            assert_eq!(unsafe { nix::libc::ioctl(root.as_raw_fd(), 0x8004_587D, &raw const no_flush) }, 0);
            drop(root);
            // A child that another test has just forked may hold a descriptor for a moment.
            assert!((0..1000).any(|_| self.shell("umount mnt")) && self.shell("mount -o loop disk mnt"));
        }
    }

    impl Drop for Disk {
        fn drop(&mut self) {
            self.shell("umount -l mnt");
        }
    }

    #[test]
    fn an_image_is_whole_after_a_power_cut() {
        let disk = Disk(tempfile::tempdir().unwrap());
        if !disk.shell("truncate -s 16M disk && mkfs.ext4 -q disk && mkdir mnt && mount -o loop disk mnt") {
            return eprintln!(
                "skipped an_image_is_whole_after_a_power_cut: needs root, mkfs.ext4 and loop devices"
            );
        }
        assert!(disk.shell(
            r#"echo whole >file && tar cf layer file && echo {} >config &&
            echo '[{"Config":"config","Layers":["layer"]}]' >manifest.json && tar cf app:1.tar --force-local layer config manifest.json"#
        ));
        let registry = disk.0.path().display().to_string();
        let store =
            Store::new(ImageSettings { registry, ..ImageSettings::in_directory(&disk.0.path().join("mnt")) });
        let reference = "app:1".parse().unwrap();
        store.pull(&reference, None, &Progress::new(std::sync::mpsc::channel().1)).unwrap();
        disk.cut_power();
        let image = store.find(&reference).unwrap();
        assert_eq!(fs::read_to_string(store.layer(&image.layers[0]).join("file")).unwrap(), "whole\n");
    }
}
