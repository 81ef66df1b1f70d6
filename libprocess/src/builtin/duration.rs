//! Parses durations in queries and environment variables.

use std::time::Duration;

use crate::base::duration::{self, DurationError};
use crate::base::quoted::quoted;

/// A text that is not a duration.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("`{}` is not a duration: expected a number and ns, us, ms, secs, mins, hrs, days or weeks", quoted(.0))]
pub(crate) struct InvalidDuration(String);

/// Parses a duration such as `5secs` or `1.5mins`.
pub(super) fn parse(text: &str) -> Result<Duration, InvalidDuration> {
    // Queries and environment variables may also have a plus sign, the unit `sec`, and more than 292 years.
    let unsigned = text.strip_prefix('+').unwrap_or(text);
    let plural = if unsigned.ends_with("sec") { "s" } else { "" };
    match duration::parse(&format!("{unsigned}{plural}")) {
        Ok(duration) => Ok(duration),
        Err(DurationError::TooLong(_)) => Ok(Duration::from_nanos(i64::MAX.unsigned_abs())),
        Err(DurationError::Form(_)) => Err(InvalidDuration(text.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_number_and_a_unit() {
        assert_eq!(parse("5secs"), Ok(Duration::from_secs(5)));
        assert_eq!(parse("1.5mins"), Ok(Duration::from_secs(90)));
        assert_eq!(parse("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(parse("+1sec"), Ok(Duration::from_secs(1)));
        assert!(parse("1000000weeks").is_ok());
        for wrong in ["", "5", "secs", "-1secs", "5 parsecs", "infsecs", "1e999weeks"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
