//! Times as clients see them: `2015-09-25T15:13:48.343Z`. A version of a service is such a time.

use std::fmt;

use jiff::SignedDuration;
use jiff::civil::{self, DateTime};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const EPOCH: DateTime = civil::datetime(1970, 1, 1, 0, 0, 0, 0);

/// Milliseconds since the Unix epoch.
///
/// It is displayed and serialized in RFC 3339 format, in UTC, with three decimals. Formatting fails after the year 9999.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Converts a clock reading, rounding down to milliseconds.
    pub fn of(time: libprocess::Time) -> Timestamp {
        Timestamp(time.as_nanos() / 1_000_000)
    }

    /// Adds `secs` seconds, saturating.
    pub fn after_secs(self, secs: u64) -> Timestamp {
        Timestamp(self.0.saturating_add(secs.saturating_mul(1000)))
    }

    /// Returns the whole seconds since `earlier`, or 0 if `earlier` is later.
    pub fn secs_since(self, earlier: Timestamp) -> u64 {
        self.0.saturating_sub(earlier.0) / 1000
    }

    /// Reads what [`Display`](fmt::Display) writes. The fraction may be missing.
    pub fn parse(text: &str) -> Option<Timestamp> {
        let (date, clock) = text.strip_suffix('Z')?.split_once('T')?;
        let mut date = date.split('-').map(|part| part.parse::<i16>().ok());
        let (year, month, day) = (date.next()??, date.next()??, date.next()??);
        let (clock, millis) = clock.split_once('.').unwrap_or((clock, "0"));
        let mut clock = clock.split(':').map(|part| part.parse::<i8>().ok());
        let (hour, minute, second) = (clock.next()??, clock.next()??, clock.next()??);
        let nanos = i32::from(millis.parse::<u16>().ok()?).checked_mul(1_000_000)?;
        let (month, day) = (i8::try_from(month).ok()?, i8::try_from(day).ok()?);
        let at = DateTime::new(year, month, day, hour, minute, second, nanos).ok()?;
        u64::try_from(at.duration_since(EPOCH).as_millis()).ok().map(Timestamp)
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let since = SignedDuration::from_millis(i64::try_from(self.0).map_err(|_| fmt::Error)?);
        let at = EPOCH.checked_add(since).map_err(|_| fmt::Error)?;
        write!(f, "{at:.3}Z")
    }
}

#[cfg(feature = "openapi")]
impl schemars::JsonSchema for Timestamp {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Timestamp".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({"type": "string", "examples": ["2027-01-31T12:00:00.000Z"]})
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Timestamp, D::Error> {
        let text = String::deserialize(deserializer)?;
        Timestamp::parse(&text).ok_or_else(|| serde::de::Error::custom(format!("`{text}` is no time")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_and_read() {
        let text = "2015-09-25T15:13:48.343Z";
        assert_eq!(Timestamp::parse(text).unwrap().to_string(), text);
        assert_eq!(Timestamp::parse("2015-09-25T15:13:48Z").unwrap().to_string(), "2015-09-25T15:13:48.000Z");
        assert_eq!(Timestamp::parse("2015-13-25T15:13:48Z"), None);
    }

    #[test]
    fn the_range_is_1970_to_9999() {
        for (millis, text) in
            [(0, "1970-01-01T00:00:00.000Z"), (253_402_300_799_999, "9999-12-31T23:59:59.999Z")]
        {
            assert_eq!(Timestamp(millis).to_string(), text);
            assert_eq!(Timestamp::parse(text), Some(Timestamp(millis)));
        }
        assert_eq!(Timestamp::parse("1969-12-31T23:59:59.999Z"), None);
    }
}
