//! Validation rules for `extensions.lifecycle`.

use std::collections::BTreeSet;

use super::Validator;
use crate::definition::App;
use crate::definition::extensions::lifecycle::Restart;

impl Validator {
    pub(super) fn lifecycle(&mut self, app: &App) {
        let lifecycle = &app.extensions.lifecycle;
        self.reject_if(
            lifecycle.max_restarts.is_some() && lifecycle.restart != Restart::OnFailure,
            "/extensions/lifecycle/maxRestarts",
            "needs the restart policy on-failure",
        );
        self.reject_if(
            lifecycle.once && (lifecycle.restart == Restart::Always || lifecycle.schedule.is_some()),
            "/extensions/lifecycle/once",
            "needs the restart policy no or on-failure, and no schedule",
        );
        let dependencies: BTreeSet<_> = app.dependencies.iter().collect();
        self.reject_if(
            lifecycle.conditions.keys().any(|id| !dependencies.contains(id)),
            "/extensions/lifecycle/conditions",
            "each key must be the absolute ID of one of the app's dependencies",
        );
        if let Some(schedule) = &lifecycle.schedule {
            let path = "/extensions/lifecycle/schedule";
            if let Err(error) = schedule.recurrence() {
                self.reject_if(true, path, error);
            }
            self.reject_if(
                lifecycle.restart == Restart::Always,
                path,
                "needs the restart policy no or on-failure",
            );
            self.reject_if(
                lifecycle.global
                    || app.has_persistent_volumes()
                    || app.extensions.update.is_some_and(|it| it.canaries > 0),
                path,
                "cannot be combined with global mode, canaries, or the persistent volumes of each instance",
            );
        }
        if !lifecycle.global {
            return;
        }
        self.reject_if(
            app.instances > 1,
            "/instances",
            "must be 1 for a global service, which runs once on each agent, or 0 to suspend it",
        );
        self.reject_if(
            app.extensions.update.is_some_and(|it| it.canaries > 0),
            "/extensions/update/canaries",
            "must be 0 for a global service; set parallelism to 1 to upgrade one agent at a time",
        );
        let selects_agents = app.constraints.iter().all(|it| match it.operator.as_str() {
            "IS" | "LIKE" | "UNLIKE" => true,
            "CLUSTER" => it.value.as_ref().is_some_and(|value| !value.is_empty()),
            _ => matches!(it.field_name.as_str(), "hostname" | "@hostname"),
        });
        self.reject_if(
            !selects_agents,
            "/constraints",
            "a global service selects its agents with IS, LIKE or UNLIKE",
        );
    }
}
