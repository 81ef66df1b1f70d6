//! `Time`: a point in time on a node's clock.

use std::fmt;
use std::ops::{Add, AddAssign, Sub};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A point in time on a node's clock, in nanoseconds since the Unix epoch. In a simulation the clock is virtual.
///
/// A node has a [monotonic clock](crate::Context::now) and a [wall clock](crate::Context::wall_time). They agree only
/// until the system time is set, so do not compare a reading of one with a reading of the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Time(u64);

impl Time {
    /// The Unix epoch.
    pub const EPOCH: Time = Time(0);

    /// The time `nanos` nanoseconds after the Unix epoch.
    pub const fn from_nanos(nanos: u64) -> Time {
        Time(nanos)
    }

    /// The time `secs` seconds after the Unix epoch. A negative number or NaN gives the epoch.
    pub fn from_secs_f64(secs: f64) -> Time {
        Time(if secs > 0.0 { (secs * 1e9) as u64 } else { 0 })
    }

    /// Nanoseconds since the Unix epoch.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Seconds since the Unix epoch.
    pub fn as_secs_f64(self) -> f64 {
        self.0 as f64 / 1e9
    }

    /// The duration since `earlier`, or zero if `earlier` is later.
    pub fn saturating_since(self, earlier: Time) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// The system time. Only for hosts; actors use `ctx.wall_time()`.
    #[allow(clippy::disallowed_methods)]
    pub(crate) fn machine() -> Time {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Time(since.as_nanos().min(u128::from(u64::MAX)) as u64)
    }
}

impl Add<Duration> for Time {
    type Output = Time;
    /// Saturates, because `Duration::MAX` is a valid timeout.
    fn add(self, after: Duration) -> Time {
        Time(self.0.saturating_add(after.as_nanos().min(u128::from(u64::MAX)) as u64))
    }
}

impl AddAssign<Duration> for Time {
    fn add_assign(&mut self, after: Duration) {
        *self = *self + after;
    }
}

impl Sub<Duration> for Time {
    type Output = Time;
    /// Saturates at the epoch.
    fn sub(self, before: Duration) -> Time {
        Time(self.0.saturating_sub(u64::try_from(before.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub for Time {
    type Output = Duration;
    fn sub(self, earlier: Time) -> Duration {
        self.saturating_since(earlier)
    }
}

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:09}", self.0 / 1_000_000_000, self.0 % 1_000_000_000)
    }
}
