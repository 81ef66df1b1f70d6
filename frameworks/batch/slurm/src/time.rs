//! Slurm's notations for durations and times.

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use mesos_api::Timestamp;

use crate::ValueError::{self, Expected};

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

/// The current time and the user's time zone.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The current time.
    pub now: Timestamp,
    /// Called only on demand, because finding the system's zone reads files.
    pub zone: fn() -> TimeZone,
}

impl Default for Clock {
    fn default() -> Clock {
        Clock { now: Timestamp(0), zone: || TimeZone::UTC }
    }
}

impl Clock {
    /// Parses a time as in sacct(1). A time of day refers to today.
    pub(crate) fn parse(&self, text: &str) -> Result<Timestamp, ValueError> {
        self.resolve(text, false)
    }

    /// Parses a time as in sbatch(1). A time of day refers to its next occurrence.
    pub(crate) fn parse_future(&self, text: &str) -> Result<Timestamp, ValueError> {
        self.resolve(text, true)
    }

    /// Returns the earliest end of a job that `squeue` and `scontrol` still list.
    pub(crate) fn recently(&self) -> Timestamp {
        Timestamp(self.now.0.saturating_sub(crate::MIN_JOB_AGE_SECS * 1000))
    }

    /// Formats a local time: `2026-01-31T08:00:00`.
    pub(crate) fn format(&self, time: Option<Timestamp>, absent: &str) -> String {
        time.and_then(|it| self.local(it)).map_or(absent.to_owned(), |it| format!("{it:.0}"))
    }

    /// Returns the line above a long or repeated listing: the current time, as in ctime(3).
    pub(crate) fn heading(&self) -> String {
        self.local(self.now).map(|it| it.strftime("%a %b %d %T %Y\n").to_string()).unwrap_or_default()
    }

    fn resolve(&self, text: &str, is_future: bool) -> Result<Timestamp, ValueError> {
        let text = text.to_ascii_lowercase();
        let time = match text.strip_prefix("now") {
            Some("") => Some(self.now),
            Some(offset) => self.relative(offset),
            None => self.absolute(&text, is_future),
        };
        time.ok_or(Expected("a time such as now+2hours, 16:00, tomorrow or 2026-01-31T08:00"))
    }

    fn relative(&self, offset: &str) -> Option<Timestamp> {
        let (count, unit) = offset.split_at(offset.find(char::is_alphabetic).unwrap_or(offset.len()));
        let units = [("seconds", 1), ("minutes", 60), ("hours", HOUR), ("days", DAY), ("weeks", 7 * DAY)];
        let (_, secs) = units.into_iter().find(|(name, _)| name.starts_with(unit))?;
        let count: i32 = count.parse().ok().filter(|_| count.starts_with(['+', '-']))?;
        let time = Timestamp(self.now.0.saturating_add_signed(i64::from(count) * secs.cast_signed() * 1000));
        instant(time).map(|_| time)
    }

    fn absolute(&self, text: &str, is_future: bool) -> Option<Timestamp> {
        let now = self.local(self.now)?;
        let (today, tomorrow) = (now.date(), now.date().tomorrow().ok()?);
        let at = |time| (if is_future && time < now.time() { tomorrow } else { today }).to_datetime(time);
        let local = match text {
            "today" => today.into(),
            "tomorrow" => tomorrow.into(),
            "midnight" => at(Time::midnight()),
            "noon" => at(Time::constant(12, 0, 0, 0)),
            _ if text.contains(['/', '.']) || !text.contains(['-', ':']) => {
                let (date, time) = text.split_once('-').unwrap_or((text, "0:00"));
                american_date(date, today)?.to_datetime(time_of_day(time)?)
            }
            _ if text.contains('-') => {
                let (date, time) = text.split_once('t').unwrap_or((text, "0:00"));
                Date::strptime("%F", date).ok()?.to_datetime(time_of_day(time)?)
            }
            _ => at(time_of_day(text)?),
        };
        // East of Greenwich, 1970-01-01 begins before the epoch.
        Some(Timestamp((self.zone)().to_timestamp(local).ok()?.as_millisecond().try_into().unwrap_or(0)))
    }

    fn local(&self, time: Timestamp) -> Option<DateTime> {
        Some((self.zone)().to_datetime(instant(time)?))
    }
}

fn instant(time: Timestamp) -> Option<jiff::Timestamp> {
    jiff::Timestamp::from_millisecond(time.0.try_into().ok()?).ok()
}

/// Parses `MMDD[YY]`, `MM/DD[/YY]` or `MM.DD[.YY]`.
fn american_date(text: &str, today: Date) -> Option<Date> {
    let digits = text.replace(['/', '.'], "");
    match digits.len() {
        4 if text.len() <= 5 => Date::strptime("%m%d %Y", format!("{digits} {}", today.year())).ok(),
        6 => Date::strptime("%m%d%y", digits).ok(),
        _ => None,
    }
}

fn time_of_day(text: &str) -> Option<Time> {
    Time::strptime("%H:%M:%S", text).or_else(|_| Time::strptime("%H:%M", text)).ok()
}

/// Parses a time limit into seconds, rounded up to whole minutes. `None` is unlimited.
pub(crate) fn limit(text: &str) -> Result<Option<u64>, ValueError> {
    if ["unlimited", "infinite", "-1"].iter().any(|it| text.eq_ignore_ascii_case(it)) {
        return Ok(None);
    }
    let number = |it: &str| it.parse::<u32>().ok().filter(|_| !it.starts_with('+')).map(u64::from);
    let secs = || {
        let (days, rest) = text.split_once('-').unwrap_or(("0", text));
        let parts: Vec<_> = rest.split(':').map(number).collect::<Option<_>>()?;
        let units: &[u64] = if text.contains('-') || parts.len() == 3 { &[HOUR, 60, 1] } else { &[60, 1] };
        let secs: u64 = parts.iter().zip(units).map(|(count, unit)| count * unit).sum();
        (parts.len() <= 3).then_some(number(days)? * DAY + secs)
    };
    let secs = secs().ok_or(Expected("M, M:S, H:M:S, D-H, D-H:M, D-H:M:S or UNLIMITED"))?;
    Ok(Some(secs.next_multiple_of(60)).filter(|it| *it > 0))
}

/// Formats a duration as `squeue` does: `0:00`, `1:30:00`, `2-03:00:00`.
pub(crate) fn short_duration(secs: u64) -> String {
    match secs {
        ..HOUR => format!("{}:{:02}", secs / 60, secs % 60),
        HOUR..DAY => format!("{}:{:02}:{:02}", secs / HOUR, secs / 60 % 60, secs % 60),
        _ => duration(secs),
    }
}

/// Formats a duration as `sacct` and `scontrol` do: `00:05:00`, `2-03:00:00`.
pub(crate) fn duration(secs: u64) -> String {
    let rest = format!("{:02}:{:02}:{:02}", secs % DAY / HOUR, secs / 60 % 60, secs % 60);
    if secs < DAY { rest } else { format!("{}-{rest}", secs / DAY) }
}

/// Formats CPU time, with milliseconds if it is less than an hour: `01:02.345`.
pub(crate) fn cpu_time(ms: u64) -> String {
    let secs = ms / 1000;
    if ms == 0 || secs >= HOUR {
        duration(secs)
    } else {
        format!("{:02}:{:02}.{:03}", secs / 60, secs % 60, ms % 1000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_rounded_up_to_minutes() {
        let shown = ["90", "2:30", "1:02:03", "2-3", "1-2:30", "1-0:0:1", "0:600"]
            .map(|it| short_duration(limit(it).unwrap().unwrap()));
        assert_eq!(shown.join(" "), "1:30:00 3:00 1:03:00 2-03:00:00 1-02:30:00 1-00:01:00 10:00");
        assert_eq!((limit("0"), limit("UNLIMITED")), (Ok(None), Ok(None)));
        for text in ["", "soon", "1:2:3:4", "-5", "+5", "1-", "99999999999"] {
            assert!(limit(text).is_err(), "{text}");
        }
    }

    #[test]
    fn times_are_local() {
        let clock = Clock { now: Timestamp(10 * HOUR * 1000), zone: || TimeZone::fixed(jiff::tz::offset(2)) };
        let begin = |text| clock.format(clock.parse_future(text).ok(), "invalid");
        assert_eq!(begin("now+1hour"), "1970-01-01T13:00:00");
        assert_eq!(begin("now-90"), "1970-01-01T11:58:30");
        assert_eq!(begin("8:00"), "1970-01-02T08:00:00");
        assert_eq!(begin("2026-01-31T08:00"), "2026-01-31T08:00:00");
        assert_eq!(begin("01/31/26"), "2026-01-31T00:00:00");
        assert_eq!([begin("0131"), begin("01/31")], ["1970-01-31T00:00:00"; 2]);
        assert_eq!(clock.parse("1970-01-01"), Ok(Timestamp(0)));
        for text in ["now1", "now+1eon", "now+2000000000weeks", "2026-02-30"] {
            assert_eq!(begin(text), "invalid");
        }
    }
}
