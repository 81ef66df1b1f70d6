//! Percent-decoding and query strings.

use std::borrow::Cow;
use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

/// Decodes `%XX`. Invalid sequences stay as they are. In queries and ids, `+` is a space.
pub(crate) fn percent_decoded(text: &str, plus_is_space: bool) -> Cow<'_, str> {
    if plus_is_space && text.contains('+') {
        return Cow::Owned(percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned());
    }
    percent_decode_str(text).decode_utf8_lossy()
}

/// Parses a query string. For a repeated name, the last value wins.
pub(crate) fn query(text: &str) -> BTreeMap<String, String> {
    text.split(['&', ';'])
        .filter(|pair| !pair.is_empty())
        .map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (percent_decoded(name, true).into_owned(), percent_decoded(value, true).into_owned())
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn percent_decoding_keeps_invalid_sequences() {
        for (text, decoded) in [
            ("slave%281%29", "slave(1)"),
            ("a+b%2B", "a b+"),
            ("100%", "100%"),
            ("%zz%4", "%zz%4"),
            ("%C3%A9", "é"),
        ] {
            assert_eq!(percent_decoded(text, true), decoded);
        }
        assert_eq!(percent_decoded("a+b", false), "a+b");
    }

    #[test]
    fn the_last_value_of_a_repeated_name_counts() {
        let query = query("a=1&b&a=2+3&&c=%26");
        let pairs: Vec<_> = query.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(pairs, [("a", "2 3"), ("b", ""), ("c", "&")]);
    }

    proptest! {
        #[test]
        fn decoding_never_panics(text in "\\PC*", plus: bool) {
            let _ = percent_decoded(&text, plus);
            let _ = query(&text);
        }
    }
}
