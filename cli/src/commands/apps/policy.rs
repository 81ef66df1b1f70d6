//! Flags and defaults for an app's update policy.

use std::time::Duration;

use clap::{ArgAction, Args};
use mesos_services::definition::extensions::update::UpdatePolicy;
use serde_json::{Value, json};

use crate::flags;

#[derive(Args, Debug, Clone, Default, PartialEq)]
pub(crate) struct PolicyFlags {
    /// How long a new instance must stay ready before it replaces an old instance. Defaults to 5secs.
    #[arg(long = "min_healthy", value_name = "DURATION", value_parser = flags::duration)]
    min_healthy: Option<Duration>,
    /// An upgrade fails if no further instance becomes healthy for this long. Defaults to 5mins.
    #[arg(long = "deadline", value_name = "DURATION", value_parser = flags::duration)]
    deadline: Option<Duration>,
    /// What to do when an upgrade fails. Defaults to rollback.
    #[arg(long = "on_failure", value_name = "ACTION", value_parser = ["rollback", "pause", "continue"])]
    on_failure: Option<String>,
    /// Begin each upgrade with this many extra instances, and replace the old instances only after `mesos apps promote`.
    #[arg(long = "canaries", value_name = "N")]
    canaries: Option<u32>,
    /// Promote an upgrade once all canaries have been ready for --min_healthy.
    #[arg(long = "auto_promote", action = ArgAction::Set)]
    auto_promote: Option<bool>,
    /// Replace at most this many instances at a time. Defaults to 0, which is no limit.
    #[arg(long = "parallelism", value_name = "N")]
    parallelism: Option<u32>,
    /// How long an instance keeps running after it stops receiving new connections. Defaults to 1secs.
    #[arg(long = "shutdown_delay", value_name = "DURATION", value_parser = flags::duration)]
    shutdown_delay: Option<Duration>,
}

impl PolicyFlags {
    /// Whether no flag is given.
    pub(crate) fn is_empty(&self) -> bool {
        *self == PolicyFlags::default()
    }

    /// Applies the given flags to the definition of an app, leaving the rest of its policy unchanged.
    pub(crate) fn apply(&self, definition: &mut Value) {
        let seconds = |duration: Option<Duration>| duration.map(|it| it.as_secs_f64());
        let fields = [
            ("minHealthySeconds", json!(seconds(self.min_healthy))),
            ("deadlineSeconds", json!(seconds(self.deadline))),
            ("onFailure", json!(self.on_failure)),
            ("canaries", json!(self.canaries)),
            ("autoPromote", json!(self.auto_promote.or((self.canaries == Some(0)).then_some(false)))),
            ("parallelism", json!(self.parallelism)),
            ("shutdownDelaySeconds", json!(seconds(self.shutdown_delay))),
        ];
        for (name, value) in fields.into_iter().filter(|(_, value)| !value.is_null()) {
            insert_default(definition);
            definition["extensions"]["update"][name] = value;
        }
    }
}

pub(super) fn is_set(definition: &Value) -> bool {
    definition["extensions"]["update"].is_object()
}

/// Gives a definition the default policy, unless it has a policy. The deadline covers the health checks' grace period.
pub(super) fn insert_default(definition: &mut Value) {
    if is_set(definition) {
        return;
    }
    let checks = definition["healthChecks"].as_array().into_iter().flatten();
    let mut policy = UpdatePolicy::default();
    let longest =
        checks.filter_map(|it| it["gracePeriodSeconds"].as_f64()).fold(policy.deadline_seconds, f64::max);
    policy.deadline_seconds = longest.min(UpdatePolicy::SECONDS_MAX);
    definition["extensions"]["update"] = json!(policy);
}

/// Warns of an app whose upgrades send traffic to instances that may not listen yet.
pub(crate) fn unchecked_port(app: &Value) -> Option<String> {
    let has = |list: &Value| list.as_array().is_some_and(|it| !it.is_empty());
    let default = UpdatePolicy::default().min_healthy_seconds;
    let secs = app["extensions"]["update"]["minHealthySeconds"].as_f64().unwrap_or(default);
    let is_checked = has(&app["healthChecks"]) || has(&app["readinessChecks"]);
    (has(&app["extensions"]["network"]["ports"]) && !is_checked && secs <= default).then(|| {
format!("no health check, so an upgrade loses requests if it takes over {secs} s to listen; add `healthcheck` or --check")
})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_change_only_their_fields_and_the_deadline_covers_a_slow_start() {
        let mut app = json!({"healthChecks": [{"gracePeriodSeconds": 900}]});
        PolicyFlags { canaries: Some(1), auto_promote: Some(true), ..PolicyFlags::default() }.apply(&mut app);
        PolicyFlags { canaries: Some(0), ..PolicyFlags::default() }.apply(&mut app);
        let expected = UpdatePolicy { deadline_seconds: 900.0, ..UpdatePolicy::default() };
        assert_eq!(app["extensions"]["update"], json!(expected));
    }
}
