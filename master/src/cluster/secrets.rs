//! Resolves references to the cluster's secrets in the message that launches a task.
//!
//! This is the only place that decrypts a secret. The master's tables keep the references, and an agent has no way
//! to request a value.
//!
//! A secret is decrypted only for a task in its team's role. The agent's checkpoints hold only references
//! too.

use mesos_api::secrets::Usage;
use mesos_api::v1::{Secret, secret};
use mesos_auth::Managed;
use mesos_auth::directory::secrets::{SecretError, SecretName};

/// The total size of the values for one ACCEPT, in MiB. A short reference expands to a long value, so a small call
/// could otherwise overflow the link to the agent.
const RESOLVED_MIB_MAX: usize = 16;

/// Why a task cannot have its secrets.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum ResolveError {
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error("a secret must not have both a value and a reference")]
    Ambiguous,
    #[error("the secret `{0}` is binary, so it cannot be an environment variable; mount it as a file")]
    Binary(SecretName),
    #[error("the tasks of one ACCEPT call may use at most {RESOLVED_MIB_MAX} MiB of secrets")]
    TooLarge,
}

/// Resolves the secrets of one ACCEPT.
#[derive(Default)]
pub(crate) struct SecretResolver {
    resolved_bytes: usize,
}

impl SecretResolver {
    /// Adds the value to each reference of a task or executor that is allocated to `role`. If the cluster is not
    /// managed, references are left to the agent's `--secret_dir`.
    pub(crate) fn resolve<'a>(
        &mut self,
        managed: Option<&Managed>,
        role: &str,
        secrets: impl IntoIterator<Item = (Usage, &'a mut Secret)>,
    ) -> Result<(), ResolveError> {
        for (usage, secret) in secrets {
            let Some(reference) = &secret.reference else { continue };
            if secret.value.is_some() {
                return Err(ResolveError::Ambiguous);
            }
            let Some((managed, keyring)) = managed.zip(managed.and_then(Managed::keyring)) else { continue };
            let name = match &reference.key {
                Some(key) => SecretName::for_role(&format!("{}/{key}", reference.name), role)?,
                None => SecretName::for_role(&reference.name, role)?,
            };
            if self.resolved_bytes >= RESOLVED_MIB_MAX << 20 {
                return Err(ResolveError::TooLarge);
            }
            let data = keyring.get().decrypt(&managed.directory.get(), &name)?;
            self.resolved_bytes += data.len();
            if usage == Usage::Variable && (data.contains(&0) || std::str::from_utf8(&data).is_err()) {
                return Err(ResolveError::Binary(name));
            }
            secret.value = Some(secret::Value { data });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mesos_api::json;
    use mesos_api::secrets::of_task;
    use mesos_api::v1::TaskInfo;
    use mesos_auth::authority::Authority;
    use mesos_auth::directory::Directory;
    use mesos_auth::directory::secrets::SecretRecord;
    use mesos_auth::keyring::{ClusterKeys, DaemonKeys, Keyring};
    use serde_json::json;

    use super::*;

    /// A master that stores `value` as `eng/db`.
    fn master_with(value: &[u8]) -> Managed {
        let keys = ClusterKeys::new(Authority::generate(0, std::time::Duration::ZERO).unwrap());
        let ciphertext = keys.encrypt(&Directory::default(), &name(), value.to_vec()).unwrap().into();
        let keys = DaemonKeys::Master(Keyring::new(keys, |_: &_| Ok(())));
        let managed = Managed { name: "master:1".into(), keys, directory: Default::default() };
        let secrets = [(name().to_string(), SecretRecord { ciphertext, ..Default::default() })].into();
        managed.directory.set(Directory { secrets, ..Directory::default() }.into());
        managed
    }

    fn name() -> SecretName {
        "eng/db".parse().unwrap()
    }

    /// A task that refers to `eng/db` in all six places.
    fn task() -> TaskInfo {
        let secret = json!({"type": "REFERENCE", "reference": {"name": "eng", "key": "db"}});
        let command =
            json!({"environment": {"variables": [{"name": "A", "type": "SECRET", "secret": secret}]}});
        let image = json!({"type": "DOCKER", "docker": {"name": "web", "config": secret}});
        let task = json!({
            "name": "t", "task_id": {"value": "t"}, "agent_id": {"value": "a"},
            "command": command, "health_check": {"command": command}, "check": {"command": {"command": command}},
            "container": {"type": "MESOS", "mesos": {"image": image}, "volumes": [
                {"mode": "RO", "container_path": "a", "image": image},
                {"mode": "RO", "container_path": "b", "source": {"type": "SECRET", "secret": secret}},
            ]},
        });
        json::from_value_strict(&task).unwrap()
    }

    fn resolved(managed: Option<&Managed>, role: &str, mut task: TaskInfo) -> Result<TaskInfo, ResolveError> {
        SecretResolver::default().resolve(managed, role, of_task(&mut task))?;
        Ok(task)
    }

    #[test]
    fn every_reference_is_resolved_but_only_for_its_team() {
        let master = master_with(b"hidden");
        let with_values = resolved(Some(&master), "eng/ml", task()).unwrap();
        assert_eq!(json::to_string(&with_values).matches("aGlkZGVu").count(), 6);
        assert_eq!(resolved(Some(&master), "eng", with_values), Err(ResolveError::Ambiguous));
        let refused = SecretError::OtherTeam { name: name(), role: "ops".into() };
        assert_eq!(resolved(Some(&master), "ops", task()), Err(refused.into()));
        assert_eq!(resolved(None, "ops", task()), Ok(task()));
    }

    #[test]
    fn a_binary_value_is_not_a_variable() {
        for value in [[0], [255]] {
            assert_eq!(
                resolved(Some(&master_with(&value)), "eng", task()),
                Err(ResolveError::Binary(name()))
            );
        }
    }

    #[test]
    fn the_tasks_of_a_call_share_one_limit() {
        let (master, mut resolver) = (master_with(&vec![b'x'; 2 << 20]), SecretResolver::default());
        assert_eq!(resolver.resolve(Some(&master), "eng", of_task(&mut task())), Ok(()));
        assert_eq!(resolver.resolve(Some(&master), "eng", of_task(&mut task())), Err(ResolveError::TooLarge));
    }
}
