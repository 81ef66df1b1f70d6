//! Keeps the secrets of URIs out of logs and error messages.

use std::fmt;

/// A URI without its user, password and query. A user name may be a token, and a query may be a signature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RedactedUri(String);

impl From<&str> for RedactedUri {
    fn from(uri: &str) -> RedactedUri {
        RedactedUri(redact_in(uri, uri))
    }
}

impl fmt::Display for RedactedUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.escape_debug())
    }
}

/// Replaces the secrets of `uri` wherever `text` quotes them. The URI may be invalid: passwords often have unescaped
/// delimiters.
pub(crate) fn redact_in(text: &str, uri: &str) -> String {
    let rest = uri.split_once("://").map_or(uri, |(_, rest)| rest);
    // A `?` before the first slash is more likely part of a password.
    let path = rest.find('/').or(rest.rfind('@')).unwrap_or(0);
    let (rest, query) = rest.split_at(rest[path..].find('?').map_or(rest.len(), |at| path + at));
    let text = if query.is_empty() { text.to_owned() } else { text.replace(query, "?***") };
    let end = if rest[..path].contains(':') { rest.len() } else { rest.find('/').unwrap_or(rest.len()) };
    match rest[..end].rfind('@') {
        Some(at) => text.replace(&rest[..=at], "***@"),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_and_signatures_are_hidden_even_in_invalid_uris() {
        for (uri, shown) in [
            ("https://ann:secret@h/a?sig=x/y@z", "https://***@h/a?***"),
            ("https://token@h/@scope/a", "https://***@h/@scope/a"),
            ("s3a://key:se/cr@et@bucket/a", "s3a://***@bucket/a"),
            ("http://ann:se?c#ret@h", "http://***@h"),
            ("http://h?secret", "http://h?***"),
            ("http:/ann:secret@h/a", "***@h/a"),
            ("/srv/a@b", "/srv/a@b"),
        ] {
            assert_eq!(RedactedUri::from(uri).to_string(), shown);
        }
    }
}
