//! Label selectors, such as `env==prod,tier in (web,api),team`.

use std::collections::{BTreeMap, BTreeSet};

use libprocess::quoted;

/// The maximum number of terms in a selector. Each is evaluated for every app.
const TERMS_MAX: usize = 64;

/// A conjunction of terms.
pub(super) struct Selector(Vec<Term>);

/// Matches if the label exists and its membership in `values` equals `is_among`.
struct Term {
    key: String,
    values: BTreeSet<String>,
    is_among: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum SelectorError {
    #[error("`{}` is not a valid label selector; use key, key==value, key!=value or key in (a, b)", quoted(.0))]
    Syntax(String),
    #[error("a selector has at most {TERMS_MAX} terms")]
    TooManyTerms,
}

impl Selector {
    pub(super) fn parse(text: &str) -> Result<Selector, SelectorError> {
        let terms = parts(text);
        if terms.len() > TERMS_MAX {
            return Err(SelectorError::TooManyTerms);
        }
        terms.into_iter().map(|term| Term::parse(term.trim())).collect::<Result<_, _>>().map(Selector)
    }

    pub(super) fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        let holds =
            |term: &Term| labels.get(&term.key).is_some_and(|it| term.values.contains(it) == term.is_among);
        self.0.iter().all(holds)
    }
}

impl Term {
    fn parse(text: &str) -> Result<Term, SelectorError> {
        let set = |operator: &str, is_among| {
            let (key, values) = text.split_once(operator)?;
            let values = values.trim().strip_prefix('(')?.strip_suffix(')')?;
            Some(Term {
                key: unescaped(key),
                values: parts(values).into_iter().map(unescaped).collect(),
                is_among,
            })
        };
        let one = |operator: &str, is_among| {
            let (key, value) = text.split_once(operator)?;
            Some(Term { key: unescaped(key), values: [unescaped(value)].into(), is_among })
        };
        let key_only = || {
            let is_key = !text.is_empty() && !text.contains(['=', '(', ' ']);
            is_key.then(|| Term { key: unescaped(text), values: BTreeSet::new(), is_among: false })
        };
        let term = set(" notin ", false).or_else(|| set(" in ", true));
        let term = term.or_else(|| one("!=", false)).or_else(|| one("==", true)).or_else(key_only);
        term.ok_or_else(|| SelectorError::Syntax(text.to_owned()))
    }
}

/// Splits at commas that are neither inside parentheses nor escaped with a backslash.
fn parts(text: &str) -> Vec<&str> {
    let (mut parts, mut begin, mut depth, mut is_escaped) = (Vec::new(), 0, 0, false);
    for (at, c) in text.char_indices() {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '(' => depth += 1,
            ')' => depth -= 1,
            ',' if depth == 0 => {
                parts.push(&text[begin..at]);
                begin = at + 1;
            }
            _ => {}
        }
    }
    parts.push(&text[begin..]);
    parts
}

fn unescaped(text: &str) -> String {
    let mut characters = text.trim().chars();
    let mut plain = String::new();
    while let Some(c) = characters.next() {
        plain.extend(if c == '\\' { characters.next() } else { Some(c) });
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_compare_labels() {
        let labels =
            [("env", "prod"), ("tier", "a,b")].map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        for (selector, selected) in [
            ("env", true),
            ("env==prod,tier", true),
            ("env!=prod", false),
            ("env in (dev, prod)", true),
            ("env notin (dev, prod)", false),
            ("tier==a\\,b", true),
            ("none", false),
        ] {
            assert_eq!(Selector::parse(selector).unwrap().selects(&labels), selected, "{selector}");
        }
        assert!(Selector::parse("env=prod").is_err());
        assert!(Selector::parse(&["a"; 65].join(",")).is_err());
    }
}
