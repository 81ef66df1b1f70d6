//! The filter of the lists of services and jobs, such as `web state:waiting,crashing not:stack:/shop`.

use serde_json::{Map, Value};

/// The fields that a term can name.
const KEYS: [&str; 6] = ["id", "kind", "name", "stack", "state", "user"];

/// A term names another field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{}:` is unknown; filter by a part of a name, or by {}:", libprocess::quoted(.0), KEYS.join(":, "))]
pub struct UnknownKey(String);

/// Returns whether a row matches every term. A term is a part of the row's ID or name, its state, or `KEY:VALUE,…`, optionally
/// after `not:`. `id:` matches a part, and `id:=` the whole. A dash stands for a space in a state.
///
/// # Errors
/// [`UnknownKey`], for any row.
pub fn matches(row: &Map<String, Value>, filter: &[&str]) -> Result<bool, UnknownKey> {
    let text = |name: &str| row.get(name).and_then(Value::as_str).unwrap_or_default();
    let is = |key: &str, value: &str| text(key) == value || text(key).replace(' ', "-") == value;
    let mut all = true;
    for term in filter {
        let (is_wanted, term) = term.strip_prefix("not:").map_or((true, *term), |term| (false, term));
        let term = term.replace('"', "");
        let is_fulfilled = match term.split_once(':') {
            None => text("id").contains(&term) || text("name").contains(&term) || is("state", &term),
            Some(("id", id)) => id.strip_prefix('=').map_or(text("id").contains(id), |id| text("id") == id),
            Some((key, values)) if KEYS.contains(&key) => values.split(',').any(|it| is(key, it)),
            Some((key, _)) => return Err(UnknownKey(key.to_owned())),
        };
        all &= is_fulfilled == is_wanted;
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn all_terms_have_to_match() {
        let Value::Object(row) = json!({"id": "/shop/web", "state": "timed out"}) else {
            panic!("an object")
        };
        for (filter, expected) in [
            ("", true),
            ("web", true),
            ("web state:timed-out,crashing", true),
            ("not:state:timed-out", false),
            ("not:db", true),
            ("id:=/shop", false),
            ("id:\"=/shop/web\"", true),
            ("timed-out", true),
            ("user:ada", false),
        ] {
            let terms: Vec<_> = filter.split_whitespace().collect();
            assert_eq!(matches(&row, &terms), Ok(expected), "{filter}");
        }
        assert!(matches(&row, &["rack:r1"]).unwrap_err().to_string().starts_with("`rack:` is unknown"));
    }
}
