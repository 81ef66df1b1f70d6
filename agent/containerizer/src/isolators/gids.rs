//! The volume gid manager: assigns a group to a volume so that tasks of different users can write to it.
//!
//! Applies to shared persistent volumes and to directories in a parent container's sandbox.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use libprocess::metrics::Metrics;
use mesos_api::resources::{Ranges, Resources};
use mesos_api::v1::ContainerId;
use mesos_api::v1::volume::source::sandbox_path;
use rustix::fs::{Dir, FileType, Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::SetupError;
use super::filesystem_linux::FilesystemLinux;
use super::inherited::Inherited;
use crate::host::paths::open_path;
use crate::plan::{ContainerConfig, Isolator, IsolatorError, Preparation};
use crate::sandbox::owner_of;

pub(crate) const NAME: &str = "volume_gid_manager";
/// The checkpoint file in the work directory that holds the gids of all volumes.
const STATE: &str = "volume_gids";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Volume {
    path: PathBuf,
    /// The top-level container, if the volume is in its sandbox. The gid is released when that container
    /// terminates.
    container: Option<String>,
}

type GidAllocations = BTreeMap<u32, Volume>;

pub(super) struct Gids {
    range: Ranges,
    filesystem: FilesystemLinux,
    allocations: Mutex<GidAllocations>,
    of_containers: Inherited<Vec<u32>>,
}

fn failed(source: io::Error) -> IsolatorError {
    IsolatorError { isolator: NAME, what: "change the groups of volumes".to_owned(), source }
}

impl Gids {
    pub(super) fn new(range: Ranges, filesystem: FilesystemLinux) -> Result<Gids, SetupError> {
        if !nix::unistd::geteuid().is_root() {
            return Err(SetupError::VolumeGidsNeedRoot);
        }
        // Otherwise a task could hard-link a host file into its volume and gain group access to it.
        if fs::read_to_string("/proc/sys/fs/protected_hardlinks").is_ok_and(|it| it.trim() == "0") {
            return Err(SetupError::UnprotectedHardlinks);
        }
        let file = filesystem.layout.work_dir().join(STATE);
        let allocations = match fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(GidAllocations::new()),
            text => text.and_then(|text| Ok(serde_json::from_slice(&text)?)),
        };
        let allocations = allocations.map_err(|error| SetupError::VolumeGidState(file, error))?;
        Ok(Gids {
            range,
            filesystem,
            allocations: Mutex::new(allocations),
            of_containers: Inherited::default(),
        })
    }

    /// Locks the allocations, after releasing the gids of destroyed persistent volumes.
    fn allocations(&self) -> MutexGuard<'_, GidAllocations> {
        let mut allocations = self.allocations.lock().unwrap_or_else(PoisonError::into_inner);
        // A running container keeps its supplementary groups, so reusing the gid would give it access to
        // another volume.
        let is_held = |gid: &u32| self.of_containers.any(|gids| gids.contains(gid));
        allocations
            .retain(|gid, it| it.container.is_some() || it.path.try_exists().unwrap_or(true) || is_held(gid));
        allocations
    }

    /// Returns a volume's gid, allocating one if necessary. A new allocation is fsynced before any file gets
    /// the gid.
    fn gid_of(&self, volume: &Volume) -> io::Result<u32> {
        let mut allocations = self.allocations();
        if let Some((gid, _)) = allocations.iter().find(|(_, it)| *it == volume) {
            return Ok(*gid);
        }
        let mut all =
            self.range.iter().flat_map(|it| it.begin..=it.end).filter_map(|it| u32::try_from(it).ok());
        let gid = all.find(|gid| !allocations.contains_key(gid));
        let gid = gid.ok_or_else(|| io::Error::other("all GIDs are in use; increase --volume_gid_range"))?;
        let mut next = allocations.clone();
        next.insert(gid, volume.clone());
        let directory = self.filesystem.layout.work_dir();
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(&serde_json::to_vec(&next)?)?;
        file.as_file().sync_all()?;
        file.persist(directory.join(STATE))?;
        File::open(directory)?.sync_all()?;
        *allocations = next;
        Ok(gid)
    }

    /// Assigns gids to a container's volumes. Returns them along with the gids inherited from its parent.
    fn assign(&self, config: &ContainerConfig) -> io::Result<Vec<u32>> {
        let mut gids = self.of_containers.of_ancestor(&config.id).unwrap_or_default();
        // Root needs no group. An unknown user is reported by the launch.
        if !matches!(owner_of(config), Ok(Some(_))) {
            return Ok(gids);
        }
        let resources = Resources::from_checked(&config.resources);
        let shared =
            resources.iter().filter(|it| it.is_shared()).filter_map(|it| self.filesystem.layout.volume(it));
        let mut volumes: Vec<_> = shared.map(|path| Volume { path, container: None }).collect();
        let asked = config.container.iter().flat_map(|it| &it.volumes);
        let asked = asked.filter_map(|it| it.source.as_ref()?.sandbox_path.as_ref());
        for of_parent in asked.filter(|it| it.r#type() == sandbox_path::Type::Parent) {
            let path = self.filesystem.sandbox_path(config, of_parent).map_err(io::Error::other)?;
            // The sandbox itself keeps its group, which locks out later holders of the gid.
            if path != config.outermost_sandbox() {
                volumes.push(Volume { path, container: Some(config.id.root().to_string()) });
            }
        }
        for volume in volumes {
            let gid = self.gid_of(&volume)?;
            let base = if volume.container.is_some() { config.outermost_sandbox() } else { &volume.path };
            share(base, &volume.path, gid)?;
            gids.push(gid);
        }
        self.of_containers.insert(&config.id, gids.clone());
        Ok(gids)
    }
}

/// Recursively makes a directory writable for a group. Never follows symlinks under `base`, because tasks may
/// be modifying it.
fn share(base: &Path, volume: &Path, gid: u32) -> io::Result<()> {
    let top = Path::new(".").join(volume.strip_prefix(base).map_err(io::Error::other)?);
    let base = open_path(base, base)?;
    let open = |path: &Path| {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        openat2(&base, path, flags, Mode::empty(), resolve).map(File::from)
    };
    let root = open(&top)?;
    if root.metadata()?.gid() == gid {
        return Ok(());
    }
    let mut left = vec![top.clone()];
    while let Some(path) = left.pop() {
        let file = match open(&path) {
            Err(Errno::NOENT | Errno::LOOP | Errno::NOTDIR | Errno::NXIO) => continue,
            file => file?,
        };
        if file.metadata()?.is_dir() {
            for entry in Dir::read_from(&file)? {
                let entry = entry?;
                let name = entry.file_name().to_bytes();
                let counts = matches!(entry.file_type(), FileType::Directory | FileType::RegularFile);
                if counts && !matches!(name, b"." | b"..") {
                    left.push(path.join(OsStr::from_bytes(name)));
                }
            }
        }
        if path != top {
            set_group(&file, gid)?;
        }
    }
    // Change the root last, so that the next agent redoes an interrupted run.
    set_group(&root, gid)
}

fn set_group(file: &File, gid: u32) -> io::Result<()> {
    let found = file.metadata()?;
    let mode = match found.is_dir() {
        // The setgid bit makes new files inherit the directory's group.
        true => found.mode() | 0o2070,
        false if found.is_file() && found.nlink() == 1 => found.mode() & 0o777 | 0o060,
        // Skip hard-linked files: another link may be outside the volume.
        false => return Ok(()),
    };
    file.set_permissions(Permissions::from_mode(mode))?;
    fchown(file, None, Some(gid))
}

impl Isolator for Gids {
    fn name(&self) -> &'static str {
        NAME
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        Ok(Preparation { gids: self.assign(config).map_err(failed)?, ..Preparation::default() })
    }

    fn resume(&self, config: &ContainerConfig) {
        // A nested container's user is unknown after recovery. Containers launched in it inherit the
        // top-level container's groups.
        if config.id.parent.is_none()
            && let Err(error) = self.assign(config)
        {
            tracing::warn!(container = %config.id, %error, "cannot find the groups of its volumes");
        }
    }

    fn set_metrics(&self, metrics: &Metrics) -> bool {
        let is_ours =
            |gid: &&u32| self.range.iter().any(|it| (it.begin..=it.end).contains(&u64::from(**gid)));
        let (total, used) =
            (self.range.count() as f64, self.allocations().keys().filter(is_ours).count() as f64);
        metrics.gauge("volume_gid_manager/volume_gids_total").set(total);
        metrics.gauge("volume_gid_manager/volume_gids_free").set(total - used);
        true
    }

    fn recover(&self, running: &[ContainerId]) -> Result<(), IsolatorError> {
        let running: Vec<_> = running.iter().map(ToString::to_string).collect();
        self.allocations().retain(|_, it| it.container.as_ref().is_none_or(|id| running.contains(id)));
        Ok(())
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        self.of_containers.forget(container);
        let ended = Some(container.to_string());
        self.allocations().retain(|_, it| it.container != ended);
        Ok(())
    }
}
