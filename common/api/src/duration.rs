//! Durations in Mesos's text format (`15secs`, `1.5mins`) and in protobuf messages.

use std::time::Duration;

use libprocess::Time;
pub use libprocess::duration::{DurationError, format, parse};

use crate::v1::{DurationInfo, TimeInfo};

/// Like [`parse`], but also accepts `m` after a whole number of minutes, as in the filter `since:5m`.
///
/// # Errors
///
/// The same as [`parse`].
pub fn parse_abbreviated(text: &str) -> Result<Duration, DurationError> {
    match text.strip_suffix('m') {
        Some(minutes) if minutes.bytes().all(|byte| byte.is_ascii_digit()) => {
            parse(&format!("{minutes}mins"))
        }
        _ => parse(text),
    }
}

/// The error for a negative `DurationInfo`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a duration must not be negative, found {0} nanoseconds")]
pub struct NegativeDuration(pub i64);

impl From<Duration> for DurationInfo {
    /// Saturates at 292 years.
    fn from(duration: Duration) -> Self {
        DurationInfo { nanoseconds: i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX) }
    }
}

impl TryFrom<&DurationInfo> for Duration {
    type Error = NegativeDuration;

    fn try_from(info: &DurationInfo) -> Result<Self, NegativeDuration> {
        match u64::try_from(info.nanoseconds) {
            Ok(nanoseconds) => Ok(Duration::from_nanos(nanoseconds)),
            Err(_) => Err(NegativeDuration(info.nanoseconds)),
        }
    }
}

impl TryFrom<DurationInfo> for Duration {
    type Error = NegativeDuration;

    fn try_from(info: DurationInfo) -> Result<Self, NegativeDuration> {
        Duration::try_from(&info)
    }
}

impl From<Time> for TimeInfo {
    /// Saturates in the year 2262.
    fn from(time: Time) -> Self {
        TimeInfo { nanoseconds: i64::try_from(time.as_nanos()).unwrap_or(i64::MAX) }
    }
}

impl From<&TimeInfo> for Time {
    /// Clamps times before 1970 to the Unix epoch.
    fn from(info: &TimeInfo) -> Self {
        Time::from_nanos(u64::try_from(info.nanoseconds).unwrap_or(0))
    }
}

impl TimeInfo {
    /// Returns seconds since the Unix epoch, the format of Mesos's v0 HTTP endpoints.
    pub fn as_secs_f64(&self) -> f64 {
        self.nanoseconds as f64 / 1e9
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn messages_hold_nanoseconds() {
        assert_eq!(DurationInfo::from(Duration::from_secs(2)).nanoseconds, 2_000_000_000);
        assert_eq!(Duration::try_from(DurationInfo { nanoseconds: 7 }), Ok(Duration::from_nanos(7)));
        assert_eq!(Duration::try_from(DurationInfo { nanoseconds: -7 }), Err(NegativeDuration(-7)));
        assert_eq!(DurationInfo::from(Duration::MAX).nanoseconds, i64::MAX);
        assert_eq!(TimeInfo { nanoseconds: 1_500_000_000 }.as_secs_f64(), 1.5);
        assert_eq!(Time::from(&TimeInfo::from(Time::from_nanos(7))), Time::from_nanos(7));
        assert_eq!(Time::from(&TimeInfo { nanoseconds: -1 }), Time::EPOCH);
    }

    #[test]
    fn abbreviated_units_are_parsed() {
        for (text, secs) in [("5s", 5), ("5m", 300), ("5min", 300), ("5h", 18_000), ("5d", 432_000)] {
            assert_eq!(parse_abbreviated(text), Ok(Duration::from_secs(secs)), "{text}");
        }
        assert_eq!(parse_abbreviated("5ms"), Ok(Duration::from_millis(5)));
        assert!(parse_abbreviated("m").is_err());
    }

    proptest! {
        #[test]
        fn a_written_duration_reads_the_same(nanoseconds in 0..=i64::MAX as u64) {
            let duration = Duration::from_nanos(nanoseconds);
            prop_assert_eq!(parse(&format(duration)), Ok(duration));
        }
    }
}
