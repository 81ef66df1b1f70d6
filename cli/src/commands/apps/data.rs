//! Warnings about the persistent volumes of apps.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use mesos_services::definition::extensions::volumes::name_label;
use serde_json::Value;

use crate::error::CommandError;
use crate::output::megabytes;

/// Returns a warning that lists the definition's persistent volumes, or `None` if it has none.
///
/// Scaled-down instances keep their volumes, so the warning also applies to an app with no instances.
pub(crate) fn deleted_with(definition: &Value) -> Option<String> {
    let shown = persistent_volumes(definition)?;
    Some(format!("the data in its persistent volumes will be deleted: {shown} of each instance"))
}

/// Lists the definition's persistent volumes, e.g. `logs at /var/log (10 MB)`. `None` if it has none.
pub(crate) fn persistent_volumes(definition: &Value) -> Option<String> {
    let volumes = &definition["container"]["volumes"];
    let persistent = volumes.as_array()?.iter().filter(|volume| volume["persistent"].is_object());
    let shown = persistent.map(|volume| {
        let size = megabytes(volume["persistent"]["size"].as_f64().unwrap_or_default());
        let path = volume["containerPath"].as_str().unwrap_or_default();
        match definition["labels"][name_label(path)].as_str() {
            Some(name) => format!("{name} at {path} ({size})"),
            None => format!("{path} ({size})"),
        }
    });
    shown.reduce(|all, one| format!("{all}, {one}"))
}

/// Concatenates the warnings for several definitions, each as `; ID: warning`. Empty if none has persistent
/// volumes.
pub(crate) fn warnings<'a>(definitions: impl Iterator<Item = &'a Value>) -> String {
    definitions.filter_map(|it| Some(format!("; {}: {}", super::api::id(it), deleted_with(it)?))).collect()
}

/// Returns a warning if the data of an image is likely to miss the persistent volumes of its app.
pub(crate) fn outside_the_image(definition: &Value) -> Option<String> {
    let volumes = &Some(&definition["container"]).filter(|it| it["docker"].is_object())?["volumes"];
    let kept = || persistent(volumes).filter_map(|it| relative(&it["containerPath"]));
    let mapped = || items(volumes).filter_map(|it| relative(&it["hostPath"]));
    if let Some(path) = kept().find(|path| !mapped().any(|it| Path::new(it).starts_with(path))) {
        return Some(in_sandbox(path, "containerPath"));
    }
    let path = mapped().find(|path| !kept().any(|it| Path::new(path).starts_with(it)))?;
    Some(format!(
        "the hostPath `{path}` is in the sandbox and not in a persistent volume, so changes to it are lost at each restart"
    ))
}

/// Returns the name of each mounted persistent or named volume, with the path at which a program sees it.
fn mounts(definition: &Value) -> BTreeSet<(&str, &str)> {
    let volumes = &definition["container"]["volumes"];
    let is_kept = |path: &&str| {
        persistent(volumes)
            .filter_map(|it| relative(&it["containerPath"]))
            .any(|it| Path::new(path).starts_with(it))
    };
    let of_app = items(volumes)
        .filter_map(|it| relative(&it["hostPath"]).filter(is_kept).zip(it["containerPath"].as_str()));
    let named = named_mounts(definition).filter_map(|(path, it)| Some((it["name"].as_str()?, path.as_str())));
    of_app.chain(named).collect()
}

fn named_mounts(app: &Value) -> impl Iterator<Item = (&String, &Value)> {
    app["extensions"]["volumes"].as_object().into_iter().flatten()
}

/// Returns a warning for each path that leads to a volume's data in `old`, but not in `new`.
pub(crate) fn moved_mounts(old: &Value, new: &Value) -> Vec<String> {
    let warning = |(name, path): &(&str, &str)| {
        format!(
            "the volume `{name}` is no longer mounted at {path}. Its data is kept, but a program that still uses {path} will not find it"
        )
    };
    let (before, after) = (mounts(old), mounts(new));
    let mut lost: BTreeSet<_> = before.difference(&after).copied().collect();
    let subpath = |app: &Value, path: &str| app["extensions"]["volumes"][path]["subpath"].clone();
    for &(name, path) in before.intersection(&after) {
        lost.extend((subpath(old, path) != subpath(new, path)).then_some((name, path)));
        // A new mount inside a volume hides that part of it.
        let nested = after.difference(&before).filter(|(_, inner)| Path::new(inner).starts_with(path));
        lost.extend(nested.map(|&(_, inner)| (name, inner)));
    }
    lost.iter().map(warning).collect()
}

/// Rejects renaming a running app that writes to a named volume. The new app would start before the old app stops, and
/// two databases on the same files corrupt them.
pub(crate) fn check_renames(
    running: &BTreeMap<String, Value>,
    wanted: &BTreeMap<String, Value>,
) -> Result<(), CommandError> {
    fn written<'a>(id: &'a str, app: &'a Value) -> impl Iterator<Item = (&'a str, &'a str, &'a String)> {
        let writable =
            named_mounts(app).filter(move |(_, it)| it["readOnly"] != true && app["instances"] != 0);
        writable.filter_map(move |(path, it)| Some((id.rsplit_once('/')?.0, it["name"].as_str()?, path)))
    }
    let dropped = running.iter().filter(|(id, _)| !wanted.contains_key(*id));
    let writers: BTreeMap<_, _> =
        dropped.flat_map(|(id, app)| written(id, app).map(move |it| (it, id))).collect();
    for (id, app) in wanted.iter().filter(|(id, _)| running.get(*id).is_none_or(|it| it["instances"] == 0)) {
        if let Some(((_, name, _), old)) = written(id, app).find_map(|it| writers.get_key_value(&it)) {
            return Err(CommandError::Conflict(format!(
                "{id} and {old} would both write to the volume `{name}`. To rename {old}, first run `mesos apps scale {old} 0`. If they can safely share files, which databases cannot, deploy them together"
            )));
        }
    }
    Ok(())
}

/// Rejects replacing a named volume with a writable copy of a local directory, which would lose all later writes.
/// One stray file in a Compose project's empty `./data` causes that change.
pub(crate) fn check_copies(
    running: &BTreeMap<String, Value>,
    wanted: &BTreeMap<String, Value>,
) -> Result<(), CommandError> {
    for (id, app) in wanted {
        for (path, volume) in running.get(id).into_iter().flat_map(named_mounts) {
            let copy = &app["extensions"]["process"]["files"][path];
            let has_files = copy["entries"].as_object().is_some_and(|it| it.keys().any(|it| !it.is_empty()));
            if has_files && copy["readOnly"] != true {
                let name = volume["name"].as_str().unwrap_or_default();
                return Err(CommandError::Conflict(format!(
                    "{id}: a copy of local files would replace the volume `{name}` at {path}, and writes to it would be lost. To keep the volume, empty the local directory; to ship the files, add `:ro`"
                )));
            }
        }
    }
    Ok(())
}

/// Returns a host path to which the only instance of an app can write. Sockets hold no data, and do not count.
pub(super) fn sole_writers_host_path(app: &Value) -> Option<&str> {
    let is_single = app["instances"].as_u64().unwrap_or(1) == 1;
    let writable = items(&app["container"]["volumes"]).filter(|it| is_single && it["mode"] == "RW");
    writable.filter_map(|it| it["hostPath"].as_str()).find(|it| it.starts_with('/') && !it.ends_with(".sock"))
}

/// Returns a warning if nothing keeps an app on the agent whose host path it writes to.
pub(super) fn left_behind(app: &Value) -> Option<String> {
    let is_placed = items(&app["constraints"])
        .any(|it| matches!(it[1].as_str(), Some("IS" | "LIKE" | "CLUSTER")))
        || app["extensions"]["lifecycle"]["global"] == true
        || named_mounts(app).next().is_some()
        || persistent_volumes(app).is_some();
    let path = sole_writers_host_path(app).filter(|_| !is_placed)?;
    Some(format!(
        "a replacement may start on another agent, without the data in {path}. Unless all agents share that path, use a named volume or a constraint"
    ))
}

/// Returns a warning if a change gives a named volume its second writer. A database's lock file does not protect it,
/// because each container has its own process IDs.
pub(super) fn second_writer(old: &Value, new: &Value) -> Option<String> {
    let is_scaled_out = old["instances"].as_u64()? <= 1 && new["instances"].as_u64()? > 1;
    let may_overlap = new["upgradeStrategy"]["maximumOverCapacity"].as_f64().is_some_and(|it| it > 0.0);
    let (_, volume) = named_mounts(new).find(|(_, it)| it["readOnly"] != true)?;
    let name = volume["name"].as_str()?;
    (is_scaled_out && !may_overlap).then(|| {
        format!(
            "all instances will write to the same files in the volume `{name}`, which corrupts a database"
        )
    })
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn persistent(volumes: &Value) -> impl Iterator<Item = &Value> {
    items(volumes).filter(|it| it["persistent"].is_object())
}

fn relative(path: &Value) -> Option<&str> {
    path.as_str().filter(|it| !it.starts_with('/')).map(|it| it.trim_start_matches("./"))
}

fn in_sandbox(path: &str, field: &str) -> String {
    format!(
        "the volume `{path}` is mounted at $MESOS_SANDBOX/{path}. If the image keeps its data elsewhere, that data is lost at \
         each restart: use the absolute path as {field}"
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_writer_that_can_leave_its_host_path_gets_a_warning() {
        let app = |mode: &str, constraints: Value| json!({"constraints": constraints, "container": {"volumes": [{"hostPath": "/srv", "mode": mode}]}});
        assert!(left_behind(&app("RW", json!([]))).is_some());
        assert!(left_behind(&app("RO", json!([]))).is_none());
        assert!(left_behind(&app("RW", json!([["hostname", "IS", "a"]]))).is_none());
    }

    #[test]
    fn moving_a_mount_gets_a_warning() {
        let definitions = |path: &str| {
            [
                json!({"container": {"volumes": [{"containerPath": "db", "persistent": {}}, {"containerPath": path, "hostPath": "db"}]}}),
                json!({"extensions": {"volumes": {path: {"name": "db"}}}}),
            ]
        };
        for (old, new) in definitions("/a").iter().zip(&definitions("/b")) {
            assert_eq!((moved_mounts(old, old).len(), moved_mounts(old, new).len()), (0, 1), "{old}");
        }
    }

    #[test]
    fn hiding_a_part_of_a_volume_gets_a_warning() {
        let app = |volumes| json!({"extensions": {"volumes": volumes}});
        for volumes in [
            json!({"/a": {"name": "db", "subpath": "x"}}),
            json!({"/a": {"name": "db"}, "/a/b": {"name": "new"}}),
        ] {
            assert_eq!(moved_mounts(&app(json!({"/a": {"name": "db"}})), &app(volumes)).len(), 1);
        }
    }

    #[test]
    fn a_volume_does_not_turn_into_a_writable_copy() {
        let apps = |it: Value| BTreeMap::from([("/a/db".to_owned(), json!({"extensions": it}))]);
        let running = apps(json!({"volumes": {"/data": {"name": "data"}}}));
        let allows = |copy: Value| {
            check_copies(&running, &apps(json!({"process": {"files": {"/data": copy}}}))).is_ok()
        };
        assert!(!allows(json!({"entries": {"": {}, "notes": {}}})));
        assert!(allows(json!({"entries": {"": {}, "notes": {}}, "readOnly": true})));
        assert!(allows(json!({"entries": {"": {}}})));
    }

    #[test]
    fn a_writer_is_renamed_only_while_it_is_stopped() {
        let apps = |ids: &[&str], n: u32| -> BTreeMap<_, _> {
            let app = json!({"instances": n, "extensions": {"volumes": {"/data": {"name": "data"}}}});
            ids.iter().map(|id| ((*id).to_owned(), app.clone())).collect()
        };
        let allows = |n, ids: &[&str]| check_renames(&apps(&["/a/db"], n), &apps(ids, 1)).is_ok();
        assert!(!allows(1, &["/a/pg"]));
        let renamed = apps(&["/a/db"], 0).into_iter().chain(apps(&["/a/pg"], 1)).collect();
        assert!(check_renames(&renamed, &apps(&["/a/db"], 1)).is_err());
        assert!(allows(0, &["/a/pg"]) && allows(1, &["/a/db", "/a/pg"]) && allows(1, &["/b/pg"]));
    }

    #[test]
    fn a_relative_volume_of_an_image_gets_a_warning_unless_it_is_mapped() {
        let warns =
            |volumes| outside_the_image(&json!({"container": {"docker": {}, "volumes": volumes}})).is_some();
        let at = |path| json!({"containerPath": path, "persistent": {}});
        assert!(warns(json!([at("data")])));
        assert!(!warns(json!([at("/data")])));
        assert!(!warns(json!([at("data"), {"containerPath": "/data", "hostPath": "./data/db"}])));
        assert!(warns(json!([{"containerPath": "/data", "hostPath": "data"}])));
    }

    #[test]
    fn only_persistent_volumes_of_apps_are_named() {
        let host = json!({"containerPath": "etc", "hostPath": "/etc"});
        let all = [
            json!({"id": "/web", "container": {"volumes": [host]}}),
            json!({"id": "/db", "container": {"volumes": [host, {"containerPath": "files", "persistent": {"size": 10}}]}}),
        ];
        assert_eq!(
            warnings(all.iter()),
            "; /db: the data in its persistent volumes will be deleted: files (10 MB) of each instance"
        );
    }
}
