//! Compares restored services with the tasks and volumes that the agents report. It adopts what it can, and then asks
//! [`ManagedService::plan`](super::ManagedService::plan) what becomes of the tasks, as a deploy does.
//!
//! A task that is newer than the backup keeps running if its [`Receipt`](super::receipt::Receipt) matches the latest spec, and is
//! replaced otherwise. Its volumes are adopted either way: their reservation names the instance, and the instance ID names the
//! service.
//!
//! | module | contents |
//! | --- | --- |
//! | `found` | what the agents report, by instance |
//! | `volumes` | which volumes are lost, adopted, kept or deleted |
//! | `instances` | what has become of the instances in the backup |
//! | `newer_tasks` | the tasks that were launched after the backup |
//! | `forecast` | what the scheduler will do to the tasks, in words |

mod forecast;
mod found;
mod instances;
mod newer_tasks;
mod volumes;

use std::collections::BTreeSet;

use mesos_host::{Difference, Inventory};

use self::found::Found;
use super::Services;
use crate::spec::PathId;

impl Services {
    /// Returns what the scheduler will do when it resumes. Updates the instances so that it loses no volume.
    pub(crate) fn compare(&mut self, inventory: &Inventory<'_>) -> Vec<Difference> {
        let found = Found::new(inventory);
        let defined = self.defined();

        // 1. Volumes. A loss is noted before a newer volume with the same name is adopted.
        let mut differences = self.destroyed_volumes(&defined, &found);
        differences.extend(self.compare_named_volumes(&found));
        differences.extend(self.compare_reservations(&defined, &found));

        // 2. Instances, first those in the backup.
        self.update_instances(&found);
        self.take_back_newer_tasks(&defined, &found);
        differences.extend(self.spare_replaced_instances(&found));
        differences.extend(self.forget_replaced_instances(&found));
        for id in &defined {
            self.distrust_backup(id, &found);
        }

        // 3. The plan for the state that results.
        differences.extend(self.forecast(&defined, &found));
        differences
    }

    /// Returns the services of the latest revisions.
    fn defined(&self) -> BTreeSet<PathId> {
        self.stacks.values().flat_map(|stack| stack.latest().services.keys()).cloned().collect()
    }

    /// Keeps an unfinished revision from starting the backup's version of a service, unless that version still runs. Nobody knows
    /// what else has written to its data meanwhile.
    fn distrust_backup(&mut self, id: &PathId, found: &Found<'_>) {
        let Some(managed) = self.all.get_mut(id) else { return };
        if !self.unfinished.contains(&managed.stack) {
            return;
        }
        self.dirty.services.insert(id.clone());

        let running = Vec::from_iter(managed.instances.values().filter(|instance| found.runs(instance)));
        let runs_nothing = running.is_empty();
        let runs_only_target =
            running.iter().all(|instance| instance.template_id == managed.status.template_id);
        if runs_only_target && managed.fallback_version().is_some() {
            managed.status.rollout.forget_healthy_version();
        }

        let may_change_data =
            managed.latest_spec().may_change_data() || managed.target_spec().may_change_data();
        if !runs_nothing || !may_change_data {
            return;
        }
        if let Some(stack) = self.stacks.get_mut(&managed.stack) {
            stack.forbid_rollback(id);
        }
        self.dirty.stacks.insert(managed.stack.clone());
        if managed.status.template_id != managed.latest_template_id() {
            managed.status.is_started = false;
            managed.status.wanted = 0;
            managed.status.requested = None;
            if let Some(timetable) = &mut managed.status.schedule {
                timetable.suspend();
            }
        }
    }
}
