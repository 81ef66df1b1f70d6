//! Counts each user's tasks without a pass over the waiting jobs.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use mesos_batch_api::{State, UserUsage};

use super::Queue;
use super::record::Record;

/// The number of tasks that are in no slot, by role and owner.
#[derive(Default)]
pub(super) struct PendingCounts(BTreeMap<(String, String), u64>);

impl PendingCounts {
    /// Applies the changes to a job since the last call.
    pub(super) fn update(&mut self, record: &mut Record) {
        let n_before = std::mem::replace(&mut record.n_counted, record.tasks.pending.len());
        let key = (record.job.spec.role.clone(), record.job.owner.name().to_owned());
        match self.0.get(&key).unwrap_or(&0) + record.n_counted - n_before {
            0 => self.0.remove(&key),
            n_tasks => self.0.insert(key, n_tasks),
        };
    }
}

impl Queue {
    /// Returns the consumption of each user, by role and name.
    pub fn usage(&self, now: Timestamp) -> Vec<UserUsage> {
        let charged = self.planner.usage(now);
        let mut users: BTreeMap<_, _> =
            charged.iter().map(|it| ((&*it.role, &*it.user), it.clone())).collect();
        let waiting =
            self.pending_counts.0.iter().map(|((role, user), n)| (&**role, &**user, State::Pending, *n));
        let assigned = (self.slots.values().filter_map(|slot| Some((slot, self.job(slot.job)?)))).flat_map(
            |(slot, job)| slot.states().map(move |(.., state)| (&*job.spec.role, job.owner.name(), state, 1)),
        );
        for (role, user, state, n_tasks) in waiting.chain(assigned) {
            let new = || UserUsage { role: role.to_owned(), user: user.to_owned(), ..UserUsage::default() };
            let usage = users.entry((role, user)).or_insert_with(new);
            *(if state == State::Pending { &mut usage.pending } else { &mut usage.running }) += n_tasks;
        }
        users.into_values().collect()
    }
}
