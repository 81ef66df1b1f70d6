//! Warnings about the persistent volumes that are deleted with an app or pod.

use serde_json::Value;

use super::api::is_pod;
use crate::output::megabytes;

/// Returns a warning that lists the definition's persistent volumes, or `None` if it has none.
///
/// Scaled-down instances keep their volumes, so the warning also applies to an app with no instances.
pub(crate) fn deleted_with(definition: &Value) -> Option<String> {
    let (volumes, name) = match is_pod(definition) {
        true => (&definition["volumes"], "name"),
        false => (&definition["container"]["volumes"], "containerPath"),
    };
    let persistent = volumes.as_array()?.iter().filter(|volume| volume["persistent"].is_object());
    let shown = persistent.map(|volume| {
        let size = megabytes(volume["persistent"]["size"].as_f64().unwrap_or_default());
        format!("{} ({size})", volume[name].as_str().unwrap_or_default())
    });
    let shown = shown.reduce(|all, one| format!("{all}, {one}"))?;
    Some(format!("the data in its persistent volumes will be deleted: {shown} of each instance"))
}

/// Concatenates the warnings for several definitions, each as `; ID: warning`. Empty if none has persistent
/// volumes.
pub(crate) fn warnings<'a>(definitions: impl Iterator<Item = &'a Value>) -> String {
    definitions.filter_map(|it| Some(format!("; {}: {}", super::api::id(it), deleted_with(it)?))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_persistent_volumes_of_apps_and_pods_are_named() {
        let host = json!({"containerPath": "etc", "hostPath": "/etc"});
        let all = [
            json!({"id": "/web", "container": {"volumes": [host]}}),
            json!({"id": "/db", "container": {"volumes": [host, {"containerPath": "files", "persistent": {"size": 10}}]}}),
            json!({"id": "/pod", "containers": [], "volumes": [{"name": "tmp"}, {"name": "log", "persistent": {"size": 5}}]}),
        ];
        assert_eq!(
            warnings(all.iter()),
            "; /db: the data in its persistent volumes will be deleted: files (10 MB) of each instance\
             ; /pod: the data in its persistent volumes will be deleted: log (5 MB) of each instance"
        );
    }
}
