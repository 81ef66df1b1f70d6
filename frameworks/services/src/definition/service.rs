//! What the core derives from an app's definition.

use super::Labels;
use super::extensions::lifecycle::{Lifecycle, Restart};
use super::extensions::network::Addresses;
use super::extensions::update::UpdatePolicy;
use super::parts::ExecutorResources;
use super::{App, EnvValue, PullConfig, VersionInfo};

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

    /// Returns whether the instances of one spec would do for the other: they differ at most in when and how instances are
    /// started, which includes the credentials of the pull.
    pub(crate) fn has_same_template(&self, other: &App) -> bool {
        self.template().has_same_config(&other.template())
    }

    fn template(&self) -> App {
        let mut app = App { dependencies: Vec::new(), upgrade_strategy: Default::default(), ..self.clone() };
        app.extensions.lifecycle.conditions.clear();
        let Some(docker) = app.container.as_mut().and_then(|it| it.docker.as_mut()) else { return app };
        docker.force_pull_image = false;
        if let Some(PullConfig { secret }) = docker.pull_config.take() {
            let mut volumes = app.container.iter().flat_map(|it| &it.volumes);
            let is_used = volumes.any(|it| it.secret.as_ref() == Some(&secret))
                || app
                    .env
                    .values()
                    .any(|it| matches!(it, EnvValue::Secret { secret: name } if *name == secret));
            app.secrets.retain(|name, _| is_used || *name != secret);
        }
        app
    }

    /// Returns the spec without the values of its environment variables and the contents of its files.
    pub(crate) fn redacted(&self) -> App {
        let mut app = self.clone();
        for value in app.env.values_mut().filter(|it| matches!(it, EnvValue::Text(_))) {
            *value = EnvValue::Text("(hidden)".to_owned());
        }
        let files = app.extensions.process.files.values_mut().flat_map(|it| it.entries.values_mut());
        files.flat_map(|it| &mut it.data).for_each(String::clear);
        app
    }

    /// Returns a spec that runs once in this service's environment, and takes none of its traffic.
    pub(crate) fn as_one_off(&self, command: Vec<String>) -> App {
        let mut app = App {
            instances: 1,
            dependencies: Vec::new(),
            check: None,
            labels: Labels::new(),
            ..self.clone()
        };
        if !command.is_empty() {
            (app.cmd, app.args) = (None, Some(command));
        }
        (app.health_checks, app.readiness_checks, app.require_ports) = (Vec::new(), Vec::new(), false);
        app.port_definitions.iter_mut().for_each(Vec::clear);
        app.container.iter_mut().flat_map(|it| &mut it.port_mappings).for_each(Vec::clear);
        // These decide whether the container can start at all.
        app.labels.extend(self.labels.clone().into_iter().filter(|(key, _)| key.starts_with("mesos.")));
        let extensions = &mut app.extensions;
        (extensions.image, extensions.process.health_command, extensions.process.hostname) =
            (None, None, None);
        extensions.update = Some(UpdatePolicy::default());
        extensions.lifecycle = Lifecycle { once: true, restart: Restart::No, ..Lifecycle::default() };
        let Addresses { stack, extra_hosts, .. } = self.extensions.network.clone();
        extensions.network = Addresses { stack, extra_hosts, ..Addresses::default() };
        app
    }

    /// Returns a host path to which the only instance can write. Sockets hold no data, and do not count.
    pub fn sole_writers_host_path(&self) -> Option<&str> {
        let volumes = self.container.iter().flat_map(|it| &it.volumes);
        let writable = volumes.filter(|it| self.instances == 1 && it.mode.as_deref() == Some("RW"));
        writable
            .filter_map(|it| it.host_path.as_deref())
            .find(|it| it.starts_with('/') && !it.ends_with(".sock"))
    }

    pub(crate) fn is_scheduled(&self) -> bool {
        self.extensions.lifecycle.schedule.is_some()
    }

    /// Returns whether the service has ports or a health check of its own, so that even an exit with status 0 is a failure.
    pub(crate) fn is_server(&self) -> bool {
        let network = &self.extensions.network;
        let has_ports = !network.ports.is_empty()
            || !network.fixed_ports.is_empty()
            || self.ports().iter().any(|it| it.container.is_some_and(|port| port > 0));
        let has_check = !self.health_checks.is_empty() && self.image_check_timing().is_none();
        (has_ports || has_check) && !self.extensions.lifecycle.once && !self.is_scheduled()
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
