//! Applies the rule of `replace` to the instances of a service. Upgrades, restarts, drains, maintenance, scaling and
//! lost machines all take this one path.

use mesos_api::vacate::VacateReason;

use super::ids::InstanceId;
use super::managed::OfferStats;
use super::replace::{self, Counts, Limits};
use super::rollout::{Halt, Hold};
use super::{Instance, Life, ManagedService, Mismatch, Services, Timestamp};
use crate::spec::{Capacity, PathId};

/// Seconds that a new version waits for a fixed host port before an old instance frees it. Longer than the offer filter.
const PORT_WAIT_SECS: u64 = 6;
/// Seconds that a drain waits for room for a replacement, unless it would stop the last instance that serves.
const DRAIN_WAIT_SECS: u64 = 30;
/// A service with more instances converges once per [`Services::wake`], instead of once per event of an instance.
pub(super) const UNBATCHED_INSTANCES_MAX: usize = 200;

/// The field of [`Counts`] that an instance belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Old,
    OldUnhealthy,
    OldUnknown,
    Restoring,
    New,
    NewWaiting,
    Killing,
}

/// What a service does next.
#[derive(Default)]
struct Actions {
    /// Instance IDs.
    stop: Vec<InstanceId>,
    /// The number of instances to launch with the target version.
    launch: usize,
    /// The number of instances to launch with the last healthy version.
    restore: usize,
}

impl Instance {
    /// Returns whether the instance holds a place in its service, and is not about to leave it.
    fn is_staying(&self) -> bool {
        self.life == Life::Active && !self.is_evicted
    }
}

impl ManagedService {
    /// Counts the instances by their template. Drains and maintenance are ignored: no revision waits for them.
    pub(crate) fn counts(&self) -> Counts {
        self.count(&|it| self.classify(it, it.template_id != self.status.template_id))
    }

    /// Returns whether exactly the target number of instances is up to date and stable. A scheduled run does not count.
    pub(crate) fn is_settled(&self) -> bool {
        if self.status.schedule.is_some() {
            return self.has_active_run() || self.instances.is_empty();
        }
        let counts = self.counts();
        let has_exact_count = counts.are_done(self.status.wanted) && counts.new == self.status.wanted;
        let has_yet_to_complete = self.is_once() && self.status.wanted > 0;
        has_exact_count && !has_yet_to_complete && !self.has_given_up()
    }

    /// Returns the versions that have instances to launch and are not in backoff, the most urgent first.
    pub(super) fn launchable_versions(&self, now: Timestamp) -> impl Iterator<Item = Timestamp> + use<> {
        let restores = self.to_restore > 0 && self.restore_delay.until <= now;
        let launches = self.to_launch > self.to_restore && self.delay.until <= now;
        self.last_healthy().filter(|_| restores).into_iter().chain(launches.then_some(self.status.target))
    }

    /// Returns the version that fills gaps during an upgrade. It must fit the offers and volumes of the new version.
    fn restorable_version(&self) -> Option<Timestamp> {
        let version = self.fallback_version()?;
        let (old, new) = (self.versions.get(&version)?, self.target_spec());
        (old.role() == new.role() && old.template.persistent_volumes().eq(new.template.persistent_volumes()))
            .then_some(version)
    }

    fn classify(&self, instance: &Instance, needs_replacement: bool) -> Option<Class> {
        Some(match instance.life {
            Life::Replaced { .. } | Life::Waiting => return None,
            _ if instance.is_being_killed() => Class::Killing,
            _ if !needs_replacement && instance.is_stable() && self.is_ready(instance) == Some(true) => {
                Class::New
            }
            _ if !needs_replacement => Class::NewWaiting,
            _ if !instance.is_running() || (!instance.is_stable() && instance.is_unpublished) => {
                Class::OldUnhealthy
            }
            _ if self.is_ready(instance).is_none() => Class::OldUnknown,
            // Even if a check has failed: the instance is killed after `maxConsecutiveFailures`, as at any other time.
            _ => Class::Old,
        })
    }

    fn count(&self, class_of: &impl Fn(&Instance) -> Option<Class>) -> Counts {
        let mut counts = Counts::default();
        for instance in self.instances.values() {
            let Some(class) = class_of(instance) else { continue };
            counts.new_absent += usize::from(class == Class::New && instance.is_absent());
            *match class {
                Class::Old => &mut counts.old,
                Class::OldUnhealthy => &mut counts.old_unhealthy,
                Class::OldUnknown => &mut counts.old_unknown,
                Class::Restoring => &mut counts.restoring,
                Class::New => &mut counts.new,
                Class::NewWaiting => &mut counts.new_waiting,
                Class::Killing => &mut counts.killing,
            } += 1;
        }
        counts
    }

    fn n_instances(&self, is_counted: impl Fn(&Instance) -> bool) -> usize {
        self.instances.values().filter(|it| is_counted(it)).count()
    }

    /// The capacity that remains once the planned stops are complete.
    fn n_staying(&self) -> usize {
        self.n_instances(|it| it.is_staying() && it.is_running() && it.is_proven(self.status.template_id))
    }

    fn limits(&self, wanted: usize) -> Limits {
        let service = self.target_spec();
        let parallelism = service.update.rollout.map_or(0, |it| it.parallelism);
        Limits::new(wanted, self.strategy(), parallelism, service.stops_first())
    }

    /// The runs of a migration must not overlap, nor by default the runs of a schedule.
    fn strategy(&self) -> Capacity {
        match self.is_once() || (self.status.schedule.is_some() && self.target_spec().needs_lease()) {
            true => Capacity::STOP_FIRST,
            false => self.target_spec().capacity(),
        }
    }

    /// Selects `n` instances that satisfy `may`. The instances that contribute least to the capacity come first.
    fn select_weakest(&self, n: usize, may: impl Fn(&Instance) -> bool) -> Vec<InstanceId> {
        let rank = |it: &Instance| {
            let weaknesses = [!self.is_published(it), it.is_absent(), !it.is_stable(), it.is_evicted];
            weaknesses.iter().take_while(|is_weak| !**is_weak).count()
        };
        let mut selected = Vec::new();
        for wanted in 0..=4 {
            selected.extend(self.select(n - selected.len(), |it| may(it) && rank(it) == wanted));
        }
        selected
    }

    /// Selects the instances for the next step of `replace`. `n_restores` launches are already planned.
    fn step(
        &self,
        limits: Limits,
        n_restores: usize,
        class_of: &impl Fn(&Instance) -> Option<Class>,
    ) -> Actions {
        let mut counts = self.count(class_of);
        counts.restoring += n_restores;
        let next = replace::next(limits, counts);
        let surplus = (counts.new + counts.new_waiting).saturating_sub(limits.wanted);
        let mut stop = self.select(next.kill_old_unhealthy, |it| class_of(it) == Some(Class::OldUnhealthy));
        stop.extend(self.select_weakest(next.kill_old, |it| class_of(it) == Some(Class::Old)));
        stop.extend(
            self.select_weakest(surplus, |it| matches!(class_of(it), Some(Class::New | Class::NewWaiting))),
        );
        Actions { stop, launch: next.launch, restore: n_restores }
    }

    /// Keeps `wanted` of the instances that satisfy `is_member`, whatever their version, and moves evicted instances.
    fn maintain(&self, wanted: usize, is_member: impl Fn(&Instance) -> bool) -> Actions {
        let mut limits = self.limits(wanted);
        // Start first, unless the strategy forbids extra instances, as for a program that must not run twice.
        if self.strategy().max_surge > 0.0 {
            limits.keep = wanted;
        }
        self.step(limits, 0, &|it| self.classify(it, it.is_evicted).filter(|_| is_member(it)))
    }

    /// Replaces the outdated instances. Capacity that is lost meanwhile is restored with the last healthy version.
    fn upgrade(&self) -> Actions {
        let limits = self.limits(self.status.wanted);
        let template_id =
            self.restorable_version().and_then(|version| self.template_ids.get(&version).copied());
        let class_of = |it: &Instance| match self
            .classify(it, it.template_id != self.status.template_id || it.is_evicted)
        {
            Some(Class::OldUnhealthy) if Some(it.template_id) == template_id && it.is_staying() => {
                Some(Class::Restoring)
            }
            class => class,
        };
        let counts = self.count(&class_of);
        let lost = template_id
            .map_or(0, |_| self.status.capacity.min(limits.restorable()).saturating_sub(self.n_staying()));
        let room = if self.target_spec().template.has_persistent_volumes() {
            // An old version must not get data that the new version has written.
            self.n_instances(|it| {
                it.is_waiting() && it.spare_since.is_none() && it.template_id != self.status.template_id
            })
        } else if limits.has_volumes {
            self.status.wanted.saturating_sub(counts.all())
        } else {
            limits.room(counts) + self.n_instances(|it| it.is_evicted && it.is_active())
        };
        // If the upgrade also scales up, the old version cannot reach `keep`, but its instances must still be able to move.
        let may_leave = template_id.is_some()
            && self.status.capacity < limits.keep
            && self.n_staying() >= self.status.capacity.max(1);
        let mut actions = self.step(limits, lost.saturating_sub(counts.restoring).min(room), &class_of);
        let unneeded = counts.restoring.saturating_sub(lost);
        actions.stop.extend(self.select(unneeded, |it| class_of(it) == Some(Class::Restoring)));
        actions.stop.extend(self.select(usize::MAX, |it| may_leave && it.is_evicted));
        actions
    }

    fn next_actions(&self) -> Actions {
        if self.is_being_deleted {
            return Actions::default();
        }
        let is_current = |it: &Instance| it.template_id == self.status.template_id;
        let n_restores = |old: &Actions| self.restorable_version().map_or(0, |_| old.launch);
        match self.hold() {
            Some(Hold::Canaries(n)) => {
                let healthy = self.last_healthy().and_then(|version| self.versions.get(&version));
                // The service may have been scaled up since it was last healthy.
                let n_kept =
                    self.placed_instances().filter(|it| !is_current(it)).count().min(self.status.wanted);
                let n_old = healthy.map_or(self.status.wanted, |it| it.instances).max(n_kept);
                let (old, new) = (self.maintain(n_old, |it| !is_current(it)), self.maintain(n, is_current));
                Actions { restore: n_restores(&old), stop: [old.stop, new.stop].concat(), launch: new.launch }
            }
            Some(Hold::Halted(Halt::Frozen)) => {
                let serves = |it: &Instance| !is_current(it) && it.is_staying() && it.is_running();
                let surplus =
                    self.select(self.n_instances(serves).saturating_sub(self.status.wanted), serves);
                let mut actions = self.upgrade();
                actions.stop.retain(|id| !self.instances.get(id).is_some_and(serves));
                actions.stop.extend(surplus);
                actions
            }
            Some(Hold::Halted(Halt::Paused)) => {
                let has_failed = |it: &Instance| {
                    is_current(it)
                        && !it.is_stable()
                        && it.is_unpublished
                        && it.volumes.is_empty()
                        && !self.target_spec().stops_first()
                };
                // If there are too many instances, as after canaries, those of the unfinished version stop first.
                let serves = |it: &Instance| !has_failed(it) && it.is_staying() && it.is_healthy();
                let n_surplus = self.n_instances(serves).saturating_sub(self.status.wanted);
                let surplus =
                    self.select(n_surplus, |it| serves(it) && is_current(it) && it.volumes.is_empty());
                let kept =
                    self.maintain(self.status.wanted, |it| !has_failed(it) && !surplus.contains(&it.id));
                let failed = self.select(usize::MAX, has_failed);
                Actions { restore: n_restores(&kept), stop: [kept.stop, failed, surplus].concat(), launch: 0 }
            }
            None if self.fallback_version().is_none() && self.instances.values().all(is_current) => {
                self.maintain(self.status.wanted, |_| true)
            }
            None => self.upgrade(),
        }
    }

    /// Selects the instances whose stop needs no replacement first: they cannot run on another agent.
    fn immovable_evictions(&self) -> Vec<InstanceId> {
        let is_global = self.is_global();
        self.select(usize::MAX, |it| it.is_evicted && it.is_active() && (is_global || self.has_volumes(it)))
    }

    /// Returns for how many seconds the service has been waiting for nothing but a suitable offer.
    fn secs_without_room(&self, now: Timestamp) -> u64 {
        let is_changing = |it: &Instance| {
            it.is_being_killed() || (it.is_active() && !it.is_proven(self.status.template_id))
        };
        let Some(since) = self.queue.since else { return 0 };
        if self.to_launch == 0 || self.instances.values().any(is_changing) {
            return 0;
        }
        now.secs_since(since.max(self.delay.until))
    }

    /// Selects one outdated instance whose fixed host port is all that the new version lacks. The capacity drops by
    /// at most this one instance.
    fn port_blocker(&self) -> Option<InstanceId> {
        if self.hold().is_some()
            || self.to_restore > 0
            || self.n_staying() < self.limits(self.status.wanted).keep
        {
            return None;
        }
        let fixed: Vec<_> =
            self.target_spec().template.network.ports.iter().filter_map(|port| port.host_port()).collect();
        let blocks = |it: &Instance| {
            it.template_id != self.status.template_id
                && it.task.iter().flat_map(|task| &task.ports).any(|port| fixed.contains(port))
                && self
                    .queue
                    .rejected
                    .get(&it.agent_id)
                    .is_some_and(|(_, why, _)| *why == Mismatch::InsufficientPorts)
        };
        self.select_weakest(1, blocks).pop()
    }
}

impl Services {
    /// Continues a service after a status update or a check result. Every instance has such events, so a pass over all
    /// instances for each event would take quadratic time.
    pub(super) fn instance_changed(&mut self, id: &PathId, now: Timestamp) {
        if self.all.get(id).is_some_and(|it| it.instances.len() > UNBATCHED_INSTANCES_MAX) {
            self.wakeups.wake_by(id, now);
            return;
        }
        self.drive(id, now);
    }

    /// Moves a service one step toward its spec.
    pub(super) fn converge(&mut self, id: &PathId, now: Timestamp) {
        self.changed.insert(id.clone());
        self.dequeue(id);
        self.stranded.remove(id);
        self.wakeups.cancel(id);
        self.update_publication(id, now);
        self.update_wanted(id);
        self.record_capacity(id);
        let Some(managed) = self.all.get(id) else { return };
        let is_due = |it: &&Instance| match it.life {
            Life::Killing { .. } | Life::Waiting => false,
            Life::Withdrawn { kill_at } if kill_at <= now => true,
            _ => managed.is_being_deleted,
        };
        let due: Vec<_> = managed.instances.values().filter(is_due).map(|it| it.id.clone()).collect();
        let evicted = managed.immovable_evictions();
        due.iter().for_each(|instance| self.kill(instance, now));
        evicted.iter().for_each(|instance| self.stop(instance, now));

        let Some(managed) = self.all.get_mut(id) else { return };
        let Actions { mut stop, launch, restore } = managed.next_actions();
        let launch = if managed.has_given_up_upgrade() { 0 } else { launch };
        if launch + restore > managed.to_launch {
            // Offers may be filtered because another service declined them.
            managed.search.get_or_insert_default().needs_offers = true;
        }
        (managed.to_launch, managed.to_restore) = (launch + restore, restore);
        if managed.to_launch == 0 {
            (managed.queue, managed.search) = (OfferStats::default(), None);
        } else {
            managed.queue.since.get_or_insert(now);
            self.queued.insert(id.clone());
            self.index.queued.insert(id, managed.target_spec());
        }
        if managed.instances.values().any(|it| it.is_stranded() || managed.is_stranded_with_named_volume(it))
        {
            self.stranded.insert(id.clone());
        }
        if stop.is_empty() {
            stop = self.give_way(id, now);
        }
        if !stop.is_empty() {
            stop.iter().for_each(|instance| self.stop(instance, now));
            self.update_publication(id, now);
        }
        self.mark_spares(id, now);
        self.remove_if_empty(id, now);
        self.schedule_wakeup(id, now);
    }

    /// Updates [`ManagedService::capacity`]. Outside an upgrade it is not stored, because the next upgrade does that.
    fn record_capacity(&mut self, id: &PathId) {
        let Some(managed) = self.all.get_mut(id) else { return };
        managed.record_established();
        let is_upgrading = managed.fallback_version().is_some();
        let n_stable = managed.n_instances(|it| {
            let is_leaving = it.is_withdrawn() || (is_upgrading && it.is_evicted);
            it.is_stable() && it.is_running() && !is_leaving
        });
        if !is_upgrading {
            managed.status.capacity = n_stable;
            return;
        }
        // A place that the upgrade has taken is not the old version's again, even after a scale-up.
        let capacity =
            managed.status.capacity.max(n_stable).min(managed.limits(managed.status.wanted).restorable());
        if managed.status.capacity != capacity {
            managed.status.capacity = capacity;
            self.dirty.services.insert(id.clone());
        }
    }

    /// Selects the instances that stop before they are replaced, because no agent has room for a replacement.
    fn give_way(&mut self, id: &PathId, now: Timestamp) -> Vec<InstanceId> {
        let Some(managed) = self.all.get_mut(id) else { return Vec::new() };
        let waited = managed.secs_without_room(now);
        if waited >= PORT_WAIT_SECS
            && let Some(instance) = managed.port_blocker()
        {
            // The old version must not take the port back.
            managed.status.capacity = managed.n_staying().saturating_sub(1);
            self.dirty.services.insert(id.clone());
            return vec![instance];
        }
        let is_drained = |it: &Instance| self.vacating_agents.get(&it.agent_id) == Some(&VacateReason::Drain);
        let serves = |it: &Instance| it.is_staying() && managed.is_published(it);
        if waited < DRAIN_WAIT_SECS {
            Vec::new()
        } else if managed.instances.values().any(serves) {
            managed.select(usize::MAX, is_drained)
        } else if managed.n_instances(|it| managed.is_published(it)) > 1 {
            // If a quota is in the way, this makes room for the replacement of one instance after another.
            managed.select_weakest(1, is_drained)
        } else {
            Vec::new()
        }
    }

    fn schedule_wakeup(&mut self, id: &PathId, now: Timestamp) {
        let Some(managed) = self.all.get(id) else { return };
        let needs_replacement =
            |it: &Instance| it.is_active() && (it.is_evicted || it.template_id != managed.status.template_id);
        let may_give_way = managed.to_launch > 0 && managed.instances.values().any(needs_replacement);
        if let Some(at) = managed.next_transition() {
            self.wakeups.wake_by(id, at);
        }
        if may_give_way {
            self.wakeups.wake_by(id, now.after_secs(1));
        }
    }

    /// Returns whether a service waits for a point in time. Call [`wake`](Self::wake) frequently until none does.
    pub(crate) fn has_wakeups(&self) -> bool {
        !self.wakeups.is_empty()
    }

    /// Continues the services whose minimum healthy time or shutdown delay has expired, or whose events were batched.
    pub(crate) fn wake(&mut self, now: Timestamp) {
        for id in self.wakeups.due(now) {
            self.drive(&id, now);
        }
    }
}
