//! `environment_secret` and `volume/secret`: expose secrets as environment variables and as files. A secret
//! either carries its value, from its framework or from the master, or references a file in `--secret_dir`.

use std::error::Error;
use std::io;

use mesos_api::v1::environment::variable;
use mesos_api::v1::volume::Mode;

use super::filesystem_linux::{FilesystemLinux, secret_in};
use crate::host::secrets::{SecretError, Secrets};
use crate::plan;
use crate::plan::{
    ContainerConfig, IsolationFeature, Isolator, IsolatorError, Mount, Namespace, Preparation,
};

fn refused<E: Error + Send + Sync + 'static>(
    isolator: &'static str,
    what: String,
) -> impl FnOnce(E) -> IsolatorError {
    move |why| IsolatorError { isolator, what, source: io::Error::other(why) }
}

pub(super) struct EnvironmentSecrets(pub(super) Secrets);

impl Isolator for EnvironmentSecrets {
    fn name(&self) -> &'static str {
        "environment_secret"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let variables = config.command.environment.iter().flat_map(|it| &it.variables);
        let mut preparation = Preparation::default();
        for variable in variables.filter(|it| it.r#type() == variable::Type::Secret) {
            let value = self.0.resolve(&variable.secret.clone().unwrap_or_default());
            let value = value.and_then(|value| String::from_utf8(value).map_err(|_| SecretError::NotUtf8));
            let name = variable.name.clone();
            let value = value.map_err(refused(self.name(), format!("set the variable `{name}`")))?;
            preparation.environment.insert(name, value);
        }
        Ok(preparation)
    }
}

pub(super) struct SecretVolumes {
    pub(super) secrets: Secrets,
    /// Resolves the mount targets.
    pub(super) filesystem: FilesystemLinux,
}

impl Isolator for SecretVolumes {
    fn name(&self) -> &'static str {
        "volume/secret"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let grants = vec![IsolationFeature::Secrets];
        let options = config.options();
        let host_id =
            |id: u16| config.account.as_ref().map_or(id.into(), |account| account.host_id(id.into()));
        let mut mounts = Vec::new();
        for volume in config.container.iter().flat_map(|container| &container.volumes) {
            let Some(secret) = secret_in(volume) else { continue };
            let is_tree = options.file_trees.contains(&volume.container_path);
            let kind = if is_tree { "files" } else { "secret" };
            let what = format!("mount the {kind} at `{}`", volume.container_path);
            let value = self.secrets.resolve(secret).map_err(refused(self.name(), what.clone()))?;
            let place = self
                .filesystem
                .mount_at(config, &volume.container_path)
                .map_err(refused(self.name(), what))?;
            let read_only = !is_tree || volume.mode() == Mode::Ro;
            let secret_access =
                options.file_access.get(&volume.container_path).map(|access| plan::SecretAccess {
                    uid: access.uid.map(host_id),
                    gid: access.gid.map(host_id),
                    mode: access.mode,
                });
            mounts.push(Mount {
                secret: Some(plan::Secret(value)),
                secret_access,
                is_tree,
                read_only,
                ..place
            });
        }
        let namespaces = if mounts.is_empty() { Vec::new() } else { vec![Namespace::Mount] };
        Ok(Preparation { grants, namespaces, mounts, ..Preparation::default() })
    }
}
