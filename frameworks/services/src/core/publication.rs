//! Decides when an instance gets traffic.
//!
//! An instance is *ready* once it runs and has passed its checks, and *stable* once it has stayed ready for the minimum
//! time. It is *published* when it is stable, or as soon as it is ready if nothing better serves. Before a planned stop
//! it is *withdrawn*: it runs unpublished until the routers and their clients have moved on.

use std::collections::BTreeSet;

use mesos_api::problems::ProblemRequest;
use mesos_api::vacate::VacateReason;

use super::ids::{AgentId, InstanceId};
use super::instance::Trial;
use super::{Instance, Life, ManagedService, Services, Timestamp};
use crate::spec::PathId;

/// The minimum healthy time of a service without a rollout policy.
const UNSUPERVISED_MIN_HEALTHY_SECS: f64 = 2.0;
/// The shutdown delay of a service without a rollout policy.
const UNSUPERVISED_SHUTDOWN_DELAY_SECS: f64 = 1.0;
/// An ingress polls its agent, and confirms nothing. This covers the intervals in `docs/https.md`.
const INGRESS_DELAY_SECS: f64 = 2.0;
/// Seconds after which a withdrawal counts as confirmed, so that one stalled router cannot block all upgrades.
const CONFIRMATION_SECS: u64 = 5;
/// The consecutive reports, one per second, after which traffic avoids an absent agent. A restart takes fewer.
const ABSENT_REPORTS_MAX: u8 = 5;

fn after(time: Timestamp, secs: f64) -> Timestamp {
    Timestamp(time.0.saturating_add((secs * 1000.0) as u64))
}

impl ManagedService {
    /// Returns whether DNS, endpoints and routers send traffic to the instance. A failover does not change it.
    pub(crate) fn is_published(&self, instance: &Instance) -> bool {
        !self.is_being_deleted && instance.is_running() && !instance.is_unpublished
    }

    /// Returns whether the instance runs and passes its checks, or `None` if a result is missing after a failover.
    pub(super) fn is_ready(&self, instance: &Instance) -> Option<bool> {
        let has_gate = || self.spec_of(instance).template.readiness_check.is_some();
        if !instance.is_running() || instance.is_withdrawn() {
            Some(false)
        } else if instance.is_checked() && instance.checks.awaits_result() {
            None
        } else if !instance.is_healthy() {
            Some(false)
        } else if !instance.checks.has_been_ready() && has_gate() {
            instance.checks.readiness_result().map(|_| false)
        } else {
            Some(true)
        }
    }

    fn min_healthy_secs(&self) -> f64 {
        let is_first = self.last_healthy().is_none()
            && self.instances.values().all(|it| it.template_id == self.status.template_id && !it.is_evicted);
        match (self.target_spec().update.rollout, is_first) {
            (Some(policy), _) => policy.min_healthy_seconds,
            (None, false) => UNSUPERVISED_MIN_HEALTHY_SECS,
            (None, true) => 0.0,
        }
    }

    /// Returns when to kill an instance whose withdrawal was confirmed at `confirmed`.
    fn stop_time(&self, confirmed: Timestamp) -> Timestamp {
        let policy = self.target_spec().update.rollout;
        let delay = policy.map_or(UNSUPERVISED_SHUTDOWN_DELAY_SECS, |it| it.shutdown_delay_seconds);
        after(
            confirmed,
            delay + if self.target_spec().has_ingress_routes() { INGRESS_DELAY_SECS } else { 0.0 },
        )
    }

    /// Returns when to kill an instance that is withdrawn now, if no confirmation arrives.
    pub(super) fn latest_stop_time(&self, now: Timestamp) -> Timestamp {
        self.stop_time(now.after_secs(CONFIRMATION_SECS))
    }

    /// Returns when the next instance becomes stable, or must be killed.
    pub(super) fn next_transition(&self) -> Option<Timestamp> {
        let min_healthy = self.min_healthy_secs();
        let next = |instance: &Instance| match (instance.life, instance.trial) {
            (Life::Withdrawn { kill_at }, _) => Some(kill_at),
            (Life::Active, Trial::Running { since }) => Some(after(since, min_healthy)),
            _ => None,
        };
        self.instances.values().filter_map(next).min()
    }
}

impl Services {
    /// Updates which instances of a service are stable and published.
    pub(super) fn update_publication(&mut self, id: &PathId, now: Timestamp) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let (min_healthy, template_id) = (managed.min_healthy_secs(), managed.status.template_id);
        let readiness: Vec<_> = managed.instances.values().map(|it| managed.is_ready(it)).collect();
        let (mut has_reachable, mut has_proven) = (false, false);
        for (instance, &is_ready) in managed.instances.values_mut().zip(&readiness) {
            if !instance.is_stable() {
                // An absent agent cannot report a crash.
                let is_on_trial = is_ready == Some(true) && !instance.is_absent();
                let since = match instance.trial {
                    Trial::Running { since } => since,
                    _ => now,
                };
                if !is_on_trial {
                    instance.trial = Trial::Pending;
                } else if after(since, min_healthy) > now {
                    instance.trial = Trial::Running { since };
                } else {
                    instance.trial = Trial::Passed;
                    self.dirty.instances.insert(instance.id.clone());
                }
            }
            if is_ready.unwrap_or(!instance.is_unpublished) {
                let is_proven = instance.is_proven(template_id);
                has_proven |= is_proven;
                has_reachable |= is_proven && !instance.is_absent();
            }
        }
        for (instance, is_ready) in managed.instances.values_mut().zip(readiness) {
            let was_published = !instance.is_unpublished;
            let is_held_back = has_proven && !instance.is_stable() && !was_published;
            let is_avoided = has_reachable && instance.n_absent_reports >= ABSENT_REPORTS_MAX;
            let is_published = is_ready.unwrap_or(was_published) && !is_held_back && !is_avoided;
            if is_published != was_published {
                instance.is_unpublished = !is_published;
                self.dirty.instances.insert(instance.id.clone());
            }
        }
    }

    /// Withdraws an instance and kills it after the shutdown delay. An instance without traffic is killed at once.
    pub(crate) fn stop(&mut self, instance_id: &InstanceId, now: Timestamp) {
        let Some(managed) = self.owners.get(instance_id).and_then(|id| self.all.get_mut(id)) else { return };
        let kill_at = managed.latest_stop_time(now);
        let Some(instance) = managed.instances.get_mut(instance_id).filter(|it| !it.is_being_killed()) else {
            return;
        };
        if !instance.is_running() || (instance.is_unpublished && !instance.is_stable()) {
            return self.kill(instance_id, now);
        }
        instance.life = Life::Withdrawn { kill_at };
        instance.is_unpublished = true;
        self.dirty.instances.insert(instance_id.to_owned());
    }

    /// Starts the shutdown delay of withdrawn instances that no router uses any more. Ignores other instances. Idempotent.
    pub(crate) fn withdrawals_confirmed<'a>(
        &mut self,
        instance_ids: impl IntoIterator<Item = &'a str>,
        now: Timestamp,
    ) {
        for instance_id in instance_ids {
            let Some(id) = self.owners.get(instance_id) else { continue };
            let Some(managed) = self.all.get_mut(id) else { continue };
            let at = managed.stop_time(now);
            if let Some(instance) = managed.instances.get_mut(instance_id)
                && let Life::Withdrawn { kill_at } = &mut instance.life
            {
                *kill_at = at.min(*kill_at);
                self.wakeups.wake_by(id, at);
            }
        }
    }

    /// Applies the master's report of the agents that are absent or must be vacated. It arrives every second.
    pub(crate) fn observe_agents(&mut self, report: ProblemRequest, now: Timestamp) {
        self.agents.observe_report(&report);
        self.absent_agents = report.absent_agents.into_iter().map(AgentId::from).collect();
        self.vacating_agents =
            report.vacating_agents.into_iter().map(|(agent, reason)| (agent.into(), reason)).collect();
        let is_drained =
            |it: &&Instance| self.vacating_agents.get(&it.agent_id) == Some(&VacateReason::Drain);
        // The draining agents that still run instances which can move, or will complete.
        let mut busy = BTreeSet::new();
        for managed in self.all.values_mut() {
            if managed.to_launch == 0 {
                managed.drained_agents.clear();
            }
            for instance in managed.instances.values().filter(is_drained).filter(|it| !it.is_waiting()) {
                let has_volumes = managed.has_volumes(instance);
                if has_volumes {
                    managed.drained_agents.insert(instance.agent_id.clone());
                }
                if instance.is_active() && (managed.is_once() || !has_volumes && !managed.is_global()) {
                    busy.insert(instance.agent_id.clone());
                }
            }
        }
        let mut affected = Vec::new();
        for (id, managed) in &mut self.all {
            let mut has_changed = false;
            let (is_pinned, is_once) =
                (managed.target_spec().template.has_named_volumes(), managed.is_once());
            for instance in managed.instances.values_mut().filter(|it| !it.is_waiting()) {
                let is_absent = self.absent_agents.contains(&instance.agent_id);
                // An instance with volumes cannot move, so it serves for as long as possible.
                let can_move = instance.volumes.is_empty() && !is_pinned;
                let is_evicted = match self.vacating_agents.get(&instance.agent_id) {
                    // A migration would be interrupted halfway, and start over. The master bounds the wait for it.
                    Some(_) if is_once => false,
                    Some(VacateReason::Drain) => {
                        can_move || instance.is_evicted || !busy.contains(&instance.agent_id)
                    }
                    Some(VacateReason::Maintenance) => can_move,
                    // A new leader reports maintenance only once the agent has reregistered.
                    None => is_absent && instance.is_evicted,
                };
                let n_reports =
                    if is_absent { ABSENT_REPORTS_MAX.min(instance.n_absent_reports + 1) } else { 0 };
                if is_evicted != instance.is_evicted {
                    self.dirty.instances.insert(instance.id.clone());
                }
                has_changed |= (is_evicted, n_reports) != (instance.is_evicted, instance.n_absent_reports);
                (instance.is_evicted, instance.n_absent_reports) = (is_evicted, n_reports);
            }
            affected.extend(has_changed.then(|| id.clone()));
        }
        for id in affected {
            self.drive(&id, now);
        }
    }
}
