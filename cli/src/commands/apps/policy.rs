//! Flags for an app's update policy.

use std::time::Duration;

use clap::{ArgAction, Args};
use serde_json::{Map, Value, json};

use super::define::object;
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
    pub(crate) fn apply(&self, definition: &mut Map<String, Value>) -> anyhow::Result<()> {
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
            object(object(definition, "extensions")?, "update")?.insert(name.to_owned(), value);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_change_only_their_fields() {
        let mut app = Map::new();
        let first = PolicyFlags {
            canaries: Some(1),
            auto_promote: Some(true),
            parallelism: Some(2),
            ..PolicyFlags::default()
        };
        first.apply(&mut app).unwrap();
        PolicyFlags { canaries: Some(0), ..PolicyFlags::default() }.apply(&mut app).unwrap();
        assert_eq!(
            app["extensions"]["update"],
            json!({"canaries": 0, "autoPromote": false, "parallelism": 2})
        );
    }
}
