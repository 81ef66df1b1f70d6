//! The gid manager: gives a volume a group, so that tasks of different users can write to it.
//!
//! That applies to shared persistent volumes, and to directories in the sandbox of an outer container.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use api::resources::{Ranges, Resources};
use api::v1::ContainerId;
use api::v1::volume::source::sandbox_path;
use libprocess::metrics::Metrics;
use rustix::fs::{Dir, FileType, Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::filesystem_linux::FilesystemLinux;
use super::inherited::Inherited;
use super::{Isolator, IsolatorError};
use crate::containers::ContainerConfig;
use crate::containers::launch::{Preparation, open_path, owner_of};

pub(crate) const NAME: &str = "volume_gid_manager";
/// The file in the work directory that has the gids of all volumes.
const STATE: &str = "volume_gids";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Volume {
    path: PathBuf,
    /// The outermost container, if the volume is in its sandbox. The gid is free when that has ended.
    container: Option<String>,
}

type Given = BTreeMap<u32, Volume>;

pub(super) struct Gids {
    range: Ranges,
    places: FilesystemLinux,
    given: Mutex<Given>,
    of_containers: Inherited<Vec<u32>>,
}

fn failed(source: io::Error) -> IsolatorError {
    IsolatorError { isolator: NAME, what: "change the groups of volumes".to_owned(), source }
}

impl Gids {
    pub(super) fn new(range: Ranges, places: FilesystemLinux) -> Result<Gids, String> {
        if !nix::unistd::geteuid().is_root() {
            return Err("--volume_gid_range needs an agent that runs as root".to_owned());
        }
        // Otherwise a task could link a file of the host into its volume, and have it given to its group.
        if fs::read_to_string("/proc/sys/fs/protected_hardlinks").is_ok_and(|it| it.trim() == "0") {
            return Err("--volume_gid_range needs `sysctl fs.protected_hardlinks=1`".to_owned());
        }
        let file = places.layout.work_dir().join(STATE);
        let given = match fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Given::new()),
            text => text.and_then(|text| Ok(serde_json::from_slice(&text)?)),
        };
        let given = given.map_err(|error| format!("cannot read `{}`: {error}", file.display()))?;
        Ok(Gids { range, places, given: Mutex::new(given), of_containers: Inherited::default() })
    }

    /// Without the persistent volumes that were destroyed.
    fn given(&self) -> MutexGuard<'_, Given> {
        let mut given = self.given.lock().unwrap_or_else(PoisonError::into_inner);
        // A container keeps its groups until it ends, and must not reach the next volume with them.
        let is_held = |gid: &u32| self.of_containers.any(|gids| gids.contains(gid));
        given
            .retain(|gid, it| it.container.is_some() || it.path.try_exists().unwrap_or(true) || is_held(gid));
        given
    }

    /// The gid of a volume. A new one is on the disk before any file has it.
    fn gid_of(&self, volume: &Volume) -> io::Result<u32> {
        let mut given = self.given();
        if let Some((gid, _)) = given.iter().find(|(_, it)| *it == volume) {
            return Ok(*gid);
        }
        let mut all =
            self.range.iter().flat_map(|it| it.begin..=it.end).filter_map(|it| u32::try_from(it).ok());
        let gid = all.find(|gid| !given.contains_key(gid));
        let gid =
            gid.ok_or_else(|| io::Error::other("all gids are in use; --volume_gid_range can be larger"))?;
        let mut next = given.clone();
        next.insert(gid, volume.clone());
        let directory = self.places.layout.work_dir();
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(&serde_json::to_vec(&next)?)?;
        file.as_file().sync_all()?;
        file.persist(directory.join(STATE))?;
        File::open(directory)?.sync_all()?;
        *given = next;
        Ok(gid)
    }

    /// Gives groups to the volumes of a container. Returns them, with those of the container around it.
    fn assign(&self, config: &ContainerConfig) -> io::Result<Vec<u32>> {
        let mut gids = self.of_containers.of_outer(&config.id).unwrap_or_default();
        // Root needs no group. The launch reports an unknown user.
        if !matches!(owner_of(config), Ok(Some(_))) {
            return Ok(gids);
        }
        let resources = Resources::from_checked(&config.resources);
        let shared =
            resources.iter().filter(|it| it.is_shared()).filter_map(|it| self.places.layout.volume(it));
        let mut volumes: Vec<_> = shared.map(|path| Volume { path, container: None }).collect();
        let asked = config.container.iter().flat_map(|it| &it.volumes);
        let asked = asked.filter_map(|it| it.source.as_ref()?.sandbox_path.as_ref());
        for of_parent in asked.filter(|it| it.r#type() == sandbox_path::Type::Parent) {
            let path = self.places.sandbox_path(config, of_parent).map_err(io::Error::other)?;
            // The sandbox itself keeps its group. That keeps out those who get the gid later.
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
        self.of_containers.note(&config.id, gids.clone());
        Ok(gids)
    }
}

/// Lets a group write to a directory and all in it. Tasks may change what is in `base` meanwhile, so no link is followed there.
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
            give(&file, gid)?;
        }
    }
    // The last one: if the agent ends before, the next one begins again.
    give(&root, gid)
}

fn give(file: &File, gid: u32) -> io::Result<()> {
    let found = file.metadata()?;
    let mode = match found.is_dir() {
        // New files get the group of the directory.
        true => found.mode() | 0o2070,
        false if found.is_file() && found.nlink() == 1 => found.mode() & 0o777 | 0o060,
        // Its other name may be outside of the volume.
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
        // The user of an inner container is not known any more. What starts in it gets the groups of the outer one.
        if config.id.parent.is_none()
            && let Err(error) = self.assign(config)
        {
            tracing::warn!(container = %config.id, %error, "cannot find the groups of its volumes");
        }
    }

    fn set_metrics(&self, metrics: &Metrics) -> bool {
        let is_ours =
            |gid: &&u32| self.range.iter().any(|it| (it.begin..=it.end).contains(&u64::from(**gid)));
        let (total, used) = (self.range.count() as f64, self.given().keys().filter(is_ours).count() as f64);
        metrics.gauge("volume_gid_manager/volume_gids_total").set(total);
        metrics.gauge("volume_gid_manager/volume_gids_free").set(total - used);
        true
    }

    fn recover(&self, running: &[ContainerId]) -> Result<(), IsolatorError> {
        let running: Vec<_> = running.iter().map(ToString::to_string).collect();
        self.given().retain(|_, it| it.container.as_ref().is_none_or(|id| running.contains(id)));
        Ok(())
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        self.of_containers.forget(container);
        let ended = Some(container.to_string());
        self.given().retain(|_, it| it.container != ended);
        Ok(())
    }
}
