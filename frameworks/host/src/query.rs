//! Validates query parameters so that none is silently ignored: `DELETE …?dryRun=true` must not delete.

use libprocess::http::Request;
use libprocess::quoted;

/// The maximum query length in bytes. Filters are evaluated for every service or job.
const BYTES_MAX: usize = 4096;

/// A query parameter that a path supports, with its name.
#[derive(Clone, Copy)]
pub enum Parameter {
    /// `true` or `false`. A flag without a value is true.
    Flag(&'static str),
    /// Any string.
    Text(&'static str),
    /// A whole number.
    Number(&'static str),
    /// One of the given words, with an optional prefix such as `apps.`. May be repeated.
    Word(&'static str, &'static [&'static str]),
}

/// The reason a query was rejected.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    #[error("the query is longer than {BYTES_MAX} bytes")]
    TooLong,
    #[error("the parameter `{}` is not supported; supported: {}", quoted(.name), list(.known))]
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
pub fn has_flag(request: &Request, name: &str) -> bool {
    request.query.get(name).is_some_and(|value| value.is_empty() || value.eq_ignore_ascii_case("true"))
}

/// Rejects unknown parameters and invalid values. Any parameter may be `false`, because clients send their
/// defaults to every path. `_` is ignored, because browser libraries add it for cache busting.
pub fn check_query(request: &Request, known: &[Parameter]) -> Result<(), QueryError> {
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
