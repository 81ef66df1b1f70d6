//! Finds the secrets in a message, and redacts their values.
//!
//! A framework sends a [`Secret`] with either a value or a reference. If the cluster stores the secret, the master
//! *resolves* the reference by adding the value, but only in the message that launches the task.

use crate::v1::{
    CommandInfo, ContainerInfo, Environment, ExecutorInfo, HealthCheck, Image, Secret, TaskInfo, secret,
};

/// The form in which a secret's value is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// An environment variable, which must be UTF-8 without NUL bytes.
    Variable,
    /// A mounted file, or a Docker config file with registry credentials.
    File,
}

/// Returns a reference to the secret with this name, such as `TEAM/NAME`.
pub fn reference(name: &str) -> Secret {
    let reference = Some(secret::Reference { name: name.to_owned(), key: None });
    Secret { r#type: Some(secret::Type::Reference as i32), reference, value: None }
}

/// Returns the secrets of a task's command, checks and container. See also [`of_executor`].
pub fn of_task(task: &mut TaskInfo) -> impl Iterator<Item = (Usage, &mut Secret)> {
    let health_check = task.health_check.iter_mut().flat_map(|it| &mut it.command);
    let check = task.check.iter_mut().flat_map(|it| &mut it.command).map(|it| &mut it.command);
    let commands = task.command.iter_mut().chain(health_check).chain(check);
    commands.flat_map(of_command).chain(task.container.iter_mut().flat_map(of_container))
}

/// Returns the secrets of an executor's command and container.
pub fn of_executor(executor: &mut ExecutorInfo) -> impl Iterator<Item = (Usage, &mut Secret)> {
    let ExecutorInfo { command, container, .. } = executor;
    command.iter_mut().flat_map(of_command).chain(container.iter_mut().flat_map(of_container))
}

fn of_command(command: &mut CommandInfo) -> impl Iterator<Item = (Usage, &mut Secret)> {
    let variables = command.environment.iter_mut().flat_map(|it| &mut it.variables);
    variables.filter_map(|it| Some((Usage::Variable, it.secret.as_mut()?)))
}

fn of_container(container: &mut ContainerInfo) -> impl Iterator<Item = (Usage, &mut Secret)> {
    fn of_image(image: &mut Option<Image>) -> Option<&mut Secret> {
        image.as_mut()?.docker.as_mut()?.config.as_mut()
    }
    let image = container.mesos.as_mut().and_then(|it| of_image(&mut it.image));
    let volumes = container.volumes.iter_mut().flat_map(|volume| {
        [of_image(&mut volume.image), volume.source.as_mut().and_then(|it| it.secret.as_mut())]
    });
    volumes.flatten().chain(image).map(|secret| (Usage::File, secret))
}

/// Returns the executor as its framework defined it, without the values that the master added to its references.
pub fn unresolved(mut executor: ExecutorInfo) -> ExecutorInfo {
    for (_, secret) in of_executor(&mut executor).filter(|(_, it)| it.reference.is_some()) {
        secret.value = None;
    }
    executor
}

/// A message that may contain secrets.
pub trait HideSecrets: Sized {
    /// Clears the secret values in place. The presence of secrets, and references to them, remain visible.
    fn hide_secrets(&mut self);

    /// Returns the message with its secret values cleared.
    fn without_secrets(mut self) -> Self {
        self.hide_secrets();
        self
    }
}

impl HideSecrets for Secret {
    fn hide_secrets(&mut self) {
        if self.reference.is_some() {
            self.value = None;
        } else if let Some(value) = &mut self.value {
            value.data.clear();
        }
    }
}

impl HideSecrets for Environment {
    fn hide_secrets(&mut self) {
        self.variables.iter_mut().filter_map(|it| it.secret.as_mut()).for_each(Secret::hide_secrets);
    }
}

impl HideSecrets for CommandInfo {
    fn hide_secrets(&mut self) {
        self.environment.iter_mut().for_each(Environment::hide_secrets);
    }
}

impl HideSecrets for Image {
    fn hide_secrets(&mut self) {
        if let Some(docker) = &mut self.docker {
            docker.config.iter_mut().for_each(Secret::hide_secrets);
            docker.credential.iter_mut().for_each(|it| it.secret = None);
        }
    }
}

impl HideSecrets for ContainerInfo {
    fn hide_secrets(&mut self) {
        self.mesos.iter_mut().filter_map(|it| it.image.as_mut()).for_each(Image::hide_secrets);
        for volume in &mut self.volumes {
            volume.image.iter_mut().for_each(Image::hide_secrets);
            volume.source.iter_mut().filter_map(|it| it.secret.as_mut()).for_each(Secret::hide_secrets);
        }
    }
}

impl HideSecrets for HealthCheck {
    fn hide_secrets(&mut self) {
        self.command.iter_mut().for_each(CommandInfo::hide_secrets);
    }
}

impl HideSecrets for ExecutorInfo {
    fn hide_secrets(&mut self) {
        self.command.iter_mut().for_each(CommandInfo::hide_secrets);
        self.container.iter_mut().for_each(ContainerInfo::hide_secrets);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redacts_values_and_keeps_references() {
        let executor = r#"{ "executor_id": { "value": "e" },
            "command": { "environment": { "variables": [
                { "name": "A", "type": "SECRET", "secret": { "type": "VALUE", "value": { "data": "aGlkZGVu" } } },
                { "name": "B", "type": "SECRET", "secret": { "type": "REFERENCE", "reference": { "name": "db" } } }] } },
            "container": { "type": "MESOS", "volumes": [{ "mode": "RO", "container_path": "key", "source": {
                "type": "SECRET", "secret": { "type": "VALUE", "value": { "data": "aGlkZGVu" } } } }] } }"#;
        let executor: ExecutorInfo = crate::json::from_slice(executor.as_bytes()).unwrap();
        assert_eq!(crate::json::to_string(&executor).matches("aGlkZGVu").count(), 2);
        let shown = crate::json::to_string(&executor.without_secrets());
        assert!(!shown.contains("aGlkZGVu"), "{shown}");
        assert!(shown.contains(r#""name":"db""#), "{shown}");
    }
}
