//! Parses and formats maintenance windows.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::Offset;
use mesos_api::v1::{DurationInfo, TimeInfo, Unavailability};

use crate::flags;
use crate::output::now;

const SECOND: i64 = 1_000_000_000;

#[derive(Debug, PartialEq, thiserror::Error)]
#[error("expected a time such as now, 'sat 02:00' or '2026-12-24 02:00', or a duration such as 2h")]
pub(crate) struct InvalidTime;

/// Parses a start time into nanoseconds since the Unix epoch.
pub(crate) fn start(text: &str) -> Result<i64, InvalidTime> {
    let now = now();
    if let Ok(wait) = flags::duration(if text == "now" { "0s" } else { text }) {
        // Whole seconds are enough, and easier to read.
        return Ok((now + wait.as_secs_f64()) as i64 * SECOND);
    }
    date(text, utc(now as i64)).ok_or(InvalidTime)
}

fn utc(seconds: i64) -> DateTime {
    Offset::UTC.to_datetime(Timestamp::from_second(seconds).unwrap_or_default())
}

/// Parses a date and time, or a weekday and time (meaning the next occurrence).
fn date(text: &str, now: DateTime) -> Option<i64> {
    let (day, time) = text.split_once(' ').or_else(|| text.split_once('T'))?;
    let time = Time::strptime("%H:%M", time.trim_end_matches('Z')).ok()?;
    let is_named = |at: &DateTime| {
        ["%a", "%A"].iter().any(|name| at.strftime(name).to_string().eq_ignore_ascii_case(day))
    };
    let week = now.date().to_datetime(time).series(jiff::Span::new().days(1)).take(8);
    let next = week.filter(|at| *at > now).find(is_named);
    let at = next.or_else(|| Some(Date::strptime("%F", day).ok()?.to_datetime(time)))?;
    Offset::UTC.to_timestamp(at).ok()?.as_second().checked_mul(SECOND)
}

/// A maintenance window.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Downtime {
    /// Start, in nanoseconds since the Unix epoch.
    pub(crate) from: i64,
    /// Duration in nanoseconds. `None` if open-ended.
    pub(crate) long: Option<i64>,
}

impl Downtime {
    /// Reads an `Unavailability`.
    pub(crate) fn of(message: &Unavailability) -> Downtime {
        Downtime { from: message.start.nanoseconds, long: message.duration.as_ref().map(|it| it.nanoseconds) }
    }

    pub(crate) fn message(&self) -> Unavailability {
        let duration = self.long.map(|nanoseconds| DurationInfo { nanoseconds });
        Unavailability { start: TimeInfo { nanoseconds: self.from }, duration }
    }

    /// `sat 19 Dec 02:00–06:00 UTC`
    pub(crate) fn shown(&self) -> String {
        let end = self.long.map(|long| self.from.saturating_add(long));
        let (day, time) = day_and_time(self.from);
        match end.map(day_and_time) {
            None => format!("{day} {time} UTC, open-ended"),
            Some((same, until)) if same == day => format!("{day} {time}–{until} UTC"),
            Some((other, until)) => format!("{day} {time} – {other} {until} UTC"),
        }
    }
}

/// `sat 19 Dec` and `02:00`
fn day_and_time(nanoseconds: i64) -> (String, String) {
    let at = utc(nanoseconds / SECOND);
    let weekday = at.strftime("%a").to_string().to_ascii_lowercase();
    (format!("{weekday} {}", at.strftime("%-d %b")), at.strftime("%H:%M").to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_dates_days_or_durations_from_now() {
        let at = start("2026-12-24 02:00").unwrap();
        assert_eq!(at, 1_798_077_600 * SECOND);
        assert_eq!(start("2026-12-24T02:00Z"), Ok(at));
        assert!(start("2h").unwrap() > start("1hrs").unwrap());
        // A Monday.
        let midnight = 1_797_811_200;
        let now = utc(midnight + 8 * 3600);
        for (text, days, hours) in [("Thu 02:00", 3, 2), ("Monday 09:00", 0, 9), ("mon 07:00", 7, 7)] {
            let expected = (midnight + days * 86_400 + hours * 3600) * SECOND;
            assert_eq!(date(text, now), Some(expected), "{text}");
        }
        for wrong in ["tomorrow", "2026-13-24 02:00", "2026-12-24 25:00", "2026-12-24", "some 02:00"] {
            assert_eq!(start(wrong), Err(InvalidTime), "{wrong}");
        }
    }

    #[test]
    fn windows_are_short_to_read() {
        let shown = |long: Option<i64>| Downtime { from: 1_798_077_600 * SECOND, long }.shown();
        assert_eq!(shown(Some(4 * 3600 * SECOND)), "thu 24 Dec 02:00–06:00 UTC");
        assert_eq!(shown(Some(24 * 3600 * SECOND)), "thu 24 Dec 02:00 – fri 25 Dec 02:00 UTC");
        assert_eq!(shown(None), "thu 24 Dec 02:00 UTC, open-ended");
    }
}
