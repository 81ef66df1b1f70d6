//! Redacts secret values from messages shown to read-only clients.

use crate::v1::{CommandInfo, ContainerInfo, Environment, ExecutorInfo, HealthCheck, Image, Secret};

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
        if let Some(value) = &mut self.value {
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
