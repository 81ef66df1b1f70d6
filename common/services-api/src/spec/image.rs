//! A service's image, and what the service takes from it: the digest, the `HEALTHCHECK` and the `VOLUME`s.

use std::path::Path;

use mesos_api::image_name;
use mesos_api::process_options::{ImageHealthCheck, ResolvedImage};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Capacity, Command, HealthCheck, PathId, Probe, ROLE_OF_VOLUMES, RolloutPolicy, ServiceSpec, Unreachable,
    VolumeMount, anonymous_name, is_default,
};

/// The shortest start period with a volume. A database that is killed while it creates its files may never start again.
const START_SECONDS_WITH_DATA: u32 = 300;

/// A Docker or OCI image.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Image {
    /// A reference such as `nginx:1.27`.
    pub name: String,
    /// How it is run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mode: ImageMode,
}

/// How an image is run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum ImageMode {
    /// Each revision pins the digest, and the image's `VOLUME`s apply as under Docker.
    Pinned {
        /// Uses the image's `HEALTHCHECK` unless the service has a check, with this timing instead of the image's where it is not
        /// 0. One-off and scheduled services do not, because they run another command than the image's.
        health_check: Option<HealthTiming>,
    },
    /// Each instance uses whatever its agent has under that name.
    Unpinned,
    /// Like `unpinned`, in the agent's Docker Engine.
    Docker(DockerOptions),
}

impl Default for ImageMode {
    fn default() -> ImageMode {
        ImageMode::Pinned { health_check: Some(HealthTiming::default()) }
    }
}

/// Options of `docker run`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DockerOptions {
    /// `--privileged`.
    pub privileged: bool,
    /// Further options, each passed as `--KEY=VALUE`.
    pub parameters: Vec<(String, String)>,
}

/// How an image is pulled. A change replaces no instance.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PullPolicy {
    /// Whether the tag is resolved again by every deploy, or for an image that is not pinned, by every instance.
    #[serde(skip_serializing_if = "is_default")]
    pub always: bool,
    /// The name of a secret that holds a Docker `config.json` with credentials for the registry.
    #[serde(skip_serializing_if = "is_default")]
    pub secret: Option<String>,
}

/// The timing of a health check in Docker's terms. Durations are in seconds, and 0 selects the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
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
        (2.0 * (min_healthy_seconds + startup)).min(RolloutPolicy::SECONDS_MAX)
    }

    /// Returns the check that runs `command` with this timing.
    pub fn check(self, command: Command, writes_data: bool) -> HealthCheck {
        let timing = self.or_defaults();
        // Docker's first check comes after one interval. The earlier check here must not count as a failure.
        let start = timing.start_period.saturating_add(timing.interval);
        HealthCheck {
            probe: Probe::Command(command),
            delay_seconds: 1,
            grace_seconds: if writes_data { start.max(START_SECONDS_WITH_DATA) } else { start },
            interval_seconds: timing.interval,
            timeout_seconds: timing.timeout,
            max_failures: timing.retries,
            ..HealthCheck::default()
        }
    }
}

impl Image {
    /// Returns its options, if Docker Engine runs it.
    pub fn docker(&self) -> Option<&DockerOptions> {
        if let ImageMode::Docker(options) = &self.mode { Some(options) } else { None }
    }
}

impl ServiceSpec {
    /// Returns whether Docker Engine runs its instances.
    pub fn runs_in_docker(&self) -> bool {
        self.template.image.as_ref().and_then(Image::docker).is_some()
    }

    /// Returns the image reference, if revisions pin its digest.
    pub fn pinned_reference(&self) -> Option<&str> {
        self.template
            .image
            .as_ref()
            .filter(|it| matches!(it.mode, ImageMode::Pinned { .. }))
            .map(|it| it.name.as_str())
    }

    /// Returns whether its image is named by a tag that is resolved to a digest.
    pub fn has_movable_tag(&self) -> bool {
        self.pinned_reference().is_some_and(|it| !it.contains('@'))
    }

    /// Returns whether every deploy resolves the tag again. The Compose specification says so for the tag `latest` too.
    pub fn always_pulls(&self) -> bool {
        self.template
            .image
            .as_ref()
            .is_some_and(|image| self.pull.always || image_name::is_latest(&image.name))
    }

    /// Returns the spec that the instances of the service `id` are launched from with this image.
    pub fn with_image(&self, id: &PathId, image: &ResolvedImage) -> ServiceSpec {
        let mut spec = self.clone();
        spec.template.image.iter_mut().for_each(|it| it.name = image_name::pinned(&it.name, &image.digest));
        spec.pull.always = false;
        for path in image.volumes.iter().filter(|path| !self.mounts_at(path)) {
            spec.add_anonymous_volume(id, path);
        }
        let is_unchecked = self.template.health_checks.is_empty() && self.mode.is_continuous();
        if is_unchecked
            && let Some((check, timing)) = image.health_check.as_ref().zip(self.image_check_timing())
        {
            spec.add_image_check(check, timing.or(HealthTiming::of(check)));
        }
        spec
    }

    /// Returns `None` unless the service takes its health check from its image.
    pub(super) fn image_check_timing(&self) -> Option<HealthTiming> {
        if let ImageMode::Pinned { health_check } = self.template.image.as_ref()?.mode {
            health_check
        } else {
            None
        }
    }

    /// Returns whether it mounts something at `path` in the container.
    pub fn mounts_at(&self, path: &str) -> bool {
        let mounts = self.template.mounts.iter().map(|it| &it.target);
        let mut targets = mounts.chain(self.template.volumes.keys()).chain(self.template.files.keys());
        // A tmpfs above the path would discard what the image wants kept.
        let is_tmpfs = |target: &String| {
            self.template.files.get(target).is_some_and(|it| !it.read_only)
                && !self.template.volumes.contains_key(target)
        };
        targets.any(|target| {
            Path::new(path) == Path::new(target) || Path::new(path).starts_with(target) && !is_tmpfs(target)
        })
    }

    fn add_anonymous_volume(&mut self, id: &PathId, path: &str) {
        let name = anonymous_name(&format!("{}{path}", id.parts().next_back().unwrap_or_default()));
        self.template
            .volumes
            .insert(path.to_owned(), VolumeMount { name, anonymous: true, ..VolumeMount::default() });
        // The data is on one agent, and has one writer.
        (self.unreachable, self.update.capacity) = (Some(Unreachable::Wait), Some(Capacity::STOP_FIRST));
        if self.role() == Some("*") {
            self.template.role = Some(ROLE_OF_VOLUMES.to_owned());
        }
    }

    fn add_image_check(&mut self, check: &ImageHealthCheck, timing: HealthTiming) {
        let command = match check.test.as_deref().unwrap_or_default() {
            [kind, line, ..] if kind == "CMD-SHELL" => Command::Shell(line.clone()),
            [kind, arguments @ ..] if kind == "CMD" && !arguments.is_empty() => {
                Command::Argv(arguments.to_vec())
            }
            _ => return,
        };
        self.template.health_checks.push(timing.check(command, self.template.writes_volumes()));
        if let Some(policy) = &mut self.update.rollout {
            policy.deadline_seconds =
                policy.deadline_seconds.max(timing.deadline(policy.min_healthy_seconds));
        }
    }
}
