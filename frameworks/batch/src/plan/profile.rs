//! Free resources as a step function of time.

use std::ops::Range;

use mesos_api::Timestamp;
use mesos_api::resources::Quantities;

/// The free resources of a node or of a quota, from now on.
#[derive(Clone, Debug)]
pub(super) struct Profile {
    /// Each step lasts until the next. Sorted by time, and never empty.
    steps: Vec<(Timestamp, Quantities)>,
}

impl Profile {
    /// `in_use` has the resources that are in use, each with the time after `now` at which they become free.
    pub(super) fn new(
        total: &Quantities,
        mut in_use: Vec<(Timestamp, &Quantities)>,
        now: Timestamp,
    ) -> Profile {
        in_use.sort_by_key(|(end, _)| *end);
        let (mut free, mut steps) = (total.clone(), Vec::new());
        for ending in in_use.chunk_by(|a, b| a.0 == b.0).rev() {
            steps.push((ending[0].0, free.clone()));
            ending.iter().for_each(|(_, used)| free -= used);
        }
        steps.push((now, free));
        steps.reverse();
        Profile { steps }
    }

    /// Returns now, and the times at which the free resources change.
    pub(super) fn times(&self) -> impl Iterator<Item = Timestamp> {
        self.steps.iter().map(|(time, _)| *time)
    }

    /// Returns what is free throughout `period`.
    pub(super) fn free(&self, period: &Range<Timestamp>) -> Quantities {
        let first = self.step_at(period.start);
        let later = self.steps[first + 1..].iter().take_while(|(time, _)| *time < period.end);
        later.fold(self.steps[first].1.clone(), |least, (_, free)| minimum(least, free))
    }

    /// Subtracts `used` during `period`, saturating at zero.
    pub(super) fn take(&mut self, period: &Range<Timestamp>, used: &Quantities) {
        let steps = self.split(period.start)..self.split(period.end.max(period.start));
        self.steps[steps].iter_mut().for_each(|(_, free)| *free -= used);
    }

    fn step_at(&self, time: Timestamp) -> usize {
        self.steps.partition_point(|(start, _)| *start <= time).saturating_sub(1)
    }

    /// Makes a step start at `time`, unless that is in the past, and returns its index.
    fn split(&mut self, time: Timestamp) -> usize {
        let index = self.step_at(time);
        if self.steps[index].0 >= time {
            return index;
        }
        self.steps.insert(index + 1, (time, self.steps[index].1.clone()));
        index + 1
    }
}

/// Returns the smaller amount of each resource.
pub(super) fn minimum(a: Quantities, b: &Quantities) -> Quantities {
    if b.contains(&a) { a } else { a.iter().map(|(name, amount)| (name, amount.min(b.get(name)))).collect() }
}

pub(super) fn sum<'a>(all: impl IntoIterator<Item = &'a Quantities>) -> Quantities {
    all.into_iter().fold(Quantities::new(), |sum, it| sum + it)
}
