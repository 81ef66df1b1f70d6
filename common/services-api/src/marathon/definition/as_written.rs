//! Shows a definition as its client wrote it, for as long as it means the same.
//!
//! Many definitions have the same spec: they differ in the names of their secrets, or in fields without an effect. Tools that
//! compare what they sent with what they get would never converge on one canonical form.

use serde_json::{Value, json};

use super::App;
use crate::spec::ServiceSpec;

/// The annotation that has the [`Differences`] as JSON.
const ANNOTATION: &str = "marathon.as-written";

/// The paths at which a definition differs from the canonical form, each with its value. `null` is an absent field.
type Differences = Vec<(Vec<String>, Value)>;

/// Notes in `spec` what it has lost of `app`.
pub(super) fn record(app: &App, spec: &mut ServiceSpec) {
    let mut differences = Differences::new();
    compare(&json!(app), &json!(App::canonical(&app.id, spec)), &mut Vec::new(), &mut differences);
    if !differences.is_empty() {
        spec.annotations.insert(ANNOTATION.to_owned(), json!(differences).to_string());
    }
}

/// Returns `None` if nothing was recorded, or if another API has since changed what was.
pub(super) fn restore(canonical: &App, spec: &ServiceSpec) -> Option<App> {
    let differences: Differences = serde_json::from_str(spec.annotations.get(ANNOTATION)?).ok()?;
    let mut document = json!(canonical);
    for (path, value) in differences {
        let (name, parents) = path.split_last()?;
        let parent = parents.iter().try_fold(&mut document, |parent, name| child(parent, name))?;
        match parent {
            Value::Object(fields) if value.is_null() => _ = fields.remove(name),
            Value::Object(fields) => _ = fields.insert(name.clone(), value),
            list => *child(list, name)? = value,
        }
    }
    let written: App = serde_json::from_value(document).ok()?;
    (App::canonical(&written.id, &written.to_spec().ok()?) == *canonical && written.id == canonical.id)
        .then_some(written)
}

fn child<'a>(parent: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    match parent {
        Value::Array(list) => list.get_mut(name.parse::<usize>().ok()?),
        object => object.get_mut(name),
    }
}

fn compare(written: &Value, canonical: &Value, path: &mut Vec<String>, differences: &mut Differences) {
    let pairs: Vec<_> = match (written, canonical) {
        _ if written == canonical => return,
        (Value::Object(one), Value::Object(other)) => {
            let names = one.keys().chain(other.keys().filter(|it| !one.contains_key(*it)));
            names.map(|name| (name.clone(), &written[name], &canonical[name])).collect()
        }
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => {
            one.iter().zip(other).enumerate().map(|(n, (one, other))| (n.to_string(), one, other)).collect()
        }
        _ => return differences.push((path.clone(), written.clone())),
    };
    for (name, written, canonical) in pairs {
        path.push(name);
        compare(written, canonical, path, differences);
        path.pop();
    }
}
