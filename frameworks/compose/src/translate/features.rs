//! Compares what a service needs with what the agents can do.

use std::path::Path;

use mesos_discovery::{Feature, OPTIONAL_LIMITS_LABEL, PORTABLE_MOUNTS_VARIABLE};
use mesos_services_api::spec::{EnvValue, Limit, Limits};

use super::{Service, StackNetwork};

impl Service<'_> {
    /// Tells how agents get a feature. An agent that has tried it knows the cause.
    pub(super) fn remedy(&self, feature: Feature) -> String {
        let cause = self.target.features.causes.get(&feature).cloned();
        cause.unwrap_or_else(|| "start agents with --isolation=auto".to_owned())
    }

    pub(super) fn check_features(&mut self) {
        let Limits { cpus, mem, .. } = self.spec.template.limits;
        for (limit, name, feature) in
            [(cpus, "CPU", Feature::CpuLimits), (mem, "memory", Feature::MemoryLimits)]
        {
            if matches!(limit, Some(Limit::Amount(_))) {
                self.spec.template.labels.insert(OPTIONAL_LIMITS_LABEL.to_owned(), "true".to_owned());
                if let Some(agents) = self.agents_without(feature) {
                    self.warn(
                        self.node,
                        format!("the {name} limit is not enforced on {agents}; {}", self.remedy(feature)),
                    );
                }
            }
        }
        if self.has_image() {
            self.require(Feature::Images, "`image`", "");
        } else {
            self.check_mounts();
        }
        // The missing support for images says it all.
        let has_other_cause = self.target.features.lacks(Feature::Images)
            && self.active.iter().any(|(_, it)| it.peek("image").is_some());
        if self.spec.template.network.stack && !has_other_cause {
            let alternative = match self.target.network {
                Some(StackNetwork::Bridge) if !self.has_image() => "remove the deployed stack first, or ",
                _ => "set `network_mode: host` in all services, or ",
            };
            self.require(Feature::Bridge, "the stack's network", alternative);
            self.require(Feature::WorkingBridge, "the stack's network", "");
        }
        if !self.spec.template.process.ulimits.is_empty() {
            self.require(Feature::Rlimits, "`ulimits`", "");
        }
        if self.spec.template.process.ipc.is_some() {
            self.require(Feature::SharedMemory, "`shm_size`", "");
        }
    }

    /// Checks the mounts of a service without an image.
    fn check_mounts(&mut self) {
        let mut files: Vec<_> = self.spec.template.files.keys().cloned().collect();
        let mut links: Vec<_> = self.spec.template.volumes.keys().cloned().collect();
        for mount in &self.spec.template.mounts {
            if mount.secret().is_none() { &mut links } else { &mut files }.push(mount.target.clone());
        }
        if files.is_empty() && links.is_empty() {
            return;
        }
        self.spec
            .template
            .process
            .env
            .insert(PORTABLE_MOUNTS_VARIABLE.to_owned(), EnvValue::Text("1".to_owned()));
        if self.spec.template.process.working_dir.as_ref().is_some_and(|it| it.starts_with('/')) {
            for target in links.iter().filter(|it| !it.starts_with('/')) {
                self.warn(
                    self.node,
                    format!("the volume is at $MESOS_SANDBOX/{target}, so it does not keep what is written to `{target}` in `working_dir`"),
                );
            }
        }
        for target in files.iter().chain(&links) {
            let is_reserved =
                ["/proc/", "/sys/", "/dev/"].iter().any(|it| target.starts_with(it)) && target != "/dev/shm";
            if is_reserved && !self.spec.template.mounts.iter().any(|it| it.host_path() == Some(target)) {
                self.unmet.push(self.node.diagnostic(format!(
                    "the target `{target}` needs an image; choose one outside /proc, /sys and /dev"
                )));
            } else if target.starts_with('/') {
                self.require(
                    Feature::Mounts,
                    &format!("the target `{target}`"),
                    "use a relative target, or ",
                );
            } else if links.iter().any(|it| it != target && Path::new(target).starts_with(it)) {
                self.require(Feature::Mounts, &format!("the target `{target}` inside a volume"), "");
            }
        }
        if self.spec.template.volumes.values().any(|it| it.subpath.is_some()) {
            self.require(Feature::Mounts, "`subpath`", "");
        }
        let has_secrets = !self.node.list("secrets").is_empty();
        if has_secrets
            && (self.command_line().contains("/run/secrets/")
                || self
                    .spec
                    .template
                    .process
                    .env
                    .values()
                    .any(|it| matches!(it, EnvValue::Text(text) if text.contains("/run/secrets/"))))
        {
            self.require(Feature::Mounts, "`/run/secrets`", "read the secrets in the working directory, or ");
        }
        let Some(agents) = self.agents_without(Feature::Mounts) else {
            if !files.is_empty() {
                self.require(Feature::FileMounts, "mounting files", "");
            }
            return;
        };
        let remedy = self.remedy(Feature::Mounts);
        if has_secrets {
            self.warn(
                self.node,
                format!("on {agents}, secrets are on disk, for all who can read the sandbox; {remedy}"),
            );
        }
        if self.spec.template.volumes.values().any(|it| it.read_only)
            || self.spec.template.mounts.iter().any(|it| it.read_only)
        {
            self.warn(self.node, format!("on {agents}, read-only volumes are writable; {remedy}"));
        }
    }

    fn require(&mut self, feature: Feature, what: &str, alternative: &str) {
        let Some(agents) = self.agents_without(feature).filter(|_| self.spec.instances != 0) else {
            return;
        };
        let problem = format!("{what} cannot work on {agents}");
        let remedy = self.remedy(feature);
        if self.target.features.lacks(feature) {
            self.unmet.push(self.node.diagnostic(format!("{problem}; {alternative}fix the cause: {remedy}")));
        } else {
            self.warn(
                self.node,
                format!("{problem}; avoid them with `deploy.placement`, or fix the cause: {remedy}"),
            );
        }
    }

    fn agents_without(&self, feature: Feature) -> Option<String> {
        let (n, all) = (*self.target.features.missing.get(&feature)?, self.target.features.agents);
        Some(if n == all { "this cluster's agents".to_owned() } else { format!("{n} of {all} agents") })
    }
}
