//! Cron expressions in wall-clock time: crontab(5), with the common extensions `L`, `W` and `#`.
//!
//! A stored schedule must keep its meaning, so a crate's dialect cannot replace this one. For example, a range may wrap
//! around, and a bare `L` is Sunday.

use std::collections::BTreeSet;

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime};

/// The longest gap between two matches: February 29 on one day of the week, across a year such as 2100.
const GAP_YEARS_MAX: i16 = 40;

const MINUTE: Field = Field { name: "minute", min: 0, max: 59, words: &[] };
const HOUR: Field = Field { name: "hour", min: 0, max: 23, words: &[] };
const DAY: Field = Field { name: "day of the month", min: 1, max: 31, words: &[] };
const MONTH: Field = Field {
    name: "month",
    min: 1,
    max: 12,
    words: &["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"],
};
/// Both 0 and 7 are Sunday.
const WEEKDAY: Field = Field {
    name: "day of the week",
    min: 0,
    max: 7,
    words: &["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"],
};
const WEEK: Field = Field { name: "number after #", min: 1, max: 5, words: &[] };

/// Why a text is not a cron expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum CronError {
    #[error("it must have 5 fields: minute, hour, day, month, day of week. There are no seconds and no year")]
    FieldCount,
    #[error("use @hourly, @daily, @midnight, @weekly, @monthly, @yearly or @annually")]
    UnknownMacro,
    #[error("the {name} must be from {min} to {max}, not `{text}`")]
    Value { name: &'static str, min: i16, max: i16, text: String },
}

/// A parsed expression.
pub(super) struct Cron {
    minutes: BTreeSet<i16>,
    hours: BTreeSet<i16>,
    days: BTreeSet<Day>,
    months: BTreeSet<i16>,
    weekdays: BTreeSet<Day>,
    /// Whether a date must match both day fields. It is enough to match one, unless either starts with `*`.
    needs_both_days: bool,
    /// Whether the minute or the hour starts with `*`.
    pub(super) has_wildcard_time: bool,
}

impl Cron {
    pub(super) fn parse(text: &str) -> Result<Cron, CronError> {
        let text = text.trim().to_ascii_uppercase().replace('?', "*");
        let text = match text.as_str() {
            "@HOURLY" => "0 * * * *",
            "@DAILY" | "@MIDNIGHT" => "0 0 * * *",
            "@WEEKLY" => "0 0 * * 0",
            "@MONTHLY" => "0 0 1 * *",
            "@YEARLY" | "@ANNUALLY" => "0 0 1 1 *",
            other if other.starts_with('@') => return Err(CronError::UnknownMacro),
            other => other,
        };
        let fields: Vec<_> = text.split_whitespace().collect();
        let [minute, hour, day, month, weekday] = fields[..] else {
            return Err(CronError::FieldCount);
        };
        Ok(Cron {
            minutes: list(minute, |it| MINUTE.range(it))?,
            hours: list(hour, |it| HOUR.range(it))?,
            days: list(day, Day::parse_of_month)?,
            months: list(month, |it| MONTH.range(it))?,
            weekdays: list(weekday, Day::parse_of_week)?,
            needs_both_days: day.starts_with('*') || weekday.starts_with('*'),
            has_wildcard_time: minute.starts_with('*') || hour.starts_with('*'),
        })
    }

    /// Returns the first matching minute after `after`, or `None` if there is none.
    pub(super) fn next_after(&self, after: DateTime) -> Option<DateTime> {
        let from = after.checked_add(SignedDuration::from_mins(1)).ok()?;
        let years = from.year()..=from.year() + GAP_YEARS_MAX;
        let months = years.flat_map(|year| self.months.iter().map(move |month| (year, *month as i8)));
        let months = months.filter(|month| *month >= (from.year(), from.month()));
        let dates =
            months.flat_map(|(year, month)| (1..=31).map_while(move |day| Date::new(year, month, day).ok()));
        dates.filter(|date| *date >= from.date() && self.matches(*date)).find_map(|date| {
            let earliest =
                if date == from.date() { (i16::from(from.hour()), i16::from(from.minute())) } else { (0, 0) };
            let mut times = self
                .hours
                .range(earliest.0..)
                .flat_map(|hour| self.minutes.iter().map(move |minute| (*hour, *minute)));
            times.find(|time| *time >= earliest).map(|(hour, minute)| date.at(hour as i8, minute as i8, 0, 0))
        })
    }

    fn matches(&self, date: Date) -> bool {
        let is_in = |days: &BTreeSet<Day>| days.iter().any(|day| day.matches(date));
        match self.needs_both_days {
            false => is_in(&self.days) || is_in(&self.weekdays),
            true => is_in(&self.days) && is_in(&self.weekdays),
        }
    }
}

fn list<T: Ord>(
    text: &str,
    parse: impl Fn(&str) -> Result<Vec<T>, CronError>,
) -> Result<BTreeSet<T>, CronError> {
    let mut all = BTreeSet::new();
    for item in text.split(',') {
        all.extend(parse(item)?);
    }
    Ok(all)
}

#[derive(PartialEq)]
struct Field {
    name: &'static str,
    min: i16,
    max: i16,
    /// The names of the values, starting at `min`.
    words: &'static [&'static str],
}

impl Field {
    fn value(&self, text: &str) -> Result<i16, CronError> {
        let &Field { name, min, max, words } = self;
        let named = words.iter().position(|word| *word == text).map(|n| min + n as i16);
        let value = named.or_else(|| text.parse().ok()).filter(|it| (min..=max).contains(it));
        value.ok_or_else(|| CronError::Value { name, min, max, text: text.to_owned() })
    }

    /// Expands `*`, `5` or `1-5`, each with an optional `/step`. A range such as `22-2` wraps around.
    fn range(&self, text: &str) -> Result<Vec<i16>, CronError> {
        let (range, step) = text.split_once('/').map_or((text, None), |(range, step)| (range, Some(step)));
        let (first, last) = match (range.split_once('-'), range, step) {
            (Some((first, last)), ..) => (self.value(first)?, self.value(last)?),
            (None, "*", _) | (None, "", Some(_)) => (self.min, self.max),
            (None, first, Some(_)) => (self.value(first)?, self.max),
            (None, only, None) => (self.value(only)?, self.value(only)?),
        };
        let step =
            Field { name: "step", min: 1, max: self.max + 1, words: &[] }.value(step.unwrap_or("1"))?;
        let period = if *self == WEEKDAY { 7 } else { self.max - self.min + 1 };
        let last = if last < first { last + period } else { last };
        Ok((first..=last).step_by(step as usize).map(|it| self.min + (it - self.min) % period).collect())
    }
}

/// An item of one of the two day fields. Sunday is 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Day {
    OfMonth(i16),
    /// `L` and `L-2`.
    BeforeLast(i16),
    /// `15W`: the nearest day from Monday to Friday in the same month.
    NearestWorkday(i16),
    /// `LW`.
    LastWorkday,
    OfWeek(i16),
    /// `5L`: the last Friday.
    LastOfWeek(i16),
    /// `5#3`: the third Friday.
    NthOfWeek(i16, i16),
}

impl Day {
    fn parse_of_month(text: &str) -> Result<Vec<Day>, CronError> {
        Ok(match (text, text.strip_prefix("L-"), text.strip_suffix('W')) {
            ("L", ..) => vec![Day::BeforeLast(0)],
            ("LW", ..) => vec![Day::LastWorkday],
            (_, Some(days), _) => vec![Day::BeforeLast(DAY.value(days)?)],
            (_, _, Some(day)) => vec![Day::NearestWorkday(DAY.value(day)?)],
            _ => DAY.range(text)?.into_iter().map(Day::OfMonth).collect(),
        })
    }

    fn parse_of_week(text: &str) -> Result<Vec<Day>, CronError> {
        Ok(match (text.split_once('#'), text.strip_suffix('L')) {
            (Some((day, week)), _) => vec![Day::NthOfWeek(WEEKDAY.value(day)? % 7, WEEK.value(week)?)],
            // A bare `L` is the last day of the week.
            (_, Some("")) => vec![Day::OfWeek(0)],
            (_, Some(day)) => vec![Day::LastOfWeek(WEEKDAY.value(day)? % 7)],
            _ => WEEKDAY.range(text)?.into_iter().map(Day::OfWeek).collect(),
        })
    }

    fn matches(self, date: Date) -> bool {
        let (day, last) = (i16::from(date.day()), i16::from(date.days_in_month()));
        let weekday = i16::from(date.weekday().to_sunday_zero_offset());
        let nearest_workday = |target: i16| match (weekday + target - day).rem_euclid(7) {
            6 if target == 1 => 3,
            6 => target - 1,
            0 if target == last => target - 2,
            0 => target + 1,
            _ => target,
        };
        match self {
            Day::OfMonth(wanted) => day == wanted,
            Day::BeforeLast(days) => day == last - days,
            Day::NearestWorkday(target) => target <= last && day == nearest_workday(target),
            Day::LastWorkday => day == nearest_workday(last),
            Day::OfWeek(wanted) => weekday == wanted,
            Day::LastOfWeek(wanted) => weekday == wanted && day + 7 > last,
            Day::NthOfWeek(wanted, week) => weekday == wanted && (day + 6) / 7 == week,
        }
    }
}

#[cfg(test)]
mod tests {
    use jiff::civil::date;
    use jiff::tz::Offset;

    use super::*;

    fn runs(text: &str) -> impl Iterator<Item = DateTime> {
        let cron = Cron::parse(text).unwrap();
        std::iter::successors(Some(date(2027, 1, 1).at(0, 0, 30, 0)), move |at| cron.next_after(*at)).skip(1)
    }

    #[test]
    fn eight_years_of_runs_agree_with_other_libraries() {
        for line in include_str!("cron_runs.txt").lines().filter(|line| !line.starts_with('#')) {
            let [text, expected] = line.split(" | ").collect::<Vec<_>>()[..] else { panic!("{line}") };
            let runs = runs(text).take_while(|at| at.year() < 2035);
            let seconds: Vec<_> = runs.map(|at| Offset::UTC.to_timestamp(at).unwrap().as_second()).collect();
            assert_eq!(format!("{} {}", seconds.len(), seconds.iter().sum::<i64>()), expected, "{line}");
        }
    }

    #[test]
    fn macros_and_rare_dates_have_a_first_run() {
        for (text, first) in [
            ("@hourly", "2027-01-01T01:00"),
            ("@daily", "2027-01-02T00:00"),
            ("@weekly", "2027-01-03T00:00"),
            ("@monthly", "2027-02-01T00:00"),
            ("@yearly", "2028-01-01T00:00"),
            ("0 0 29 feb *", "2028-02-29T00:00"),
            ("0 0 1W 5 ?", "2027-05-03T00:00"),
            ("0 0 31W 1 ?", "2027-01-29T00:00"),
            ("0 0 LW * *", "2027-01-29T00:00"),
        ] {
            assert_eq!(runs(text).next(), Some(first.parse().unwrap()), "{text}");
        }
    }

    #[test]
    fn malformed_expressions_are_refused() {
        for text in [
            "@reboot",
            "*/0 * * * *",
            "1, * * * *",
            "* * 0 * *",
            "* * * * 1#6",
            "0 0 12 * * ?",
            "* * * * * * *",
        ] {
            assert!(Cron::parse(text).is_err(), "{text}");
        }
    }
}
