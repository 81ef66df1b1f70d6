//! Job schedules: cron expressions with a time zone, and ISO 8601 repeating intervals.

mod cron;

use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, Zoned};
use mesos_api::Timestamp;
use serde::{Deserialize, Serialize};

use self::cron::Cron;
pub use self::cron::{CronError, DayMatch};

/// The minimum period of a repeating interval, in seconds.
const PERIOD_MIN: i64 = 1;
/// The maximum length of a schedule in bytes. It is parsed again for each run.
const TEXT_MAX: usize = 512;
/// The maximum number of UTC offset transitions to search across for the next cron match.
const TRANSITIONS_MAX: usize = 512;

/// The times at which a job runs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)] // The variants document their fields.
pub enum Recurrence {
    /// A cron expression in an IANA time zone. See crontab(5).
    Cron {
        cron: String,
        zone: String,
        #[serde(default)]
        days: DayMatch,
    },
    /// `times` runs, `period` apart. Repeats forever if `times` is `None`.
    Repeat { times: Option<u64>, start: Timestamp, period: String, zone: Option<String> },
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
    #[error("a schedule and its time zone have at most {TEXT_MAX} bytes")]
    RepetitionTooLong,
    #[error("`{text}` {why}; expected an interval such as R10/2026-10-01T05:52:00Z/PT24H")]
    Repetition { text: String, why: RepetitionError },
    #[error("`{name}` is not a known time zone; expected a name such as Europe/Berlin")]
    UnknownTimeZone { name: String },
}

/// What is wrong with an ISO 8601 repeating interval.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum RepetitionError {
    #[error("must have 3 parts")]
    PartCount,
    #[error("must start with R")]
    MissingPrefix,
    #[error("has no number after R")]
    InvalidCount,
    #[error("has no valid start")]
    InvalidStart,
    #[error("has no valid period")]
    InvalidPeriod,
    #[error("needs a period of at least one second")]
    PeriodTooShort,
}

impl Recurrence {
    /// Parses a cron expression in the time zone `zone`.
    ///
    /// # Errors
    ///
    /// Returns a user-facing message if the expression or the zone is invalid, or if the expression never
    /// matches.
    pub fn cron(cron: &str, zone: &str, days: DayMatch) -> Result<Recurrence, ScheduleError> {
        if cron.len().max(zone.len()) > TEXT_MAX {
            return Err(ScheduleError::CronTooLong);
        }
        time_zone(zone)?;
        let parsed = Cron::parse(cron, days)
            .map_err(|error| ScheduleError::CronSyntax { cron: cron.to_owned(), error })?;
        // For example, February 31.
        if parsed.next_after(jiff::civil::datetime(1970, 1, 1, 0, 0, 0, 0)).is_none() {
            return Err(ScheduleError::NeverFires { cron: cron.to_owned() });
        }
        Ok(Recurrence::Cron { cron: cron.to_owned(), zone: zone.to_owned(), days })
    }

    /// Parses an ISO 8601 repeating interval such as `R10/2012-10-01T05:52:00Z/PT2S`. An empty start means
    /// `now`. `zone` overrides the offset in the text.
    ///
    /// # Errors
    ///
    /// Returns a user-facing message if the interval or the zone is invalid.
    pub fn repeat(text: &str, zone: Option<&str>, now: Timestamp) -> Result<Recurrence, ScheduleError> {
        if text.len().max(zone.map_or(0, str::len)) > TEXT_MAX {
            return Err(ScheduleError::RepetitionTooLong);
        }
        let wrong = |why| ScheduleError::Repetition { text: text.to_owned(), why };
        let mut parts = text.split('/');
        let (Some(times), Some(start), Some(period), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(wrong(RepetitionError::PartCount));
        };
        let times = match times.strip_prefix('R').ok_or_else(|| wrong(RepetitionError::MissingPrefix))? {
            "" | "-1" => None,
            n => Some(n.parse().map_err(|_| wrong(RepetitionError::InvalidCount))?),
        };
        let tz = zone.map(time_zone).transpose()?;
        let start = match start {
            "" => now,
            start => self::start(start, tz.as_ref()).ok_or_else(|| wrong(RepetitionError::InvalidStart))?,
        };
        let span: Span = period.parse().map_err(|_| wrong(RepetitionError::InvalidPeriod))?;
        let is_iso = period.starts_with('P') && !span.is_negative();
        let first =
            moment(start, &TimeZone::UTC).and_then(|start| Some((start.checked_add(span).ok()?, start)));
        let secs =
            first.map_or(0, |(next, start)| next.timestamp().as_second() - start.timestamp().as_second());
        if !is_iso || secs < PERIOD_MIN {
            return Err(wrong(RepetitionError::PeriodTooShort));
        }
        Ok(Recurrence::Repeat { times, start, period: period.to_owned(), zone: zone.map(str::to_owned) })
    }

    /// Returns the first occurrence after `after`.
    pub fn next_after(&self, after: Timestamp) -> Option<Timestamp> {
        match self {
            Recurrence::Cron { cron, zone, days } => {
                next_by_cron(&Cron::parse(cron, *days).ok()?, &time_zone(zone).ok()?, after)
            }
            Recurrence::Repeat { .. } => self.nth(self.n_until(after)),
        }
    }

    /// Moves a repeating interval that starts after `now`, so that the occurrence before `due`, or else the first
    /// occurrence, is at `now`. Returns `None` for any other schedule.
    pub fn restarted(&self, due: Timestamp, now: Timestamp) -> Option<Recurrence> {
        let Recurrence::Repeat { times, start, period, zone } = self else { return None };
        (*start > now).then(|| {
            let n_dropped = self.n_until(due).saturating_sub(2);
            let times = times.map(|times| times.saturating_sub(n_dropped));
            Recurrence::Repeat { times, start: now, period: period.clone(), zone: zone.clone() }
        })
    }

    /// Returns the `n`th occurrence of a repeating interval, counting from 0.
    fn nth(&self, n: u64) -> Option<Timestamp> {
        let Recurrence::Repeat { times, start, period, zone } = self else { return None };
        if times.is_some_and(|times| n >= times) {
            return None;
        }
        let zone = zone.as_deref().map_or(Ok(TimeZone::UTC), time_zone).ok()?;
        // Compute from the start, so that a monthly schedule returns to the 31st after February.
        let span = period.parse::<Span>().ok()?.checked_mul(i64::try_from(n).ok()?).ok()?;
        of(&moment(*start, &zone)?.checked_add(span).ok()?)
    }

    /// Returns the number of occurrences up to and including `at`.
    fn n_until(&self, at: Timestamp) -> u64 {
        let Recurrence::Repeat { start, .. } = self else { return 0 };
        // An occurrence that overflows counts as later than any time.
        let is_until = |n| self.nth(n).is_some_and(|time| time <= at);
        let (mut from, mut to) = (0, at.secs_since(*start) + 2);
        while from < to {
            let middle = from + (to - from) / 2;
            if is_until(middle) { from = middle + 1 } else { to = middle }
        }
        from
    }

    /// Formats the remaining occurrences, starting at `next`, in the syntax that Chronos clients use.
    pub fn to_iso(&self, next: Option<Timestamp>) -> Option<String> {
        let Recurrence::Repeat { times, start, period, zone } = self else { return None };
        let used = next.map_or(u64::MAX, |next| self.n_until(Timestamp(next.0.saturating_sub(1))));
        let times = times.map_or(String::new(), |times| times.saturating_sub(used).to_string());
        let zone = zone.as_deref().map_or(Ok(TimeZone::UTC), time_zone).ok()?;
        let start = moment(next.unwrap_or(*start), &zone)?;
        Some(format!(
            "R{times}/{}/{period}",
            start.strftime("%Y-%m-%dT%H:%M:%S%.3f%:z").to_string().replace("+00:00", "Z")
        ))
    }
}

/// Looks up a time zone. Also accepts two Java zone IDs that are not in the tz database.
fn time_zone(name: &str) -> Result<TimeZone, ScheduleError> {
    let known = match name {
        "PST" => "America/Los_Angeles",
        "CST" => "America/Chicago",
        _ => name,
    };
    TimeZone::get(known).map_err(|_| ScheduleError::UnknownTimeZone { name: name.to_owned() })
}

fn moment(at: Timestamp, zone: &TimeZone) -> Option<Zoned> {
    Some(jiff::Timestamp::from_millisecond(i64::try_from(at.0).ok()?).ok()?.to_zoned(zone.clone()))
}

fn of(at: &Zoned) -> Option<Timestamp> {
    u64::try_from(at.timestamp().as_millisecond()).ok().map(Timestamp)
}

fn start(text: &str, zone: Option<&TimeZone>) -> Option<Timestamp> {
    let pieces = Pieces::parse(text).ok()?;
    let time = DateTime::from_parts(pieces.date(), pieces.time().unwrap_or_default());
    let written = || pieces.to_numeric_offset().map_or(TimeZone::UTC, |offset| offset.to_time_zone());
    of(&time.to_zoned(zone.cloned().unwrap_or_else(written)).ok()?)
}

/// Returns the next cron match. Across a DST transition, a job at fixed hours runs exactly once a day, while
/// a job with a wildcard hour keeps its interval.
fn next_by_cron(cron: &Cron, zone: &TimeZone, after: Timestamp) -> Option<Timestamp> {
    let after = moment(after, zone)?;
    if cron.has_wildcard_hour {
        return next_by_offsets(cron, &after);
    }
    // Search in the zone's wall-clock time, as if it had no transitions.
    let mut clock = after.datetime();
    loop {
        clock = cron.next_after(clock)?;
        let at = clock.to_zoned(zone.clone()).ok()?;
        if at > after {
            return of(&at);
        }
    }
}

/// Returns the next time at which the zone's wall clock matches. Searches each period between two transitions
/// at its own UTC offset.
fn next_by_offsets(cron: &Cron, after: &Zoned) -> Option<Timestamp> {
    let (mut from, mut offset) = (after.timestamp(), after.offset());
    let mut transitions = after.time_zone().following(from);
    for _ in 0..TRANSITIONS_MAX {
        let at = offset.to_timestamp(cron.next_after(offset.to_datetime(from))?).ok()?;
        let Some(change) = transitions.next().filter(|change| change.timestamp() <= at) else {
            return of(&at.to_zoned(TimeZone::UTC));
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
        let daily = Recurrence::cron("30 2 * * *", "Europe/Berlin", DayMatch::Both).unwrap();
        let spring = times(&daily, "2026-03-27T12:00:00Z", 3);
        assert_eq!(
            spring,
            ["2026-03-28T01:30", "2026-03-29T01:30", "2026-03-30T00:30"],
            "2:30 is 3:30 that day"
        );
        let autumn = times(&daily, "2026-10-24T12:00:00Z", 2);
        assert_eq!(autumn, ["2026-10-25T00:30", "2026-10-26T01:30"], "2:30 comes twice that night");
        let hourly = Recurrence::cron("0 * * * *", "Europe/Berlin", DayMatch::Both).unwrap();
        let autumn = times(&hourly, "2026-10-24T23:30:00Z", 3);
        assert_eq!(autumn, ["2026-10-25T00:00", "2026-10-25T01:00", "2026-10-25T02:00"]);
        assert_eq!(
            times(
                &Recurrence::cron("*/15 9-10 * * MON", "UTC", DayMatch::Both).unwrap(),
                "2026-12-21T10:31:00Z",
                2
            ),
            ["2026-12-21T10:45", "2026-12-28T09:00"]
        );
    }

    #[test]
    fn wrong_expressions_are_refused() {
        for (cron, zone) in
            [("* * * *", "UTC"), ("60 * * * *", "UTC"), ("* * * * *", "Mars"), ("0 0 31 2 *", "UTC")]
        {
            assert!(Recurrence::cron(cron, zone, DayMatch::Both).is_err(), "{cron} {zone}");
        }
        for text in [
            "R/2026-01-01T00:00:00Z",
            "5//PT1S",
            "R//PT0S",
            "R//-PT5S",
            "R//1h",
            "R/yesterday/PT1H",
            "Rx//PT1H",
        ] {
            assert!(Recurrence::repeat(text, None, Timestamp(0)).is_err(), "{text}");
        }
    }

    #[test]
    fn repetitions_count_from_their_start() {
        let monthly = Recurrence::repeat("R4/2026-01-31T08:00:00Z/P1M", None, Timestamp(0)).unwrap();
        let all = times(&monthly, "2025-01-01T00:00:00Z", 9);
        assert_eq!(all, ["2026-01-31T08:00", "2026-02-28T08:00", "2026-03-31T08:00", "2026-04-30T08:00"]);
        let next = monthly.next_after(at("2026-02-01T00:00:00Z"));
        assert_eq!(monthly.to_iso(next).unwrap(), "R3/2026-02-28T08:00:00.000Z/P1M");
        assert_eq!(monthly.to_iso(None).unwrap(), "R0/2026-01-31T08:00:00.000Z/P1M");
        // The zone overrides the offset in the text, and the start is wall-clock time in that zone.
        let daily = Recurrence::repeat("R/2026-03-28T08:00:00Z/P1D", Some("PST"), Timestamp(0)).unwrap();
        assert_eq!(times(&daily, "2026-03-07T00:00:00Z", 1), ["2026-03-28T15:00"]);
        let second = Recurrence::repeat("R//PT1S", None, at("2000-01-01T00:00:00Z")).unwrap();
        assert_eq!(second.next_after(at("2026-01-01T00:00:00Z")), Some(at("2026-01-01T00:00:01Z")));
    }

    #[test]
    fn the_search_gets_past_a_30_minute_dst_transition() {
        let when = Recurrence::cron("0 */5 * * *", "Australia/Lord_Howe", DayMatch::Both).unwrap();
        assert_eq!(times(&when, "2026-04-04T12:30:00Z", 2), ["2026-04-04T13:00", "2026-04-04T18:30"]);
    }
}
