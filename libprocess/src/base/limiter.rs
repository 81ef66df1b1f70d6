//! `Limiter` limits the rate of an action.

use std::time::Duration;

use super::time::Time;

/// A rate limiter without bursts: it grants permits at equal intervals.
///
/// It only computes the delay. The actor does the waiting: `let wait = self.limiter.reserve(ctx.now());
/// ctx.delay(wait, …)`.
#[derive(Clone, Debug)]
pub struct Limiter {
    interval: Duration,
    next: Time,
}

impl Limiter {
    /// Creates a limiter that grants `permits` permits every `per`. Zero is treated as one.
    pub fn new(permits: u32, per: Duration) -> Limiter {
        Limiter { interval: per / permits.max(1), next: Time::EPOCH }
    }

    /// Reserves the next permit, and returns how long to wait before using it.
    pub fn reserve(&mut self, now: Time) -> Duration {
        let at = self.next.max(now);
        self.next = at + self.interval;
        at - now
    }

    /// Like `reserve`, but reserves nothing and returns `None` if the wait would exceed `at_most`.
    pub fn reserve_within(&mut self, now: Time, at_most: Duration) -> Option<Duration> {
        if self.next.saturating_since(now) > at_most {
            return None;
        }
        Some(self.reserve(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_come_at_equal_intervals_and_do_not_accumulate() {
        let mut limiter = Limiter::new(2, Duration::from_secs(1));
        let half = Duration::from_millis(500);
        let now = Time::from_nanos(1_000_000_000_000);
        assert_eq!(limiter.reserve(now), Duration::ZERO);
        assert_eq!(limiter.reserve(now), half);
        assert_eq!(limiter.reserve_within(now, half), None);
        assert_eq!(limiter.reserve_within(now, half * 2), Some(half * 2));
        let later = now + Duration::from_secs(60);
        assert_eq!(limiter.reserve(later), Duration::ZERO);
        assert_eq!(limiter.reserve(later), half);
    }
}
