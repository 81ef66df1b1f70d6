//! `environment_secret` and `volume/secret`: secrets as variables and as files. A secret comes with its value, or names a file
//! of the operator.

use std::io;
use std::path::PathBuf;

use api::v1::Secret;
use api::v1::environment::variable;

use super::filesystem_linux::{FilesystemLinux, secret_in};
use super::{Isolator, IsolatorError, operator_files};
use crate::containers::ContainerConfig;
use crate::containers::launch::{self, Mount, Namespace, Preparation, Wish};

/// `--secret_dir`
#[derive(Debug, Clone, Default)]
pub(crate) struct Secrets(pub(crate) Option<PathBuf>);

impl Secrets {
    /// The value of a secret. Blocks.
    pub(in crate::containers) fn resolve(&self, secret: &Secret) -> Result<Vec<u8>, String> {
        match (&secret.value, &secret.reference) {
            (Some(value), None) => Ok(value.data.clone()),
            (None, Some(reference)) => {
                let directory = self.0.as_deref();
                let directory = directory
                    .ok_or("it is a reference, and this agent has no --secret_dir: send its value")?;
                // A name may be a path, as Marathon's secrets have it.
                let names = std::iter::once(&reference.name).chain(&reference.key);
                let names: Vec<&str> = names.flat_map(|name| name.split('/')).collect();
                operator_files::read(directory, &names)
            }
            _ => Err("it has to have either a value or a reference".to_owned()),
        }
    }
}

fn refused(isolator: &'static str, what: String) -> impl FnOnce(String) -> IsolatorError {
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
            let value = value.and_then(|value| {
                String::from_utf8(value).map_err(|_| "its value is not text in UTF-8".to_owned())
            });
            let name = variable.name.clone();
            let value = value.map_err(refused(self.name(), format!("set the variable `{name}`")))?;
            preparation.environment.insert(name, value);
        }
        Ok(preparation)
    }
}

pub(super) struct SecretVolumes {
    pub(super) secrets: Secrets,
    /// Knows where volumes go.
    pub(super) places: FilesystemLinux,
}

impl Isolator for SecretVolumes {
    fn name(&self) -> &'static str {
        "volume/secret"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let grants = vec![Wish::Secrets];
        let mut mounts = Vec::new();
        for volume in config.container.iter().flat_map(|container| &container.volumes) {
            let Some(secret) = secret_in(volume) else { continue };
            let mounted = self.secrets.resolve(secret).and_then(|value| {
                let place = self.places.place(config, &volume.container_path)?;
                let secret = Some(launch::Secret(value));
                Ok(Mount { secret, read_only: true, ..place })
            });
            let what = format!("mount the secret at `{}`", volume.container_path);
            mounts.push(mounted.map_err(refused(self.name(), what))?);
        }
        let namespaces = if mounts.is_empty() { Vec::new() } else { vec![Namespace::Mount] };
        Ok(Preparation { grants, namespaces, mounts, ..Preparation::default() })
    }
}
