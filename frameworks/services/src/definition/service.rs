//! What the core derives from an app's definition.

use super::parts::ExecutorResources;
use super::{App, VersionInfo};

/// The parameters of the exponential launch backoff.
#[derive(Clone, Copy)]
pub(crate) struct BackoffPolicy {
    pub(crate) initial_ms: u64,
    pub(crate) factor: f64,
    pub(crate) max_ms: u64,
}

impl App {
    pub(crate) fn has_image(&self) -> bool {
        self.container.as_ref().is_some_and(|it| it.docker.is_some())
    }

    pub(crate) fn with_instances(&self, instances: usize) -> App {
        App { instances, ..self.clone() }
    }

    /// Returns whether two definitions are equal apart from instance count, update policy and version, so that they
    /// can share instances.
    pub(crate) fn has_same_config(&self, other: &App) -> bool {
        let comparable = |app: &App| {
            let mut app = app.with_instances(0);
            app.set_version(String::new(), None);
            app.extensions.update = None;
            app
        };
        comparable(self) == comparable(other)
    }

    pub(crate) fn set_version(&mut self, version: String, info: Option<VersionInfo>) {
        (self.version, self.version_info) = (version, info);
    }

    pub(crate) fn role(&self) -> Option<&str> {
        self.role.as_deref()
    }

    pub(crate) fn accepted_roles(&self) -> Option<&[String]> {
        self.accepted_resource_roles.as_deref()
    }

    pub(crate) fn is_youngest_first(&self) -> bool {
        self.kill_selection == "YOUNGEST_FIRST"
    }

    pub(crate) fn backoff_policy(&self) -> BackoffPolicy {
        BackoffPolicy {
            initial_ms: self.backoff_seconds.saturating_mul(1000),
            factor: self.backoff_factor,
            max_ms: self.max_launch_delay_seconds.saturating_mul(1000),
        }
    }

    pub(crate) fn has_persistent_volumes(&self) -> bool {
        self.persistent_volumes().next().is_some()
    }

    /// Returns whether instances may write to a named, persistent, external or host volume.
    pub(crate) fn writes_volumes(&self) -> bool {
        let mut mounted = self.container.iter().flat_map(|it| &it.volumes);
        self.has_persistent_volumes()
            || self.extensions.volumes.values().any(|it| !it.read_only)
            || mounted.any(|it| it.secret.is_none() && it.mode.as_deref() != Some("RO"))
    }

    pub(crate) fn has_named_volumes(&self) -> bool {
        !self.extensions.volumes.is_empty()
    }

    /// Returns the resources of a custom executor.
    pub(crate) fn custom_executor(&self) -> Option<ExecutorResources> {
        (!matches!(&*self.executor, "" | "//cmd")).then(|| self.executor_resources.unwrap_or_default())
    }
}
