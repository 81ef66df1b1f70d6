//! Percent-encoding of paths and query strings (RFC 3986 §2.1).

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b':')
    .remove(b'/')
    .remove(b',')
    .remove(b'*');

/// Appends a query string to `path`. Parameters with an empty value are omitted. The result always contains a `?`, so the
/// caller can append `&name`.
pub fn with_query(path: &str, parameters: &[(&str, &str)]) -> String {
    let present = parameters.iter().filter(|(_, value)| !value.is_empty());
    let pairs: Vec<_> = present.map(|(name, value)| format!("{name}={}", percent_encode(value))).collect();
    format!("{path}?{}", pairs.join("&"))
}

/// Percent-encodes everything except letters, digits and `-_.~:/,*`.
pub fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_encoded_and_empty_ones_left_out() {
        let of = [("filter", "state:failed role:eng/* a&b"), ("sort", ""), ("rows", "5")];
        assert_eq!(
            with_query("/views/tasks", &of),
            "/views/tasks?filter=state:failed%20role:eng/*%20a%26b&rows=5"
        );
        assert_eq!(with_query("/views/tasks", &[]), "/views/tasks?");
    }
}
