//! What a service takes from its image: the digest, the `HEALTHCHECK` and the `VOLUME`s.

use std::path::Path;

use mesos_api::process_options::{ImageHealthCheck, ResolvedImage};
use serde::{Deserialize, Serialize};

use super::volumes::{ROLE_OF_VOLUMES, VolumeMount, anonymous_name};
use crate::definition::checks::CheckCommand;
use crate::definition::{App, Docker, HealthCheck, Unreachable, UpgradeStrategy};

/// The shortest start period with a volume. A database that is killed while it creates its files may never start again.
const START_SECONDS_WITH_DATA: u32 = 300;

/// With these settings, each revision pins the digest of the service's image, and the image applies as under Docker.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageSettings {
    /// Uses the image's `HEALTHCHECK` unless the service has a check, with this timing instead of the image's where it is not 0.
    /// One-off and scheduled services do not, because they run another command than the image's.
    pub health_check: Option<HealthTiming>,
}

/// The timing of a health check in Docker's terms. Durations are in seconds, and 0 selects the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HealthTiming {
    /// The time between two checks. The default is 30.
    pub interval: u32,
    /// The time after which a check has failed. The default is 30.
    pub timeout: u32,
    /// The time after the start in which failures do not count.
    pub start_period: u32,
    /// The number of consecutive failures after which an instance is replaced. The default is 3.
    pub retries: u32,
}

impl HealthTiming {
    fn of(check: &ImageHealthCheck) -> HealthTiming {
        let seconds = |nanos: i64| (nanos as f64 / 1e9).ceil() as u32;
        HealthTiming {
            interval: seconds(check.interval),
            timeout: seconds(check.timeout),
            start_period: seconds(check.start_period),
            retries: u32::try_from(check.retries).unwrap_or(0),
        }
    }

    fn or(self, defaults: HealthTiming) -> HealthTiming {
        let or = |own, default| if own > 0 { own } else { default };
        HealthTiming {
            interval: or(self.interval, defaults.interval),
            timeout: or(self.timeout, defaults.timeout),
            start_period: or(self.start_period, defaults.start_period),
            retries: or(self.retries, defaults.retries),
        }
    }

    fn or_defaults(self) -> HealthTiming {
        self.or(HealthTiming { interval: 30, timeout: 30, start_period: 0, retries: 3 })
    }

    /// Returns the shortest deadline, in seconds, that gives a new instance the time that this check allows it.
    pub fn deadline(self, min_healthy_seconds: f64) -> f64 {
        let HealthTiming { interval, start_period, retries, .. } = self.or_defaults();
        let startup = f64::from(start_period) + f64::from(interval) * (f64::from(retries) + 1.0);
        (2.0 * (min_healthy_seconds + startup)).min(super::update::UpdatePolicy::SECONDS_MAX)
    }

    /// Returns the check that runs `command` with this timing.
    pub fn check(self, command: String, writes_data: bool) -> HealthCheck {
        let timing = self.or_defaults();
        // Docker's first check comes after one interval. The earlier check here must not count as a failure.
        let start = timing.start_period.saturating_add(timing.interval);
        HealthCheck {
            protocol: "COMMAND".to_owned(),
            command: Some(CheckCommand { value: command }),
            delay_seconds: 1,
            grace_period_seconds: if writes_data { start.max(START_SECONDS_WITH_DATA) } else { start },
            interval_seconds: timing.interval,
            timeout_seconds: timing.timeout,
            max_consecutive_failures: timing.retries,
            ..HealthCheck::default()
        }
    }
}

/// Returns `NAME:TAG@DIGEST`.
pub(crate) fn pinned_name(reference: &str, image: &ResolvedImage) -> String {
    format!("{}@{}", reference.split('@').next().unwrap_or_default(), image.digest)
}

impl App {
    pub(crate) fn docker(&self) -> Option<&Docker> {
        self.container.as_ref()?.docker.as_ref()
    }

    /// Returns the image reference, if revisions pin its digest.
    pub(crate) fn pinned_reference(&self) -> Option<&str> {
        self.extensions.image.as_ref().and(self.docker()).map(|it| it.image.as_str())
    }

    pub(crate) fn has_movable_tag(&self) -> bool {
        self.pinned_reference().is_some_and(|it| !it.contains('@'))
    }

    /// Returns whether every deploy resolves the tag again. The Compose specification says so for the tag `latest` too.
    pub(crate) fn always_pulls(&self) -> bool {
        self.docker().is_some_and(|docker| {
            let name = docker.image.rsplit('/').next().unwrap_or_default();
            docker.force_pull_image || name.split_once(':').is_none_or(|(_, tag)| tag == "latest")
        })
    }

    /// Returns the spec that instances of this image are launched from.
    pub(crate) fn with_image(&self, image: &ResolvedImage) -> App {
        let mut app = self.clone();
        if let Some(docker) = app.container.as_mut().and_then(|it| it.docker.as_mut()) {
            (docker.image, docker.force_pull_image) = (pinned_name(&docker.image, image), false);
        }
        image
            .volumes
            .iter()
            .filter(|path| !self.mounts_at(path))
            .for_each(|path| app.add_anonymous_volume(path));
        let is_checked =
            self.health_checks.is_empty() && !self.extensions.lifecycle.once && !self.is_scheduled();
        if let Some((check, timing)) =
            image.health_check.as_ref().zip(self.image_check_timing()).filter(|_| is_checked)
        {
            app.add_image_check(check, timing.or(HealthTiming::of(check)));
        }
        app
    }

    /// Returns `None` unless the service takes its health check from its image.
    pub(crate) fn image_check_timing(&self) -> Option<HealthTiming> {
        self.extensions.image.as_ref()?.health_check
    }

    fn mounts_at(&self, path: &str) -> bool {
        let volumes = self.container.iter().flat_map(|it| &it.volumes).map(|it| &it.container_path);
        let mut targets =
            volumes.chain(self.extensions.volumes.keys()).chain(self.extensions.process.files.keys());
        targets.any(|target| Path::new(path).starts_with(target))
    }

    fn add_anonymous_volume(&mut self, path: &str) {
        let name = anonymous_name(&format!("{}{path}", self.id.rsplit('/').next().unwrap_or_default()));
        self.extensions
            .volumes
            .insert(path.to_owned(), VolumeMount { name, anonymous: true, ..VolumeMount::default() });
        // The data is on one agent, and has one writer.
        (self.unreachable_strategy, self.upgrade_strategy) =
            (Unreachable::disabled(), UpgradeStrategy::STOP_FIRST);
        if self.role() == Some("*") {
            self.role = Some(ROLE_OF_VOLUMES.to_owned());
        }
    }

    fn add_image_check(&mut self, check: &ImageHealthCheck, timing: HealthTiming) {
        let command = match check.test.as_deref().unwrap_or_default() {
            [kind, line, ..] if kind == "CMD-SHELL" => line.clone(),
            [kind, arguments @ ..] if kind == "CMD" && !arguments.is_empty() => {
                self.extensions.process.health_command = Some(arguments.to_vec());
                arguments.join(" ")
            }
            _ => return,
        };
        self.health_checks.push(timing.check(command, self.writes_volumes()));
        if let Some(policy) = &mut self.extensions.update {
            policy.deadline_seconds =
                policy.deadline_seconds.max(timing.deadline(policy.min_healthy_seconds));
        }
    }
}
