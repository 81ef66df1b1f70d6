//! Rewrites the lookaheads of Java's regular expressions, which Marathon's constraints use to exclude hosts.
//!
//! Matching them in general needs backtracking, and so exponential time. A lookahead at a fixed offset is only a
//! second condition on the whole value.

const LOOKAHEADS_MAX: usize = 4;

/// Splits an expression into expressions without lookaheads, each with whether it must match or must not match.
/// Any other lookahead is left for the parser to reject.
pub(super) fn conditions(text: &str) -> Vec<(String, bool)> {
    let split =
        (text.len() <= mesos_api::pattern::LENGTH_MAX).then(|| nowhere(text).or_else(|| after_prefix(text)));
    split.flatten().unwrap_or_else(|| vec![(text.to_owned(), true)])
}

/// Handles `((?!db).)*`.
fn nowhere(text: &str) -> Option<Vec<(String, bool)>> {
    let text = text.trim_start_matches('^');
    let inner = text.strip_prefix("((?!").or_else(|| text.strip_prefix("(?:(?!"))?;
    let (body, rest) = inner.split_at(find_unnested(inner, ')')?);
    let repeat = rest.trim_end_matches('$').strip_prefix(").)").filter(|it| matches!(*it, "*" | "+"))?;
    Some(vec![(format!(".*(?:{body}).*"), false), (format!(".{repeat}"), true)])
}

/// Handles `rack-(?!db)(?=.*ssd).*`.
fn after_prefix(text: &str) -> Option<Vec<(String, bool)>> {
    let (prefix, mut rest) = text.split_at(text.find("(?!").into_iter().chain(text.find("(?=")).min()?);
    let mut all = Vec::new();
    while let Some(inner) = rest.strip_prefix("(?!").or_else(|| rest.strip_prefix("(?=")) {
        if all.len() == LOOKAHEADS_MAX {
            return None;
        }
        let end = find_unnested(inner, ')')?;
        all.push((format!("{prefix}(?:{})(?s:.*)", &inner[..end]), rest.starts_with("(?=")));
        rest = &inner[end + 1..];
    }
    all.push((format!("{prefix}(?:{rest})"), true));
    let has_fixed_length = !prefix.trim_start_matches("(?i)").contains(['*', '+', '?', '{', '(', '['])
        && !prefix.ends_with('\\');
    (has_fixed_length && find_unnested(text, '|').is_none()).then_some(all)
}

/// Returns the offset of the first `wanted` that is not escaped, and is outside all groups and classes.
fn find_unnested(text: &str, wanted: char) -> Option<usize> {
    let (mut groups, mut classes) = (0, 0);
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '\\' => _ = chars.next(),
            '[' => classes += 1,
            ']' if classes > 0 => classes -= 1,
            _ if classes > 0 => {}
            _ if c == wanted && groups == 0 => return Some(at),
            '(' => groups += 1,
            ')' => groups -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use crate::compile_pattern;

    #[test]
    fn lookaheads_match_as_in_java() {
        for (text, matching, other) in [
            ("(?!db).*", "web-db", "db1"),
            ("^(?!(a|b)$).*$", "ab", "b"),
            ("(?i)rack-(?!DB)(?=.*[)s]).*", "Rack-ssd", "rack-dbs"),
            ("^((?!gpu|db).)*$", "node1", "node-gpu-1"),
        ] {
            let pattern = compile_pattern(text).unwrap();
            assert!(pattern.is_match(matching) && !pattern.is_match(other), "{text}");
        }
    }

    #[test]
    fn other_lookaheads_are_refused() {
        for text in ["(?!a).*|ab", ".*(?!a)b", "a(?!b)*", "(?!a", "(?<!a)b"] {
            assert!(compile_pattern(text).is_err(), "{text}");
        }
    }
}
