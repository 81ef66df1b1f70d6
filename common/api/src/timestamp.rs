//! Times as clients see them: `2015-09-25T15:13:48.343Z`. A version of an app is such a time.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use time::{Month, PrimitiveDateTime};

/// Milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment(pub(crate) u64);

impl Moment {
    pub(crate) fn of(time: libprocess::Time) -> Moment {
        Moment(time.as_nanos() / 1_000_000)
    }

    #[cfg(test)]
    pub(crate) fn after_secs(self, secs: u64) -> Moment {
        Moment(self.0.saturating_add(secs.saturating_mul(1000)))
    }

    pub(crate) fn secs_since(self, earlier: Moment) -> u64 {
        self.0.saturating_sub(earlier.0) / 1000
    }

    /// Reads what [`Display`](fmt::Display) writes. The fraction may be missing.
    pub(crate) fn parse(text: &str) -> Option<Moment> {
        let (date, clock) = text.strip_suffix('Z')?.split_once('T')?;
        let mut date = date.split('-').map(|part| part.parse::<u16>().ok());
        let (year, month, day) = (date.next()??, date.next()??, date.next()??);
        let (clock, millis) = clock.split_once('.').unwrap_or((clock, "0"));
        let mut clock = clock.split(':').map(|part| part.parse::<u8>().ok());
        let (hour, minute, second) = (clock.next()??, clock.next()??, clock.next()??);
        let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
        let date = time::Date::from_calendar_date(year.into(), month, u8::try_from(day).ok()?).ok()?;
        let clock = time::Time::from_hms_milli(hour, minute, second, millis.parse().ok()?).ok()?;
        let nanos = PrimitiveDateTime::new(date, clock).assume_utc().unix_timestamp_nanos();
        u64::try_from(nanos / 1_000_000).ok().map(Moment)
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = i128::from(self.0) * 1_000_000;
        let at = time::OffsetDateTime::from_unix_timestamp_nanos(nanos).map_err(|_| fmt::Error)?;
        let (year, month, day) = at.to_calendar_date();
        let (hour, minute, second, milli) = at.to_hms_milli();
        write!(f, "{year:04}-{:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z", u8::from(month))
    }
}

impl Serialize for Moment {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Moment {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Moment, D::Error> {
        let text = String::deserialize(deserializer)?;
        Moment::parse(&text).ok_or_else(|| serde::de::Error::custom(format!("`{text}` is no time")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_and_read() {
        let text = "2015-09-25T15:13:48.343Z";
        assert_eq!(Moment::parse(text).unwrap().to_string(), text);
        assert_eq!(Moment::parse("2015-09-25T15:13:48Z").unwrap().to_string(), "2015-09-25T15:13:48.000Z");
        assert_eq!(Moment::parse("2015-13-25T15:13:48Z"), None);
    }
}
