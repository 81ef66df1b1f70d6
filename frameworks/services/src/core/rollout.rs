//! Supervises the change of a service: records healthy versions, promotes canaries, and rolls back failed upgrades.
//!
//! `replace` decides which instances start and stop. This module only holds it back, or changes the definition.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::crashes::LOOP_MIN;
use super::deployment::ActionKind;
use super::{Deployment, Instance, ManagedService, Request, Services, Timestamp};
use crate::definition::extensions::update::{FailureAction, UpdatePolicy};
use crate::definition::{App, PathId};
use crate::rollout::{
    Failure, FailureOutcome, FailureReason, Fault, RolloutState, RolloutStatus, rollback_id,
};

/// Services that are deployed together often crash until their peers listen. Their crashes fail the deployment only
/// after this many seconds without progress.
const PEER_GRACE_SECS: u64 = 30;

/// A limit on the replacement of outdated instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hold {
    /// This many up-to-date instances run beside the outdated instances.
    Canaries(usize),
    /// No outdated instance is replaced, and missing instances start with the last healthy version.
    Paused,
}

/// The stored reason for a [`Hold`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Gate {
    Canaries,
    Failed,
    Cancelled,
}

/// The supervisor's state for one service.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Rollout {
    /// The versions whose instances all became stable.
    pub(super) healthy: BTreeSet<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    gate: Option<Gate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) failure: Option<Failure>,
    /// When the upgrade to an unproven configuration began or, once it has finished, last made progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) probation_since: Option<Timestamp>,
    /// When `failure` happened, if the upgrade had already finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) late_rollback_at: Option<Timestamp>,
    /// Not stored: the deadline restarts after a failover, because no instance could start in the meantime.
    #[serde(skip)]
    pub(super) progress: Option<Progress>,
}

/// The furthest point that a change has reached.
#[derive(Debug, Clone, Copy)]
pub(super) struct Progress {
    /// The start of the deadline.
    pub(super) at: Timestamp,
    n_stable: usize,
    /// The length of the series of crashes when `n_stable` was reached.
    n_crashes: u32,
}

/// Why a rollout cannot be promoted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PromoteError {
    #[error("has no canaries and no paused upgrade")]
    NotHeld,
    #[error("has canaries that are not stable yet; wait for them, or force the promotion")]
    Unstable,
}

impl ManagedService {
    /// Returns the latest version whose instances all became stable. It is never evicted from `versions`.
    pub(crate) fn last_healthy(&self) -> Option<Timestamp> {
        self.rollout.healthy.last().copied()
    }

    pub(crate) fn hold(&self) -> Option<Hold> {
        self.fallback_version()?;
        match self.rollout.gate? {
            Gate::Canaries => {
                Some(self.supervision()?.canaries.min(self.wanted)).filter(|n| *n > 0).map(Hold::Canaries)
            }
            Gate::Failed | Gate::Cancelled => Some(Hold::Paused),
        }
    }

    /// Returns the policy, or `None` if deployments never fail: with a schedule, or with Marathon's behaviour.
    pub(super) fn supervision(&self) -> Option<UpdatePolicy> {
        self.enforced().extensions.update.filter(|_| self.schedule.is_none())
    }

    /// Returns the last healthy version, unless the instances already converge to its configuration.
    pub(super) fn fallback_version(&self) -> Option<Timestamp> {
        self.last_healthy().filter(|version| self.configs.get(version) != Some(&self.config))
    }

    /// Returns the configuration of the last healthy version, if `service` can keep its instances.
    pub(super) fn healthy_config_of(&self, service: &App) -> Option<Timestamp> {
        let version = self.last_healthy()?;
        self.versions.get(&version).filter(|it| it.has_same_config(service))?;
        self.configs.get(&version).copied()
    }

    fn outdated_instances(&self) -> impl Iterator<Item = &Instance> {
        self.instances.values().filter(|it| it.config != self.config && !it.is_waiting())
    }

    fn current_instances(&self) -> impl Iterator<Item = &Instance> {
        self.instances.values().filter(|it| it.config == self.config && it.is_active())
    }

    /// Returns the number of up-to-date instances that the rollout needs for now.
    fn rollout_target(&self) -> usize {
        if let Some(Hold::Canaries(n)) = self.hold() { n } else { self.wanted }
    }

    fn failure_outcome(&self) -> Option<FailureOutcome> {
        self.rollout.failure.as_ref().map(|it| it.outcome)
    }

    /// Returns whether the current change has failed, and no rollback has taken its place.
    fn has_failed(&self) -> bool {
        self.failure_outcome().is_some_and(|it| it != FailureOutcome::RolledBack)
    }

    /// Returns whether the later steps of the service's deployment wait until its failure is corrected.
    pub(super) fn is_stuck(&self) -> bool {
        self.schedule.is_none() && (self.has_failed() || self.has_given_up())
    }

    /// Forgets the failure of the previous change when a client changes the service. A pause keeps its explanation.
    pub(super) fn forget_failure(&mut self) {
        self.rollout.late_rollback_at = None;
        if self.rollout.gate != Some(Gate::Failed) || self.latest_config() != self.config {
            (self.rollout.failure, self.rollout.progress) = (None, None);
        }
    }

    /// Prepares the replacement of all instances. Call this before the latest version is enforced.
    pub(super) fn begin_upgrade(&mut self, now: Timestamp) {
        if self.counts().new > 0
            && !self.exits.must_complete
            && (self.rollout.healthy.is_empty() || self.is_settled())
        {
            // The version's deployment may not have finished.
            self.rollout.healthy.insert(self.enforced);
        }
        self.revoke_health();
        // Rollbacks and restarts need no canaries.
        let mut healthy = self.rollout.healthy.iter().filter_map(|version| self.versions.get(version));
        let is_proven = healthy.any(|it| it.has_same_config(self.service()));
        self.rollout.probation_since = (!is_proven).then_some(now);
        let has_canaries = self.service().extensions.update.is_some_and(|it| it.canaries > 0);
        self.rollout.gate = (has_canaries && !is_proven && self.wanted > 0).then_some(Gate::Canaries);
        (self.rollout.progress, self.crashes) = (None, None);
    }

    /// Stops counting the outgoing configuration as healthy if it merely outlasted the minimum healthy time, so that
    /// no rollback returns to it. The only healthy configuration stays.
    fn revoke_health(&mut self) {
        let is_other = |version: &Timestamp| self.configs.get(version) != Some(&self.config);
        if self.has_never_worked()
            && !self.enforced().has_same_config(self.service())
            && self.rollout.healthy.iter().any(is_other)
        {
            self.rollout.healthy.retain(is_other);
        }
    }

    /// Returns whether a service with a cancelled upgrade has enough instances. It cannot settle, because scaling does
    /// not resume the upgrade.
    pub(super) fn is_scaled_after_cancel(&self) -> bool {
        self.rollout.gate == Some(Gate::Cancelled)
            && self.instances.values().filter(|it| it.is_healthy()).count() >= self.wanted
    }

    /// Records that the enforced version works, if it has settled. Returns whether the stored state changed.
    pub(super) fn finish_rollout(&mut self) -> bool {
        if self.is_being_deleted || self.schedule.is_some() || !self.is_settled() {
            return false;
        }
        if let Some(progress) = self.rollout.progress.take()
            && self.rollout.probation_since.is_some()
            && self.fallback_version().is_some()
        {
            self.rollout.probation_since = Some(progress.at);
        }
        let was_held = self.rollout.gate.take().is_some();
        let had_failed = self.has_failed();
        match &mut self.rollout.failure {
            Some(it) if it.outcome == FailureOutcome::RollbackFailed => {
                it.outcome = FailureOutcome::RolledBack
            }
            failure if had_failed => *failure = None,
            _ => {}
        }
        (self.wanted > 0 && self.rollout.healthy.insert(self.enforced)) || was_held || had_failed
    }

    fn n_crashes(&self) -> u32 {
        self.ongoing_crashes().map_or(0, |it| it.count)
    }

    /// Restarts the deadline if the change has advanced, or waits for something that is not the new version's fault.
    fn observe_progress(&mut self, now: Timestamp) {
        let reached = Progress { at: now, n_stable: self.counts().new, n_crashes: self.n_crashes() };
        // Pulls and kills have timeouts of their own.
        let is_excused = reached.n_stable >= self.rollout_target()
            || self.current_instances().flat_map(|it| &it.task).any(|it| it.pull_progress.is_some())
            || (self.current_instances().count() <= reached.n_stable
                && self.outdated_instances().any(Instance::is_being_killed));
        let progress = self.rollout.progress.get_or_insert(Progress { n_crashes: 0, ..reached });
        progress.n_crashes = progress.n_crashes.min(reached.n_crashes);
        if reached.n_stable > progress.n_stable {
            *progress = reached;
        } else if is_excused {
            progress.at = now;
        }
    }

    fn failure_reason(&self, counts_crashes: bool, now: Timestamp) -> Option<FailureReason> {
        let (policy, progress) = (self.supervision()?, self.rollout.progress?);
        if self.has_failed() {
            None
        } else if self.has_given_up() {
            Some(FailureReason::Exited)
        } else if counts_crashes && self.n_crashes() >= progress.n_crashes + LOOP_MIN {
            Some(FailureReason::CrashLoop)
        } else if (now.secs_since(progress.at) as f64) < policy.deadline_seconds {
            None
        } else if self.to_launch > 0 && self.fault().is_none() {
            Some(FailureReason::Unplaced)
        } else {
            Some(FailureReason::Deadline)
        }
    }

    /// Returns the latest crash of the current configuration, or else a failing check.
    pub(super) fn fault(&self) -> Option<Fault> {
        if self.has_given_up() {
            return self.exits.fault.clone();
        }
        if let Some(it) = self.ongoing_crashes() {
            return Some(Fault {
                task_id: it.task_id.clone(),
                host: it.host.clone(),
                message: it.cause.clone(),
            });
        }
        self.current_instances().find_map(|instance| {
            instance.task.as_ref().and_then(|task| {
                let message = task.failing_checks.values().next_back()?.cause.clone();
                Some(Fault { task_id: instance.task_id(), host: instance.host.clone(), message })
            })
        })
    }

    /// Like `fault`, but also blames a task that hangs without a check result.
    fn suspect(&self) -> Option<Fault> {
        self.fault().or_else(|| {
            let instance = self.current_instances().find(|it| !it.is_healthy())?;
            let message = if instance.is_running() { "no health check has passed" } else { "still starting" };
            let task_id = instance.task_id();
            Some(Fault { task_id, host: instance.host.clone(), message: message.to_owned() })
        })
    }

    /// Returns the last healthy version that differs from a healthy definition. After a failure it may equal the
    /// definition, so that `update || rollback` does not go back twice.
    fn rollback_version(&self) -> Option<Timestamp> {
        if self.rollout.failure.is_some()
            || self.rollout.healthy.last().is_some_and(|it| *it != self.latest())
        {
            return self.last_healthy();
        }
        let latest = self.service();
        let differs = |it: &App| it.instances != latest.instances || !it.has_same_config(latest);
        let mut versions = self.versions.iter().rev();
        versions
            .find(|(version, it)| self.rollout.healthy.contains(version) && differs(it))
            .map(|(at, _)| *at)
    }

    pub(crate) fn rollout_state(&self, is_deploying: bool) -> RolloutState {
        match self.hold() {
            Some(Hold::Paused) if self.rollout.gate == Some(Gate::Cancelled) => RolloutState::Cancelled,
            Some(Hold::Paused) => RolloutState::Paused,
            Some(Hold::Canaries(n)) if self.counts().new < n => RolloutState::StartingCanaries,
            Some(Hold::Canaries(_)) if self.supervision().is_some_and(|it| it.auto_promote) => {
                RolloutState::StartingCanaries
            }
            Some(Hold::Canaries(_)) => RolloutState::AwaitingPromotion,
            None if !is_deploying => RolloutState::Idle,
            None if self.failure_outcome() == Some(FailureOutcome::RolledBack) => RolloutState::RollingBack,
            None => RolloutState::Deploying,
        }
    }

    /// `deployment` is the deployment that affects this service, whose ID is `id`.
    pub(crate) fn rollout_status(&self, id: &PathId, deployment: Option<&Deployment>) -> RolloutStatus {
        let is_pending = deployment.is_some_and(|it| it.later_actions().any(|action| action.id == *id));
        RolloutStatus {
            state: if is_pending { RolloutState::Pending } else { self.rollout_state(deployment.is_some()) },
            version: self.latest(),
            wanted: self.rollout_target(),
            healthy: self.current_instances().filter(|it| it.is_healthy()).count(),
            stable: self.counts().new,
            outdated: self.outdated_instances().count(),
            is_settled: self.is_settled(),
            is_checked: !self.enforced().health_checks.is_empty(),
            fault: self.fault(),
            has_crashed: self.has_given_up() || self.ongoing_crashes().is_some(),
            failure: self.rollout.failure.clone(),
            healthy_versions: self.rollout.healthy.iter().copied().collect(),
            rollback_version: self.rollback_version(),
            ephemeral_volumes: self.ephemeral_volumes(),
        }
    }

    fn ephemeral_volumes(&self) -> Vec<String> {
        let tasks = self.placed_instances().flat_map(|it| &it.task);
        let mut paths: BTreeSet<_> = tasks.flat_map(|it| &it.ephemeral_volumes).collect();
        // The agent only considers the mounts of a container, and a persistent volume is a resource.
        let kept: Vec<_> = self.enforced().persistent_volumes().collect();
        paths.retain(|path| !kept.iter().any(|(it, _)| Path::new(path).starts_with(it)));
        paths.into_iter().cloned().collect()
    }
}

impl Services {
    /// Promotes stable canaries, and fails the changes that crash or miss their deadline.
    pub(super) fn supervise_rollouts(&mut self, now: Timestamp) {
        let (mut promoted, mut failed) = (Vec::new(), Vec::new());
        for deployment in &self.deployments {
            let actions = || deployment.actions().iter().filter(|it| it.kind != ActionKind::Stop);
            let mut last_progress = Timestamp::default();
            for action in actions() {
                let Some(managed) = self.all.get_mut(&action.id) else { continue };
                managed.observe_progress(now);
                if managed.is_settled() && managed.finish_rollout() {
                    self.dirty.services.insert(action.id.clone());
                }
                match managed.rollout.progress {
                    Some(it) if it.n_stable < managed.rollout_target() => {
                        last_progress = last_progress.max(it.at)
                    }
                    _ => {}
                }
            }
            let mut begun = deployment.steps.iter().take(deployment.current + 1).flat_map(|it| &it.actions);
            let is_alone = begun.next().is_none_or(|first| begun.all(|it| it.id == first.id));
            let counts_crashes = is_alone || now.secs_since(last_progress) >= PEER_GRACE_SECS;
            let mut failures = Vec::new();
            for (id, managed) in actions().filter_map(|it| self.all.get_key_value(&it.id)) {
                if let Some(reason) = managed.failure_reason(counts_crashes, now) {
                    failures.push((id.clone(), reason));
                } else if matches!(managed.hold(), Some(Hold::Canaries(n)) if managed.counts().new >= n)
                    && managed.supervision().is_some_and(|it| it.auto_promote)
                {
                    promoted.push(id.clone());
                }
            }
            if !failures.is_empty() {
                failed.push((deployment.id.clone(), failures));
            }
        }
        for (deployment, failures) in failed {
            self.fail_rollouts(&deployment, failures, now);
        }
        for id in promoted {
            self.set_gate(&id, None, now);
        }
    }

    /// Returns the services whose change waits behind a failed step of their deployment, each with the failed service.
    pub(crate) fn blocked(&self) -> BTreeMap<&PathId, &PathId> {
        let has_failed = |id: &&PathId| self.all.get(id).is_some_and(ManagedService::is_stuck);
        let mut blocked = BTreeMap::new();
        for deployment in &self.deployments {
            if let Some(failed) = deployment.actions().iter().map(|it| &it.id).find(has_failed) {
                blocked.extend(deployment.later_actions().map(|it| (&it.id, failed)));
            }
        }
        blocked
    }

    /// Returns a blocked service that `request` would let continue by deleting the failed service or by scaling it to zero,
    /// and that failed service.
    pub(crate) fn released_by(&self, request: &Request) -> Option<(&PathId, &PathId)> {
        let stops = |new: &Option<App>| new.as_ref().is_none_or(|it| it.instances == 0);
        request.services.values().find(|new| stops(new))?;
        let later = self.deployments.iter().flat_map(Deployment::later_actions);
        let stopping: BTreeSet<_> = later.filter(|it| it.kind == ActionKind::Stop).map(|it| &it.id).collect();
        self.blocked().into_iter().find(|(blocked, failed)| {
            let still_waits = match request.services.get(*blocked) {
                Some(Some(new)) => new.instances > 0 && self.depends_on(blocked, new, failed, request),
                Some(None) => false,
                None => !stopping.contains(blocked),
            };
            still_waits && request.services.get(*failed).is_some_and(stops)
        })
    }

    /// Restarts all deadlines. Call this while no instance can start because there is no master.
    pub(crate) fn postpone_deadlines(&mut self, now: Timestamp) {
        self.all.values_mut().filter_map(|it| it.rollout.progress.as_mut()).for_each(|it| it.at = now);
    }

    /// Applies the `onFailure` action of each failed service of one deployment.
    fn fail_rollouts(&mut self, deployment: &str, failures: Vec<(PathId, FailureReason)>, now: Timestamp) {
        let mut restored = BTreeMap::new();
        let mut records = Vec::new();
        for (id, reason) in failures {
            let Some(managed) = self.all.get(&id) else { continue };
            tracing::warn!(%id, ?reason, deployment, "a deployment failed");
            let fallback = managed.fallback_version().and_then(|version| managed.versions.get(&version));
            let outcome = match (managed.supervision().map(|it| it.on_failure), fallback) {
                (Some(FailureAction::Rollback), Some(service)) => {
                    restored.insert(id.clone(), Some(App::clone(service)));
                    FailureOutcome::RolledBack
                }
                (Some(FailureAction::Pause), Some(_)) => FailureOutcome::Paused,
                _ => FailureOutcome::Retrying,
            };
            let failure = match managed.rollout.failure.clone() {
                Some(first) => Failure { outcome: FailureOutcome::RollbackFailed, ..first },
                None => Failure { version: managed.enforced, reason, fault: managed.suspect(), outcome },
            };
            records.push((id, failure));
        }
        let is_refused = !restored.is_empty() && !self.roll_back(deployment, restored, now);
        for (id, mut failure) in records {
            if is_refused && failure.outcome == FailureOutcome::RolledBack {
                failure.outcome = FailureOutcome::RollbackRefused;
            }
            let pauses = matches!(failure.outcome, FailureOutcome::Paused | FailureOutcome::RollbackRefused);
            self.set_failure(&id, Some(failure));
            if pauses {
                self.set_gate(&id, Some(Gate::Failed), now);
            }
        }
    }

    /// The changes that a rollback drops. Dropping the deletion of a service that has never started would start it.
    fn later_upgrades_and_deletions<'a>(
        &'a self,
        deployment: &'a Deployment,
    ) -> impl Iterator<Item = (&'a PathId, &'a ManagedService)> {
        deployment.later_actions().filter_map(|action| {
            let managed = self.all.get(&action.id).filter(|it| !it.is_being_deleted)?;
            let is_dropped = action.kind == ActionKind::Restart
                || action.kind == ActionKind::Stop && !managed.awaits_start();
            is_dropped.then_some((&action.id, managed))
        })
    }

    /// Extends a client's rollback of failed services, so that it drops the upgrades and deletions that they block.
    ///
    /// # Errors
    ///
    /// Returns a blocked service that is new, and so has no version to keep, with the service that it waits for.
    pub(crate) fn drop_blocked_changes(&self, request: &mut Request) -> Result<(), (&PathId, &PathId)> {
        let mut blocked = self.blocked();
        blocked
            .retain(|id, failed| request.services.contains_key(failed) && !request.services.contains_key(id));
        let mut later = self.deployments.iter().flat_map(Deployment::later_actions);
        let is_new = |id| self.all.get(id).is_some_and(ManagedService::awaits_start);
        if let Some(new) =
            later.find(|it| it.kind != ActionKind::Stop && blocked.contains_key(&it.id) && is_new(&it.id))
        {
            return Err((&new.id, blocked[&new.id]));
        }
        for (id, managed) in self.deployments.iter().flat_map(|it| self.later_upgrades_and_deletions(it)) {
            if blocked.contains_key(id) {
                request.services.insert(id.clone(), Some(App::clone(managed.enforced())));
            }
        }
        Ok(())
    }

    /// Replaces a deployment with one that restores `services`. Returns false if that change is refused.
    ///
    /// The upgrades and deletions in later steps are dropped, because they may rely on the failed version. Finished
    /// upgrades stay, because they may have migrated data.
    pub(super) fn roll_back(
        &mut self,
        deployment: &str,
        mut services: BTreeMap<PathId, Option<App>>,
        now: Timestamp,
    ) -> bool {
        let found = self.deployments.iter().filter(|it| it.id == deployment);
        let mut dropped = Vec::new();
        for (id, managed) in found.flat_map(|it| self.later_upgrades_and_deletions(it)) {
            services.insert(id.clone(), Some(App::clone(managed.enforced())));
            dropped.push((id.clone(), managed.latest()));
        }
        let request = Request { services, force: true, reverts: true, ..Request::default() };
        if let Err(error) = self.update(request, rollback_id(deployment), now) {
            tracing::warn!(deployment, ?error, "cannot roll back");
            return false;
        }
        for (id, version) in dropped {
            let (reason, outcome) = (FailureReason::EarlierStep, FailureOutcome::RolledBack);
            self.set_failure(&id, Some(Failure { version, reason, fault: None, outcome }));
        }
        true
    }

    /// Lets an upgrade continue past its canaries or its pause. `force` does not wait for the canaries to be stable.
    pub(crate) fn promote(&mut self, id: &PathId, force: bool, now: Timestamp) -> Result<(), PromoteError> {
        let managed = self.all.get_mut(id).ok_or(PromoteError::NotHeld)?;
        match managed.rollout_state(true) {
            RolloutState::StartingCanaries if !force => return Err(PromoteError::Unstable),
            RolloutState::StartingCanaries | RolloutState::AwaitingPromotion | RolloutState::Paused => {}
            _ => return Err(PromoteError::NotHeld),
        }
        managed.crashes = None;
        self.set_failure(id, None);
        self.set_gate(id, None, now);
        Ok(())
    }

    /// Cancels a deployment and leaves its instances as they are, like Marathon's `DELETE` with `force`.
    pub(crate) fn stop_deployment(&mut self, deployment: &str, now: Timestamp) {
        let Some(deployment) = self.cancel_deployment(deployment, now) else { return };
        for action in deployment.actions() {
            let Some(managed) = self.all.get(&action.id) else { continue };
            let keeps_old = managed.hold().is_some() || managed.outdated_instances().any(Instance::is_active);
            self.set_failure(&action.id, None);
            self.set_gate(&action.id, keeps_old.then_some(Gate::Cancelled), now);
        }
        // The next change of such a service would deploy its upgrade, which may rely on the cancelled step.
        let upgrades = deployment.later_actions().filter(|it| it.kind == ActionKind::Restart);
        self.drop_pending_definitions(upgrades.map(|it| &it.id), now);
    }

    /// Returns whether the request conflicts with deployments that have all failed. A correction needs no `force`.
    pub(crate) fn corrects_failure(&self, request: &Request) -> bool {
        let conflicts = self.deployments.iter().filter(|it| request.services.keys().any(|id| it.affects(id)));
        let mut conflicts = conflicts.peekable();
        let is_stuck = |id| self.all.get(id).is_some_and(ManagedService::is_stuck);
        conflicts.peek().is_some()
            && conflicts.all(|it| it.actions().iter().any(|action| is_stuck(&action.id)))
    }

    fn set_failure(&mut self, id: &PathId, failure: Option<Failure>) {
        if let Some(managed) = self.all.get_mut(id) {
            managed.rollout.failure = failure;
            self.dirty.services.insert(id.clone());
        }
    }

    fn set_gate(&mut self, id: &PathId, gate: Option<Gate>, now: Timestamp) {
        if let Some(managed) = self.all.get_mut(id) {
            (managed.rollout.gate, managed.rollout.progress) = (gate, None);
            self.dirty.services.insert(id.clone());
            self.drive(id, now);
        }
    }
}
