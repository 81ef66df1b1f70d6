//! The flags that give secrets to an app, a job or a task.

use clap::{ArgAction, Args};
use mesos_api::v1::{Secret, Volume, environment, secret, volume};
use mesos_auth::directory::secrets::{SecretError, SecretName};
use serde_json::{Map, Value, json};

use crate::commands::apps::define::{container, object};

#[derive(Args, Debug, Clone)]
pub(crate) struct SecretReferenceFlags {
    /// Set an environment variable to a secret from `mesos secrets`. Repeatable.
    #[arg(long = "secret_env", value_name = "VARIABLE=TEAM/NAME", action = ArgAction::Append, value_parser = binding)]
    secret_env: Vec<(String, SecretName)>,
    /// Mount a secret as an in-memory file. A relative path is in the sandbox. Repeatable.
    #[arg(long = "secret_mount", value_name = "PATH=TEAM/NAME", action = ArgAction::Append, value_parser = binding)]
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
    /// Adds the secrets to an app's definition.
    pub(crate) fn apply_to_app(&self, app: &mut Map<String, Value>) -> anyhow::Result<()> {
        if !self.secret_mount.is_empty() {
            self.add_volumes(container(app)?);
        }
        self.add_sources_and_env(app)
    }

    /// The key in `secrets` is the variable or path, so that binding it to another secret drops the old source.
    fn add_sources_and_env(&self, definition: &mut Map<String, Value>) -> anyhow::Result<()> {
        for (variable, name) in &self.secret_env {
            let key = format!("env:{variable}");
            object(definition, "env")?.insert(variable.clone(), json!({"secret": key}));
            object(definition, "secrets")?.insert(key, json!({"source": name.as_str()}));
        }
        for (path, name) in &self.secret_mount {
            object(definition, "secrets")?.insert(mount_key(path), json!({"source": name.as_str()}));
        }
        Ok(())
    }

    fn add_volumes(&self, parent: &mut Map<String, Value>) {
        for (path, _) in &self.secret_mount {
            let mut volumes = parent.get("volumes").and_then(Value::as_array).cloned().unwrap_or_default();
            // Other kinds of volumes are never replaced, because they may hold data.
            match volumes.iter_mut().find(|it| it["containerPath"] == *path && it["secret"].is_string()) {
                Some(volume) => volume["secret"] = mount_key(path).into(),
                None => volumes.push(json!({"containerPath": path, "secret": mount_key(path)})),
            }
            parent.insert("volumes".to_owned(), volumes.into());
        }
    }

    /// Returns the variables for a task's command.
    pub(crate) fn variables(&self) -> impl Iterator<Item = environment::Variable> {
        self.secret_env.iter().map(|(variable, name)| environment::Variable {
            name: variable.clone(),
            r#type: Some(environment::variable::Type::Secret as i32),
            value: None,
            secret: Some(reference(name)),
        })
    }

    /// Returns the volumes for a task's container.
    pub(crate) fn volumes(&self) -> impl Iterator<Item = Volume> {
        self.secret_mount.iter().map(|(path, name)| Volume {
            mode: volume::Mode::Ro as i32,
            container_path: path.clone(),
            source: Some(volume::Source {
                r#type: Some(volume::source::Type::Secret as i32),
                secret: Some(reference(name)),
                ..Default::default()
            }),
            ..Default::default()
        })
    }
}

fn mount_key(path: &str) -> String {
    format!("mount:{path}")
}

fn reference(name: &SecretName) -> Secret {
    let reference = Some(secret::Reference { name: name.to_string(), key: None });
    Secret { r#type: Some(secret::Type::Reference as i32), reference, value: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_binding_replaces_the_old_binding() {
        let mut app = json!({"id": "/eng/web", "cmd": "./web"});
        for text in ["KEY=eng/old", "KEY=eng/new"] {
            let bindings = vec![binding(text).unwrap()];
            let flags = SecretReferenceFlags { secret_env: bindings.clone(), secret_mount: bindings };
            flags.apply_to_app(app.as_object_mut().unwrap()).unwrap();
        }
        assert_eq!(
            app["secrets"],
            json!({"env:KEY": {"source": "eng/new"}, "mount:KEY": {"source": "eng/new"}})
        );
        assert_eq!(app["container"]["volumes"], json!([{"containerPath": "KEY", "secret": "mount:KEY"}]));
        assert!(mesos_services::apps_in(app).is_ok());
    }
}
