//! Exponential backoff for retries.

use std::time::Duration;

use rand::{Rng, RngExt};

/// A retry delay that doubles after each failed attempt, up to a maximum.
///
/// It reads no clock and owns no random number generator, so a seeded simulation replays the same delays.
///
/// ```
/// use std::time::Duration;
///
/// let mut backoff = libprocess::Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
/// let delays: Vec<u64> = (0..4).map(|_| backoff.next_delay().as_secs()).collect();
/// assert_eq!(delays, [1, 2, 4, 5]);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    attempts: u32,
}

impl Backoff {
    /// Starts at `initial`. No delay exceeds `max`, not even the first. An initial delay of zero stays zero.
    pub const fn new(initial: Duration, max: Duration) -> Backoff {
        Backoff { initial, max, attempts: 0 }
    }

    /// Returns the number of failed attempts since the start or the last [`reset`](Self::reset).
    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Returns the current delay without advancing: `min(initial * 2^attempts, max)`.
    pub fn delay(&self) -> Duration {
        // After 96 doublings even one nanosecond has saturated.
        (0..self.attempts.min(96)).fold(self.initial, |delay, _| delay.saturating_mul(2)).min(self.max)
    }

    /// Returns this backoff advanced by `attempts` more failed attempts.
    #[must_use]
    pub fn after(self, attempts: u32) -> Backoff {
        Backoff { attempts: self.attempts.saturating_add(attempts), ..self }
    }

    /// Returns the current delay and advances by one attempt.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay();
        *self = self.after(1);
        delay
    }

    /// Like [`next_delay`](Self::next_delay), but uniformly random between half the delay and the whole delay. Draws once from `rng`.
    pub fn next_equal_jitter(&mut self, rng: &mut impl Rng) -> Duration {
        self.next_delay().mul_f64(rng.random_range(0.5..=1.0))
    }

    /// Like [`next_delay`](Self::next_delay), but uniformly random between zero and the delay. Draws once from `rng`.
    pub fn next_full_jitter(&mut self, rng: &mut impl Rng) -> Duration {
        self.next_delay().mul_f64(rng.random::<f64>())
    }

    /// Returns to the initial delay.
    pub fn reset(&mut self) {
        self.attempts = 0;
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    const INITIAL: Duration = Duration::from_millis(100);
    const MAX: Duration = Duration::from_secs(60);

    #[test]
    fn jittered_delays_grow_up_to_the_maximum() {
        let mut rng = rand_xoshiro::Xoshiro256PlusPlus::seed_from_u64(1);
        let (mut equal, mut full) = (Backoff::new(INITIAL, MAX), Backoff::new(INITIAL, MAX));
        for n in 0..30 {
            let limit = (INITIAL * 2u32.pow(n.min(20))).min(MAX);
            let delay = equal.next_equal_jitter(&mut rng);
            assert!((limit / 2..=limit).contains(&delay), "{n}: {delay:?}");
            let delay = full.next_full_jitter(&mut rng);
            assert!(delay <= limit, "{n}: {delay:?}");
        }
    }

    #[test]
    fn reset_returns_to_the_initial_delay() {
        let mut backoff = Backoff::new(INITIAL, MAX).after(5);
        backoff.reset();
        assert_eq!(backoff.delay(), INITIAL);
    }

    #[test]
    fn no_delay_exceeds_the_maximum() {
        assert_eq!(Backoff::new(Duration::MAX, MAX).delay(), MAX);
        assert_eq!(Backoff::new(Duration::from_nanos(1), MAX).after(u32::MAX).after(1).delay(), MAX);
    }
}
