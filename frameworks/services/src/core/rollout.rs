//! One service's way to its latest spec: the move to that spec, canaries, the deadline, and failure.
//!
//! `stacks` decides when a service moves, and `replace` which instances start and stop.

use mesos_api::clock::ClockStep;
use serde::{Deserialize, Serialize};

use super::crashes::{CrashKind, LOOP_MIN};
use super::ids::AgentId;
use super::managed::LaunchBackoff;
use super::restart::Exits;
use super::{Deletion, Instance, ManagedService, Services, Timestamp, Transition};
use crate::spec::PathId;
use crate::stacks::{Failure, FailureReason, Fault};

/// A limit on the replacement of outdated instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hold {
    /// This many up-to-date instances run beside the outdated instances.
    Canaries(usize),
    Halted(Halt),
}

/// How a failed revision stops an upgrade. No outdated instance is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Halt {
    /// Missing instances start with the last healthy version.
    Paused,
    /// The instances that the upgrade has taken keep trying the new version, because the old may no longer fit the data.
    Frozen,
}

/// The state of a service's upgrade.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Rollout {
    /// The latest version whose instances all became stable. It fills the gaps during an upgrade.
    healthy: Option<Timestamp>,
    /// The latest version that became ready or completed.
    done: Option<Timestamp>,
    awaits_promotion: bool,
    halt: Option<Halt>,
    failure: Option<Failure>,
    /// Not stored: the deadline restarts after a failover, because no instance could start in the meantime.
    #[serde(skip)]
    progress: Option<Progress>,
}

/// The furthest point that an upgrade has reached.
#[derive(Debug, Clone, Copy)]
struct Progress {
    /// The start of the deadline.
    at: Timestamp,
    n_stable: usize,
    /// The length of the series of crashes when `n_stable` was reached.
    n_crashes: u32,
}

impl Rollout {
    /// Returns why the latest spec has failed. Only another change clears that.
    pub(super) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    pub(super) fn fail(&mut self, failure: Failure) {
        self.failure = Some(failure);
    }

    /// Returns when the deadline last started, or `None` if no change is under way.
    pub(super) fn progressed_at(&self) -> Option<Timestamp> {
        self.progress.map(|progress| progress.at)
    }

    /// Keeps the earlier version from filling the gaps of this upgrade.
    pub(super) fn forget_healthy_version(&mut self) {
        self.healthy = None;
    }

    pub(super) fn clock_stepped(&mut self, step: ClockStep) {
        if let Some(progress) = &mut self.progress {
            step.apply(&mut progress.at);
        }
    }
}

impl ManagedService {
    /// Returns whether the instances converge to the latest spec.
    pub(crate) fn has_moved(&self) -> bool {
        self.status.is_started && self.status.target == self.latest()
    }

    /// Returns whether the latest spec has been ready, or has completed. Later crashes do not change that.
    pub(crate) fn is_done(&self) -> bool {
        self.status.rollout.done == Some(self.latest())
    }

    /// Returns whether an upgrade is pending or unfinished.
    pub(super) fn is_upgrading(&self) -> bool {
        self.status.template_id != self.latest_template_id() || self.has_two_versions()
    }

    fn has_two_versions(&self) -> bool {
        self.fallback_version().is_some() || self.outdated_instances().next().is_some()
    }

    pub(crate) fn last_healthy(&self) -> Option<Timestamp> {
        self.status.rollout.healthy
    }

    /// Returns whether the last healthy version has this template.
    pub(super) fn has_been_ready_with(&self, template_id: Timestamp) -> bool {
        self.last_healthy().is_some_and(|version| self.template_ids.get(&version) == Some(&template_id))
    }

    /// Returns the last healthy version, unless the instances already converge to its template.
    pub(super) fn fallback_version(&self) -> Option<Timestamp> {
        self.last_healthy().filter(|version| self.template_ids.get(version) != Some(&self.status.template_id))
    }

    pub(crate) fn hold(&self) -> Option<Hold> {
        match (self.status.rollout.halt, self.n_canaries()) {
            (Some(Halt::Paused), _) if self.fallback_version().is_some() => Some(Hold::Halted(Halt::Paused)),
            (_, Some(n)) => Some(Hold::Canaries(n)),
            (Some(_), None) if self.has_two_versions() => Some(Hold::Halted(Halt::Frozen)),
            _ => None,
        }
    }

    pub(super) fn is_halted(&self) -> bool {
        self.status.rollout.halt.is_some() && self.has_two_versions()
    }

    /// Applies the state of the revision, and promotes canaries that need no person. Returns whether anything changed.
    pub(super) fn set_halt(&mut self, halt: Option<Halt>) -> bool {
        let promotes = halt.is_none()
            && self.target_spec().update.rollout.is_some_and(|it| it.auto_promote)
            && self.has_stable_canaries();
        if promotes {
            self.promote();
        }
        let has_changed = promotes || self.status.rollout.halt != halt;
        self.status.rollout.halt = halt;
        has_changed
    }

    /// Returns the number of canaries, until they are promoted.
    pub(crate) fn n_canaries(&self) -> Option<usize> {
        self.fallback_version().filter(|_| self.status.rollout.awaits_promotion)?;
        Some(self.target_spec().update.rollout?.canaries.min(self.status.wanted)).filter(|n| *n > 0)
    }

    pub(super) fn has_stable_canaries(&self) -> bool {
        self.n_canaries().is_some_and(|n| self.counts().new >= n)
    }

    pub(super) fn promote(&mut self) {
        (self.status.rollout.awaits_promotion, self.status.rollout.progress, self.crashes) =
            (false, None, None);
    }

    pub(super) fn outdated_instances(&self) -> impl Iterator<Item = &Instance> {
        self.instances.values().filter(|it| it.template_id != self.status.template_id && !it.is_waiting())
    }

    fn current_instances(&self) -> impl Iterator<Item = &Instance> {
        self.instances.values().filter(|it| it.template_id == self.status.template_id && it.is_active())
    }

    /// Returns the number of up-to-date instances that the upgrade needs for now.
    pub(super) fn rollout_target(&self) -> usize {
        self.n_canaries().unwrap_or(self.status.wanted)
    }

    /// Forgets the failure of the previous spec.
    pub(super) fn retry(&mut self) {
        if self.status.rollout.failure.take().is_some() {
            (self.crashes, self.delay) = (None, LaunchBackoff::default());
        }
        self.status.rollout.progress = None;
    }

    /// Prepares the replacement of all instances. Call this before the latest version becomes the target.
    fn begin_upgrade(&mut self, is_rollback: bool) {
        let new = self.latest_spec().clone();
        if self.counts().new > 0 && (self.status.rollout.healthy.is_none() || self.is_settled()) {
            // The version may not have been ready as a whole.
            self.status.rollout.healthy = Some(self.status.target);
        }
        // No earlier version may run in the place of a one-off service or of a scheduled run.
        if [&new, self.target_spec()].iter().any(|it| !it.mode.is_continuous()) {
            self.status.rollout.healthy = None;
        }
        let healthy = self.last_healthy().and_then(|it| self.versions.get(&it));
        let is_restart = healthy.is_some_and(|it| it.has_same_template(&self.versions[&self.latest()]));
        self.status.rollout.awaits_promotion = !is_rollback && !is_restart && self.status.wanted > 0;
        (self.status.template_id, self.crashes, self.delay) =
            (self.latest_template_id(), None, LaunchBackoff::default());
    }

    /// Records that the latest spec is ready, or has completed.
    pub(super) fn finish_rollout(&mut self) {
        let healthy =
            (self.status.wanted > 0 && self.status.schedule.is_none()).then_some(self.status.target);
        self.status.rollout = Rollout { healthy, done: Some(self.status.target), ..Rollout::default() };
    }

    fn n_crashes(&self) -> u32 {
        self.ongoing_crashes().map_or(0, |it| it.count)
    }

    pub(super) fn excuse_crashes(&mut self) {
        let n_crashes = self.n_crashes();
        self.status.rollout.progress.iter_mut().for_each(|it| it.n_crashes = n_crashes);
    }

    /// Restarts the deadline if the upgrade has advanced, or waits for something that is not the new version's fault.
    pub(super) fn observe_progress(&mut self, is_excused: bool, now: Timestamp) {
        let reached = Progress { at: now, n_stable: self.counts().new, n_crashes: self.n_crashes() };
        // Pulls and kills have timeouts of their own.
        let is_pulling =
            self.current_instances().flat_map(|it| &it.task).any(|it| it.pull_progress.is_some());
        let are_all_stable = self.current_instances().count() <= reached.n_stable;
        let awaits_kill = are_all_stable && self.outdated_instances().any(Instance::is_being_killed);
        let is_not_at_fault = is_pulling || awaits_kill || reached.n_stable >= self.rollout_target();
        let is_excused = is_excused || (self.has_moved() && is_not_at_fault);
        let progress = self.status.rollout.progress.get_or_insert(reached);
        progress.n_crashes = progress.n_crashes.min(reached.n_crashes);
        if reached.n_stable > progress.n_stable {
            *progress = reached;
        } else if is_excused {
            progress.at = now;
        }
    }

    /// Returns why the latest spec has failed. `need` is the dependency that the service waits for.
    pub(super) fn failure_reason(
        &self,
        need: Option<&PathId>,
        counts_crashes: bool,
        now: Timestamp,
    ) -> Option<FailureReason> {
        if self.has_moved() && self.has_given_up() && self.status.schedule.is_none() {
            return Some(FailureReason::Exited);
        }
        let (policy, progress) =
            (self.versions[&self.latest()].update.rollout?, self.status.rollout.progress?);
        let is_overdue = now.secs_since(progress.at) as f64 >= policy.deadline_seconds;
        if !self.has_moved() {
            need.filter(|_| is_overdue).map(|it| FailureReason::Dependency(it.to_string()))
        } else if counts_crashes && self.n_crashes() >= progress.n_crashes + LOOP_MIN {
            Some(FailureReason::CrashLoop)
        } else if counts_crashes
            && self
                .ongoing_crashes()
                .is_some_and(|it| it.kind == CrashKind::Unhealthy && it.count > progress.n_crashes)
        {
            // The check has had its own retries.
            Some(FailureReason::Unhealthy)
        } else if !is_overdue {
            None
        } else if self.to_launch > 0 && self.fault().is_none() {
            Some(FailureReason::Unplaced)
        } else {
            Some(FailureReason::Deadline)
        }
    }

    /// Returns the latest crash of the current template, or else a failing check.
    pub(super) fn fault(&self) -> Option<Fault> {
        if self.has_given_up() {
            return self.status.exits.fault.clone();
        }
        if let Some(it) = self.ongoing_crashes() {
            return Some(Fault {
                task_id: it.task_id.clone(),
                host: it.host.clone(),
                message: it.cause.clone(),
            });
        }
        self.current_instances().find_map(|instance| {
            let message = instance.task.as_ref()?.failing_checks.values().next_back()?.cause.clone();
            Some(Fault { task_id: instance.task_id(), host: instance.host.clone(), message })
        })
    }

    /// Like `fault`, but also blames a task that hangs without a check result.
    pub(super) fn suspect(&self) -> Option<Fault> {
        self.fault().or_else(|| {
            let instance = self.current_instances().find(|it| !it.is_healthy())?;
            let message = if instance.is_running() { "no health check has passed" } else { "still starting" };
            Some(Fault {
                task_id: instance.task_id(),
                host: instance.host.clone(),
                message: message.to_owned(),
            })
        })
    }
}

impl Services {
    /// Makes the latest spec of a service the target of its instances. The caller then calls `converge`. `result` has the agents on
    /// which a one-off service has completed with that spec before.
    pub(super) fn move_target(
        &mut self,
        id: &PathId,
        is_rollback: bool,
        result: Vec<AgentId>,
        now: Timestamp,
    ) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let old =
            std::mem::replace(&mut managed.status.is_started, true).then(|| managed.target_spec().clone());
        self.dirty.services.insert(id.clone());
        managed.status.rollout.progress = None;
        if managed.continue_run(now) {
            self.dirty.instances.extend(managed.instances.keys().cloned());
            return;
        }
        managed.finish_run(now);
        let (is_new_template, wanted_before) =
            (managed.status.template_id != managed.latest_template_id(), managed.status.wanted);
        if is_new_template {
            managed.begin_upgrade(is_rollback);
        }
        managed.status.target = managed.latest();
        let new = managed.target_spec().clone();
        managed.status.wanted = new.instances;
        managed.begin_schedule(now);
        managed.begin_lifecycle(is_new_template);
        if !result.is_empty() && (is_new_template || old.is_none()) {
            managed.status.exits = Exits::completed_on(result);
        }
        let n_more = managed.status.wanted.saturating_sub(wanted_before);
        self.recall_spares(id, n_more);
        self.emit_check_events(id, old.as_deref(), Some(&new), now);
    }

    /// Kills the instances of a service, and removes it once they have terminated.
    pub(super) fn delete(&mut self, id: &PathId, now: Timestamp) {
        let last = self.stack_of(id).and_then(|it| Some((it.spec(id)?.clone(), it.latest().version)));
        let Some(managed) = self.all.get_mut(id) else { return };
        let (since, created) = (managed.latest(), managed.created);
        let deletion = last.map(|(spec, until)| Deletion { id: id.clone(), spec, since, until, created });
        self.transitions.extend(deletion.map(|it| Transition::Deleted(Box::new(it))));
        managed.finish_run(now);
        (
            managed.is_being_deleted,
            managed.status.wanted,
            managed.status.requested,
            managed.status.schedule,
        ) = (true, 0, None, None);
        let (old, stack) = (managed.target_spec().clone(), managed.stack.clone());
        self.dirty.services.insert(id.clone());
        self.emit_check_events(id, Some(&old), None, now);
        self.converge(id, now);
        self.to_reconcile.insert(stack);
    }

    /// Restarts all deadlines. Call this while no instance can start because there is no master.
    pub(crate) fn postpone_deadlines(&mut self, now: Timestamp) {
        self.all.values_mut().filter_map(|it| it.status.rollout.progress.as_mut()).for_each(|it| it.at = now);
        self.pulls.values_mut().for_each(|it| it.since = now);
    }
}
