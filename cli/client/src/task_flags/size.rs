//! Parses amounts of resources.

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AmountError {
    #[error("expected a number of CPUs, such as 2 or 0.5")]
    Cpus,
    #[error("expected a size such as 512M or 1.5G, with the unit K, M, G or T")]
    Size,
}

fn non_negative(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite() && *number >= 0.0)
}

pub(super) fn cpus(text: &str) -> Result<f64, AmountError> {
    non_negative(text).ok_or(AmountError::Cpus)
}

pub(crate) fn megabytes(text: &str) -> Result<f64, AmountError> {
    mesos_api::byte_size::megabytes(text).ok_or(AmountError::Size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_an_optional_unit() {
        for (text, expected) in
            [("64", 64.0), ("512m", 512.0), ("1.5G", 1536.0), ("2GiB", 2048.0), ("2048KB", 2.0)]
        {
            assert_eq!(megabytes(text), Ok(expected), "{text}");
        }
        for text in ["", "G", "-1G", "1X", "inf", "NaN", "1e3", "1 G"] {
            assert_eq!(megabytes(text), Err(AmountError::Size), "{text}");
        }
    }
}
