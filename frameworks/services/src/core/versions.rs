//! Assigns versions, and renames the versions that a clock with a date in the future has assigned.
//!
//! A version is both a date and a position in the history of all services: group rollbacks and Marathon's clients
//! compare versions. So a new version can only have the real date if all earlier versions move before that date.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use super::{ManagedService, Services, Timestamp};
use crate::definition::PathId;

/// A version that is ahead by at most this many seconds keeps its name, because the clock soon catches up.
const SKEW_SECS: u64 = 60;
/// 2026-01-01. A clock with an earlier date is certainly wrong, as after the failure of an RTC battery.
const EARLIEST_DATE: Timestamp = Timestamp(1_767_225_600_000);

impl Services {
    /// Returns a new version, which is later than all others. It may be ahead of `now`, so never count a timeout
    /// from a version.
    pub(super) fn next_version(&mut self, now: Timestamp) -> Timestamp {
        if self.last_version > now.after_secs(SKEW_SECS) && now >= EARLIEST_DATE {
            self.rename_future_versions(now);
        }
        self.last_version = Timestamp(now.0.max(self.last_version.0 + 1));
        self.dirty.deployments = true;
        self.last_version
    }

    /// Returns whether `time` identifies a state of the group. The former name of a renamed version does not. Neither
    /// does a time after the latest change of any service: a rollback to that time would restore nothing.
    pub(crate) fn has_group_version(&self, group: &PathId, time: Timestamp) -> bool {
        let versions = self.versions_of_group(group, &mesos_auth::Permissions::default());
        let is_renamed = self.renamed_versions.iter().any(|range| range.contains(&time));
        let is_in_history =
            versions.first().is_some_and(|first| (*first..=self.last_version).contains(&time));
        versions.contains(&time) || (!is_renamed && is_in_history)
    }

    /// Moves the versions that are in the future to the milliseconds before `now`, in the same order.
    fn rename_future_versions(&mut self, now: Timestamp) {
        let mut kept = BTreeSet::new();
        self.visit_versions(&mut |version| _ = kept.insert(*version));
        let future = kept.split_off(&now.after_secs(SKEW_SECS));
        let (Some(&first), Some(&last)) = (future.first(), future.last()) else { return };
        // A history that is longer than its distance from `now` suggests that this clock is the wrong one.
        if last.0 - first.0 > first.0 - now.0 {
            return;
        }
        tracing::warn!(%first, %last, "renaming versions whose dates are in the future");
        let start = (now.0 - future.len() as u64).max(kept.last().map_or(0, |it| it.0 + 1));
        let names: BTreeMap<_, _> = future.into_iter().zip((start..).map(Timestamp)).collect();
        self.visit_versions(&mut |version| *version = names.get(version).copied().unwrap_or(*version));
        self.renamed_versions.push(first..=last);
        self.dirty.groups = true;
        for (id, managed) in self.all.iter_mut().filter(|(_, it)| it.latest().0 >= start) {
            managed.changed_at = managed.changed_at.map(|at| at.min(now));
            self.changed.insert(id.clone());
            self.dirty.services.insert(id.clone());
            self.dirty.instances.extend(managed.instances.keys().cloned());
        }
    }

    /// Calls `visit` with every occurrence of a version.
    fn visit_versions(&mut self, visit: &mut impl FnMut(&mut Timestamp)) {
        visit(&mut self.last_version);
        self.all.values_mut().for_each(|managed| managed.visit_versions(visit));
        self.groups.values_mut().for_each(|group| visit(&mut group.version));
        for deployment in &mut self.deployments {
            visit(&mut deployment.version);
            deployment.shown_plan.take();
        }
        let removed = self.removed.iter_mut().flat_map(|it| [&mut it.since, &mut it.until, &mut it.created]);
        removed.chain(&mut self.last_evicted_deletion).for_each(visit);
    }
}

impl ManagedService {
    fn visit_versions(&mut self, visit: &mut impl FnMut(&mut Timestamp)) {
        for (mut version, mut service) in take(&mut self.versions) {
            visit(&mut version);
            let mut info = service.version_info.clone().unwrap_or_default();
            for text in [&mut info.last_scaling_at, &mut info.last_config_change_at] {
                if let Some(mut at) = Timestamp::parse(text) {
                    visit(&mut at);
                    *text = at.to_string();
                }
            }
            Arc::make_mut(&mut service).set_version(version.to_string(), Some(info));
            self.versions.insert(version, service);
        }
        for (mut version, mut config) in take(&mut self.configs) {
            visit(&mut version);
            visit(&mut config);
            self.configs.insert(version, config);
        }
        for mut version in take(&mut self.rollout.healthy) {
            visit(&mut version);
            self.rollout.healthy.insert(version);
        }
        let instances = self.instances.values_mut();
        instances
            .flat_map(|it| [&mut it.version, &mut it.config])
            .chain([&mut self.enforced, &mut self.config, &mut self.created])
            .chain(self.rollout.failure.as_mut().map(|it| &mut it.version))
            .chain(self.data_loss.as_mut().map(|it| &mut it.version))
            .chain(self.last_failure.as_mut().map(|it| &mut it.version))
            .chain(self.crashes.as_mut().map(|it| &mut it.config))
            .for_each(visit);
    }
}
