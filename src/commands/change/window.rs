//! When machines are away: times as people write and read them.

use serde_json::{Value, json};
use time::{Date, Duration, Month, OffsetDateTime, PrimitiveDateTime, Time, Weekday};

use crate::flags;
use crate::output::now;

const HELP: &str = "expected a time such as now, 'sat 02:00' or '2026-12-24 02:00', or a duration such as 2h";
const SECOND: i64 = 1_000_000_000;

/// Reads a time as nanoseconds since 1970.
pub(super) fn start(text: &str) -> Result<i64, String> {
    let now = now();
    if let Ok(wait) = flags::duration(if text == "now" { "0s" } else { text }) {
        // Whole seconds are enough, and easier to read.
        return Ok((now + wait.as_secs_f64()) as i64 * SECOND);
    }
    let now = OffsetDateTime::from_unix_timestamp(now as i64).map_err(|error| error.to_string())?;
    date(text, now).ok_or_else(|| HELP.to_owned())
}

/// A date and a time, or a day of the week and the next such time.
fn date(text: &str, now: OffsetDateTime) -> Option<i64> {
    let (day, time) = text.split_once(' ').or_else(|| text.split_once('T'))?;
    let (hour, minute) = time.trim_end_matches('Z').split_once(':')?;
    let time = Time::from_hms(hour.parse().ok()?, minute.parse().ok()?, 0).ok()?;
    let at = match weekday(day) {
        Some(weekday) => {
            let days = (7 + weekday.number_days_from_monday() - now.weekday().number_days_from_monday()) % 7;
            let at = now.replace_time(time) + Duration::days(i64::from(days));
            if at > now { at } else { at + Duration::days(7) }
        }
        None => {
            let mut parts = day.split('-').map(str::parse::<u16>);
            let (year, month, day) = (parts.next()?.ok()?, parts.next()?.ok()?, parts.next()?.ok()?);
            let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
            let date = Date::from_calendar_date(i32::from(year), month, u8::try_from(day).ok()?).ok()?;
            PrimitiveDateTime::new(date, time).assume_utc()
        }
    };
    at.unix_timestamp().checked_mul(SECOND)
}

const DAYS: [(Weekday, &str); 7] = [
    (Weekday::Monday, "mon"),
    (Weekday::Tuesday, "tue"),
    (Weekday::Wednesday, "wed"),
    (Weekday::Thursday, "thu"),
    (Weekday::Friday, "fri"),
    (Weekday::Saturday, "sat"),
    (Weekday::Sunday, "sun"),
];

fn weekday(text: &str) -> Option<Weekday> {
    let text = text.to_ascii_lowercase();
    let is_it = |day: &Weekday, short: &str| text == short || text == day.to_string().to_ascii_lowercase();
    DAYS.iter().find(|(day, short)| is_it(day, short)).map(|(day, _)| *day)
}

/// A time for maintenance, in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Window {
    /// Since 1970.
    pub(super) from: i64,
    /// `None` if the end is open.
    pub(super) long: Option<i64>,
}

impl Window {
    /// Reads an `Unavailability`.
    pub(super) fn of(message: &Value) -> Window {
        let from = message["start"]["nanoseconds"].as_i64().unwrap_or_default();
        Window { from, long: message["duration"]["nanoseconds"].as_i64() }
    }

    pub(super) fn message(&self) -> Value {
        let mut message = json!({ "start": { "nanoseconds": self.from } });
        if let Some(long) = self.long {
            message["duration"] = json!({ "nanoseconds": long });
        }
        message
    }

    /// `sat 19 Dec 02:00–06:00 UTC`
    pub(super) fn shown(&self) -> String {
        let end = self.long.map(|long| self.from.saturating_add(long));
        let (day, time) = day_and_time(self.from);
        match end.map(day_and_time) {
            None => format!("{day} {time} UTC, open end"),
            Some((same, until)) if same == day => format!("{day} {time}–{until} UTC"),
            Some((other, until)) => format!("{day} {time} – {other} {until} UTC"),
        }
    }
}

/// `sat 19 Dec` and `02:00`
fn day_and_time(nanoseconds: i64) -> (String, String) {
    let Ok(at) = OffsetDateTime::from_unix_timestamp(nanoseconds / SECOND) else { return Default::default() };
    let weekday = DAYS.iter().find(|(day, _)| *day == at.weekday()).map_or("", |(_, short)| *short);
    let month = at.month().to_string();
    let day = format!("{weekday} {} {}", at.day(), month.get(..3).unwrap_or_default());
    (day, format!("{:02}:{:02}", at.hour(), at.minute()))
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
        let now = OffsetDateTime::from_unix_timestamp(1_797_840_000).unwrap();
        for (text, days, hours) in [("Thu 02:00", 3, 2), ("Monday 09:00", 0, 9), ("mon 07:00", 7, 7)] {
            let midnight = now.replace_time(Time::MIDNIGHT).unix_timestamp();
            let expected = (midnight + days * 86_400 + hours * 3600) * SECOND;
            assert_eq!(date(text, now), Some(expected), "{text}");
        }
        for wrong in ["tomorrow", "2026-13-24 02:00", "2026-12-24 25:00", "2026-12-24", "some 02:00"] {
            assert_eq!(start(wrong), Err(HELP.to_owned()), "{wrong}");
        }
    }

    #[test]
    fn windows_are_short_to_read() {
        let shown = |long: Option<i64>| Window { from: 1_798_077_600 * SECOND, long }.shown();
        assert_eq!(shown(Some(4 * 3600 * SECOND)), "thu 24 Dec 02:00–06:00 UTC");
        assert_eq!(shown(Some(24 * 3600 * SECOND)), "thu 24 Dec 02:00 – fri 25 Dec 02:00 UTC");
        assert_eq!(shown(None), "thu 24 Dec 02:00 UTC, open end");
    }
}
