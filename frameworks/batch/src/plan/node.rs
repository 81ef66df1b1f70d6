//! What the planner knows about an agent.

use std::collections::BTreeMap;
use std::ops::Range;

use mesos_api::Timestamp;
use mesos_api::attributes::AttributesDisplay;
use mesos_api::clock::ClockStep;
use mesos_api::resources::{Entry, Name, Quantities, Resources, Value};
use mesos_api::v1::Offer;
use mesos_batch_api::{NodeRow, NodeState, Policy};
use mesos_capacity::{AgentCapacity, Availability, Load, NEVER, amounts, maintenance_window, quantities};

use super::Grant;
use super::profile::{minimum, sum};
use super::shape::UNLIMITED_SECS;

/// How long a claim waits for any task of another framework to terminate. After that, the tasks count as services.
const CLAIM_TIMEOUT_SECS: u64 = 300;
/// How long they count as services, unless their usage changes.
const CLAIM_BACKOFF_SECS: u64 = 3600;
/// How long other frameworks have to take freed resources when it is their turn.
const TURN_SECS: u64 = 2;
/// How long the resources of a terminated service instance are left for its replacement.
const RESTART_SECS: u64 = 10;

#[derive(Debug, Default)]
pub(super) struct Node {
    /// An offer without resources: the agent's ID, hostname, attributes and domain.
    pub(super) description: Offer,
    /// False while the agent is known only from offers, so that `total` is a lower bound.
    pub(super) is_reported: bool,
    pub(super) state: NodeState,
    pub(super) partitions: Vec<String>,
    pub(super) maintenance: Option<Range<Timestamp>>,
    pub(super) total: Quantities,
    pub(super) services: Quantities,
    /// The recent maximum of `services`, and when it was last reached.
    services_peak: (Quantities, Timestamp),
    /// The GPUs of all other frameworks.
    pub(super) foreign_gpus: Load,
    /// See [`AgentCapacity::gpu_mib`].
    pub(super) gpu_mib: Option<u64>,
    /// See [`AgentCapacity::is_withheld`].
    pub(super) is_withheld: bool,
    others: Quantities,
    reserved: BTreeMap<String, Quantities>,
    is_contested: bool,
    /// Since when the node has been claimed while `others` has not changed.
    stalled_since: Option<Timestamp>,
    /// Until when it is the turn of other frameworks.
    unclaimable_until: Timestamp,
}

/// Returns whether `role` is `ancestor` or one of its descendants.
pub(super) fn is_within(role: &str, ancestor: &str) -> bool {
    role.strip_prefix(ancestor).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Node {
    pub(super) fn id(&self) -> &str {
        self.description.agent_id.as_str()
    }

    pub(super) fn host(&self) -> &str {
        &self.description.hostname
    }

    /// Sorts `n2` before `n10`.
    pub(super) fn sort_key(&self) -> (&str, usize, &str) {
        (self.host().trim_end_matches(|it: char| it.is_ascii_digit()), self.host().len(), self.host())
    }

    pub(super) fn update(&mut self, id: &str, agent: AgentCapacity, is_claimed: bool, now: Timestamp) {
        self.foreign_gpus = agent.occupancy().firm;
        self.foreign_gpus.resources =
            [(Name::GPUS, self.foreign_gpus.resources.get(&Name::GPUS))].into_iter().collect();
        (self.gpu_mib, self.is_withheld) = (agent.gpu_mib, agent.is_withheld);
        self.description = agent.description(id);
        self.state = match agent.availability {
            Availability::Active => NodeState::Up,
            Availability::Inactive => NodeState::Drain,
            Availability::Down => NodeState::Down,
        };
        let others = quantities(&agent.others);
        self.stalled_since = match self.stalled_since {
            Some(since) if others != self.others || now.secs_since(since) > CLAIM_BACKOFF_SECS => None,
            Some(since) if is_claimed || self.has_stalled(now) => Some(since),
            _ => is_claimed.then_some(now),
        };
        self.maintenance = agent.maintenance;
        (self.total, self.services, self.others) =
            (quantities(&agent.total), quantities(&agent.services), others);
        if self.services.contains(&self.kept_for_services(now)) {
            self.services_peak = (self.services.clone(), now);
        }
        self.reserved = agent.reserved.into_iter().map(|(role, it)| (role, quantities(&it))).collect();
        (self.is_reported, self.is_contested) = (true, agent.is_contested);
    }

    /// Applies an offer, which is newer than the master's last report.
    pub(super) fn observe(&mut self, offer: &Offer) {
        self.maintenance = offer.unavailability.map(maintenance_window);
        self.state = NodeState::Up;
        if !self.is_reported {
            self.description = Offer { resources: Vec::new(), ..offer.clone() };
        }
    }

    pub(super) fn assign_partitions(&mut self, policy: &Policy) {
        if !policy.partitions_of(self.host()).eq(&self.partitions) {
            self.partitions = policy.partitions_of(self.host()).map(str::to_owned).collect();
        }
    }

    pub(super) fn clock_stepped(&mut self, step: ClockStep) {
        let times = [&mut self.services_peak.1, &mut self.unclaimable_until];
        times.into_iter().chain(&mut self.stalled_since).for_each(|time| step.apply(time));
    }

    fn kept_for_services(&self, now: Timestamp) -> Quantities {
        let (peak, at) = &self.services_peak;
        let is_recent = (*at..at.after_secs(RESTART_SECS)).contains(&now);
        if is_recent { peak.clone() - &self.services + &self.services } else { self.services.clone() }
    }

    fn has_stalled(&self, now: Timestamp) -> bool {
        self.stalled_since.is_some_and(|since| now.secs_since(since) >= CLAIM_TIMEOUT_SECS)
    }

    /// Returns what other frameworks use permanently, and what they are expected to release.
    ///
    /// The queue's slots and offers are newer than the master's report, and can prove that tasks have terminated.
    pub(super) fn foreign_usage(
        &self,
        held_by_queue: &Quantities,
        now: Timestamp,
    ) -> (Quantities, Quantities) {
        let others = minimum(self.total.clone() - held_by_queue - &self.services, &self.others);
        let services = self.kept_for_services(now);
        if self.has_stalled(now) { (services + &others, Quantities::new()) } else { (services, others) }
    }

    /// Gives other frameworks a turn if they had to wait, so that a series of claims cannot starve them.
    pub(super) fn claim_fulfilled(&mut self) {
        if std::mem::take(&mut self.is_contested) {
            self.unclaimable_until = NEVER;
        }
    }

    pub(super) fn slot_ended(&mut self, now: Timestamp) {
        self.unclaimable_until = self.unclaimable_until.min(now.after_secs(TURN_SECS));
    }

    pub(super) fn is_claimable(&self, now: Timestamp) -> bool {
        self.unclaimable_until <= now
    }

    /// Returns the reservations that `role` cannot use, by role.
    pub(super) fn reserved_for_others(&self, role: &str) -> impl Iterator<Item = (&String, &Quantities)> {
        self.reserved.iter().filter(move |(owner, _)| !is_within(role, owner))
    }

    /// Iterates over what is reserved for `top` and its descendants.
    pub(super) fn reserved_within(&self, top: &str) -> impl Iterator<Item = &Quantities> {
        self.reserved.iter().filter(move |(owner, _)| is_within(owner, top)).map(|(_, reserved)| reserved)
    }

    /// Returns the most that `role` could get.
    pub(super) fn usable(&self, role: &str) -> Quantities {
        self.reserved_for_others(role).fold(self.total.clone(), |left, (_, reserved)| left - reserved)
    }

    pub(super) fn is_available(&self, period: &Range<Timestamp>) -> bool {
        // Otherwise maintenance next month would stop all jobs without a time limit today.
        let is_unlimited = period.end.secs_since(period.start) >= UNLIMITED_SECS;
        let end = if is_unlimited { period.start.after_secs(1) } else { period.end };
        self.state == NodeState::Up
            && self.maintenance.as_ref().is_none_or(|it| it.end <= period.start || end <= it.start)
    }

    fn features(&self) -> impl Iterator<Item = String> {
        self.description.attributes.chunks(1).map(|it| AttributesDisplay(it).to_string())
    }

    pub(super) fn has_feature(&self, wanted: &str) -> bool {
        self.features().any(|it| it == wanted || it.splitn(2, ':').any(|half| half == wanted))
    }

    /// Returns a grant of `resources` that no offer backs, for a preemptible job.
    pub(super) fn grant(&self, role: &str, resources: &Quantities) -> Grant {
        let resources: Resources =
            resources.iter().map(|(name, amount)| Entry::new(name, Value::Scalar(amount))).collect();
        let offer = Offer { resources: resources.allocated(role).to_messages(), ..self.description.clone() };
        Grant { offer_ids: Vec::new(), offer }
    }

    pub(super) fn row(&self, used_by_jobs: &Quantities) -> NodeRow {
        NodeRow {
            host: self.host().to_owned(),
            agent_id: self.id().to_owned(),
            state: self.state,
            total: amounts(&self.total),
            used: amounts(&minimum(sum([used_by_jobs, &self.services, &self.others]), &self.total)),
            features: self.features().collect(),
        }
    }
}
