//! `volume/sandbox_path` without `filesystem/linux`: the tasks of a group share directories in their
//! executor's sandbox through symlinks.

use std::io;
use std::path::Path;

use mesos_api::error::with_causes;
use mesos_api::v1::Volume;
use mesos_api::v1::volume::Mode;
use mesos_api::v1::volume::source::{SandboxPath, sandbox_path};

use super::filesystem_linux::FilesystemLinux;
use crate::host::paths::open_path;
use crate::plan::{ContainerConfig, IsolationFeature, Isolator, IsolatorError, Preparation};
use crate::sandbox::{make_sandbox, owner_of};

pub(super) struct SandboxLinks(pub(super) FilesystemLinux);

/// Returns the parent sandbox path of a volume if a symlink can implement the volume.
fn shared(volume: &Volume) -> Option<&SandboxPath> {
    let source = volume.source.as_ref()?.sandbox_path.as_ref()?;
    let is_name =
        Path::new(&volume.container_path).file_name().is_some_and(|it| *it == *volume.container_path);
    (source.r#type() == sandbox_path::Type::Parent && volume.mode() == Mode::Rw && is_name).then_some(source)
}

impl SandboxLinks {
    fn link(&self, config: &ContainerConfig, name: &str, source: &SandboxPath) -> io::Result<()> {
        let owner = owner_of(config).map_err(|error| io::Error::other(with_causes(&error)))?;
        make_sandbox(config, owner.as_ref()).map_err(|error| io::Error::other(with_causes(&error)))?;
        // The sandbox is at `containers/ID` in the parent's sandbox.
        let target = Path::new("../..").join(source.path.trim_start_matches('/'));
        // A persistent volume of the executor already exists there as a symlink.
        if config.id.parent.is_none() || config.sandbox.join(&target).symlink_metadata().is_err() {
            self.0.sandbox_path(config, source).map_err(io::Error::other)?;
        }
        let sandbox = open_path(&config.sandbox, config.outermost_sandbox())?;
        Ok(rustix::fs::symlinkat(&target, sandbox, name)?)
    }
}

impl Isolator for SandboxLinks {
    fn name(&self) -> &'static str {
        "volume/sandbox_path"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let volumes = config.container.iter().flat_map(|container| &container.volumes);
        let links: Option<Vec<_>> = volumes.map(|it| Some((&it.container_path, shared(it)?))).collect();
        // Other volumes need mounts. Without the grant, the launch is rejected with that reason.
        let Some(links) = links else { return Ok(Preparation::default()) };
        for (name, source) in links {
            self.link(config, name, source).map_err(|source| IsolatorError {
                isolator: self.name(),
                what: format!("link the volume `{name}`"),
                source,
            })?;
        }
        Ok(Preparation { grants: vec![IsolationFeature::Volumes], ..Preparation::default() })
    }
}
