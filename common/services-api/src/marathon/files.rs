//! Parses app definition files, whether handwritten or exported from Marathon.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::definition::{self, App, IgnoredField, NO_PODS, RequestBudget};
use super::groups::GroupReader;
use crate::spec::{Invalid, PathId, PathIdError, ServiceSpec};

/// Why a document does not define valid apps.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum DocumentError {
    #[error("{id} is defined twice")]
    Duplicate { id: PathId },
    #[error("{name} is a pod, but {NO_PODS}")]
    Pod { name: String },
    #[error("app {name}: {}", .why.describe())]
    App { name: String, why: Invalid },
    #[error("group {id}: {why}")]
    GroupId { id: String, why: PathIdError },
    #[error("group {id}: {reason}")]
    Group { id: PathId, reason: String },
    #[error("expected an app, a group, or a list of apps, but found `{other}`")]
    UnexpectedValue { other: Value },
}

/// What has been read from a document.
#[derive(Default)]
struct Contents {
    services: BTreeMap<PathId, Option<ServiceSpec>>,
    ignored: Vec<IgnoredField>,
}

/// Returns the fields of `document` that [`apps_in`] drops, up to its first error.
pub fn ignored_fields(document: Value) -> Vec<IgnoredField> {
    let mut contents = Contents::default();
    let _ = read(document, &mut contents);
    contents.ignored
}

/// Returns the apps in `document` by ID, with all defaults filled in. The document may be one
/// definition, a list, a group, or a response from `/v2/apps` or `/v2/groups`.
///
/// # Errors
///
/// Returns a user-facing message that names the invalid definition and field.
pub fn apps_in(document: Value) -> Result<BTreeMap<String, Value>, DocumentError> {
    let mut contents = Contents::default();
    read(document, &mut contents)?;
    let written = |(id, spec): (PathId, Option<ServiceSpec>)| {
        Some((id.to_string(), serde_json::json!(App::of(&id, &spec?))))
    };
    Ok(contents.services.into_iter().filter_map(written).collect())
}

/// Returns the group settings in `document` by group ID. Only settings that the document specifies are
/// included, so that the others can stay unchanged. Use [`apps_in`] to validate the document.
pub fn groups_in(document: &Value) -> BTreeMap<String, Value> {
    let mut found = BTreeMap::new();
    match document {
        Value::Array(list) => found.extend(list.iter().flat_map(groups_in)),
        Value::Object(group) if is_group(group) => add_settings(document, &PathId::root(), &mut found),
        _ => {}
    }
    found
}

fn is_group(object: &Map<String, Value>) -> bool {
    object.contains_key("apps") || object.contains_key("groups")
}

fn add_settings(group: &Value, parent: &PathId, found: &mut BTreeMap<String, Value>) {
    let Ok(id) = PathId::resolve(group["id"].as_str().unwrap_or("/"), parent) else { return };
    let mut settings = Map::new();
    if let Some(needs) = group["dependencies"].as_array() {
        let needs = needs.iter().filter_map(|need| PathId::resolve(need.as_str()?, &id.parent()).ok());
        settings.insert("dependencies".to_owned(), needs.map(|need| need.to_string()).collect());
    }
    if let Some(enforces) = group["enforceRole"].as_bool() {
        settings.insert("enforceRole".to_owned(), enforces.into());
    }
    if !settings.is_empty() {
        found.insert(id.to_string(), settings.into());
    }
    group["groups"].as_array().into_iter().flatten().for_each(|inner| add_settings(inner, &id, found));
}

fn add(id: PathId, service: ServiceSpec, contents: &mut Contents) -> Result<(), DocumentError> {
    match contents.services.insert(id.clone(), Some(service)) {
        Some(_) => Err(DocumentError::Duplicate { id }),
        None => Ok(()),
    }
}

fn read(document: Value, contents: &mut Contents) -> Result<(), DocumentError> {
    match document {
        Value::Array(list) => list.into_iter().try_for_each(|document| read(document, contents)),
        Value::Object(mut object) => {
            if let Some(app @ Value::Object(_)) = object.remove("app") {
                return read(app, contents);
            }
            if is_group(&object) {
                return read_root(&object, contents);
            }
            let name = object.get("id").and_then(Value::as_str).unwrap_or("without an id").to_owned();
            let mut budget = RequestBudget::default();
            if object.contains_key("containers") {
                return Err(DocumentError::Pod { name });
            }
            let (id, service) = definition::read_within(object, &PathId::root(), &mut budget)
                .map_err(|why| DocumentError::App { name, why })?;
            contents.ignored.extend(budget.ignored);
            add(id, service, contents)
        }
        other => Err(DocumentError::UnexpectedValue { other }),
    }
}

fn read_root(group: &Map<String, Value>, contents: &mut Contents) -> Result<(), DocumentError> {
    let id = group.get("id").and_then(Value::as_str).unwrap_or("/");
    let id = PathId::resolve(id, &PathId::root())
        .map_err(|why| DocumentError::GroupId { id: id.to_owned(), why })?;
    let no_groups = BTreeMap::new();
    let allow_all = |_: &PathId, _: &mut Map<String, Value>| Ok::<(), Invalid>(());
    let mut reader = GroupReader::new(&no_groups, &allow_all);
    reader.read(group, &id).map_err(|why| DocumentError::Group { id: id.clone(), reason: why.describe() })?;
    let changes = reader.finish();
    contents.services.extend(changes.services);
    contents.ignored.extend(changes.budget.ignored);
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn ids(document: Value) -> Result<Vec<String>, DocumentError> {
        apps_in(document).map(|apps| apps.into_keys().collect())
    }

    #[test]
    fn all_forms_are_read() {
        let app = json!({"id": "web", "cmd": "x"});
        let group = json!({"id": "/", "apps": [], "groups": [{"id": "/shop", "apps": [{"id": "/shop/web", "cmd": "x", "tasksRunning": 1}]}]});
        assert_eq!(ids(app.clone()).unwrap(), ["/web"]);
        assert_eq!(ids(json!([app, group])).unwrap(), ["/shop/web", "/web"]);
        assert_eq!(ids(json!({"app": app})).unwrap(), ["/web"]);
        assert_eq!(ids(json!({"apps": [app]})).unwrap(), ["/web"]);
    }

    #[test]
    fn errors_name_the_invalid_field() {
        let wrong = json!([{"id": "web", "cmd": "x", "instances": "many"}]);
        let why = ids(wrong).unwrap_err().to_string();
        assert!(why.starts_with("app web: /instances: invalid type"), "{why}");
        let inner = json!({"id": "shop", "apps": [{"id": "web"}]});
        assert!(ids(inner).unwrap_err().to_string().starts_with("group /shop: /apps/0/: AppDefinition must"));
        assert!(ids(json!(7)).is_err());
        assert_eq!(
            ids(json!({"id": "p", "containers": []})),
            Err(DocumentError::Pod { name: "p".to_owned() })
        );
    }

    #[test]
    fn a_scheduler_response_equals_its_definition() {
        let written = json!({"id": "/web", "cmd": "x", "instances": 3});
        let mut answered = apps_in(written.clone()).unwrap().remove("/web").unwrap();
        answered["version"] = "2015-09-25T15:13:48.343Z".into();
        answered["tasksRunning"] = 3.into();
        assert_eq!(apps_in(answered), apps_in(written));
    }
}
