//! Tracks the slots that hold resources, and charges their accounts.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use mesos_api::gpus::{SharedGpu, Sharers};
use mesos_api::preemptible::Preemptible;
use mesos_api::resources::{Name, Quantities, Scalar};
use mesos_batch_api::{Job, NodeShare};
use mesos_capacity::{Load, PreemptibleTask};

use super::Planner;
use super::account::{Account, AccountId, Ticket};
use super::ledger::CHARGE_INTERVAL_SECS;
use super::node::Node;
use super::pass::Booking;
use super::profile::sum;
use super::shape::run_secs;
use super::shares::Shares;

/// One gang of workers.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) account: AccountId,
    pub(super) since: Timestamp,
    pub(super) total: Quantities,
    /// Whether the policy has changed since the slot was planned.
    pub(super) is_outdated: bool,
    /// `None` unless its job is preemptible.
    pub(super) preemptible: Option<Preemptible>,
    /// Whether it has been preempted, and is stopping.
    is_leaving: bool,
    ticket: Ticket,
    secs: u64,
    /// By agent ID.
    parts: BTreeMap<String, SlotPart>,
}

#[derive(Debug)]
pub(super) struct SlotPart {
    pub(super) resources: Quantities,
    pub(super) shared_gpu: Option<SharedGpu>,
    pub(super) gpu_ids: Vec<u32>,
    pub(super) cpu_ids: Vec<u32>,
}

impl SlotPart {
    pub(super) fn load(&self) -> Load {
        Load::of_task(self.resources.clone(), self.shared_gpu.clone())
    }
}

/// Returns the GPU that a node of `job` shares, if any.
pub(crate) fn shared_gpu_of(job: &Job, node: &NodeShare) -> Option<SharedGpu> {
    let number = node.gpu_share.as_ref()?.gpu_number;
    Some(SharedGpu { sharers: Sharers::team_of(&AccountId::of(job).role), number })
}

/// Returns the label of the tasks of a slot, if its job is preemptible.
pub(crate) fn preemptible_of(
    slot: u64,
    job: &Job,
    nodes: &[NodeShare],
    since: Timestamp,
) -> Option<Preemptible> {
    Some(Preemptible {
        gang: slot,
        n_tasks: nodes.len() as u32,
        since_ms: since.0,
        grace_secs: job.spec.grace_secs?,
    })
}

impl Slot {
    /// A slot that is past its time limit is about to end.
    pub(super) fn expected_end(&self, now: Timestamp) -> Timestamp {
        self.since.after_secs(self.secs).max(Timestamp(now.0 + 1))
    }

    /// Returns whether a booking counts on resources that another task in this slot would still hold.
    fn would_delay(&self, booking: &Booking, planned_at: Timestamp, now: Timestamp) -> bool {
        let mut parts = booking.parts.iter();
        booking.start > planned_at
            && booking.start <= now.after_secs(self.secs)
            && parts
                .any(|it| self.parts.get(&it.agent_id).is_some_and(|own| !it.spare.contains(&own.resources)))
    }
}

impl Planner {
    /// Records or updates a slot that holds `nodes`. It is expected to end one time limit after `since`.
    pub fn started(&mut self, slot: u64, job: &Job, nodes: &[NodeShare], since: Timestamp) {
        let (ticket, secs) = (Ticket::of(job), run_secs(&job.spec));
        if let Some(known) = self.slots.get_mut(&slot) {
            // The tasks of an array advance `since` too often to plan each time.
            self.is_stale |= known.secs != secs;
            (known.ticket, known.secs, known.since) = (ticket, secs, since);
            return;
        }
        let mut parts = BTreeMap::new();
        for node in nodes {
            let mut resources = mesos_capacity::quantities(&job.spec.request.other);
            resources.set(Name::CPUS, Scalar::from_f64(node.cpus).unwrap_or_default());
            resources.set(Name::MEM, Scalar::from_units(node.mem_mib));
            resources.set(Name::GPUS, Scalar::from_f64(node.gpus_held()).unwrap_or_default());
            parts.insert(
                node.agent_id.clone(),
                SlotPart {
                    resources,
                    shared_gpu: shared_gpu_of(job, node),
                    gpu_ids: node.gpu_ids.clone(),
                    cpu_ids: node.cpu_ids.clone(),
                },
            );
            self.slots_by_agent.entry(node.agent_id.clone()).or_default().insert(slot);
        }
        let (account, total) = (AccountId::of(job), sum(parts.values().map(|it| &it.resources)));
        let preemptible = preemptible_of(slot, job, nodes, since);
        let charged = self.charge_until(&account, since);
        charged.running += &total;
        if preemptible.is_some() {
            charged.preemptible += &total;
        }
        let started = Slot {
            account,
            since,
            total,
            is_outdated: false,
            preemptible,
            is_leaving: false,
            ticket,
            secs,
            parts,
        };
        self.slots.insert(slot, started);
    }

    /// Records that a slot has been preempted. It holds its nodes until it has [ended](Planner::ended).
    pub fn leaves(&mut self, slot: u64) {
        if let Some(slot) = self.slots.get_mut(&slot) {
            slot.is_leaving = true;
        }
    }

    /// Records that a slot has released its nodes. Idempotent.
    pub fn ended(&mut self, slot: u64, now: Timestamp) {
        let Some(ended) = self.slots.remove(&slot) else { return };
        let charged = self.charge_until(&ended.account, now);
        charged.running -= &ended.total;
        if ended.preemptible.is_some() {
            charged.preemptible -= &ended.total;
        }
        for agent_id in ended.parts.keys() {
            if self.slots_by_agent.get_mut(agent_id).is_some_and(|all| all.remove(&slot) && all.is_empty()) {
                self.slots_by_agent.remove(agent_id);
            }
        }
        self.note_change();
        if ended.preemptible.is_some() {
            return;
        }
        for agent_id in ended.parts.keys() {
            if let Some(node) = self.nodes.get_mut(agent_id) {
                node.slot_ended(now);
            }
        }
        let first = self.outlook.bookings.first();
        self.has_freed_for = first
            .filter(|it| it.parts.iter().any(|part| ended.parts.contains_key(&part.agent_id)))
            .map(|it| it.ticket.job)
            .or(self.has_freed_for);
    }

    /// Returns whether a slot may run another task of its array: its nodes stay available, and it delays no job with a
    /// higher priority.
    pub fn may_continue(&self, slot: u64, now: Timestamp) -> bool {
        let Some(slot) = self.slots.get(&slot).filter(|it| !it.is_outdated) else { return false };
        let period = now..now.after_secs(slot.secs);
        if slot.parts.keys().filter_map(|id| self.nodes.get(id)).any(|node| !node.is_available(&period)) {
            return false;
        }
        if slot.preemptible.is_some() {
            return true;
        }
        let others = self.outlook.bookings.iter().filter(|it| it.ticket.job != slot.ticket.job);
        let mut delayed = others.filter(|it| slot.would_delay(it, self.outlook.at, now)).peekable();
        if delayed.peek().is_none() {
            return true;
        }
        let mut shares = Shares::new(self);
        shares.refund(&slot.account, &slot.total);
        let own = (shares.rank(self, &slot.account, now), slot.ticket);
        delayed.all(|it| {
            self.jobs_in_front().all(|job| job != it.ticket.job)
                && own < (shares.rank(self, &it.class.account, now), it.ticket)
        })
    }

    pub(super) fn slots_on(&self, agent_id: &str) -> impl Iterator<Item = (&Slot, &SlotPart)> {
        let slots =
            self.slots_by_agent.get(agent_id).into_iter().flatten().filter_map(|id| self.slots.get(id));
        slots.filter_map(move |slot| Some((slot, slot.parts.get(agent_id)?)))
    }

    /// Iterates over the slots on a node that are not preemptible.
    pub(super) fn firm_slots_on(&self, agent_id: &str) -> impl Iterator<Item = (&Slot, &SlotPart)> {
        self.slots_on(agent_id).filter(|(slot, _)| slot.preemptible.is_none())
    }

    /// Returns what the jobs that are not preemptible hold of a node.
    pub(super) fn used_on(&self, agent_id: &str) -> Quantities {
        sum(self.firm_slots_on(agent_id).map(|(_, part)| &part.resources))
    }

    pub(super) fn preemptible_on(&self, node: &Node, now: Timestamp) -> Vec<PreemptibleTask> {
        let describe = |(slot, part): (&Slot, &SlotPart)| {
            let task = PreemptibleTask::new(slot.preemptible?, part.load(), &node.total, now.0);
            Some(PreemptibleTask { work: if slot.is_leaving { 0 } else { task.work }, ..task })
        };
        self.slots_on(node.id()).filter_map(describe).collect()
    }

    pub(super) fn charge_long_jobs(&mut self, now: Timestamp) {
        let due = self
            .accounts
            .iter()
            .filter(|(_, it)| !it.running.is_empty() && now.secs_since(it.usage.at) >= CHARGE_INTERVAL_SECS);
        for id in Vec::from_iter(due.map(|(id, _)| id.clone())) {
            self.charge_until(&id, now);
        }
    }

    /// Brings an account's usage up to date, so that the caller may change its running resources.
    fn charge_until(&mut self, id: &AccountId, now: Timestamp) -> &mut Account {
        let account = self.accounts.entry(id.clone()).or_default();
        if now > account.usage.at {
            self.ledger.charge(id, &account.running, account.usage.at..now);
            account.usage = account.usage_at(now);
            self.dirty.insert(id.clone());
        }
        account
    }
}
