//! Keeps an import from starting a stateful app without its data, or beside the instance that still uses the data.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use mesos_api::v1::Resource;
use mesos_services_api::marathon::App;
use mesos_services_api::stacks::{Action, Plan};
use serde::Deserialize;
use serde_json::Value;

use crate::change::volume_id;
use crate::client::Client;
use crate::error::CommandError;
use crate::output::megabytes;

/// What to do with new apps whose data belongs to another scheduler.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stateful {
    Skip,
    Create,
}

/// Returns whether a document was exported from a scheduler, which writes a `version` into every definition.
pub(super) fn is_export(document: &Value) -> bool {
    match document {
        Value::Array(list) => list.iter().any(is_export),
        Value::Object(fields) => {
            let mut nested = ["app", "apps", "groups"].iter().filter_map(|key| fields.get(*key));
            document["version"].is_string() || nested.any(is_export)
        }
        _ => false,
    }
}

/// Returns why each of the `new` apps cannot simply be created, by ID. `exported` has the IDs from an [export](is_export).
pub(super) fn hazards<'a>(
    new: impl Iterator<Item = (&'a String, &'a Value)>,
    exported: &BTreeSet<String>,
    client: &Client,
) -> BTreeMap<String, String> {
    let mut marathons = None;
    let mut hazard = |id: &String, app: &Value| {
        let is_exported = exported.contains(id);
        let Some(volumes) = persistent_volumes(app) else {
            let external = external_volume(app)?;
            return is_exported.then(|| {
                format!(
                    "{id} would mount the external volume `{external}`, which its old instance may still use"
                )
            });
        };
        let empty = format!("{id} would start on new, empty volumes: {volumes}");
        if is_exported {
            return Some(empty);
        }
        // Marathon names a volume `APP#PATH#UUID`.
        let prefix = format!("{}#", id.trim_start_matches('/').replace('/', "_"));
        let all = marathons.get_or_insert_with(|| volumes_of_marathon(client));
        let (host, old) = all.iter().find(|(_, volume)| volume.starts_with(&prefix))?;
        Some(format!("{empty}, although Marathon has the volume {old} on {host}"))
    };
    new.filter_map(|(id, app)| Some((id.clone(), hazard(id, app)?))).collect()
}

/// Lists the definition's persistent volumes, such as `data (10 MB)`. `None` if it has none.
pub(super) fn persistent_volumes(definition: &Value) -> Option<String> {
    let app = App::deserialize(definition).ok()?.to_spec().ok()?.template;
    let shown = app.persistent_volumes().map(|(path, it)| format!("{path} ({})", megabytes(it.size as f64)));
    shown.reduce(|all, one| format!("{all}, {one}"))
}

fn external_volume(app: &Value) -> Option<&str> {
    app["container"]["volumes"].as_array()?.iter().find_map(|it| it["external"]["name"].as_str())
}

/// Returns a warning if an export changes existing apps with volumes. They may have been stopped to copy their data.
pub(super) fn overwritten(
    plan: &Plan,
    running: &BTreeMap<String, Value>,
    exported: &BTreeSet<String>,
) -> Option<String> {
    let has_volumes = |app| persistent_volumes(app).is_some() || external_volume(app).is_some();
    let changed = plan.services().into_iter().filter(|(id, it)| {
        it.action != Action::Unchanged && exported.contains(*id) && running.get(*id).is_some_and(has_volumes)
    });
    let ids = changed.map(|(id, _)| id.clone()).reduce(|all, one| format!("{all}, {one}"))?;
    Some(format!(
        "the export changes existing apps with volumes: {ids}. Do not continue while their data is being copied"
    ))
}

/// Returns the hostname and the ID of each persistent volume that Marathon has created.
fn volumes_of_marathon(client: &Client) -> Vec<(String, String)> {
    let is_marathons = |volume: &&Resource| {
        let mut labels = volume.reservations.iter().flat_map(|it| &it.labels).flat_map(|it| &it.labels);
        labels.any(|label| label.key == "marathon_framework_id")
    };
    let agents = client.agents().unwrap_or_else(|error| {
        eprintln!("warning: could not check whether Marathon has volumes of the new apps: {error}");
        Vec::new()
    });
    let of_agents = agents.iter().map(|agent| {
        let ids = agent.total_resources.iter().filter(is_marathons).filter_map(volume_id);
        ids.map(|id| (agent.agent_info.hostname.clone(), id.to_owned()))
    });
    of_agents.flatten().collect()
}

/// Applies the user's choice to the apps that have `hazards`.
///
/// # Errors
///
/// `Conflict` if there is a hazard and no choice.
pub(super) fn resolve(
    hazards: &BTreeMap<String, String>,
    choice: Option<Stateful>,
    wanted: &mut BTreeMap<String, Value>,
) -> Result<(), CommandError> {
    match choice {
        Some(Stateful::Create) => hazards.values().for_each(|why| eprintln!("warning: {why}")),
        Some(Stateful::Skip) => {
            for id in hazards.keys() {
                eprintln!("skipping {id}: it has volumes");
                wanted.remove(id);
            }
            for (id, app) in wanted.iter() {
                for path in app["dependencies"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                    let group = format!("{path}/");
                    for skipped in hazards.keys().filter(|it| *it == path || it.starts_with(&group)) {
                        eprintln!("warning: {id} depends on {skipped}, and starts without it");
                    }
                }
            }
        }
        None if hazards.is_empty() => {}
        None => {
            let lines: String = hazards.values().map(|why| format!("\n  {why}")).collect();
            return Err(CommandError::Conflict(format!(
                "nothing was deployed, because an import does not move data:{lines}\nPass --stateful=skip to deploy only the other apps, or --stateful=create to create these too. See docs/migration.md#apps-with-volumes"
            )));
        }
    }
    Ok(())
}
