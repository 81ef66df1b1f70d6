//! Warnings about the persistent volumes of apps and pods.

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

/// Returns a warning if an app with an image has a persistent volume that is mounted only in the sandbox.
pub(crate) fn outside_the_image(app: &Value) -> Option<String> {
    let container = Some(&app["container"]).filter(|it| it["docker"].is_object())?;
    let volumes = container["volumes"].as_array()?;
    let mut paths = volumes
        .iter()
        .filter(|it| it["persistent"].is_object())
        .filter_map(|it| it["containerPath"].as_str());
    let path =
        paths.find(|path| !path.starts_with('/') && volumes.iter().all(|it| it["hostPath"] != *path))?;
    Some(format!(
        "the volume `{path}` is mounted at $MESOS_SANDBOX/{path}. If the image keeps its data elsewhere, that data is lost at \
         each restart: use the absolute path as containerPath"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_relative_volume_of_an_image_gets_a_warning_unless_it_is_mapped() {
        let warns =
            |volumes| outside_the_image(&json!({"container": {"docker": {}, "volumes": volumes}})).is_some();
        let at = |path| json!({"containerPath": path, "persistent": {}});
        assert!(warns(json!([at("data")])));
        assert!(!warns(json!([at("/data")])));
        assert!(!warns(json!([at("data"), {"containerPath": "/data", "hostPath": "data"}])));
    }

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
