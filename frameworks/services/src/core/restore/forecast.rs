//! Says what the scheduler will do to the running tasks once a restore is accepted. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::v1;
use mesos_host::{Consequence, Difference};

use super::found::{Found, RunningTasks, name_of, service_of};
use crate::core::receipt::Receipt;
use crate::core::rollout::Hold;
use crate::core::stacks::Turnover;
use crate::core::{InstanceId, ManagedService, Services, Spec, Timestamp};
use crate::spec::{PathId, Restart};

impl Services {
    pub(super) fn forecast(&self, defined: &BTreeSet<PathId>, found: &Found<'_>) -> Vec<Difference> {
        let mut by_service: BTreeMap<Option<PathId>, RunningTasks<'_>> = BTreeMap::new();
        for (instance, tasks) in &found.running {
            let service = service_of(instance).filter(|id| defined.contains(id));
            by_service.entry(service).or_default().insert(instance, tasks.clone());
        }
        let mut differences = Vec::new();
        for id in defined {
            if let Some(managed) = self.all.get(id)
                && let Some(spec) = self.spec(id)
            {
                let running = by_service.remove(&Some(id.clone())).unwrap_or_default();
                differences
                    .extend(Forecast { services: self, id, managed, spec, running }.differences(found));
            }
        }
        for (instance, tasks) in by_service.into_values().flatten() {
            let detail = format!("{} is not defined; deploy it before you accept", name_of(instance));
            for task in tasks {
                differences.push(Consequence::Kill.of(found.inventory.describe(task), &detail));
            }
        }
        differences
    }
}

/// One service, with the tasks that run for it.
struct Forecast<'a> {
    services: &'a Services,
    id: &'a PathId,
    managed: &'a ManagedService,
    spec: &'a Spec,
    running: RunningTasks<'a>,
}

impl Forecast<'_> {
    fn differences(&self, found: &Found<'_>) -> Vec<Difference> {
        let known = |id: &str| self.managed.instances.get(id).filter(|instance| found.runs(instance));
        let turnover = self.managed.plan(self.spec, self.running.keys().map(|&id| (id, known(id))));
        let tasks_of = |id: &InstanceId| self.running.get(id.as_str()).into_iter().flatten();

        let mut differences = Vec::new();
        for task in turnover.stopped.iter().flat_map(tasks_of) {
            let why = match self.managed.status.schedule {
                Some(_) => "its run is not in the backup".to_owned(),
                None => format!("{} is scaled to {}", self.id, turnover.wanted),
            };
            differences.push(Consequence::Kill.of(found.inventory.describe(task), why));
        }
        for task in turnover.replaced.iter().flat_map(tasks_of) {
            differences.push(Consequence::Replace.of(found.inventory.describe(task), self.replacement(task)));
        }
        differences.extend(self.scaling(&turnover, found.inventory.now));
        differences
    }

    /// Names the version that the service will run.
    fn as_defined(&self) -> String {
        let managed = self.managed;
        let latest = managed.latest();
        let is_moving_to_latest = managed.latest_template_id() == managed.status.template_id;
        match (managed.hold(), managed.last_healthy()) {
            (Some(Hold::Canaries(_)), Some(old)) if is_moving_to_latest => {
                format!("as defined at {old}, with its unpromoted canaries as defined at {latest}")
            }
            (Some(Hold::Halted(_)), Some(old)) if is_moving_to_latest => {
                format!("as defined at {old}, because its upgrade is paused")
            }
            _ => format!("as defined at {latest}"),
        }
    }

    /// Says what takes the place of `task`.
    fn replacement(&self, task: &v1::Task) -> String {
        let Forecast { id, managed, .. } = self;
        let latest = managed.latest();
        let target = managed.status.target;
        let mut detail = if managed.status.is_started && target != latest {
            format!(
                "runs {id} as defined at {target}, and as defined at {latest} only once the images and its dependencies are ready"
            )
        } else {
            format!("restarts with, or rolls back to, {id} {}", self.as_defined())
        };
        let unmounted =
            self.services.unmounted_volumes(id, &[managed.target_spec(), managed.latest_spec()], task);
        if !unmounted.is_empty() {
            detail += &format!(
                "; it then runs without the data in the volume {}, which is kept",
                unmounted.join(", ")
            );
        }
        if !self.spec.is_resolved() {
            detail += "; it is killed before the new image is pulled, so check the image's name";
        }
        if self.has_other_digest(task) {
            detail += "; it then runs another image, so deploy with --pull if its tag has moved";
        }
        detail
    }

    fn has_other_digest(&self, task: &v1::Task) -> bool {
        let Some(image) = &self.managed.target_spec().template.image else { return false };
        let Some((_, pinned)) = image.name.split_once('@') else { return false };
        Receipt::of(task).and_then(|receipt| receipt.image).is_some_and(|running| running.digest != pinned)
    }

    /// Says how the number of instances will change, if it does.
    fn scaling(&self, turnover: &Turnover, now: Timestamp) -> Option<Difference> {
        let object = format!("service {}", self.id);
        let wanted = turnover.wanted;
        if turnover.current > wanted {
            return Some(
                Consequence::Kill.of(object, format!("scales from {} to {wanted}", turnover.current)),
            );
        }
        if self.running.len() < wanted {
            let latest = self.managed.latest_spec();
            let mut detail = format!("scales from {} to {wanted}, {}", self.running.len(), self.as_defined());
            if latest.template.restart.condition != Restart::Always && !latest.is_server() {
                detail += "; it runs once more even if it has completed since the backup";
            }
            return Some(Consequence::Start.of(object, detail));
        }
        if wanted > 0 {
            return None;
        }
        let due_at = self.managed.status.schedule.as_ref()?.due_at(now)?;
        let detail = format!("its run of {due_at} starts, even if it has completed since the backup");
        Some(Consequence::Start.of(object, detail))
    }
}
