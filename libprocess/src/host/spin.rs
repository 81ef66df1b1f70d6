//! Decides when an idle worker polls its inbox for a moment instead of sleeping.
//!
//! Waking a sleeping thread takes tens of microseconds, about a hundred times as long as passing a message to a running
//! thread. Two processes that wait for each other on different workers would pay that for every message. The idea is that
//! of KVM's halt polling (Linux, `Documentation/virt/kvm/halt-polling.rst`): spin only while spinning pays off.

use std::time::Duration;

/// The longest spin. It must exceed the time to wake the other worker, or two workers would never spin at the same time.
pub(super) const MAX_SPIN: Duration = Duration::from_micros(100);
/// The most sleeps between two unsuccessful spins. Bounds the wasted CPU time to 0.1 µs per sleep.
const MAX_PENALTY: u32 = 1024;
/// A worker that has posted more events is part of a stream. Sleeping lets its inbox fill up, and batches are cheaper.
const MAX_POSTED: u32 = 4;

pub(super) struct SpinPolicy {
    /// The number of sleeps after the latest miss. A miss doubles it and a hit only decrements it, so a worker spins
    /// regularly only if nearly all of its spins are hits.
    penalty: u32,
    sleeps_left: u32,
}

impl Default for SpinPolicy {
    /// Short-lived programs never spin.
    fn default() -> SpinPolicy {
        SpinPolicy { penalty: MAX_PENALTY, sleeps_left: MAX_PENALTY }
    }
}

impl SpinPolicy {
    /// Returns whether to spin this time. Call it when the worker becomes idle after it has posted `n_posted` events to other
    /// workers.
    pub(super) fn try_acquire(&mut self, n_posted: u32) -> bool {
        if !(1..=MAX_POSTED).contains(&n_posted) {
            return false;
        }
        let may_spin = self.sleeps_left == 0;
        self.sleeps_left = self.sleeps_left.saturating_sub(1);
        may_spin
    }

    /// Records whether an event arrived during the spin.
    pub(super) fn record(&mut self, is_hit: bool) {
        if is_hit {
            self.penalty = self.penalty.saturating_sub(1);
        } else {
            self.penalty = (2 * self.penalty + 4).min(MAX_PENALTY);
            self.sleeps_left = self.penalty;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how often a worker spins if it becomes idle 100,000 times.
    fn n_spins(policy: &mut SpinPolicy, is_hit: impl Fn(u32) -> bool) -> u32 {
        let mut n_spins = 0;
        for _ in 0..100_000 {
            if policy.try_acquire(1) {
                n_spins += 1;
                policy.record(is_hit(n_spins));
            }
        }
        n_spins
    }

    #[test]
    fn a_worker_spins_regularly_only_while_nearly_all_spins_are_hits() {
        let mut policy = SpinPolicy::default();
        let always_missing = n_spins(&mut policy, |_| false);
        assert!(always_missing < 120, "{always_missing}");
        let often_missing = n_spins(&mut policy, |nth| nth % 4 != 0);
        assert!(often_missing < 500, "{often_missing}");
        let rarely_missing = n_spins(&mut policy, |nth| nth % 2000 != 0);
        assert!(rarely_missing > 98_000, "{rarely_missing}");
    }
}
