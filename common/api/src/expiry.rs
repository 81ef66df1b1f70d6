//! When something that has a date may be deleted for good. Everything that expires irreversibly asks here.
//!
//! A wall clock can be wrong, and so can the clock that wrote a date. So a date alone deletes nothing:
//!
//! 1. When a process first sees an item, it starts a countdown on its monotonic clock, for the time until the item's date.
//! 2. The countdown is at least [`DOUBT`], or the item's whole lifetime if that is shorter.
//! 3. The item expires when the countdown has ended and the date has passed, or else after its whole lifetime has elapsed.
//!
//! Countdowns are not stored, so a restart or a failover only delays a deletion.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::Time;

/// For how long a date is not believed. It gives an operator a weekend to correct a clock.
pub const DOUBT: Duration = Duration::from_hours(3 * 24);

/// A reading of both clocks.
#[derive(Debug, Clone, Copy)]
pub struct Clocks {
    /// See [`libprocess::Context::now`].
    pub monotonic: Time,
    /// See [`libprocess::Context::wall_time`].
    pub wall: Time,
}

/// When an item is meant to expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiry {
    /// By the wall clock.
    pub date: Time,
    /// The time from the item's creation until `date`.
    pub lifetime: Duration,
}

impl Expiry {
    /// Returns the expiry of an item that was created at the wall time `created`.
    pub fn after(created: Time, lifetime: Duration) -> Expiry {
        Expiry { date: created + lifetime, lifetime }
    }

    /// Returns the length of a countdown that starts at the wall time `now`.
    pub fn countdown(self, now: Time) -> Duration {
        (self.date - now).clamp(DOUBT.min(self.lifetime), self.lifetime)
    }
}

#[derive(Debug, Clone, Copy)]
struct Countdown {
    expiry: Expiry,
    started: Clocks,
}

impl Countdown {
    fn is_over(self, now: Clocks) -> bool {
        let elapsed = now.monotonic - self.started.monotonic;
        elapsed >= self.expiry.lifetime
            || elapsed >= self.expiry.countdown(self.started.wall) && now.wall >= self.expiry.date
    }
}

/// The countdowns of a set of items.
#[derive(Debug, Clone)]
pub struct Countdowns<K>(BTreeMap<K, Countdown>);

impl<K> Default for Countdowns<K> {
    fn default() -> Self {
        Countdowns(BTreeMap::new())
    }
}

impl<K: Ord + Clone> Countdowns<K> {
    /// Takes all items that exist now, and returns the expired ones in that order. An item with a new expiry starts anew.
    pub fn expired(&mut self, items: impl IntoIterator<Item = (K, Expiry)>, now: Clocks) -> Vec<K> {
        let (known, mut expired) = (std::mem::take(&mut self.0), Vec::new());
        for (key, expiry) in items {
            let running = known.get(&key).copied().filter(|it| it.expiry == expiry);
            let countdown = running.unwrap_or(Countdown { expiry, started: now });
            expired.extend(countdown.is_over(now).then(|| key.clone()));
            self.0.insert(key, countdown);
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    /// Returns after how many days of watching an item expires that was created on day 1,000 for 14 days.
    fn days_until_expiry(wall_day: impl Fn(u32) -> u32) -> u32 {
        let (mut countdowns, expiry) =
            (Countdowns::default(), Expiry::after(Time::EPOCH + DAY * 1000, DAY * 14));
        let clocks =
            |day: u32| Clocks { monotonic: Time::EPOCH + DAY * day, wall: Time::EPOCH + DAY * wall_day(day) };
        (0..).find(|day| !countdowns.expired([((), expiry)], clocks(*day)).is_empty()).unwrap()
    }

    #[test]
    fn a_right_clock_expires_an_item_on_its_date_unless_the_process_is_new() {
        assert_eq!([1000, 1005, 1013, 1100].map(|first| days_until_expiry(|day| first + day)), [14, 9, 3, 3]);
    }

    #[test]
    fn a_wrong_clock_neither_hastens_nor_prevents_an_expiry() {
        assert_eq!(days_until_expiry(|day| if day < 5 { 1000 + day } else { 2000 }), 14, "it jumps ahead");
        assert_eq!(days_until_expiry(|day| if day < 3 { 2000 } else { 1000 + day }), 14, "it starts ahead");
        assert_eq!(days_until_expiry(|day| day), 14, "it is behind");
    }
}
