//! `filesystem/linux`: each container sees mounts of its own. Volumes are mounted, not linked, so they can be read-only, and are
//! there in containers with an image, too.

use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

use api::resources::Resources;
use api::v1::volume::{self, Mode, source};
use api::v1::{ContainerInfo, Secret, Volume};
use rustix::fs::{AtFlags, Gid, Uid, chownat, mkdirat};
use rustix::io::Errno;

use super::{Isolator, IsolatorError};
use crate::checkpoint::Layout;
use crate::containers::ContainerConfig;
use crate::containers::launch::{Mount, Namespace, Preparation, Wish, make_sandbox, open_path, owner_of};
use crate::error::with_causes;

#[derive(Clone)]
pub(super) struct FilesystemLinux {
    pub(super) layout: Layout,
    /// Where containers with an image have their sandbox.
    pub(super) sandbox_directory: PathBuf,
    /// Missing directories of the host are made below these.
    pub(super) may_create: Vec<PathBuf>,
}

/// Where something is mounted.
pub(super) struct Place {
    pub(super) target: PathBuf,
    pub(super) inside: Option<PathBuf>,
}

impl FilesystemLinux {
    pub(super) fn place(&self, config: &ContainerConfig, path: &str) -> Result<Place, String> {
        let has_image = has_image(config.container.as_ref());
        let path = Path::new(path);
        if path.is_absolute() {
            return if has_image || path.exists() {
                Ok(Place { target: path.to_owned(), inside: None })
            } else {
                Err(format!("`{}` does not exist, and the container has no image", path.display()))
            };
        }
        let sandbox = if has_image { &self.sandbox_directory } else { &config.sandbox };
        let is_below = path.components().all(|part| matches!(part, Component::Normal(_)));
        if !is_below || path.as_os_str().is_empty() {
            return Err(format!("`{}` leads out of the sandbox", path.display()));
        }
        Ok(Place { target: sandbox.join(path), inside: Some(sandbox.clone()) })
    }

    fn volume(&self, config: &ContainerConfig, volume: &Volume) -> Result<Mount, String> {
        let source = match (&volume.host_path, &volume.source) {
            (Some(path), None) => self.host_path(config, path)?,
            (None, Some(source)) => match source.r#type() {
                source::Type::HostPath => {
                    self.host_path(config, &source.host_path.as_ref().ok_or("it names no `host_path`")?.path)?
                }
                source::Type::SandboxPath => self.sandbox_path(
                    config,
                    source.sandbox_path.as_ref().ok_or("it names no `sandbox_path`")?,
                )?,
                kind => return Err(format!("volumes of the type {} are not supported", kind.as_str_name())),
            },
            _ => return Err("it has either a `host_path` or a `source`".to_owned()),
        };
        let Place { target, inside } = self.place(config, &volume.container_path)?;
        Ok(Mount { source, target, inside, read_only: volume.mode() == Mode::Ro, ..Mount::default() })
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
                let Place { target, inside } = self.place(config, &mounted.container_path)?;
                let read_only = mounted.mode() == volume::Mode::Ro;
                mounts.push(Mount { source, target, inside, read_only, ..Mount::default() });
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
