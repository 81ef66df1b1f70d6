//! Portable mounts without `filesystem/linux`: files are copied into the sandbox, and directories are symlinked there.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use mesos_api::error::with_causes;
use mesos_api::process_options::{FileTree, TreeEntry, is_plain_path};
use mesos_api::v1::Volume;
use prost::Message as _;
use rustix::fs::{AtFlags, Mode, OFlags, fstat, mkdirat, openat, renameat, symlinkat, unlinkat};

use super::filesystem_linux::secret_in;
use crate::host::paths::{create_in_sandbox, open_path, path_of};
use crate::host::secrets::Secrets;
use crate::plan::{ContainerConfig, IsolationFeature, Isolator, IsolatorError, Preparation};
use crate::sandbox::{file_tree, make_sandbox, owner_of};

const STAGING: &str = ".staging";

pub(super) struct SandboxCopies(pub(super) Secrets);

impl SandboxCopies {
    fn add(&self, config: &ContainerConfig, volume: &Volume) -> io::Result<()> {
        let owner = owner_of(config).map_err(|error| io::Error::other(with_causes(&error)))?;
        make_sandbox(config, owner.as_ref()).map_err(|error| io::Error::other(with_causes(&error)))?;
        let sandbox = open_path(&config.sandbox, &config.sandbox)?;
        let target = volume.container_path.as_str();
        let (parent, name) = target.rsplit_once('/').unwrap_or(("", target));
        let parent = create_in_sandbox(&sandbox, Path::new(parent))?;
        let Some(secret) = secret_in(volume) else {
            // The link is relative, because the task's user may be unable to traverse the work directory.
            let source = Path::new(&"../".repeat(target.matches('/').count())).join(volume.host_path());
            return Ok(symlinkat(source, parent, name)?);
        };
        let value = self.0.resolve(secret).map_err(io::Error::other)?;
        let mut tree = match config.options().file_trees.contains(target) {
            true => FileTree::decode(&value[..])?,
            false => {
                FileTree { entries: [(String::new(), TreeEntry { data: Some(value), mode: 0o400 })].into() }
            }
        };
        // An agent without root must be able to fill the directories, and to remove them.
        tree.entries.values_mut().filter(|it| it.data.is_none()).for_each(|it| it.mode |= 0o700);
        let staging = create_staging(&sandbox)?;
        file_tree::unpack(
            &tree,
            &path_of(&staging).join(name),
            owner.map(|it| (it.uid.as_raw(), it.gid.as_raw())),
        )?;
        renameat(staging, name, parent, name)?;
        Ok(unlinkat(sandbox, STAGING, AtFlags::REMOVEDIR)?)
    }
}

/// Creates a directory in which other processes of the sandbox's user cannot redirect the agent's writes.
fn create_staging(sandbox: &OwnedFd) -> io::Result<OwnedFd> {
    mkdirat(sandbox, STAGING, Mode::RWXU)?;
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let staging = openat(sandbox, STAGING, flags, Mode::empty())?;
    let found = fstat(&staging)?;
    let is_private = found.st_uid == nix::unistd::geteuid().as_raw() && found.st_mode & 0o077 == 0;
    if !is_private || std::fs::read_dir(path_of(&staging))?.next().is_some() {
        return Err(io::Error::other(format!("`{STAGING}` was replaced")));
    }
    Ok(staging)
}

impl Isolator for SandboxCopies {
    fn name(&self) -> &'static str {
        "filesystem/posix"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let mut volumes: Vec<_> = config.container.iter().flat_map(|it| &it.volumes).collect();
        let needs_no_mount = |it: &&Volume| {
            is_plain_path(&it.container_path) && (it.host_path.is_some() || secret_in(it).is_some())
        };
        if !config.has_portable_mounts() || !volumes.iter().all(needs_no_mount) {
            // Without the grants, the launch is rejected with the isolator that it needs.
            return Ok(Preparation::default());
        }
        // A directory comes before the volumes in it.
        volumes.sort_by_key(|it| it.container_path.len());
        for volume in volumes {
            self.add(config, volume).map_err(|source| IsolatorError {
                isolator: self.name(),
                what: format!("create `{}` in the sandbox", volume.container_path),
                source,
            })?;
        }
        Ok(Preparation {
            grants: vec![IsolationFeature::Volumes, IsolationFeature::Secrets],
            ..Preparation::default()
        })
    }
}
