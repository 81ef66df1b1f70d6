//! Byte sizes in Mesos's text format, such as `2GB`. Units are powers of 1024.

const UNITS: [(&str, u64); 5] =
    [("TB", 1 << 40), ("GB", 1 << 30), ("MB", 1 << 20), ("KB", 1 << 10), ("B", 1)];

/// An error parsing a byte size.
#[allow(missing_docs)] // The error messages document the variants.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ByteSizeError {
    #[error("expected a size such as 512MB (a whole number and one of B, KB, MB, GB, TB), found '{0}'")]
    Form(String),
    #[error("the size '{0}' exceeds 64 bits")]
    TooLarge(String),
}

/// Parses `<integer><unit>` into bytes.
///
/// # Errors
///
/// Returns `Form` if the text is malformed, or `TooLarge` if the size overflows `u64`.
pub fn parse(text: &str) -> Result<u64, ByteSizeError> {
    let quoted = || text.chars().take(64).collect();
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let Some((_, size)) = UNITS.iter().find(|known| known.0 == unit && !number.is_empty()) else {
        return Err(ByteSizeError::Form(quoted()));
    };
    let bytes = number.parse().ok().and_then(|number: u64| number.checked_mul(*size));
    bytes.ok_or_else(|| ByteSizeError::TooLarge(quoted()))
}

/// Parses a size as users write it, such as `512M` or `1.5g`, into MB. A plain number is in MB. As in Docker and Slurm, case is ignored.
pub fn megabytes(text: &str) -> Option<f64> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor = match unit.to_ascii_lowercase().as_str() {
        "k" | "kb" | "ki" | "kib" => 1.0 / 1024.0,
        "" | "m" | "mb" | "mi" | "mib" => 1.0,
        "g" | "gb" | "gi" | "gib" => 1024.0,
        "t" | "tb" | "ti" | "tib" => 1024.0 * 1024.0,
        _ => return None,
    };
    let megabytes = number.parse::<f64>().ok()? * factor;
    (megabytes.is_finite() && megabytes >= 0.0).then_some(megabytes)
}

/// Formats bytes in the largest unit that gives an integer: `1536KB`, `0B`.
pub fn format(bytes: u64) -> String {
    let divides = |unit: &&(&str, u64)| bytes != 0 && bytes.is_multiple_of(unit.1);
    let (unit, size) = UNITS.iter().find(divides).unwrap_or(&("B", 1));
    format!("{}{unit}", bytes / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_and_written() {
        for (text, bytes) in
            [("2GB", 2 << 30), ("0B", 0), ("1536KB", 1536 << 10), ("3TB", 3 << 40), ("7MB", 7 << 20)]
        {
            assert_eq!(parse(text), Ok(bytes));
            assert_eq!(format(bytes), text);
        }
        assert_eq!(parse("1024MB").map(format), Ok("1GB".to_string()));
    }

    #[test]
    fn invalid_sizes_are_refused() {
        for text in ["", "5", "GB", "1.5GB", "-1B", "1 GB", "1gb", "1PB"] {
            assert!(matches!(parse(text), Err(ByteSizeError::Form(_))), "{text:?}");
        }
        for text in ["99999999999999999999B", "16777216TB"] {
            assert!(matches!(parse(text), Err(ByteSizeError::TooLarge(_))), "{text:?}");
        }
    }
}
