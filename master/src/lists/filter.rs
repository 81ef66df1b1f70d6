//! The filter syntax of the web UI and the CLI: `state:running role:eng/* not:healthy since:1h web`.
//!
//! | term | matches rows |
//! | --- | --- |
//! | `web` | whose ID, name or host contains the word, or whose state equals it |
//! | `state:failed,lost` | whose column has one of these values |
//! | `role:eng/*`, `role:eng/` | whose column has this prefix |
//! | `agent:S12` | whose ID has this prefix or suffix |
//! | `app:web`, `app:/web` | of this app; the leading slash is optional |
//! | `since:1h` | whose time is within the last hour |
//! | `cpus:>4`, `tasks:0` | whose number is equal to, above or below the value |
//! | `rack:r1` | on agents with this attribute |
//! | `not:…` | that do not match the rest of the term |
//!
//! A row must match all terms. Values that contain spaces are written in double quotes.

use mesos_api::duration::parse_abbreviated;

use super::error::QueryError;
use super::value::{Row, Value};

/// Maximum filter length in bytes. The web UI lists every agent selected on the map in one filter.
pub(super) const LENGTH_MAX: usize = 4000;
/// A word of fewer hexadecimal digits matches only a whole part of an ID.
const HEX_WORD_MIN: usize = 6;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Filter(Vec<Term>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Term {
    negated: bool,
    /// The column or attribute name. `None` for a free-text word.
    key: Option<String>,
    /// Lower-case alternatives, of which one must match.
    values: Vec<String>,
}

impl Filter {
    pub(crate) fn parse(text: &str) -> Result<Filter, QueryError> {
        if text.len() > LENGTH_MAX {
            return Err(QueryError::FilterTooLong { length: text.len() });
        }
        Ok(Filter(words(text).into_iter().filter_map(|word| Term::parse(&word)).collect()))
    }

    /// Whether `row` matches all terms. `now` is in Unix seconds.
    pub(crate) fn matches_row<'a, R: Row<'a>>(&self, row: &R, now: f64) -> bool {
        self.0.iter().all(|term| term.matches(row, now) != term.negated)
    }

    /// The keys that are not columns, and therefore name agent attributes.
    pub(crate) fn attributes<'a, R: Row<'a>>(&self) -> impl Iterator<Item = &str> {
        let keys = self.0.iter().filter_map(|term| term.key.as_deref());
        keys.filter(|key| columns::<R>(key).next().is_none())
    }

    /// The first `state:` value that matches none of the `known` states.
    pub(crate) fn unknown_state(&self, known: &[&str]) -> Option<&str> {
        let terms = self.0.iter().filter(|term| term.key.as_deref() == Some("state") && !known.is_empty());
        let fits = |value: &str| match value.strip_suffix('*') {
            Some(begin) => known.iter().any(|state| state.starts_with(begin)),
            None => known.contains(&value.strip_prefix('=').unwrap_or(value)),
        };
        terms.flat_map(|term| &term.values).map(String::as_str).find(|value| !fits(value))
    }

    pub(crate) fn names(&self, column: &str) -> bool {
        self.0.iter().any(|term| term.key.as_deref() == Some(column) && !term.negated)
    }
}

/// Splits at spaces outside of double quotes, and removes the quotes.
fn words(text: &str) -> Vec<String> {
    let (mut words, mut quoted) = (vec![String::new()], false);
    for c in text.chars() {
        match (c, words.last_mut()) {
            ('"', _) => quoted = !quoted,
            (c, _) if c.is_whitespace() && !quoted => words.push(String::new()),
            (c, Some(word)) => word.push(c),
            _ => {}
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

impl Term {
    /// Returns `None` for an incomplete term, such as `state:` while it is being typed.
    fn parse(word: &str) -> Option<Term> {
        let (negated, rest) = word.strip_prefix("not:").map_or((false, word), |rest| (true, rest));
        if negated && rest.eq_ignore_ascii_case("healthy") {
            // Tasks without a health check are neither healthy nor unhealthy.
            return Term::parse("health:unhealthy");
        }
        let (key, value) = match rest.split_once(':') {
            Some((key, value)) if !key.is_empty() => (Some(key.to_ascii_lowercase()), value),
            _ => (None, rest),
        };
        let values: Vec<_> =
            value.split(',').filter(|value| !value.is_empty()).map(str::to_ascii_lowercase).collect();
        (!values.is_empty()).then_some(Term { negated, key, values })
    }

    fn matches<'a, R: Row<'a>>(&self, row: &R, now: f64) -> bool {
        let Some(key) = &self.key else {
            let word = &self.values.join(",");
            return R::WORDS.iter().any(|column| contains(&row.value(column), word, *column == "id"))
                || R::STATES.iter().any(|column| is(&row.value(column), word));
        };
        let mut known = columns::<R>(key).peekable();
        if known.peek().is_none() {
            let attribute = row.attribute(key);
            return self.values.iter().any(|value| has(&attribute, value, false, now));
        }
        known.any(|column| {
            let is_id = column == R::ID || column.ends_with("_id");
            let found = row.value(column);
            self.values.iter().any(|value| match &found {
                Value::Text(app) if column == "app" => path_has(app, value),
                Value::Text(workload) if column == "workload" && key == "app" => {
                    workload.strip_prefix("app:").is_some_and(|app| path_has(app, value))
                }
                _ => has(&found, value, is_id, now),
            })
        })
    }
}

/// The columns that a key selects: `agent` selects both `agent` and `agent_id`, `since` selects
/// an event's `at`, and `app` selects a problem's `workload`.
fn columns<'a, R: Row<'a>>(key: &str) -> impl Iterator<Item = &'static str> {
    R::COLUMNS.iter().copied().filter(move |column| {
        *column == key
            || column.strip_suffix("_id") == Some(key)
            || (key == "since" && *column == "at")
            || (key == "app" && *column == "workload")
    })
}

fn contains(value: &Value<'_>, word: &str, is_id: bool) -> bool {
    let Value::Text(text) = value else { return false };
    // IDs have random hexadecimal digits, in which a short name such as `a1` or `db` occurs by chance.
    if is_id && word.len() < HEX_WORD_MIN && word.bytes().all(|it| it.is_ascii_hexdigit()) {
        return text.split(|c: char| !c.is_ascii_alphanumeric()).any(|part| part.eq_ignore_ascii_case(word));
    }
    let (text, word) = (text.as_bytes(), word.as_bytes());
    text.windows(word.len()).any(|part| part.eq_ignore_ascii_case(word))
}

fn is(value: &Value<'_>, word: &str) -> bool {
    matches!(value, Value::Text(text) if text.eq_ignore_ascii_case(word))
}

fn has(found: &Value<'_>, wanted: &str, is_id: bool, now: f64) -> bool {
    match found {
        Value::Text(text) => text_has(text, wanted, is_id),
        Value::Texts(texts) => texts.iter().any(|text| text_has(text, wanted, is_id)),
        Value::Count(count) => number_has(*count as f64, wanted),
        Value::Number(number) => number_has(*number, wanted),
        Value::Time(at) => parse_abbreviated(wanted).ok().is_none_or(|age| *at >= now - age.as_secs_f64()),
        Value::Absent | Value::Named(_) | Value::Amounts(_) => false,
    }
}

/// Matches a path such as `/shop/web`, whose leading slash is optional in `wanted`.
fn path_has(path: &str, wanted: &str) -> bool {
    let is_absolute = wanted.trim_start_matches('=').starts_with('/');
    text_has(if is_absolute { path } else { path.trim_start_matches('/') }, wanted, false)
}

fn text_has(text: &str, wanted: &str, is_id: bool) -> bool {
    if let Some(whole) = wanted.strip_prefix('=') {
        return text.eq_ignore_ascii_case(whole);
    }
    let begins = |with: &str| text.get(..with.len()).is_some_and(|begin| begin.eq_ignore_ascii_case(with));
    match wanted.strip_suffix('*') {
        Some(begin) => begins(begin),
        None if wanted.ends_with('/') || is_id && wanted.len() > 3 && begins(wanted) => begins(wanted),
        None if text.len() == wanted.len() => begins(wanted),
        None => {
            let tail = text
                .len()
                .checked_sub(wanted.len())
                .filter(|_| is_id)
                .and_then(|at| text.split_at_checked(at));
            tail.is_some_and(|(head, tail)| head.ends_with('-') && tail.eq_ignore_ascii_case(wanted))
        }
    }
}

fn number_has(number: f64, wanted: &str) -> bool {
    let parsed = |text: &str| text.parse::<f64>().unwrap_or(f64::NAN);
    match wanted.split_at_checked(1) {
        Some((">", least)) => number > parsed(least),
        Some(("<", most)) => number < parsed(most),
        _ => number == parsed(wanted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Task(&'static str);

    impl Row<'static> for Task {
        const COLUMNS: &'static [&'static str] =
            &["id", "name", "state", "agent", "agent_id", "role", "cpus", "since", "health"];
        const ORDER: &'static str = "name";
        const HAS_ATTRIBUTES: bool = true;

        fn value(&self, column: &str) -> Value<'static> {
            match column {
                "id" => Value::text("web.1f-77ab"),
                "name" => Value::text(self.0),
                "state" => Value::text("running"),
                "agent" => Value::text("a71.example.org"),
                "agent_id" => Value::text("8f3c-0000-S12"),
                "role" => Value::text("eng/ml"),
                "cpus" => Value::Number(2.0),
                "since" => Value::Time(1000.0),
                _ => Value::Absent,
            }
        }

        fn view(&self) -> impl serde::Serialize {}

        fn attribute(&self, name: &str) -> Value<'static> {
            if name == "rack" { Value::text("r1") } else { Value::Absent }
        }
    }

    #[test]
    fn terms_match_rows_as_documented() {
        let matches_row = |text: &str| Filter::parse(text).unwrap().matches_row(&Task("My Web"), 1100.0);
        for text in [
            "",
            "web",
            "WEB running",
            "77ab",
            "1f-77",
            "state:running",
            "state:failed,running",
            "state:",
            "role:eng/*",
            "role:eng/",
            "role:eng/ml",
            "agent:S12",
            "agent:a71.example.org",
            "agent:a71*",
            "agent:8f3c-00",
            "id:web.1f",
            "id:=web.1f-77ab",
            "rack:r1",
            "cpus:2",
            "cpus:>1",
            "cpus:<2.5",
            "since:2m",
            "since:120s",
            "since:2mins",
            "name:\"my web\"",
            "not:failed",
            "not:state:failed",
            "not:rack:r2",
        ] {
            assert!(matches_row(text), "{text}");
        }
        for text in [
            "spark",
            "ab",
            "failed",
            "state:run",
            "role:eng",
            "role:engineer/",
            "agent:2",
            "agent:a7",
            "agent:12",
            "id:=web.1f",
            "rack:r",
            "cpus:>2",
            "cpus:many",
            "since:1m",
            "name:my",
            "not:running",
            "not:healthy",
            "web spark",
            "zone:z1",
        ] {
            assert!(!matches_row(text), "{text}");
        }
        let error = Filter::parse(&"x".repeat(1 << 20)).unwrap_err().to_string();
        assert!(error.contains("4000 bytes"), "{error:?}");
        let filter = Filter::parse("state:a rack:r1 agent:b").unwrap();
        assert_eq!(filter.attributes::<Task>().collect::<Vec<_>>(), ["rack"]);
    }
}
