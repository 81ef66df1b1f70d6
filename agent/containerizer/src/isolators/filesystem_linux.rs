//! `filesystem/linux`: each container sees mounts of its own. Volumes are mounted, not linked, so they can be read-only, and are
//! there in containers with an image, too.

use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

use api::resources::Resources;
use api::v1::volume::{self, Mode, source};
use api::v1::{ContainerInfo, Secret, Volume};
use rustix::fs::{AtFlags, Gid, OFlags, ResolveFlags, Uid, chownat, mkdirat, openat2};
use rustix::io::Errno;

use super::{Isolator, IsolatorError};
use crate::checkpoint::Layout;
use crate::containers::ContainerConfig;
use crate::containers::launch::{
    Access, FileId, Mount, Namespace, Preparation, Wish, make_sandbox, open_path, owner_of,
};
use crate::error::with_causes;

#[derive(Clone)]
pub(super) struct FilesystemLinux {
    pub(super) layout: Layout,
    /// Where containers with an image have their sandbox.
    pub(super) sandbox_directory: PathBuf,
    /// Missing directories of the host are made below these.
    pub(super) may_create: Vec<PathBuf>,
    /// Paths below these are mounted even if the container's user cannot reach them.
    pub(super) allowed: Vec<PathBuf>,
    /// The volumes of `--default_container_info`, which the operator has chosen.
    pub(super) default_volumes: Vec<Volume>,
}

impl FilesystemLinux {
    /// A mount at the `container_path` of a request, still without its source.
    pub(super) fn place(&self, config: &ContainerConfig, path: &str) -> Result<Mount, String> {
        let requested = |target, inside| Mount { target, inside, is_requested: true, ..Mount::default() };
        let has_image = has_image(config.container.as_ref());
        let path = Path::new(path);
        if path.is_absolute() {
            return if has_image || path.exists() {
                Ok(requested(path.to_owned(), None))
            } else {
                Err(format!("`{}` does not exist, and the container has no image", path.display()))
            };
        }
        let sandbox = if has_image { &self.sandbox_directory } else { &config.sandbox };
        let is_below = path.components().all(|part| matches!(part, Component::Normal(_)));
        if !is_below || path.as_os_str().is_empty() {
            return Err(format!("`{}` leads out of the sandbox", path.display()));
        }
        Ok(requested(sandbox.join(path), Some(sandbox.clone())))
    }

    fn volume(&self, config: &ContainerConfig, volume: &Volume) -> Result<Mount, String> {
        let on_host = |path: &str| -> Result<_, String> {
            let source = self.host_path(config, path)?;
            let access =
                if Path::new(path).is_absolute() { self.access(volume, &source) } else { Access::Agent };
            Ok((source, access))
        };
        let (source, access) = match (&volume.host_path, &volume.source) {
            (Some(path), None) => on_host(path)?,
            (None, Some(source)) => match source.r#type() {
                source::Type::HostPath => {
                    on_host(&source.host_path.as_ref().ok_or("it names no `host_path`")?.path)?
                }
                source::Type::SandboxPath => {
                    let path = source.sandbox_path.as_ref().ok_or("it names no `sandbox_path`")?;
                    (self.sandbox_path(config, path)?, Access::Agent)
                }
                kind => return Err(format!("volumes of the type {} are not supported", kind.as_str_name())),
            },
            _ => return Err("it has either a `host_path` or a `source`".to_owned()),
        };
        let read_only = volume.mode() == Mode::Ro;
        Ok(Mount { source, access, read_only, ..self.place(config, &volume.container_path)? })
    }

    /// With whose permissions an absolute path of the host is opened. A symbolic link or `..` that leaves an allowed
    /// directory leaves the operator's permission behind, too.
    fn access(&self, volume: &Volume, path: &Path) -> Access {
        let beneath = |allowed: &PathBuf| {
            let below =
                Path::new(".").join(path.strip_prefix(allowed).ok().filter(|_| allowed.is_absolute())?);
            if path == allowed {
                return FileId::at(path).ok();
            }
            let (flags, resolve) = (OFlags::PATH | OFlags::CLOEXEC, ResolveFlags::BENEATH);
            let base = open_path(allowed, allowed).ok()?;
            FileId::of(openat2(base, below, flags, rustix::fs::Mode::empty(), resolve).ok()?).ok()
        };
        let file = match self.default_volumes.contains(volume) {
            true => FileId::at(path).ok(),
            false => self.allowed.iter().chain(&self.may_create).find_map(beneath),
        };
        file.map_or(Access::User, Access::Allowed)
    }

    /// A relative path is one in the sandbox.
    fn host_path(&self, config: &ContainerConfig, path: &str) -> Result<PathBuf, String> {
        let found = Path::new(path);
        if found.is_absolute() {
            let leads_up = found.components().any(|part| part == Component::ParentDir);
            let allowed = self.may_create.iter().find(|it| it.is_absolute() && found.starts_with(it));
            if let Some(allowed) = allowed.filter(|_| !leads_up && !found.exists()) {
                let made = fs::create_dir_all(allowed).and_then(|()| Ok(make_below(allowed, found, None)?));
                made.map_err(|error| format!("cannot make `{path}`: {error}"))?;
            }
            return if found.exists() {
                Ok(found.to_owned())
            } else {
                Err(format!("there is no `{path}` on this machine"))
            };
        }
        inside(config, &config.sandbox, path)
    }

    pub(super) fn sandbox_path(
        &self,
        config: &ContainerConfig,
        it: &source::SandboxPath,
    ) -> Result<PathBuf, String> {
        let sandbox = match it.r#type() {
            source::sandbox_path::Type::Parent => {
                // `…/containers/ID` is in the sandbox of the outer container.
                let outer = config.id.parent.as_ref().and(config.sandbox.ancestors().nth(2));
                outer.ok_or("only a container inside another one has a parent")?
            }
            _ => &config.sandbox,
        };
        inside(config, sandbox, &it.path)
    }
}

/// A directory in a sandbox. Missing ones are made for the container's user.
fn inside(config: &ContainerConfig, sandbox: &Path, path: &str) -> Result<PathBuf, String> {
    let owner = owner_of(config).map_err(|error| with_causes(&error))?;
    make_sandbox(config, owner.as_ref()).map_err(|error| with_causes(&error))?;
    let below = Path::new(path.trim_start_matches('/'));
    if below.components().any(|part| part == Component::ParentDir) {
        return Err(format!("`{path}` leads out of the sandbox"));
    }
    let found = sandbox.join(below);
    let owner = owner.map(|it| (Uid::from_raw(it.uid.as_raw()), Gid::from_raw(it.gid.as_raw())));
    match make_below(config.outermost_sandbox(), &found, owner) {
        Ok(()) => Ok(found),
        Err(Errno::LOOP) => Err(format!("`{path}` has a symbolic link, which could lead out of the sandbox")),
        Err(error) => Err(format!("cannot use `{path}` in the sandbox: {error}")),
    }
}

/// Makes the missing directories of a path. Tasks can change what is in `base`, so no link is followed there.
fn make_below(base: &Path, path: &Path, owner: Option<(Uid, Gid)>) -> Result<(), Errno> {
    let mut reached = base.to_owned();
    let mut at = open_path(base, base)?;
    for part in path.strip_prefix(base).map_err(|_| Errno::XDEV)? {
        let is_new = match mkdirat(&at, part, rustix::fs::Mode::from_raw_mode(0o755)) {
            Err(Errno::EXIST) => false,
            made => made.map(|()| true)?,
        };
        reached.push(part);
        at = open_path(&reached, base)?;
        if let Some((uid, gid)) = owner.filter(|_| is_new) {
            // Fails if a file has taken the place of the directory.
            chownat(&at, ".", Some(uid), Some(gid), AtFlags::empty())?;
        }
    }
    Ok(())
}

/// The secret that a volume consists of.
pub(crate) fn secret_in(volume: &Volume) -> Option<&Secret> {
    let source = volume.source.as_ref()?;
    source.secret.as_ref().filter(|_| source.r#type() == volume::source::Type::Secret)
}

pub(super) fn has_image(container: Option<&ContainerInfo>) -> bool {
    container.and_then(|it| it.mesos.as_ref()).is_some_and(|mesos| mesos.image.is_some())
}

impl Isolator for FilesystemLinux {
    fn name(&self) -> &'static str {
        "filesystem/linux"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let is_inner = config.id.parent.is_some();
        if is_inner && config.container.is_none() {
            return Ok(Preparation { joins: true, ..Preparation::default() });
        }
        let mut mounts = Vec::new();
        let mut add = || -> Result<(), String> {
            for entry in Resources::from_checked(&config.resources).iter() {
                let mounted = entry.disk().and_then(|disk| disk.volume.as_ref());
                let (Some(source), Some(mounted)) = (self.layout.volume(entry), mounted) else { continue };
                let volume =
                    FileId::at(&source).map_err(|error| format!("`{}`: {error}", source.display()))?;
                let (place, access) = (self.place(config, &mounted.container_path)?, Access::Allowed(volume));
                let read_only = mounted.mode() == volume::Mode::Ro;
                mounts.push(Mount { source, access, read_only, ..place });
            }
            let volumes = config.container.iter().flat_map(|container| &container.volumes);
            // `volume/secret` and `docker/runtime` mount the others.
            for volume in volumes.filter(|volume| secret_in(volume).is_none() && volume.image.is_none()) {
                let mount = self.volume(config, volume);
                mounts
                    .push(mount.map_err(|why| format!("the volume at `{}`: {why}", volume.container_path))?);
            }
            Ok(())
        };
        add().map_err(|why| IsolatorError {
            isolator: "filesystem/linux",
            what: "mount a volume".to_owned(),
            source: io::Error::other(why),
        })?;
        Ok(Preparation {
            grants: vec![Wish::Volumes],
            joins: is_inner,
            namespaces: vec![Namespace::Mount],
            mounts,
            ..Preparation::default()
        })
    }
}
