//! The filter of every list in the API, the web UI and the CLI: `state:running role:eng/* not:healthy since:1h web`.
//!
//! | term | matches rows |
//! | --- | --- |
//! | `web` | whose ID, name or host contains the word, or whose state equals it |
//! | `state:failed,lost` | whose column has one of these values |
//! | `role:eng/*`, `role:eng/` | whose column has this prefix |
//! | `agent:S12` | whose ID has this prefix or suffix |
//! | `service:web`, `stack:/shop` | whose path is this, or ends with it |
//! | `since:1h` | whose time is within the last hour |
//! | `cpus:>4`, `tasks:0` | whose number is equal to, above or below the value |
//! | `rack:r1` | on agents with this attribute |
//! | `not:…` | that do not match the rest of the term |
//!
//! A row must match all terms. Values that contain spaces are written in double quotes.

mod value;

use libprocess::quoted;
use serde_json::Map;
pub use value::Value;

use crate::duration::parse_abbreviated;

/// Maximum filter length in bytes. The web UI lists every agent selected on the map in one filter.
const LENGTH_MAX: usize = 4000;
/// A word of fewer hexadecimal digits matches only a whole part of an ID.
const HEX_WORD_MIN: usize = 6;
/// The fields that a word matches as a whole.
const STATES: [&str; 2] = ["state", "health"];
/// The fields that may hold the path of a service or a stack.
const PATHS: [&str; 3] = ["id", "service", "stack"];
/// The fields that `since:` matches, in Unix seconds.
const TIMES: [&str; 6] = ["since", "at", "submitted", "created_at", "updated_at", "joined_at"];

/// Why a filter or a sort order is refused.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[allow(missing_docs, reason = "the messages document the variants")]
pub enum FilterError {
    #[error("a filter may have {LENGTH_MAX} bytes, not {0}")]
    TooLong(usize),
    #[error("`{}` is not a number; memory and disk are in MB, as in mem:>512", quoted(.0))]
    NotANumber(String),
    #[error(
        "`{}:` is unknown; a filter has words, and {}:{}",
        quoted(.key),
        .fields.join(":, "),
        if *has_attributes { ", or an attribute of agents" } else { "" }
    )]
    UnknownKey { key: String, fields: Vec<String>, has_attributes: bool },
    #[error("`{}` is not a column; sort by one of {}", quoted(.column), .fields.join(", "))]
    UnknownSortColumn { column: String, fields: Vec<String> },
}

/// A row of a list.
pub trait Fields<'a> {
    /// Returns the fields in which a word is looked for.
    fn names(&self) -> &[&str];

    /// Returns `None` if the list has no such field.
    fn field(&self, name: &str) -> Option<Value<'a>>;

    /// Returns an attribute of the row's agent.
    fn attribute(&self, _name: &str) -> Value<'a> {
        Value::Absent
    }
}

/// A JSON object, and its [names](Fields::names).
pub struct JsonRow<'a>(pub &'a Map<String, serde_json::Value>, pub &'a [&'a str]);

impl<'a> Fields<'a> for JsonRow<'a> {
    fn names(&self) -> &[&str] {
        self.1
    }

    fn field(&self, name: &str) -> Option<Value<'a>> {
        self.0.get(name).map(Value::of_json)
    }
}

/// See the [module](self).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Filter(Vec<Term>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Term {
    negated: bool,
    /// The fields that the key selects, beginning with the key itself. Empty for a word.
    fields: Vec<String>,
    /// Lower-case alternatives, of which one must match.
    values: Vec<String>,
}

impl Filter {
    /// Skips an incomplete term, such as `state:` while it is being typed.
    ///
    /// # Errors
    /// [`FilterError::TooLong`] or [`FilterError::NotANumber`].
    pub fn parse(text: &str) -> Result<Filter, FilterError> {
        if text.len() > LENGTH_MAX {
            return Err(FilterError::TooLong(text.len()));
        }
        let terms = Vec::from_iter(words(text).into_iter().filter_map(|word| Term::parse(&word)));
        let bounds = terms
            .iter()
            .filter(|it| it.key().is_some())
            .flat_map(|it| &it.values)
            .filter_map(|it| it.strip_prefix(['<', '>']));
        match bounds.into_iter().find(|it| !it.is_empty() && it.parse::<f64>().is_err()) {
            Some(bound) => Err(FilterError::NotANumber(bound.to_owned())),
            None => Ok(Filter(terms)),
        }
    }

    /// Returns whether `row` matches all terms. `now` is in Unix seconds.
    pub fn matches<'a>(&self, row: &impl Fields<'a>, now: f64) -> bool {
        self.0.iter().all(|term| term.matches(row, now) != term.negated)
    }

    /// Checks the keys against the `fields` of a list. `is_attribute` is given if its rows have the attributes of agents.
    ///
    /// # Errors
    /// [`FilterError::UnknownKey`].
    pub fn check(
        &self,
        fields: &[&str],
        is_attribute: Option<&dyn Fn(&str) -> bool>,
    ) -> Result<(), FilterError> {
        let unknown =
            self.0.iter().filter(|term| !term.fields.iter().any(|it| fields.contains(&it.as_str())));
        match unknown.filter_map(Term::key).find(|key| is_attribute.is_none_or(|is| !is(key))) {
            Some(key) => Err(FilterError::UnknownKey {
                key: key.to_owned(),
                fields: owned(fields),
                has_attributes: is_attribute.is_some(),
            }),
            None => Ok(()),
        }
    }

    /// Returns the first `state:` value that matches none of the `known` states.
    pub fn unknown_state(&self, known: &[&str]) -> Option<&str> {
        let terms = self.0.iter().filter(|term| term.key() == Some("state") && !known.is_empty());
        let fits = |value: &str| known.iter().any(|state| text_has(state, value, false));
        terms.flat_map(|term| &term.values).map(String::as_str).find(|value| !fits(value))
    }

    /// Returns whether a term requires a value of `field`.
    pub fn names(&self, field: &str) -> bool {
        self.0.iter().any(|term| term.key() == Some(field) && !term.negated)
    }
}

/// Parses a sort order such as `-cpus` into its field, and whether it is descending.
///
/// # Errors
/// [`FilterError::UnknownSortColumn`] unless it names one of `fields`.
pub fn sort_order<'a>(text: &str, fields: &[&'a str]) -> Result<(&'a str, bool), FilterError> {
    let column = text.strip_prefix('-').unwrap_or(text);
    match fields.iter().find(|it| **it == column) {
        Some(field) => Ok((field, text.starts_with('-'))),
        None => Err(FilterError::UnknownSortColumn { column: column.to_owned(), fields: owned(fields) }),
    }
}

/// Sorts JSON objects by a [`sort_order`], and keeps the order of equal rows.
pub fn sort_json<T>(
    rows: &mut [T],
    (field, descending): (&str, bool),
    object: fn(&T) -> &Map<String, serde_json::Value>,
) {
    rows.sort_by(|one, other| {
        let [one, other] =
            [one, other].map(|row| object(row).get(field).map_or(Value::Absent, Value::of_json));
        one.order(&other, descending)
    });
}

fn owned(fields: &[&str]) -> Vec<String> {
    fields.iter().map(|it| (*it).to_owned()).collect()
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
    fn parse(word: &str) -> Option<Term> {
        let (negated, rest) = word.strip_prefix("not:").map_or((false, word), |rest| (true, rest));
        if negated && rest.eq_ignore_ascii_case("healthy") {
            // Tasks without a health check are neither healthy nor unhealthy.
            return Term::parse("health:unhealthy");
        }
        let (key, value) = rest.split_once(':').filter(|(key, _)| !key.is_empty()).unwrap_or(("", rest));
        let fields = match key.to_ascii_lowercase().as_str() {
            "" => Vec::new(),
            "since" => owned(&TIMES),
            key => vec![key.to_owned(), format!("{key}_id")],
        };
        let values: Vec<_> =
            value.split(',').filter(|value| !value.is_empty()).map(str::to_ascii_lowercase).collect();
        (!values.is_empty()).then_some(Term { negated, fields, values })
    }

    fn key(&self) -> Option<&str> {
        self.fields.first().map(String::as_str)
    }

    fn matches<'a>(&self, row: &impl Fields<'a>, now: f64) -> bool {
        let Some(key) = self.key() else {
            let word = &self.values.join(",");
            return row
                .names()
                .iter()
                .any(|name| row.field(name).is_some_and(|it| contains(&it, word, *name == "id")))
                || STATES.iter().any(
                    |name| matches!(row.field(name), Some(Value::Text(it)) if it.eq_ignore_ascii_case(word)),
                );
        };
        let any = |found: Value<'_>, field: &str| {
            let found =
                if let ("since", Value::Number(at)) = (key, &found) { Value::Time(*at) } else { found };
            self.values.iter().any(|value| has(field, &found, value, now))
        };
        let results = self.fields.iter().filter_map(|name| Some(any(row.field(name)?, name)));
        results.max().unwrap_or_else(|| any(row.attribute(key), ""))
    }
}

fn contains(value: &Value<'_>, word: &str, is_id: bool) -> bool {
    let Value::Text(text) = value else { return false };
    // IDs have random hexadecimal digits, in which a short name such as `a1` or `db` occurs by chance.
    if is_id
        && !text.starts_with('/')
        && word.len() < HEX_WORD_MIN
        && word.bytes().all(|it| it.is_ascii_hexdigit())
    {
        return text.split(|c: char| !c.is_ascii_alphanumeric()).any(|part| part.eq_ignore_ascii_case(word));
    }
    let (text, word) = (text.as_bytes(), word.as_bytes());
    text.windows(word.len()).any(|part| part.eq_ignore_ascii_case(word))
}

fn has(field: &str, found: &Value<'_>, wanted: &str, now: f64) -> bool {
    let is_id = field == "id" || field.ends_with("_id");
    match found {
        Value::Text(path) if PATHS.contains(&field) && path.starts_with('/') => path_has(path, wanted),
        Value::Text(text) => text_has(text, wanted, is_id),
        Value::Texts(texts) => texts.iter().any(|text| text_has(text, wanted, is_id)),
        Value::Count(count) => number_has(*count as f64, wanted),
        Value::Number(number) => number_has(*number, wanted),
        Value::Time(at) => parse_abbreviated(wanted).ok().is_none_or(|age| *at >= now - age.as_secs_f64()),
        Value::Absent | Value::Named(_) | Value::Amounts(_) => false,
    }
}

/// Matches a path such as `/eng/shop/web`, or what follows one of its slashes. With `=`, only the first slash is optional.
fn path_has(path: &str, wanted: &str) -> bool {
    let ends = path.match_indices('/').map(|(at, _)| &path[at + 1..]).take(if wanted.starts_with('=') {
        1
    } else {
        usize::MAX
    });
    [path].into_iter().chain(ends).any(|it| text_has(it, wanted, false))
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

    struct Task(Map<String, serde_json::Value>);

    impl<'a> Fields<'a> for &'a Task {
        fn names(&self) -> &[&str] {
            &["id", "name"]
        }

        fn field(&self, name: &str) -> Option<Value<'a>> {
            self.0.get(name).map(Value::of_json)
        }

        fn attribute(&self, name: &str) -> Value<'a> {
            if name == "rack" { Value::text("r1") } else { Value::Absent }
        }
    }

    #[test]
    fn terms_match_rows_as_documented() {
        let row = r#"{"id":"web.1f-77ab","name":"My Web","state":"running","agent":"a71.example.org","agent_id":"8f3c-0000-S12",
            "role":"eng/ml","cpus":2,"at":1000,"health":null,"user":"/ops/ada","service":"/eng/shop/web","admin":true,"teams":{"eng":1}}"#;
        let task = Task(serde_json::from_str(row).unwrap());
        let matches_row = |text: &str| Filter::parse(text).unwrap().matches(&&task, 1100.0);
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
            "service:web service:shop/web service:/eng/shop/web service:shop/ service:=/eng/shop/web",
            "admin:true teams:eng",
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
            "service:/web",
            "service:eb",
            "service:=web",
            "user:ada",
            "name:my-web",
            "service:shop",
            "not:running",
            "not:healthy",
            "web spark",
            "zone:z1",
        ] {
            assert!(!matches_row(text), "{text}");
        }
        let error = Filter::parse(&"x".repeat(1 << 20)).unwrap_err().to_string();
        assert!(error.contains("4000 bytes"), "{error:?}");
        assert_eq!(Filter::parse("mem:>1G"), Err(FilterError::NotANumber("1g".to_owned())));
        let filter = Filter::parse("web state:a rack:r1 agent:b").unwrap();
        let error = filter.check(&["state", "agent_id"], None).unwrap_err().to_string();
        assert_eq!(error, "`rack:` is unknown; a filter has words, and state:, agent_id:");
        assert_eq!(filter.check(&["state", "agent_id"], Some(&|key| key == "rack")), Ok(()));
    }
}
