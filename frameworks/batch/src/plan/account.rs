//! The waiting jobs and the past usage of one user in one role.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::f64::consts::LN_2;
use std::sync::Arc;

use mesos_api::Timestamp;
use mesos_api::clock::ClockStep;
use mesos_api::resources::{Name, Quantities};
use mesos_batch_api::{Job, JobId};
use serde::{Deserialize, Serialize};

use super::shape::Shape;

const HALF_LIFE_SECS: f64 = 7.0 * 86_400.0;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct AccountId {
    pub(super) role: String,
    pub(super) user: String,
}

impl AccountId {
    pub(super) fn of(job: &Job) -> AccountId {
        let role = if job.spec.role.is_empty() { "*" } else { &job.spec.role };
        AccountId { role: role.to_owned(), user: job.owner.name().to_owned() }
    }
}

/// The order of one user's jobs. The preemptible ones come last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    pub(super) is_preemptible: bool,
    pub(super) nice: i32,
    pub(super) job: JobId,
}

impl Ticket {
    pub(super) fn of(job: &Job) -> Ticket {
        Ticket { is_preemptible: job.spec.is_preemptible(), nice: job.spec.nice, job: job.id }
    }
}

/// Allocated time with exponential decay, as of `at`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct DecayedUsage {
    pub(super) cpu_secs: f64,
    pub(super) gpu_secs: f64,
    pub(super) at: Timestamp,
}

/// What an account's jobs of one shape share. If one of them does not fit, a pass skips the others.
#[derive(Debug)]
pub(super) struct Class {
    pub(super) account: AccountId,
    pub(super) key: String,
    pub(super) shape: Shape,
}

#[derive(Debug, Default)]
pub(super) struct Account {
    pub(super) usage: DecayedUsage,
    /// Has been constant since `usage.at`.
    pub(super) running: Quantities,
    /// The part of `running` that preemptible jobs hold.
    pub(super) preemptible: Quantities,
    /// When a job last started that was promoted for its age.
    pub(super) promoted_at: Option<Timestamp>,
    /// Sorted. Unlike a tree, it yields a job's position by binary search, and jobs come and go near its ends.
    pub(super) waiting: VecDeque<Ticket>,
    /// The first job of each class.
    heads: BTreeSet<Ticket>,
    classes: BTreeMap<String, (Arc<Class>, BTreeSet<Ticket>)>,
}

impl Account {
    pub(super) fn clock_stepped(&mut self, step: ClockStep) {
        self.promoted_at.iter_mut().chain([&mut self.usage.at]).for_each(|time| step.apply(time));
    }

    pub(super) fn usage_at(&self, now: Timestamp) -> DecayedUsage {
        let DecayedUsage { cpu_secs, gpu_secs, at } = self.usage;
        let lifetime = HALF_LIFE_SECS / LN_2;
        let decayed = -(now.0.saturating_sub(at.0) as f64 / -1000.0 / lifetime).exp_m1();
        // At a constant rate, usage approaches the rate times the mean lifetime.
        let advance = |secs: f64, name| secs + decayed * (self.running.get(&name).to_f64() * lifetime - secs);
        DecayedUsage {
            cpu_secs: advance(cpu_secs, Name::CPUS),
            gpu_secs: advance(gpu_secs, Name::GPUS),
            at: at.max(now),
        }
    }

    /// Returns whether forgetting the account would make no difference.
    pub(super) fn is_negligible(&self, now: Timestamp) -> bool {
        self.waiting.is_empty() && self.running.is_empty() && self.usage_at(now).cpu_secs < 0.001
    }

    pub(super) fn enqueue(&mut self, job: &Job, key: String) -> Arc<Class> {
        let ticket = Ticket::of(job);
        self.waiting.insert(self.n_before(ticket), ticket);
        let (class, tickets) = self.classes.entry(key).or_insert_with_key(|key| {
            let class = Class { account: AccountId::of(job), key: key.clone(), shape: Shape::new(&job.spec) };
            (Arc::new(class), BTreeSet::new())
        });
        if let Some(head) = tickets.first() {
            self.heads.remove(head);
        }
        tickets.insert(ticket);
        self.heads.extend(tickets.first());
        Arc::clone(class)
    }

    pub(super) fn dequeue(&mut self, ticket: Ticket, class: &Class) {
        let Some((_, tickets)) = self.classes.get_mut(&class.key) else { return };
        tickets.remove(&ticket);
        self.heads.remove(&ticket);
        self.heads.extend(tickets.first());
        if tickets.is_empty() {
            self.classes.remove(&class.key);
        }
        self.waiting.remove(self.n_before(ticket));
    }

    /// Iterates over the first job of each class that is not preemptible.
    pub(super) fn firm_heads(&self) -> impl Iterator<Item = Ticket> {
        self.heads.iter().copied().take_while(|ticket| !ticket.is_preemptible)
    }

    pub(super) fn preemptible_heads(&self) -> impl Iterator<Item = Ticket> {
        self.heads.range(Ticket { is_preemptible: true, nice: i32::MIN, job: 0 }..).copied()
    }

    pub(super) fn n_before(&self, ticket: Ticket) -> usize {
        self.waiting.partition_point(|it| *it < ticket)
    }

    /// Returns whether at least `n` jobs of the class come before `ticket`.
    pub(super) fn is_behind(&self, n: usize, ticket: Ticket, class: &Class) -> bool {
        self.classes.get(&class.key).is_some_and(|(_, all)| all.range(..ticket).take(n).count() == n)
    }

    pub(super) fn next_in_class(&self, ticket: Ticket, class: &Class) -> Option<Ticket> {
        self.classes.get(&class.key)?.1.range(ticket..).nth(1).copied()
    }
}
