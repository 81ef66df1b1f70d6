//! Compares the JSON of an earlier release with the JSON of the current build.

use serde_json::Value;

/// Panics unless `new` has all of `old`. Only objects may have grown, by more fields.
#[track_caller]
pub(crate) fn assert_keeps(what: &str, old: &Value, new: &Value) {
    let losses = losses(what, old, new);
    assert!(losses.is_empty(), "{} differences:\n{}", losses.len(), losses.join("\n"));
}

fn losses(path: &str, old: &Value, new: &Value) -> Vec<String> {
    let mut found = Vec::new();
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (name, old) in old {
                match new.get(name) {
                    Some(new) => found.extend(losses(&format!("{path}.{name}"), old, new)),
                    None => found.push(format!("{path}.{name} was {old}, and is missing")),
                }
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (n, (old, new)) in old.iter().zip(new).enumerate() {
                found.extend(losses(&format!("{path}[{n}]"), old, new));
            }
        }
        _ if old == new => {}
        _ => found.push(format!("{path} was {old}, and is {new}")),
    }
    found
}

#[test]
fn only_a_new_field_is_no_loss() {
    use serde_json::json;

    let old = json!({"jobs": [{"id": 1, "gpus": null}]});
    assert!(losses("", &old, &json!({"jobs": [{"id": 1, "gpus": null, "more": 2}]})).is_empty());
    for new in [json!([{"id": 2, "gpus": null}]), json!([{"id": 1}]), json!([]), json!([old["jobs"][0], {}])]
    {
        assert_eq!(losses("", &old, &json!({"jobs": new})).len(), 1, "{new}");
    }
}
