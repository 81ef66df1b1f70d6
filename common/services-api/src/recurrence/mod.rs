//! Schedules: cron expressions with a time zone.

mod cron;

use jiff::tz::TimeZone;
use jiff::{SignedDuration, ZonedDateTime};
use mesos_api::Timestamp;

use self::cron::Cron;
pub use self::cron::CronError;

/// The maximum length of a schedule in bytes. It is parsed again for each run.
const TEXT_MAX: usize = 512;
/// The maximum number of UTC offset transitions to search across for the next cron match.
const TRANSITIONS_MAX: usize = 512;

/// The times at which a service runs: a cron expression in an IANA time zone. See crontab(5).
pub struct Recurrence {
    cron: Cron,
    zone: TimeZone,
}

/// Why a schedule is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum ScheduleError {
    #[error("a cron expression and its time zone have at most {TEXT_MAX} bytes")]
    CronTooLong,
    #[error("`{cron}` is not a valid cron expression: {error}")]
    CronSyntax { cron: String, error: CronError },
    #[error("`{cron}` never matches any date")]
    NeverFires { cron: String },
    #[error("`{name}` is not a known time zone; expected a name such as Europe/Berlin")]
    UnknownTimeZone { name: String },
}

impl Recurrence {
    /// Parses a cron expression in the time zone `zone`.
    ///
    /// # Errors
    ///
    /// The expression or the zone is invalid, or the expression never matches.
    pub fn new(text: &str, zone: &str) -> Result<Recurrence, ScheduleError> {
        if text.len().max(zone.len()) > TEXT_MAX {
            return Err(ScheduleError::CronTooLong);
        }
        let zone =
            TimeZone::get(zone).map_err(|_| ScheduleError::UnknownTimeZone { name: zone.to_owned() })?;
        let cron =
            Cron::parse(text).map_err(|error| ScheduleError::CronSyntax { cron: text.to_owned(), error })?;
        // For example, February 31.
        if cron.next_after(jiff::civil::datetime(1970, 1, 1, 0, 0, 0, 0)).is_none() {
            return Err(ScheduleError::NeverFires { cron: text.to_owned() });
        }
        Ok(Recurrence { cron, zone })
    }

    /// Returns the first occurrence after `after`.
    pub fn next_after(&self, after: Timestamp) -> Option<Timestamp> {
        next_by_cron(&self.cron, &self.zone, after)
    }

    /// Returns whether the schedule keeps its interval when the clock changes, as one with a wildcard minute or hour does in cron(8).
    /// The others run once for each time of day.
    pub fn keeps_interval(&self) -> bool {
        self.cron.has_wildcard_time
    }
}

fn moment(at: Timestamp, zone: &TimeZone) -> Option<ZonedDateTime> {
    Some(jiff::Timestamp::from_millisecond(i64::try_from(at.0).ok()?).ok()?.to_zoned_datetime(zone.clone()))
}

fn of(at: &ZonedDateTime) -> Option<Timestamp> {
    u64::try_from(at.timestamp().as_millisecond()).ok().map(Timestamp)
}

/// Returns the next cron match. [`Recurrence::keeps_interval`] also decides what happens at a DST transition.
fn next_by_cron(cron: &Cron, zone: &TimeZone, after: Timestamp) -> Option<Timestamp> {
    let after = moment(after, zone)?;
    if cron.has_wildcard_time {
        return next_by_offsets(cron, &after);
    }
    // Search in the zone's wall-clock time, as if it had no transitions.
    let mut clock = after.datetime();
    loop {
        clock = cron.next_after(clock)?;
        let at = clock.to_zoned_datetime(zone.clone()).ok()?;
        if at > after {
            return of(&at);
        }
    }
}

/// Returns the next time at which the zone's wall clock matches. Searches each period between two transitions
/// at its own UTC offset.
fn next_by_offsets(cron: &Cron, after: &ZonedDateTime) -> Option<Timestamp> {
    let (mut from, mut offset) = (after.timestamp(), after.offset());
    let mut transitions = after.time_zone().following(from);
    for _ in 0..TRANSITIONS_MAX {
        let at = offset.to_timestamp(cron.next_after(offset.to_datetime(from))?).ok()?;
        let Some(change) = transitions.next().filter(|change| change.timestamp() <= at) else {
            return of(&at.to_zoned_datetime(TimeZone::UTC));
        };
        from = change.timestamp().checked_sub(SignedDuration::from_secs(1)).ok()?;
        offset = change.offset();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Timestamp {
        Timestamp::parse(text).unwrap()
    }

    /// Returns the next `n` occurrences after `after`.
    fn times(when: &Recurrence, after: &str, n: usize) -> Vec<String> {
        let mut last = at(after);
        let mut next = || {
            last = when.next_after(last)?;
            Some(last.to_string().replace(":00.000Z", ""))
        };
        std::iter::from_fn(&mut next).take(n).collect()
    }

    #[test]
    fn cron_follows_the_clocks_of_its_zone() {
        let daily = Recurrence::new("30 2 * * *", "Europe/Berlin").unwrap();
        let spring = times(&daily, "2026-03-27T12:00:00Z", 3);
        assert_eq!(
            spring,
            ["2026-03-28T01:30", "2026-03-29T01:30", "2026-03-30T00:30"],
            "2:30 is 3:30 that day"
        );
        let autumn = times(&daily, "2026-10-24T12:00:00Z", 2);
        assert_eq!(autumn, ["2026-10-25T00:30", "2026-10-26T01:30"], "2:30 comes twice that night");
        let hourly = Recurrence::new("0 * * * *", "Europe/Berlin").unwrap();
        let autumn = times(&hourly, "2026-10-24T23:30:00Z", 3);
        assert_eq!(autumn, ["2026-10-25T00:00", "2026-10-25T01:00", "2026-10-25T02:00"]);
        assert_eq!(
            times(&Recurrence::new("*/15 9-10 * * MON", "UTC").unwrap(), "2026-12-21T10:31:00Z", 2),
            ["2026-12-21T10:45", "2026-12-28T09:00"]
        );
    }

    #[test]
    fn wrong_expressions_are_refused() {
        for (cron, zone) in
            [("* * * *", "UTC"), ("60 * * * *", "UTC"), ("* * * * *", "Mars"), ("0 0 31 2 *", "UTC")]
        {
            assert!(Recurrence::new(cron, zone).is_err(), "{cron} {zone}");
        }
    }

    #[test]
    fn the_search_gets_past_a_30_minute_dst_transition() {
        let when = Recurrence::new("0 */5 * * *", "Australia/Lord_Howe").unwrap();
        assert_eq!(times(&when, "2026-04-04T12:30:00Z", 2), ["2026-04-04T13:00", "2026-04-04T18:30"]);
    }
}
