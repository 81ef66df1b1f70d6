//! Parses and formats durations as a number and a unit: `15secs`, `1.5mins`.

use std::time::Duration;

/// Nanoseconds per unit, largest first.
const UNITS: [(&str, u64); 8] = [
    ("weeks", 7 * 24 * 3600 * 1_000_000_000),
    ("days", 24 * 3600 * 1_000_000_000),
    ("hrs", 3600 * 1_000_000_000),
    ("mins", 60 * 1_000_000_000),
    ("secs", 1_000_000_000),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("ns", 1),
];

/// Abbreviations accepted on input. Apache Mesos cannot parse them, so they are never written.
const SHORT_UNITS: [(&str, &str); 4] = [("d", "days"), ("h", "hrs"), ("min", "mins"), ("s", "secs")];

/// An error parsing a duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// Not a number followed by a unit.
    #[error(
        "expected a duration such as 15secs or 1.5mins (a number and one of ns, us, ms, secs, mins, hrs, days, weeks), found '{0}'"
    )]
    Form(String),
    /// The duration overflows `i64` nanoseconds (292 years).
    #[error("the duration '{0}' is longer than 292 years")]
    TooLong(String),
}

/// Parses `<number><unit>`, such as `1.5mins` or `90s`, truncating to whole nanoseconds.
///
/// # Errors
///
/// Returns `Form` if the text is malformed, or `TooLong` if the duration exceeds 292 years.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    let form = || DurationError::Form(text.chars().take(64).collect());
    let too_long = || DurationError::TooLong(text.chars().take(64).collect());
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or_else(form)?;
    let (number, unit) = text.split_at(digits);
    let unit = SHORT_UNITS.iter().find(|(short, _)| *short == unit).map_or(unit, |(_, long)| *long);
    let (_, nanoseconds) = UNITS.iter().find(|known| known.0 == unit).ok_or_else(form)?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() || fraction.contains('.') {
        return Err(form());
    }
    let mut total = 0u128;
    for digit in whole.bytes() {
        total = total * 10 + u128::from(digit - b'0');
        if total > u128::from(u64::MAX) {
            return Err(too_long());
        }
    }
    total *= u128::from(*nanoseconds);
    // No unit has more than 15 decimal places above a nanosecond.
    let mut place = u128::from(*nanoseconds) * 1_000_000;
    let mut parts = 0;
    for digit in fraction.bytes().take(21) {
        place /= 10;
        parts += place * u128::from(digit - b'0');
    }
    total += parts / 1_000_000;
    match i64::try_from(total) {
        Ok(total) => Ok(Duration::from_nanos(total.unsigned_abs())),
        Err(_) => Err(too_long()),
    }
}

/// Formats a duration in the largest unit that gives an integer: `90secs`, `1mins`, `0ns`.
pub fn format(duration: Duration) -> String {
    let nanoseconds = duration.as_nanos();
    let divides = |unit: &&(&str, u64)| nanoseconds != 0 && nanoseconds.is_multiple_of(u128::from(unit.1));
    let (unit, size) = UNITS.iter().find(divides).unwrap_or(&("ns", 1));
    format!("{}{unit}", nanoseconds / u128::from(*size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read() {
        for (text, nanoseconds) in [
            ("15secs", 15_000_000_000),
            ("1.5mins", 90_000_000_000),
            ("250ms", 250_000_000),
            ("0.1us", 100),
            ("0.1ns", 0),
            (".5secs", 500_000_000),
            ("2.secs", 2_000_000_000),
            ("1hrs", 3_600_000_000_000),
            ("1days", 86_400_000_000_000),
            ("1weeks", 604_800_000_000_000),
            ("90s", 90_000_000_000),
            ("5min", 300_000_000_000),
            ("4h", 14_400_000_000_000),
            ("2d", 172_800_000_000_000),
            ("0.000000000000001weeks", 0),
            ("0.3333333333333333333333333333weeks", 201_599_999_999_999),
            ("9223372036854775807ns", 9_223_372_036_854_775_807),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_nanos(nanoseconds)), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_refused() {
        for text in
            ["", "5", "secs", ".secs", "1.2.3secs", "-5secs", "5 secs", "5m", "5SECS", "1e3secs", "5secs "]
        {
            assert!(matches!(parse(text), Err(DurationError::Form(_))), "{text:?}");
        }
        for text in ["9223372036854775808ns", "1000000weeks", &format!("{}secs", "9".repeat(99))] {
            assert!(matches!(parse(text), Err(DurationError::TooLong(_))), "{text:?}");
        }
    }

    #[test]
    fn written_in_the_largest_whole_unit() {
        for (seconds, text) in [(0, "0ns"), (5, "5secs"), (60, "1mins"), (90, "90secs"), (86_400, "1days")] {
            assert_eq!(format(Duration::from_secs(seconds)), text);
        }
        assert_eq!(format(Duration::from_millis(1500)), "1500ms");
    }
}
