//! When a job runs: by cron in a time zone, or by ISO 8601 repetition.

use cronexpr::{Crontab, MakeTimestamp};
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, Timestamp, Zoned};
use serde::{Deserialize, Serialize};

use crate::services::Moment;

/// The shortest period of a repetition, in seconds.
const PERIOD_MIN: i64 = 1;
/// The longest cron expression or repetition, in bytes. It is parsed again for each run.
const TEXT_MAX: usize = 512;
/// The most clock changes across which the next time of a cron expression is searched.
const TRANSITIONS_MAX: usize = 64;

/// The times at which a job runs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum When {
    /// Five fields, in a time zone of the tz database.
    Cron { cron: String, zone: String },
    /// `times` runs, each a period after the one before. Without `times`, for ever.
    Repeat { times: Option<u64>, start: Moment, period: String, zone: Option<String> },
}

impl When {
    /// # Errors
    /// For people: what is wrong with the expression, or with the zone.
    pub(crate) fn cron(cron: &str, zone: &str) -> Result<When, String> {
        if cron.len().max(zone.len()) > TEXT_MAX {
            return Err(format!("a cron expression and its time zone have at most {TEXT_MAX} bytes"));
        }
        if cron.split_whitespace().count() != 5 {
            return Err(format!("`{cron}` has to have 5 fields: minute, hour, day, month, day of week"));
        }
        time_zone(zone)?;
        parse(cron).map_err(|error| format!("`{cron}` is no cron expression: {error}"))?;
        let when = When::Cron { cron: cron.to_owned(), zone: zone.to_owned() };
        // Such as the 31st of February.
        let never = || format!("`{cron}` never happens");
        when.next_after(Moment(0)).ok_or_else(never).map(|_| when)
    }

    /// Reads `R10/2012-10-01T05:52:00Z/PT2S`. The start is `now` if it is empty. A zone takes the place of that in the text.
    ///
    /// # Errors
    /// For people.
    pub(crate) fn repeat(text: &str, zone: Option<&str>, now: Moment) -> Result<When, String> {
        if text.len().max(zone.map_or(0, str::len)) > TEXT_MAX {
            return Err(format!("a schedule and its time zone have at most {TEXT_MAX} bytes"));
        }
        let wrong = |why: &str| format!("`{text}` {why}; expected such as R10/2026-10-01T05:52:00Z/PT24H");
        let mut parts = text.split('/');
        let (Some(times), Some(start), Some(period), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(wrong("has to have 3 parts"));
        };
        let times = match times.strip_prefix('R').ok_or_else(|| wrong("has to begin with R"))? {
            "" | "-1" => None,
            n => Some(n.parse().map_err(|_| wrong("has no number after R"))?),
        };
        let tz = zone.map(time_zone).transpose()?;
        let start = match start {
            "" => now,
            start => self::start(start, tz.as_ref()).ok_or_else(|| wrong("has no valid start"))?,
        };
        let span: Span = period.parse().map_err(|_| wrong("has no valid period"))?;
        let is_iso = period.starts_with('P') && !span.is_negative();
        let first =
            moment(start, &TimeZone::UTC).and_then(|start| Some((start.checked_add(span).ok()?, start)));
        let secs =
            first.map_or(0, |(next, start)| next.timestamp().as_second() - start.timestamp().as_second());
        if !is_iso || secs < PERIOD_MIN {
            return Err(wrong("needs a period of at least one second"));
        }
        Ok(When::Repeat { times, start, period: period.to_owned(), zone: zone.map(str::to_owned) })
    }

    /// The first time after this one.
    pub(crate) fn next_after(&self, after: Moment) -> Option<Moment> {
        match self {
            When::Cron { cron, zone } => next_by_cron(cron, &time_zone(zone).ok()?, after),
            When::Repeat { .. } => self.nth(self.n_until(after)),
        }
    }

    /// The time of a repetition, counted from 0.
    fn nth(&self, n: u64) -> Option<Moment> {
        let When::Repeat { times, start, period, zone } = self else { return None };
        if times.is_some_and(|times| n >= times) {
            return None;
        }
        let zone = zone.as_deref().map_or(Ok(TimeZone::UTC), time_zone).ok()?;
        // From the start, so that the 31st comes back after February.
        let span = period.parse::<Span>().ok()?.checked_mul(i64::try_from(n).ok()?).ok()?;
        of(&moment(*start, &zone)?.checked_add(span).ok()?)
    }

    /// How many times of a repetition there are until this one, with it.
    fn n_until(&self, at: Moment) -> u64 {
        let When::Repeat { start, .. } = self else { return 0 };
        // Times that are too far away to compute are later than all others.
        let is_until = |n| self.nth(n).is_some_and(|time| time <= at);
        let (mut from, mut to) = (0, at.secs_since(*start) + 2);
        while from < to {
            let middle = from + (to - from) / 2;
            if is_until(middle) { from = middle + 1 } else { to = middle }
        }
        from
    }

    /// A repetition from its next time on, as clients of Chronos write it.
    pub(crate) fn to_iso(&self, next: Option<Moment>) -> Option<String> {
        let When::Repeat { times, start, period, zone } = self else { return None };
        let used = next.map_or(u64::MAX, |next| self.n_until(Moment(next.0.saturating_sub(1))));
        let times = times.map_or(String::new(), |times| times.saturating_sub(used).to_string());
        let zone = zone.as_deref().map_or(Ok(TimeZone::UTC), time_zone).ok()?;
        let start = moment(next.unwrap_or(*start), &zone)?;
        Some(format!(
            "R{times}/{}/{period}",
            start.strftime("%Y-%m-%dT%H:%M:%S%.3f%:z").to_string().replace("+00:00", "Z")
        ))
    }
}

/// Always in UTC. In a zone, the search of `cronexpr` adds an hour and rounds down, which never gets past a change of clocks by
/// 30 minutes (Australia/Lord_Howe).
fn parse(cron: &str) -> Result<Crontab, String> {
    cronexpr::parse_crontab(&format!("{cron} UTC")).map_err(|error| {
        error.to_string().lines().last().unwrap_or_default().trim_start_matches([' ', '^']).to_owned()
    })
}

/// Two names of Java are no names of the tz database.
fn time_zone(name: &str) -> Result<TimeZone, String> {
    let known = match name {
        "PST" => "America/Los_Angeles",
        "CST" => "America/Chicago",
        _ => name,
    };
    TimeZone::get(known).map_err(|_| format!("`{name}` is no time zone; expected such as Europe/Berlin"))
}

fn moment(at: Moment, zone: &TimeZone) -> Option<Zoned> {
    Some(Timestamp::from_millisecond(i64::try_from(at.0).ok()?).ok()?.to_zoned(zone.clone()))
}

fn of(at: &Zoned) -> Option<Moment> {
    u64::try_from(at.timestamp().as_millisecond()).ok().map(Moment)
}

fn start(text: &str, zone: Option<&TimeZone>) -> Option<Moment> {
    let pieces = Pieces::parse(text).ok()?;
    let time = DateTime::from_parts(pieces.date(), pieces.time().unwrap_or_default());
    let written = || pieces.to_numeric_offset().map_or(TimeZone::UTC, |offset| offset.to_time_zone());
    of(&time.to_zoned(zone.cloned().unwrap_or_else(written)).ok()?)
}

/// A job at fixed hours runs once a day, also when clocks change: not twice, and not never. One that runs every hour, or every two,
/// keeps its distance.
fn next_by_cron(cron: &str, zone: &TimeZone, after: Moment) -> Option<Moment> {
    let after = moment(after, zone)?;
    let is_frequent = cron.split_whitespace().nth(1)?.starts_with('*');
    let crontab = parse(cron).ok()?;
    if is_frequent {
        return next_by_offsets(&crontab, &after);
    }
    // The times on the clocks of the zone, as if they were of one that never changes.
    let mut clock = after.datetime().to_zoned(TimeZone::UTC).ok()?;
    loop {
        clock = crontab.find_next(MakeTimestamp(clock.timestamp())).ok()?;
        let at = clock.datetime().to_zoned(zone.clone()).ok()?;
        if at > after {
            return of(&at);
        }
    }
}

/// The next time at which the clocks of the zone match. Searches each period between two clock changes at its own offset.
fn next_by_offsets(crontab: &Crontab, after: &Zoned) -> Option<Moment> {
    let (mut from, mut offset) = (after.timestamp(), after.offset());
    let mut transitions = after.time_zone().following(from);
    for _ in 0..TRANSITIONS_MAX {
        let clock = offset.to_datetime(from).to_zoned(TimeZone::UTC).ok()?;
        let next = crontab.find_next(MakeTimestamp(clock.timestamp())).ok()?;
        let at = offset.to_timestamp(next.datetime()).ok()?;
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

    fn at(text: &str) -> Moment {
        Moment::parse(text).unwrap()
    }

    /// The next times after this one.
    fn times(when: &When, after: &str, n: usize) -> Vec<String> {
        let mut last = at(after);
        let mut next = || {
            last = when.next_after(last)?;
            Some(last.to_string().replace(":00.000Z", ""))
        };
        std::iter::from_fn(&mut next).take(n).collect()
    }

    #[test]
    fn cron_follows_the_clocks_of_its_zone() {
        let daily = When::cron("30 2 * * *", "Europe/Berlin").unwrap();
        let spring = times(&daily, "2026-03-27T12:00:00Z", 3);
        assert_eq!(
            spring,
            ["2026-03-28T01:30", "2026-03-29T01:30", "2026-03-30T00:30"],
            "2:30 is 3:30 that day"
        );
        let autumn = times(&daily, "2026-10-24T12:00:00Z", 2);
        assert_eq!(autumn, ["2026-10-25T00:30", "2026-10-26T01:30"], "2:30 comes twice that night");
        let hourly = When::cron("0 * * * *", "Europe/Berlin").unwrap();
        let autumn = times(&hourly, "2026-10-24T23:30:00Z", 3);
        assert_eq!(autumn, ["2026-10-25T00:00", "2026-10-25T01:00", "2026-10-25T02:00"]);
        assert_eq!(
            times(&When::cron("*/15 9-10 * * MON", "UTC").unwrap(), "2026-12-21T10:31:00Z", 2),
            ["2026-12-21T10:45", "2026-12-28T09:00"]
        );
    }

    #[test]
    fn wrong_expressions_are_refused() {
        for (cron, zone) in
            [("* * * *", "UTC"), ("60 * * * *", "UTC"), ("* * * * *", "Mars"), ("0 0 31 2 *", "UTC")]
        {
            assert!(When::cron(cron, zone).is_err(), "{cron} {zone}");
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
            assert!(When::repeat(text, None, Moment(0)).is_err(), "{text}");
        }
    }

    #[test]
    fn repetitions_count_from_their_start() {
        let monthly = When::repeat("R4/2026-01-31T08:00:00Z/P1M", None, Moment(0)).unwrap();
        let all = times(&monthly, "2025-01-01T00:00:00Z", 9);
        assert_eq!(all, ["2026-01-31T08:00", "2026-02-28T08:00", "2026-03-31T08:00", "2026-04-30T08:00"]);
        let next = monthly.next_after(at("2026-02-01T00:00:00Z"));
        assert_eq!(monthly.to_iso(next).unwrap(), "R3/2026-02-28T08:00:00.000Z/P1M");
        assert_eq!(monthly.to_iso(None).unwrap(), "R0/2026-01-31T08:00:00.000Z/P1M");
        // The zone beats the one in the text, and the clocks of the zone count.
        let daily = When::repeat("R/2026-03-28T08:00:00Z/P1D", Some("PST"), Moment(0)).unwrap();
        assert_eq!(times(&daily, "2026-03-07T00:00:00Z", 1), ["2026-03-28T15:00"]);
        let second = When::repeat("R//PT1S", None, at("2000-01-01T00:00:00Z")).unwrap();
        assert_eq!(second.next_after(at("2026-01-01T00:00:00Z")), Some(at("2026-01-01T00:00:01Z")));
    }

    #[test]
    fn the_search_gets_past_a_change_of_clocks_by_half_an_hour() {
        let when = When::cron("0 */5 * * *", "Australia/Lord_Howe").unwrap();
        assert_eq!(times(&when, "2026-04-04T12:30:00Z", 2), ["2026-04-04T13:00", "2026-04-04T18:30"]);
    }
}
