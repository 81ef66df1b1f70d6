//! Checks the query of a request, so that no parameter is ignored: `DELETE …?dryRun=true` must not delete.

use libprocess::http::Request;
use libprocess::quoted;

/// The longest query. Filters are applied to every app or job.
const BYTES_MAX: usize = 4096;

/// A parameter that a path understands, by its name.
#[derive(Clone, Copy)]
pub(crate) enum Parameter {
    /// `true` or `false`. Without a value it is true.
    Flag(&'static str),
    Text(&'static str),
    Number(&'static str),
    /// One of these words, after any prefix such as `apps.`. It may be repeated.
    Word(&'static str, &'static [&'static str]),
}

/// Why a query is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    #[error("the query is longer than {BYTES_MAX} bytes")]
    TooLong,
    #[error("the parameter `{}` is not supported here; supported: {}", quoted(.name), list(.known))]
    Unknown { name: String, known: Vec<&'static str> },
    #[error("the parameter `{name}` must be {expected}")]
    Value { name: &'static str, expected: String },
}

fn list(names: &[&str]) -> String {
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

impl Parameter {
    fn name(&self) -> &'static str {
        let (Parameter::Flag(name)
        | Parameter::Text(name)
        | Parameter::Number(name)
        | Parameter::Word(name, _)) = self;
        name
    }
}

/// Whether a [`Parameter::Flag`] is set.
pub(crate) fn has_flag(request: &Request, name: &str) -> bool {
    request.query.get(name).is_some_and(|value| value.is_empty() || value.eq_ignore_ascii_case("true"))
}

/// Refuses parameters that are not `known`, and values that make no sense. Any parameter may be `false`, because clients send
/// their defaults to every path. Browser libraries add `_` to defeat caches.
pub(crate) fn check_query(request: &Request, known: &[Parameter]) -> Result<(), QueryError> {
    if request.query_string.len() > BYTES_MAX {
        return Err(QueryError::TooLong);
    }
    for (name, value) in &request.query {
        let is_false = value.eq_ignore_ascii_case("false");
        let Some(parameter) = known.iter().find(|it| it.name() == name) else {
            if is_false || matches!(name.as_str(), "" | "_") {
                continue;
            }
            return Err(QueryError::Unknown {
                name: name.clone(),
                known: known.iter().map(Parameter::name).collect(),
            });
        };
        let expected = match parameter {
            Parameter::Flag(_) if !is_false && !has_flag(request, name) => "true or false".to_owned(),
            Parameter::Number(_) if value.parse::<usize>().is_err() => "a whole number".to_owned(),
            Parameter::Word(_, words) => {
                // `query` has only the last value of a repeated parameter.
                let pairs = request.query_string.split('&').filter_map(|pair| pair.split_once('='));
                let mut values =
                    pairs.filter(|(key, _)| key == name).map(|(_, value)| value).chain([value.as_str()]);
                if values.all(|it| it.is_empty() || words.contains(&it.rsplit('.').next().unwrap_or(it))) {
                    continue;
                }
                format!("one of {}", list(words))
            }
            _ => continue,
        };
        return Err(QueryError::Value { name: parameter.name(), expected });
    }
    Ok(())
}
