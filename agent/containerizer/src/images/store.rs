//! The local image store. `layers/ID` holds a layer's files, and `images/NAME` lists an image's layers.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use mesos_api::team_ids::TeamIds;
use nix::unistd::Uid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::compression::Compression;
use super::digest::{NAME_LENGTH, hash_of};
use super::error::{LAYERS_MAX, PullError};
use super::manifest::{ArchiveManifest, DOCUMENT_MAX, ImageConfig, Manifest};
use super::progress::Progress;
use super::prune::ImagesInUse;
use super::read_ahead::ReadAhead;
use super::reference::Reference;
use super::{ImageSettings, layer};
use crate::host::paths::make_private;
use crate::plan::{ContainerConfig, Image};

/// The version of the store's contents. [`Store::find`] is the place for a migration. An image of a later version is pulled again.
pub(crate) const FORMAT: u32 = 3;
/// The version of release 1.0.0, which every later release reads. An image's source may be gone, so a new pull is no migration.
const OLDEST_FORMAT: u32 = 3;

/// The content of `images/NAME`.
#[derive(Serialize, Deserialize)]
pub(crate) struct ImageRecord {
    pub(crate) format: u32,
    #[serde(flatten)]
    pub(crate) image: Image,
}

/// Whose images and layers they are. No team can run what another has pulled, perhaps with credentials.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tenant {
    /// The containers outside teams.
    #[default]
    Cluster,
    /// A team's containers with host users.
    Team(TeamIds),
    /// A team's containers with a user namespace. The owners of their files are shifted to these IDs.
    Shifted(TeamIds),
}

impl Tenant {
    pub(crate) fn of(config: &ContainerConfig) -> Tenant {
        config.image_ids().map(Tenant::Shifted).or(config.team_ids.map(Tenant::Team)).unwrap_or_default()
    }

    /// Returns one of the team's users.
    pub(super) fn uid(self) -> Option<Uid> {
        match self {
            Tenant::Cluster => None,
            Tenant::Team(ids) | Tenant::Shifted(ids) => Some(Uid::from_raw(ids.root())),
        }
    }

    /// Ends with a character that no reference has.
    fn prefix(self) -> String {
        match self {
            Tenant::Cluster => String::new(),
            Tenant::Team(ids) => format!("{}+", ids.root()),
            Tenant::Shifted(ids) => format!("{}-shifted+", ids.root()),
        }
    }
}

/// Returns whether a file in `images` is any tenant's record of `reference`.
pub(super) fn is_record_of(path: &Path, reference: &Reference) -> bool {
    path.file_name().and_then(|it| it.to_str()?.rsplit('+').next()) == Some(&record_name(reference))
}

/// A digest identifies an image, whatever tag stands before it.
fn record_name(reference: &Reference) -> String {
    let tag = reference.tag.clone().filter(|_| reference.digest.is_none());
    Reference { tag, ..reference.clone() }.to_string().replace('/', "%")
}

/// Returns the names of the layers with these digests. Like a chain ID of the OCI image spec, a name also covers the
/// lower layers, on which the unpacked files depend.
pub(super) fn layer_names(
    tenant: Tenant,
    reference: &Reference,
    digests: &[impl AsRef<str>],
) -> Result<Vec<String>, PullError> {
    if digests.len() > LAYERS_MAX {
        return Err(PullError::TooManyLayers { image: reference.to_string() });
    }
    let mut chain = format!("{}{FORMAT}", tenant.prefix());
    let names = digests.iter().map(|digest| {
        chain = hash_of(format!("{chain} {}", digest.as_ref()).as_bytes());
        chain[..NAME_LENGTH].to_owned()
    });
    Ok(names.collect())
}

#[derive(Clone)]
pub(super) struct Store {
    pub(super) settings: ImageSettings,
    pub(super) tenant: Tenant,
    pub(super) in_use: Arc<ImagesInUse>,
    /// Whether `staging` has been emptied since the agent started.
    pub(super) cleared: Arc<Once>,
}

/// The compressed bytes of a layer.
pub(super) trait Blob: Read + Send {
    /// Waits until all bytes are known to be the layer's. Nothing that was made from them is kept before.
    fn verify(self) -> Result<(), PullError>;
}

/// A file of an archive, whose own hash names the layer.
impl Blob for File {
    fn verify(self) -> Result<(), PullError> {
        Ok(())
    }
}

/// The decompressed data that a pull writes to the store. Each read makes room, and fails once the pull is cancelled.
struct Incoming<'a, R>(R, &'a Store, &'a Progress);

impl<R: Read> Read for Incoming<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Incoming(data, store, progress) = self;
        if progress.state().is_cancelled {
            return Err(io::Error::other("the pull was cancelled"));
        }
        store.make_room(progress)?;
        data.read(buffer)
    }
}

pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<T, PullError> {
    let text = match fs::metadata(path) {
        Ok(found) if found.len() > DOCUMENT_MAX => {
            Err(io::Error::other(format!("it is larger than {} MiB", DOCUMENT_MAX >> 20)))
        }
        _ => fs::read(path),
    };
    let text = text.map_err(|source| PullError::ReadDocument { path: path.to_owned(), source })?;
    serde_json::from_slice(&text).map_err(|source| PullError::ParseDocument { path: path.to_owned(), source })
}

impl Store {
    pub(super) fn new(settings: ImageSettings) -> Store {
        Store { settings, tenant: Tenant::Cluster, in_use: Arc::default(), cleared: Arc::new(Once::new()) }
    }

    /// Returns the directory for layers on their way in or out. Blocks.
    pub(super) fn staging(&self) -> io::Result<PathBuf> {
        self.clear_staging();
        let staging = self.settings.store.join("staging");
        make_private(&staging)?;
        Ok(staging)
    }

    /// Removes what a killed agent has left in `staging`. Only the first call does anything. Blocks.
    pub(super) fn clear_staging(&self) {
        self.cleared.call_once(|| {
            for left in fs::read_dir(self.settings.store.join("staging")).into_iter().flatten().flatten() {
                if let Err(error) = mesos_checkpoint::remove_tree(left.path()) {
                    tracing::warn!(path = %left.path().display(), %error, "cannot remove a partial image");
                }
            }
        });
    }

    fn layer(&self, name: &str) -> PathBuf {
        self.settings.store.join("layers").join(name)
    }

    pub(super) fn image(&self, reference: &Reference) -> PathBuf {
        self.settings.store.join("images").join(self.tenant.prefix() + &record_name(reference))
    }

    /// Returns an image if it and all of its layers are in the store.
    pub(super) fn find(&self, reference: &Reference) -> Option<Arc<Image>> {
        let ImageRecord { format, image } = read(&self.image(reference)).ok()?;
        if !(OLDEST_FORMAT..=FORMAT).contains(&format) {
            return None;
        }
        let image = self.in_use.add(image);
        image.layers.iter().all(|name| self.has(name)).then_some(image)
    }

    /// Returns whether a layer is in the store.
    pub(super) fn has(&self, name: &str) -> bool {
        self.layer(name).is_dir()
    }

    /// Unpacks the layers that are not in the store yet, lowest first. `blob` returns the blob of the nth layer.
    pub(super) fn add_layers<B: Blob>(
        &self,
        reference: &Reference,
        names: &[String],
        staging: &Path,
        progress: &Progress,
        mut blob: impl FnMut(usize) -> Result<B, PullError>,
    ) -> Result<(), PullError> {
        let failed = |source| PullError::Unpack { image: reference.to_string(), source };
        // syncfs(2) reports the write errors since its descriptor was opened.
        let filesystem = File::open(staging).map_err(failed)?;
        let (mut lower, mut staged) = (Vec::new(), Vec::new());
        let ids = if let Tenant::Shifted(ids) = self.tenant { Some(ids) } else { None };
        progress.state().n_layers = names.len();
        let unpacked = names.iter().enumerate().try_for_each(|(n, name)| -> Result<(), PullError> {
            if self.has(name) {
                lower.push(self.layer(name));
            } else {
                progress.log(&format!("the image `{reference}`: layer {} of {}", n + 1, names.len()));
                let mut blob = blob(n)?;
                let unpacked = std::thread::scope(|scope| {
                    let packed = &mut blob;
                    let tar = ReadAhead::spawn(scope, move || layer::decompress(packed));
                    layer::unpack(Incoming(tar, self, progress), &lower, &staging.join(name), ids)
                });
                // First, because a failed or corrupt download also fails the unpacking.
                blob.verify()?;
                unpacked.map_err(failed)?;
                lower.push(staging.join(name));
                staged.push(name.as_str());
            }
            progress.state().n_unpacked = n + 1;
            Ok(())
        });
        // Keep the complete layers of a failed pull, so that the next attempt gets further.
        unpacked.and(self.commit_layers(&filesystem, staging, &staged).map_err(failed))
    }

    /// Moves unpacked layers into the store. Stored layers are never verified again, so the files are
    /// synced to disk first.
    fn commit_layers(&self, filesystem: &File, staging: &Path, names: &[&str]) -> io::Result<()> {
        if !names.is_empty() {
            // One syncfs(2) is much faster than thousands of fsyncs.
            rustix::fs::syncfs(filesystem)?;
        }
        // rename(2) would replace an empty layer, which a container may have mounted.
        names.iter().filter(|name| !self.has(name)).try_for_each(|name| {
            match fs::rename(staging.join(name), self.layer(name)) {
                // A concurrent pull stored this layer first.
                Err(_) if self.has(name) => Ok(()),
                done => done,
            }
        })
    }

    /// Returns the layers and the config of an image in a `docker save` or OCI layout archive.
    pub(super) fn archive(
        &self,
        reference: &Reference,
        staging: &Path,
        progress: &Progress,
    ) -> Result<(Vec<PathBuf>, ImageConfig), PullError> {
        let archive = Path::new(&self.settings.registry).join(format!("{}.tar", reference.without_digest()));
        let failed = |source| PullError::ReadArchive { archive: archive.clone(), source };
        let empty = || PullError::EmptyArchive { archive: archive.clone() };
        let files = staging.join("archive");
        fs::create_dir(&files).map_err(failed)?;
        let mut file = BufReader::new(File::open(&archive).map_err(failed)?);
        let compression = Compression::detect(&mut file).map_err(failed)?;
        let mut tar =
            BufReader::with_capacity(layer::CHUNK_BYTES, Incoming(compression.decoder(file), self, progress));
        // `unpack` does not write outside the directory.
        tar::Archive::new(&mut tar).unpack(&files).map_err(failed)?;
        // Verifies the checksum of the compression.
        io::copy(&mut tar, &mut io::sink()).map_err(failed)?;
        let below = |path: &str| -> Result<PathBuf, PullError> {
            let path = files.join(path).canonicalize().map_err(failed)?;
            let is_inside = path.starts_with(files.canonicalize().map_err(failed)?);
            if is_inside { Ok(path) } else { Err(PullError::PathTraversal { archive: archive.clone() }) }
        };
        if files.join("manifest.json").exists() {
            let saved: Vec<ArchiveManifest> = read(&files.join("manifest.json"))?;
            let saved = saved.first().ok_or_else(empty)?;
            let layers: Result<_, _> = saved.layers.iter().map(|path| below(path)).collect();
            return Ok((layers?, read(&below(&saved.config)?)?));
        }
        if files.join("repositories").exists() {
            return legacy_archive(reference, &files, below);
        }
        let blob = |digest: &str| below(&format!("blobs/{}", digest.replace(':', "/")));
        let mut manifest: Manifest = read(&files.join("index.json"))?;
        while let Some(inner) = manifest.for_host_platform() {
            manifest = read(&blob(&inner.digest)?)?;
        }
        let config = manifest.config.as_ref().ok_or_else(empty)?;
        let layers: Result<_, _> = manifest.layers.iter().map(|layer| blob(&layer.digest)).collect();
        Ok((layers?, read(&blob(&config.digest)?)?))
    }
}

/// Reads the legacy `docker save` format, in which each layer has a directory that names its parent.
fn legacy_archive(
    reference: &Reference,
    files: &Path,
    below: impl Fn(&str) -> Result<PathBuf, PullError>,
) -> Result<(Vec<PathBuf>, ImageConfig), PullError> {
    let repositories: BTreeMap<String, BTreeMap<String, String>> = read(&files.join("repositories"))?;
    let tag = reference.tag.as_deref().unwrap_or("latest");
    let found = repositories.iter().find(|(name, _)| name.ends_with(&reference.repository));
    let top = found.and_then(|(_, tags)| tags.get(tag));
    let top = top.ok_or_else(|| PullError::NotInArchive { image: reference.to_string() })?;
    let config = read(&below(&format!("{top}/json"))?)?;
    let (mut layers, mut next) = (Vec::new(), Some(top.clone()));
    while let Some(id) = next.filter(|id| !id.is_empty()) {
        if layers.len() > LAYERS_MAX {
            return Err(PullError::TooManyLayers { image: reference.to_string() });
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

    /// An ext4 filesystem on a loop device.
    struct Disk(tempfile::TempDir);

    impl Disk {
        fn shell(&self, line: &str) -> bool {
            Command::new("sh").args(["-c", line]).current_dir(&self.0).output().unwrap().status.success()
        }

        /// Simulates a power loss: discards all unsynced data and remounts the filesystem.
        fn cut_power(&self) {
            // See EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH in the kernel's admin-guide/ext4.
            let (root, no_flush) = (File::open(self.0.path().join("mnt")).unwrap(), 2u32);
            // SAFETY: the ioctl only reads the `u32`.
            assert_eq!(unsafe { nix::libc::ioctl(root.as_raw_fd(), 0x8004_587D, &raw const no_flush) }, 0);
            drop(root);
            // A child that another test has just forked may briefly hold a file descriptor.
            assert!((0..1000).any(|_| self.shell("umount mnt")));
            assert!(self.shell("mount -o loop disk mnt"));
        }
    }

    impl Drop for Disk {
        fn drop(&mut self) {
            self.shell("umount -l mnt");
        }
    }

    /// CVE-2023-25153
    #[test]
    fn an_oversized_document_is_not_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(DOCUMENT_MAX + 1).unwrap();
        assert!(matches!(read::<Manifest>(file.path()), Err(PullError::ReadDocument { .. })));
    }

    #[test]
    #[ignore = "needs root: cargo xtask privileged"]
    fn image_survives_power_loss() {
        let disk = Disk(tempfile::tempdir().unwrap());
        let is_mounted =
            disk.shell("truncate -s 16M disk && mkfs.ext4 -q disk && mkdir mnt && mount -o loop disk mnt");
        assert!(is_mounted, "this test needs mkfs.ext4 and loop devices");
        assert!(disk.shell(
            r#"echo whole >file && tar cf layer file && echo {} >config &&
            echo '[{"Config":"config","Layers":["layer"]}]' >manifest.json && tar cf app:1.tar --force-local layer config manifest.json"#
        ));
        let registry = disk.0.path().display().to_string();
        let store =
            Store::new(ImageSettings { registry, ..ImageSettings::in_directory(&disk.0.path().join("mnt")) });
        let reference = "app:1".parse().unwrap();
        store
            .pull(&reference, None, crate::images::PullPolicy::RequireCurrent, &Progress::default())
            .unwrap();
        disk.cut_power();
        let image = store.find(&reference).unwrap();
        assert_eq!(fs::read_to_string(store.layer(&image.layers[0]).join("file")).unwrap(), "whole\n");
    }
}
