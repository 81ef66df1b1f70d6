//! Flags for a service's update policy.

use std::time::Duration;

use clap::{ArgAction, Args};
use mesos_services_api::spec::{FailureAction, RolloutPolicy, ServiceSpec};

use crate::flags;

#[derive(Args, Debug, Clone, Default, PartialEq)]
pub(crate) struct PolicyFlags {
    /// How long a new instance must stay ready before it replaces an old instance. Defaults to 5secs.
    #[arg(long = "min-healthy", value_name = "DURATION", value_parser = flags::duration)]
    min_healthy: Option<Duration>,
    /// An upgrade fails if no further instance becomes healthy for this long. Defaults to 5mins.
    #[arg(long = "deadline", value_name = "DURATION", value_parser = flags::duration)]
    deadline: Option<Duration>,
    /// What to do when an upgrade fails. Defaults to rollback.
    #[arg(long = "on-failure", value_name = "ACTION", value_parser = ["rollback", "pause", "continue"])]
    on_failure: Option<String>,
    /// Begin each upgrade with this many extra instances, and replace the old instances only after `mesos promote`.
    #[arg(long = "canaries", value_name = "N")]
    canaries: Option<u32>,
    /// Promote an upgrade once all canaries have been ready for --min-healthy.
    #[arg(long = "auto-promote", action = ArgAction::Set)]
    auto_promote: Option<bool>,
    /// Replace at most this many instances at a time. Defaults to 0, which is no limit.
    #[arg(long = "parallelism", value_name = "N")]
    parallelism: Option<u32>,
    /// How long an instance keeps running after it stops receiving new connections. Defaults to 1secs.
    #[arg(long = "shutdown-delay", value_name = "DURATION", value_parser = flags::duration)]
    shutdown_delay: Option<Duration>,
}

impl PolicyFlags {
    /// Whether no flag is given.
    pub(crate) fn is_empty(&self) -> bool {
        *self == PolicyFlags::default()
    }

    /// Applies the given flags to a spec, leaving the rest of its policy unchanged.
    pub(crate) fn apply(&self, spec: &mut ServiceSpec) {
        if self.is_empty() {
            return;
        }
        let old = spec.update.rollout.unwrap_or_default();
        let seconds = |duration: Option<Duration>, old| duration.map_or(old, |it| it.as_secs_f64());
        spec.update.rollout = Some(RolloutPolicy {
            min_healthy_seconds: seconds(self.min_healthy, old.min_healthy_seconds),
            shutdown_delay_seconds: seconds(self.shutdown_delay, old.shutdown_delay_seconds),
            deadline_seconds: seconds(self.deadline, old.deadline_seconds),
            on_failure: match self.on_failure.as_deref() {
                None => old.on_failure,
                Some("pause") => FailureAction::Pause,
                Some("continue") => FailureAction::Continue,
                Some(_) => FailureAction::Rollback,
            },
            parallelism: self.parallelism.map_or(old.parallelism, |n| n as usize),
            canaries: self.canaries.map_or(old.canaries, |n| n as usize),
            auto_promote: self.auto_promote.unwrap_or(old.auto_promote && self.canaries != Some(0)),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_change_only_their_fields() {
        let mut spec = ServiceSpec::default();
        PolicyFlags {
            canaries: Some(1),
            auto_promote: Some(true),
            parallelism: Some(2),
            ..PolicyFlags::default()
        }
        .apply(&mut spec);
        PolicyFlags { canaries: Some(0), ..PolicyFlags::default() }.apply(&mut spec);
        assert_eq!(spec.update.rollout, Some(RolloutPolicy { parallelism: 2, ..RolloutPolicy::default() }));
    }
}
