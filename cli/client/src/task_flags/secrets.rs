//! The flags that give secrets to a service, a job or a task.

use clap::{ArgAction, Args};
use mesos_api::secrets::reference;
use mesos_api::v1::{Volume, environment, volume};
use mesos_auth::directory::secrets::{SecretError, SecretName};
use mesos_services_api::spec::{EnvValue, Mount, MountSource, TaskTemplate};

#[derive(Args, Debug, Clone, Default, PartialEq)]
pub(crate) struct SecretReferenceFlags {
    /// Set an environment variable to a secret from `mesos secrets`. Repeatable.
    #[arg(long = "secret-env", value_name = "VARIABLE=TEAM/NAME", action = ArgAction::Append, value_parser = binding)]
    secret_env: Vec<(String, SecretName)>,
    /// Mount a secret as an in-memory file. A relative path is in the sandbox. Repeatable.
    #[arg(long = "secret-mount", value_name = "PATH=TEAM/NAME", action = ArgAction::Append, value_parser = binding)]
    secret_mount: Vec<(String, SecretName)>,
}

#[derive(Debug, thiserror::Error)]
enum BindingError {
    #[error("expected a variable or path, followed by =TEAM/NAME")]
    MissingTarget,
    #[error(transparent)]
    Name(#[from] SecretError),
}

fn binding(text: &str) -> Result<(String, SecretName), BindingError> {
    let parts = text.split_once('=').filter(|(target, _)| !target.is_empty());
    let (target, name) = parts.ok_or(BindingError::MissingTarget)?;
    Ok((target.to_owned(), name.parse()?))
}

impl SecretReferenceFlags {
    /// Adds the secrets to a service's template. One replaces another at the same path, but never a mount that may hold data.
    pub(crate) fn apply(&self, template: &mut TaskTemplate) {
        for (variable, name) in &self.secret_env {
            template.process.env.insert(variable.clone(), EnvValue::Secret { secret: name.to_string() });
        }
        for (path, name) in &self.secret_mount {
            let source = MountSource::Secret(name.to_string());
            match template.mounts.iter_mut().find(|it| it.target == *path && it.secret().is_some()) {
                Some(mount) => mount.source = source,
                None => template.mounts.push(Mount { target: path.clone(), source, read_only: false }),
            }
        }
    }

    /// Returns the variables for a task's command.
    pub(crate) fn variables(&self) -> impl Iterator<Item = environment::Variable> {
        self.secret_env.iter().map(|(variable, name)| environment::Variable {
            name: variable.clone(),
            r#type: Some(environment::variable::Type::Secret as i32),
            value: None,
            secret: Some(reference(&name.to_string())),
        })
    }

    /// Returns the volumes for a task's container.
    pub(crate) fn volumes(&self) -> impl Iterator<Item = Volume> {
        self.secret_mount.iter().map(|(path, name)| Volume {
            mode: volume::Mode::Ro as i32,
            container_path: path.clone(),
            source: Some(volume::Source {
                r#type: Some(volume::source::Type::Secret as i32),
                secret: Some(reference(&name.to_string())),
                ..Default::default()
            }),
            ..Default::default()
        })
    }
}
