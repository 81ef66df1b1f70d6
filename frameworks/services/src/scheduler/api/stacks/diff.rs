//! Lists the fields in which two specs differ. The values of environment variables and files are never shown.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::spec::ServiceSpec;
use mesos_services_api::marathon::definition::is_blank;

/// Longer values are truncated.
const VALUE_MAX: usize = 60;
const FILES: &str = "files.";

/// Returns a line for each field that differs, such as `resources.mem: 128 → 256`. The prefixes `template.` and `process.` are
/// left out.
pub(super) fn between(old: &ServiceSpec, new: &ServiceSpec) -> Vec<String> {
    let document = |spec: &ServiceSpec| {
        let mut document = json!(ServiceSpec { annotations: Default::default(), ..spec.clone() });
        (document["update"]["capacity"], document["unreachable"]) =
            (json!(spec.capacity()), json!(spec.on_unreachable()));
        for name in ["template", "process"] {
            if let Value::Object(fields) = &mut document
                && let Some(Value::Object(inner)) = fields.remove(name)
            {
                fields.extend(inner);
            }
        }
        document
    };
    let mut lines = Vec::new();
    compare("", &document(old), &document(new), &mut lines);
    lines
}

/// Arrays of equal length are compared element by element. An absent field is null.
pub(super) fn compare(path: &str, old: &Value, new: &Value, lines: &mut Vec<String>) {
    let has_no_entries = |files: &Value| files.is_null() || files.get("archive").is_some();
    let is_leaf =
        path.starts_with("env.") || path.starts_with(FILES) && [old, new].into_iter().any(has_no_entries);
    let empty = Map::new();
    let object = |value| if let &Value::Null = value { Some(&empty) } else { Value::as_object(value) };
    match (old, new, object(old).zip(object(new))) {
        _ if old == new => {}
        (.., Some((old, new))) if !is_leaf => {
            for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
                let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                compare(
                    &path,
                    old.get(name).unwrap_or(&Value::Null),
                    new.get(name).unwrap_or(&Value::Null),
                    lines,
                );
            }
        }
        (Value::Array(old), Value::Array(new), _) if old.len() == new.len() => {
            for (n, (old, new)) in old.iter().zip(new).enumerate() {
                compare(&format!("{path}[{n}]"), old, new, lines);
            }
        }
        _ if !is_leaf && is_blank(old) && is_blank(new) => {}
        _ => lines.push(line(path, old, new)),
    }
}

fn line(path: &str, old: &Value, new: &Value) -> String {
    let verb = if old.is_null() {
        "added"
    } else if new.is_null() {
        "removed"
    } else {
        "changed"
    };
    if path.starts_with("env.") {
        return format!("{path}: {verb}");
    }
    if let Some(file) = path.strip_prefix(FILES) {
        let file = file.replacen(".entries.", "/", 1);
        return match file.strip_suffix(".mode").or(file.strip_suffix(".read_only")) {
            Some(file) => format!("{}: new permissions", file.trim_end_matches('/')),
            None => format!("{}: {verb}", file.strip_suffix(".data").unwrap_or(&file).trim_end_matches('/')),
        };
    }
    let [old, new] = [old, new].map(|value| match value {
        Value::String(text) => text.replace('\n', "\\n"),
        Value::Null => "–".to_owned(),
        Value::Number(number) => number.as_f64().unwrap_or_default().to_string(),
        value => value.to_string(),
    });
    // Keep the first difference in view.
    let n_same = old.chars().zip(new.chars()).take_while(|(old, new)| old == new).count();
    let start = if n_same < VALUE_MAX { 0 } else { n_same - VALUE_MAX / 2 };
    format!("{path}: {} → {}", excerpt(&old, start), excerpt(&new, start))
}

fn excerpt(text: &str, start: usize) -> String {
    let text: String = (start > 0).then_some('…').into_iter().chain(text.chars().skip(start)).collect();
    match text.char_indices().nth(VALUE_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(old: Value, new: Value) -> Vec<String> {
        let [old, new] = [old, new].map(|it| serde_json::from_value(json!({"template": it})).unwrap());
        between(&old, &new)
    }

    #[test]
    fn variables_and_files_are_named_without_their_values() {
        let file = |data| json!({"/key": {"entries": {"": {"data": data, "mode": 256}}}});
        let old = json!({"process": {"env": {"A": "one", "B": "two"}}, "files": file("b25l")});
        let new = json!({"process": {"env": {"A": {"secret": "a"}, "C": ""}}, "files": file("dHdv")});
        assert_eq!(
            lines(old, new.clone()),
            ["env.A: changed", "env.B: removed", "env.C: added", "/key: changed"]
        );
        assert_eq!(lines(json!({}), new), ["env.A: added", "env.C: added", "/key: added"]);
    }

    #[test]
    fn a_change_takes_one_line_that_shows_the_difference() {
        assert_eq!(
            lines(json!({"process": {"command": "a\nb"}}), json!({"process": {"command": "a\nc"}})),
            [r"command: a\nb → a\nc"]
        );
        let long = |end: &str| json!({"process": {"command": "é".repeat(99) + end}});
        let [line] = &lines(long("1"), long("2"))[..] else { panic!("one field differs") };
        assert!(line.contains("é1 → …é") && line.ends_with("é2"), "{line}");
    }
}
