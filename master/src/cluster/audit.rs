//! Records the calls of schedulers in the audit log.

use std::fmt::Arguments;

use libprocess::quoted;
use mesos_api::v1::FrameworkId;
use mesos_auth::audit::{Entry, Outcome};

use super::Cluster;
use super::effect::Effect;

impl Cluster {
    /// Records a call of a subscribed framework. `object` is empty, or `NAME=VALUE` pairs that end with a space.
    pub(super) fn audit(&mut self, id: &FrameworkId, action: &str, object: Arguments<'_>, outcome: Outcome) {
        if self.config.has_audit_log
            && let Some(framework) = self.frameworks.get(id)
        {
            let object = format!("{object}framework_id={}", quoted(id));
            let entry = Entry::new(framework.info.principal.as_deref(), action, object, outcome);
            self.effects.push(Effect::Audit { from: framework.connection.clone(), entry: Box::new(entry) });
        }
    }
}

/// Classifies the result of a call.
pub(super) fn outcome<E>(result: &Result<(), E>, is_denial: impl FnOnce(&E) -> bool) -> Outcome {
    match result.as_ref().map_err(is_denial) {
        Ok(()) => Outcome::Ok,
        Err(true) => Outcome::Denied,
        Err(false) => Outcome::Failed,
    }
}
