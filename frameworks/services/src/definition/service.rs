//! A service is an app or a pod. This module gives the core one interface to both.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::container::Persistent;
use super::extensions::Extensions;
use super::parts::{Constraint, ExecutorResources, Network, Port, Secrets, UpgradeStrategy};
use super::{App, Pod, Unreachable, VersionInfo};

/// The name of an app's only task.
const APP_TASK: &str = "_app";

/// The definition of an app or a pod.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Service {
    /// Only pods have `containers`, so deserialization tries this variant first.
    Pod(Box<Pod>),
    /// An app: one task per instance.
    App(Box<App>),
}

/// The requirements of one task of an instance.
pub(crate) struct TaskRequirements<'a> {
    pub(crate) name: &'a str,
    pub(crate) cpus: f64,
    pub(crate) mem: f64,
    pub(crate) disk: f64,
    pub(crate) gpus: u32,
    pub(crate) ports: Vec<Port<'a>>,
    pub(crate) has_health_check: bool,
    /// Seconds from SIGTERM to SIGKILL.
    pub(crate) grace: Option<f64>,
}

/// The parameters of the exponential launch backoff.
#[derive(Clone, Copy)]
pub(crate) struct BackoffPolicy {
    pub(crate) initial_ms: u64,
    pub(crate) factor: f64,
    pub(crate) max_ms: u64,
}

impl App {
    /// Returns the users that a client must be authorized to run tasks as. `None` is the default user. A
    /// Docker container also requires root, because the Docker daemon runs as root and can mount any host
    /// path.
    pub fn users(&self) -> Vec<Option<&str>> {
        let is_docker = self.container.as_ref().is_some_and(|it| it.kind != "MESOS" && it.docker.is_some());
        std::iter::once(self.user.as_deref()).chain(is_docker.then_some(Some("root"))).collect()
    }
}

impl Service {
    pub(crate) fn as_app(&self) -> Option<&App> {
        match self {
            Service::App(app) => Some(app),
            Service::Pod(_) => None,
        }
    }

    pub(crate) fn as_pod(&self) -> Option<&Pod> {
        match self {
            Service::Pod(pod) => Some(pod),
            Service::App(_) => None,
        }
    }

    /// Returns the settings that Marathon lacks.
    pub fn extensions(&self) -> &Extensions {
        match self {
            Service::App(app) => &app.extensions,
            Service::Pod(pod) => &pod.extensions,
        }
    }

    pub(crate) fn secrets(&self) -> &Secrets {
        match self {
            Service::App(app) => &app.secrets,
            Service::Pod(pod) => &pod.secrets,
        }
    }

    pub(crate) fn has_image(&self) -> bool {
        match self {
            Service::App(app) => app.container.as_ref().is_some_and(|it| it.docker.is_some()),
            Service::Pod(pod) => pod.containers.iter().any(|it| it.image.is_some()),
        }
    }

    pub(crate) fn is_pod(&self) -> bool {
        matches!(self, Service::Pod(_))
    }

    pub(crate) fn instances(&self) -> usize {
        match self {
            Service::App(app) => app.instances,
            Service::Pod(pod) => pod.scaling.instances,
        }
    }

    pub(crate) fn with_instances(&self, n: usize) -> Service {
        let mut service = self.clone();
        match &mut service {
            Service::App(app) => app.instances = n,
            Service::Pod(pod) => pod.scaling.instances = n,
        }
        service
    }

    /// Returns whether two definitions are equal apart from instance count, update policy and version, so that they
    /// can share instances.
    pub(crate) fn has_same_config(&self, other: &Service) -> bool {
        let comparable = |it: &Service| {
            let mut it = it.with_instances(0);
            it.set_version(String::new(), None);
            match &mut it {
                Service::App(app) => app.extensions.update = None,
                Service::Pod(pod) => pod.extensions.update = None,
            }
            it
        };
        comparable(self) == comparable(other)
    }

    /// Sets the user of the tasks that name none.
    pub(crate) fn set_default_user(&mut self, user: &str) {
        if self.users().contains(&None) {
            match self {
                Service::App(app) => app.user = Some(user.to_owned()),
                Service::Pod(pod) => pod.user = Some(user.to_owned()),
            }
        }
    }

    /// Returns the users that the tasks run as. `None` is the default user.
    pub(crate) fn users(&self) -> Vec<Option<&str>> {
        match self {
            Service::App(app) => vec![app.user.as_deref()],
            Service::Pod(pod) => {
                pod.containers.iter().map(|it| it.user.as_deref().or(pod.user.as_deref())).collect()
            }
        }
    }

    pub(crate) fn version_info(&self) -> VersionInfo {
        self.as_app().and_then(|app| app.version_info.clone()).unwrap_or_default()
    }

    pub(crate) fn set_version(&mut self, version: String, info: Option<VersionInfo>) {
        match self {
            Service::App(app) => (app.version, app.version_info) = (version, info),
            Service::Pod(pod) => pod.version = version,
        }
    }

    pub(crate) fn role(&self) -> Option<&str> {
        match self {
            Service::App(app) => app.role.as_deref(),
            Service::Pod(pod) => pod.role.as_deref(),
        }
    }

    pub(crate) fn set_role(&mut self, role: String) {
        match self {
            Service::App(app) => app.role = Some(role),
            Service::Pod(pod) => pod.role = Some(role),
        }
    }

    pub(crate) fn accepted_roles(&self) -> Option<&[String]> {
        match self {
            Service::App(app) => app.accepted_resource_roles.as_deref(),
            Service::Pod(pod) => pod.scheduling.placement.accepted_resource_roles.as_deref(),
        }
    }

    pub(crate) fn constraints(&self) -> &[Constraint] {
        match self {
            Service::App(app) => &app.constraints,
            Service::Pod(pod) => &pod.scheduling.placement.constraints,
        }
    }

    pub(crate) fn dependencies(&self) -> &[String] {
        self.as_app().map_or(&[], |app| &app.dependencies)
    }

    pub(crate) fn labels(&self) -> &BTreeMap<String, String> {
        match self {
            Service::App(app) => &app.labels,
            Service::Pod(pod) => &pod.labels,
        }
    }

    pub(crate) fn networks(&self) -> &[Network] {
        match self {
            Service::App(app) => &app.networks,
            Service::Pod(pod) => &pod.networks,
        }
    }

    pub(crate) fn upgrade_strategy(&self) -> UpgradeStrategy {
        match self {
            Service::App(app) => app.upgrade_strategy,
            Service::Pod(pod) => pod.scheduling.upgrade,
        }
    }

    pub(crate) fn unreachable_strategy(&self) -> &Unreachable {
        match self {
            Service::App(app) => &app.unreachable_strategy,
            Service::Pod(pod) => &pod.scheduling.unreachable_strategy,
        }
    }

    pub(crate) fn is_youngest_first(&self) -> bool {
        let selection = match self {
            Service::App(app) => &app.kill_selection,
            Service::Pod(pod) => &pod.scheduling.kill_selection,
        };
        selection == "YOUNGEST_FIRST"
    }

    pub(crate) fn backoff_policy(&self) -> BackoffPolicy {
        match self {
            Service::App(app) => BackoffPolicy {
                initial_ms: app.backoff_seconds.saturating_mul(1000),
                factor: app.backoff_factor,
                max_ms: app.max_launch_delay_seconds.saturating_mul(1000),
            },
            Service::Pod(pod) => {
                let backoff = pod.scheduling.backoff;
                // Float-to-integer casts saturate.
                BackoffPolicy {
                    initial_ms: (backoff.backoff * 1000.0) as u64,
                    factor: backoff.backoff_factor,
                    max_ms: (backoff.max_launch_delay * 1000.0) as u64,
                }
            }
        }
    }

    /// Returns the persistent volumes, keyed by container path for an app and by name for a pod.
    pub(crate) fn persistent_volumes(&self) -> Vec<(&str, &Persistent)> {
        match self {
            Service::App(app) => app.persistent_volumes().collect(),
            Service::Pod(pod) => pod.persistent_volumes().collect(),
        }
    }

    /// See [`App::stops_first`].
    pub(crate) fn stops_first(&self) -> bool {
        self.as_app().map_or_else(|| !self.persistent_volumes().is_empty(), App::stops_first)
    }

    /// Returns whether instances may write to a named, persistent, external or host volume.
    pub(crate) fn writes_volumes(&self) -> bool {
        let mut of_app = self.as_app().into_iter().flat_map(|it| &it.container).flat_map(|it| &it.volumes);
        !self.persistent_volumes().is_empty()
            || self.extensions().volumes.values().any(|it| !it.read_only)
            || of_app.any(|it| it.secret.is_none() && it.mode.as_deref() != Some("RO"))
            || self.as_pod().is_some_and(|pod| pod.volumes.iter().any(|it| it.host.is_some()))
    }

    pub(crate) fn has_named_volumes(&self) -> bool {
        !self.extensions().volumes.is_empty()
    }

    /// Returns the executor's resources, or `None` for an app that uses the command executor.
    pub(crate) fn executor(&self) -> Option<ExecutorResources> {
        match self {
            Service::App(app) if matches!(&*app.executor, "" | "//cmd") => None,
            Service::App(app) => Some(app.executor_resources.unwrap_or_default()),
            Service::Pod(pod) => Some(pod.executor_resources),
        }
    }

    /// Returns the requirements of each task of an instance.
    pub(crate) fn tasks(&self) -> Vec<TaskRequirements<'_>> {
        match self {
            Service::App(app) => vec![TaskRequirements {
                name: APP_TASK,
                cpus: app.cpus,
                mem: app.mem,
                disk: app.disk,
                gpus: app.gpus,
                ports: app.ports(),
                has_health_check: !app.health_checks.is_empty(),
                grace: app.task_kill_grace_period_seconds.map(f64::from),
            }],
            Service::Pod(pod) => {
                let needs = pod.containers.iter().map(|it| TaskRequirements {
                    name: &it.name,
                    cpus: it.resources.cpus,
                    mem: it.resources.mem,
                    disk: it.resources.disk,
                    gpus: it.resources.gpus,
                    ports: it.ports(&pod.networks),
                    has_health_check: it.health_check.is_some(),
                    grace: it.lifecycle.as_ref().and_then(|it| it.kill_grace_period_seconds),
                });
                needs.collect()
            }
        }
    }
}
