//! Exponential backoff with jitter for registration attempts.

use std::time::Duration;

use libprocess::Backoff;
use rand::{Rng, RngExt};

/// Maximum delay between registration attempts.
pub(super) const REGISTRATION_BACKOFF_MAX: Duration = Duration::from_secs(60);

/// Returns the delay before the first attempt with a new leader, which asked for registrations to be spread
/// over `spread`. `Duration::MAX` means that it set no window, and gives no delay.
pub(super) fn spread_over(backoff: Backoff, spread: Duration, rng: &mut impl Rng) -> Duration {
    match spread {
        Duration::MAX => Duration::ZERO,
        spread => spread.min(backoff.delay()).mul_f64(rng.random_range(0.0..=1.0)),
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn the_first_wait_is_bounded_by_the_spread_and_the_backoff() {
        let mut rng = rand_xoshiro::Xoshiro256PlusPlus::seed_from_u64(1);
        let backoff = Backoff::new(Duration::from_millis(100), REGISTRATION_BACKOFF_MAX);
        assert_eq!(spread_over(backoff, Duration::MAX, &mut rng), Duration::ZERO);
        assert!(spread_over(backoff, Duration::from_secs(9), &mut rng) <= Duration::from_millis(100));
        assert!(spread_over(backoff, Duration::from_millis(9), &mut rng) <= Duration::from_millis(9));
    }
}
