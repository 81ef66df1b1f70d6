//! Rolls back an upgrade that outlasts the minimum healthy time, and then enters a crash loop.
//!
//! Only an upgrade to a configuration that has never been healthy is on probation, so no rollback follows another.

use super::crashes::LOOP_MIN;
use super::{ManagedService, Services, Timestamp};
use crate::definition::extensions::update::FailureAction;
use crate::definition::{App, PathId};
use crate::rollout::{Failure, FailureOutcome, FailureReason};

/// Seconds after an upgrade within which its crash loop must be evident. A series of crashes can span days.
const PROBATION_SECS: u64 = 600;

impl ManagedService {
    /// Returns whether the service is on probation, and was upgraded within `secs` of `now`.
    pub(super) fn was_upgraded_within(&self, secs: u64, now: Timestamp) -> bool {
        self.rollout.probation_since.is_some_and(|at| now.0.abs_diff(at.0) / 1000 < secs)
    }

    /// Returns whether a finished upgrade has failed, and its policy asks for a rollback.
    pub(super) fn has_failed_probation(&self, now: Timestamp) -> bool {
        self.was_upgraded_within(PROBATION_SECS, now)
            && self.has_never_worked()
            && self.ongoing_crashes().is_some_and(|it| it.n_after_upgrade >= LOOP_MIN)
            && self.supervision().is_some_and(|it| it.on_failure == FailureAction::Rollback)
    }

    /// Returns the previous healthy definition at the current scale, if it is safe to restore unattended.
    fn safe_predecessor(&self) -> Option<App> {
        let current = self.enforced();
        let mut healthy = self.rollout.healthy.iter().rev().filter_map(|it| self.versions.get(it));
        let previous = healthy.find(|it| !it.has_same_config(current))?;
        // The old program may damage migrated data, and a one-off service would repeat its work.
        let has_data = current.writes_volumes() || previous.writes_volumes();
        let is_one_off = self.exits.must_complete || self.schedule.is_some();
        (!has_data && !is_one_off).then(|| previous.with_instances(current.instances))
    }
}

impl Services {
    /// Rolls back the services that have failed their probation.
    pub(super) fn supervise_probations(&mut self, now: Timestamp) {
        let failed = self.all.iter().filter(|(_, it)| it.has_failed_probation(now));
        let failed: Vec<_> = failed.map(|(id, _)| id.clone()).collect();
        for id in failed {
            self.roll_back_late(&id, now);
        }
    }

    fn roll_back_late(&mut self, id: &PathId, now: Timestamp) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let deployment = self.deployments.iter().find(|it| it.affects(id));
        let is_pending = deployment.is_some_and(|it| it.later_actions().any(|action| action.id == *id));
        // A client's newer change takes precedence.
        if is_pending || managed.is_being_deleted || managed.enforced != managed.latest() {
            return;
        }
        let Some(previous) = managed.safe_predecessor() else { return };
        let failure = Failure {
            version: managed.enforced,
            reason: FailureReason::CrashLoop,
            fault: managed.fault(),
            outcome: FailureOutcome::RolledBack,
        };
        let deployment = deployment
            .map_or_else(|| format!("{}-{}", id.joined("_"), failure.version.0), |it| it.id.clone());
        tracing::warn!(%id, "a finished upgrade is in a crash loop");
        managed.rollout.probation_since = None;
        self.dirty.services.insert(id.clone());
        if self.roll_back(&deployment, [(id.clone(), Some(previous))].into(), now)
            && let Some(managed) = self.all.get_mut(id)
        {
            (managed.rollout.failure, managed.rollout.late_rollback_at) = (Some(failure), Some(now));
        }
    }
}
