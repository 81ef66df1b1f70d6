//! `mesos deploy`: makes the cluster as files describe it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use frameworks::services::{apps_in, groups_in};
use serde_json::{Value, json};

use super::GoFlags;
use super::api::{Services, id, is_pod, path_of, path_of_pod};
use super::follow::Started;
use super::plan::Plan;
use crate::client::encoded;
use crate::output::{counted, print};
use crate::refusal::Refusal;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos deploy web.json                      an app, or a list of apps
  mesos deploy shop/                         all apps and pods in the files of a directory
  curl old:8080/v2/groups | mesos deploy -   the apps of a Marathon
  mesos deploy web.json --dry-run            only say what would change
  mesos deploy shop/ --prune=/shop           also end the apps of the group that are not in the files

Definitions have the form of Marathon's. It waits until everything runs, and exits with 0 then; with 2 if a definition is wrong, 6 if
another change is in the way, 7 if it takes longer than --timeout, and 8 if --dry-run would change something. A change that is not
complete goes on. `mesos apps rollback` takes an app back.")]
pub(crate) struct DeployFlags {
    /// Files or directories with definitions in JSON. `-` is the standard input.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Remove the apps of this group that the files do not have, with the data in their persistent volumes. `/` stands for all.
    #[arg(long = "prune", value_name = "GROUP")]
    prune: Option<String>,
    #[command(flatten)]
    go: GoFlags,
}

/// What the files have, by ids.
#[derive(Default)]
struct Files {
    apps: BTreeMap<String, Value>,
    groups: BTreeMap<String, Value>,
    /// The apps that are from a dump of the root group.
    dumped: BTreeSet<String>,
}

pub(crate) fn run(flags: DeployFlags) -> anyhow::Result<ExitCode> {
    let mut files = Files::default();
    for file in &flags.files {
        read(file, &mut files)?;
    }
    let Files { apps: mut wanted, groups, dumped } = files;
    if wanted.is_empty() {
        return Err(Refusal::Usage("the files have no apps".to_owned()).into());
    }
    let services = flags.go.services()?;
    let running = running(&services)?;
    if !dumped.is_empty() {
        let info = services.get("/info")?;
        let own = info["marathon_config"]["mesos_role"].as_str().unwrap_or("*");
        let mut counts = BTreeMap::<String, u32>::new();
        for (id, app) in wanted.iter_mut().filter(|(id, _)| dumped.contains(*id)) {
            let group = id.rsplit_once('/').and_then(|(group, _)| group.split('/').nth(1));
            let present = running.get(id).and_then(|it| it["role"].as_str());
            for role in remove_other_roles(app, &[Some(own), group, present]) {
                *counts.entry(role).or_default() += 1;
            }
        }
        for (role, n) in counts {
            let apps = counted(n.into(), "app");
            eprintln!(
                "the role {role} is left out of {apps}; a scheduler with --services_role={role} keeps it"
            );
        }
    }
    let ends = match &flags.prune {
        Some(group) => {
            let group = format!("/{}", group.trim_matches('/'));
            let is_within = |id: &&String| {
                group == "/" || id.strip_prefix(&group).is_some_and(|rest| rest.starts_with('/'))
            };
            if !running.keys().chain(wanted.keys()).any(|id| is_within(&id)) {
                return Err(Refusal::NotFound(format!(
                    "--prune: the group {group} has no apps, here or in the files"
                ))
                .into());
            }
            running.keys().filter(is_within).filter(|id| !wanted.contains_key(*id)).cloned().collect()
        }
        None => BTreeSet::new(),
    };
    let mut plan = Plan::new(&running, wanted, &ends);
    if !groups.is_empty() {
        plan.add_groups(&groups_in(&services.get("/groups?embed=group.groups")?), groups);
    }
    carry_out(&plan, &services, &flags.go)
}

/// Removes the roles that are not `allowed` from a definition, and returns them. Marathon writes its own default role into every
/// definition, and a scheduler with another one refuses that.
fn remove_other_roles(app: &mut Value, allowed: &[Option<&str>]) -> BTreeSet<String> {
    let is_allowed = |role: &Value| allowed.contains(&role.as_str());
    let mut removed = Vec::new();
    if !is_allowed(&app["role"]) {
        removed.extend(app.as_object_mut().and_then(|app| app.remove("role")));
    }
    let at = if is_pod(app) { "/scheduling/placement" } else { "" };
    if let Some(Value::Object(fields)) = app.pointer_mut(at)
        && let Some(Value::Array(roles)) = fields.get_mut("acceptedResourceRoles")
        && !roles.is_empty()
    {
        removed.extend(roles.extract_if(.., |role| *role != "*" && !is_allowed(role)));
        if roles.is_empty() {
            roles.push("*".into());
        }
    }
    removed.iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Says what the plan changes, does it, and waits for it.
pub(super) fn carry_out(plan: &Plan, services: &Services, go: &GoFlags) -> anyhow::Result<ExitCode> {
    let wanted = plan.wanted();
    // An earlier attempt may have stored a definition that never ran.
    let unchanged = || Started::unchanged(services, plan.unchanged());
    if wanted.is_empty() && plan.ends().chain(plan.groups()).next().is_none() {
        print(&format!("{}\n", plan.text()));
        return if go.change.dry_run { Ok(ExitCode::SUCCESS) } else { go.wait(services, unchanged()?) };
    }
    if !go.change.dry_run {
        print(&format!("{}\n", plan.text()));
    }
    go.change.go_on(&if go.change.dry_run { plan.text() } else { plan.in_short() }, plan.asks())?;
    let (pods, apps): (Vec<_>, Vec<_>) = wanted.into_iter().partition(is_pod);
    if !pods.is_empty() || plan.groups().next().is_some() {
        // This takes several changes. A wrong definition in the last one must not leave the others done.
        let with_id = |(id, settings): (&str, &Value)| {
            let mut group = settings.clone();
            group["id"] = id.into();
            group
        };
        let groups: Vec<_> = plan.groups().filter(|(id, _)| *id != "/").map(with_id).collect();
        let all = json!({ "apps": apps, "pods": pods, "groups": groups });
        services.ask("PUT", &go.path("/groups?partialUpdate=true&dryRun=true"), Some(&all))?;
    }
    // Groups come first: they decide the roles of their apps, and the order in which these start.
    for (id, settings) in plan.groups() {
        services.ask("PUT", &format!("/groups/{}", encoded(id.trim_matches('/'))), Some(settings))?;
    }
    let mut all = Vec::new();
    if !apps.is_empty() {
        let ids = apps.iter().map(|app| id(app).to_owned()).collect();
        let path = go.path("/apps?partialUpdate=false");
        all.push(Started::of(&services.ask("PUT", &path, Some(&apps.into()))?, ids));
    }
    // Each is a change of its own.
    for pod in pods {
        let id = id(&pod).to_owned();
        let (method, path) =
            if plan.is_new(&id) { ("POST", "/pods".to_owned()) } else { ("PUT", path_of_pod(&id)) };
        services.ask(method, &go.path(&path), Some(&pod))?;
        all.push(Started::of_pod(services, id)?);
    }
    for (id, old) in plan.ends() {
        if is_pod(old) {
            services.ask("DELETE", &go.path(&path_of_pod(id)), None)?;
            all.push(Started::of_pod(services, id.to_owned())?);
            continue;
        }
        let said = services.ask("DELETE", &go.path(&path_of(id)), None)?;
        all.push(Started::of(&said, vec![id.to_owned()]));
    }
    all.extend(unchanged()?);
    go.wait(services, all)
}

/// The definitions of what runs, in the form of [`apps_in`].
pub(super) fn running(services: &Services) -> anyhow::Result<BTreeMap<String, Value>> {
    let mut running = BTreeMap::new();
    let pods = services.get("/pods")?;
    for app in services.apps()?.into_iter().chain(pods.as_array().cloned().unwrap_or_default()) {
        // Another scheduler may allow more than this version understands.
        match apps_in(app.clone()) {
            Ok(apps) => running.extend(apps),
            Err(_) => _ = running.insert(id(&app).to_owned(), app),
        }
    }
    Ok(running)
}

/// Adds the apps of a file, or of all files below a directory.
fn read(path: &Path, files: &mut Files) -> anyhow::Result<()> {
    let shown = path.display();
    if path.is_dir() {
        let entries = std::fs::read_dir(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let entries = entries.with_context(|| format!("could not read `{shown}`"))?;
        let mut entries: Vec<_> = entries.iter().map(std::fs::DirEntry::path).collect();
        entries.sort();
        // A link to a directory may lead in a circle.
        let is_wanted = |path: &Path| {
            path.extension().is_some_and(|it| it.eq_ignore_ascii_case("json"))
                || path.is_dir() && !path.is_symlink()
        };
        for path in entries {
            if is_wanted(&path) {
                read(&path, files)?;
            } else if !path.iter().any(|part| part == ".git") {
                eprintln!("skipping `{}`: not a .json file", path.display());
            }
        }
        return Ok(());
    }
    let text = if path == Path::new("-") {
        let mut text = String::new();
        std::io::stdin().read_to_string(&mut text).map(|_| text)
    } else {
        std::fs::read_to_string(path)
    };
    let text = text.with_context(|| format!("could not read `{shown}`"))?;
    let document: Value = serde_json::from_str(&text)
        .map_err(|error| Refusal::Usage(format!("`{shown}` is not JSON: {error}")))?;
    files.groups.extend(groups_in(&document));
    let is_dump = document["id"] == "/";
    let found = apps_in(document).map_err(|why| Refusal::Usage(format!("`{shown}`: {why}")))?;
    for (id, app) in found {
        files.dumped.extend(is_dump.then(|| id.clone()));
        if files.apps.insert(id.clone(), app).is_some() {
            return Err(Refusal::Usage(format!("{id} is defined twice, the second time in `{shown}`")).into());
        }
    }
    Ok(())
}
