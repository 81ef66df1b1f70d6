//! `mesos deploy`: creates or updates apps from Compose files or Marathon's JSON.

mod compose;
mod stateful;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use mesos_services::responses::{Deployment, Info};
use mesos_services::{apps_in, groups_in};
use serde_json::{Value, json};

use self::compose::ComposeFlags;
use self::stateful::Stateful;
use crate::client::percent_encode;
use crate::commands::apps::api::{Services, id, path_of};
use crate::commands::apps::follow::StartedChange;
use crate::commands::apps::plan::Plan;
use crate::commands::apps::{DeploymentFlags, rollout};
use crate::error::CommandError;
use crate::output::{counted, print};

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos deploy compose.yaml                  the services of a Compose file, as the apps /STACK/SERVICE
  mesos deploy compose.yaml prod.yaml        the second file overrides the first
  mesos deploy web.json                      an app, or a list of apps
  mesos deploy shop/                         a directory's Compose file, or else all of its JSON files
  curl old:8080/v2/groups | mesos deploy -   import apps from Marathon
  mesos deploy web.json --dry-run            print the plan without applying it
  mesos deploy shop/ --prune=/shop           also remove apps in /shop that are not in the files

Files use the Compose specification (docs/compose.md) or Marathon's JSON format.

Waits until all instances are running, then exits with 0; with 2 if a definition is invalid, 6 if
another deployment conflicts, 7 if it takes longer than --timeout, and 8 if --dry-run would change something. A deployment
continues after a timeout. `mesos apps rollback` rolls an app back.")]
pub(crate) struct DeployFlags {
    /// Compose or JSON files, or directories of them. Use `-` for stdin.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Remove apps in this group that are not in the files, and delete their persistent volumes. Named volumes are kept, except
    /// the volumes of global services. Use `/` for all groups.
    #[arg(long = "prune", value_name = "GROUP")]
    prune: Option<String>,
    /// What to do with new apps that have volumes under another scheduler, such as Marathon: skip them, or create them. Their
    /// persistent volumes start empty. By default, nothing is deployed if there are such apps.
    #[arg(long = "stateful", value_name = "CHOICE", value_enum)]
    stateful: Option<Stateful>,
    #[command(flatten)]
    compose: ComposeFlags,
    #[command(flatten)]
    go: DeploymentFlags,
}

/// The definitions read from files, keyed by ID.
#[derive(Default)]
struct Definitions {
    apps: BTreeMap<String, Value>,
    groups: BTreeMap<String, Value>,
    /// IDs of the apps that came from a dump of the root group.
    dumped: BTreeSet<String>,
    /// IDs of the apps that were exported from a scheduler.
    exported: BTreeSet<String>,
    /// The files of one Compose project.
    compose: Vec<mesos_compose::File>,
}

pub(crate) fn run(flags: DeployFlags) -> anyhow::Result<ExitCode> {
    let mut files = Definitions::default();
    for file in &flags.files {
        match &mesos_compose::files_in(file)[..] {
            [] => read(file, &mut files)?,
            _ if !files.compose.is_empty() => {
                let why = format!("`{}` is another Compose project; deploy it separately", file.display());
                return Err(CommandError::Usage(why).into());
            }
            project => project.iter().try_for_each(|file| read(file, &mut files))?,
        }
    }
    let Definitions { apps: mut wanted, groups, dumped, exported, compose } = files;
    let (stack_group, stack) = if !compose.is_empty() {
        compose::translate(&compose, &flags.compose, &flags.go).map(|(group, stack)| (Some(group), stack))?
    } else if flags.compose == ComposeFlags::default() {
        Default::default()
    } else {
        let why = "--stack, --env_file, --profile and --strict apply only to Compose files";
        return Err(CommandError::Usage(why.to_owned()).into());
    };
    for (id, app) in &stack.apps {
        if wanted.insert(id.clone(), app.clone()).is_some() {
            return Err(
                CommandError::Usage(format!("{id} is defined in a Compose file and in a JSON file")).into()
            );
        }
    }
    if wanted.is_empty() {
        return Err(CommandError::Usage("the files define no apps".to_owned()).into());
    }
    let services = flags.go.services()?;
    let running = running(&services)?;
    let new = wanted.iter().filter(|(id, _)| !running.contains_key(*id) && !stack.apps.contains_key(*id));
    stateful::resolve(&stateful::hazards(new, &exported, &services.client), flags.stateful, &mut wanted)?;
    // The scheduler writes its default user into definitions, which is no difference from the files.
    let omits_user = |id: &str, app: &Value| {
        app["user"].is_null() && running.get(id).is_some_and(|old| old["user"].is_string())
    };
    if wanted.iter().any(|(id, app)| omits_user(id, app))
        && let Some(user) = services.get_json::<Info>("/info")?.marathon_config.default_user
    {
        for (_, app) in wanted.iter_mut().filter(|(id, app)| omits_user(id, app)) {
            app["user"] = user.as_str().into();
        }
    }
    if !dumped.is_empty() {
        let info: Info = services.get_json("/info")?;
        let own = info.marathon_config.mesos_role.as_str();
        let mut counts = BTreeMap::<String, u32>::new();
        for (id, app) in wanted.iter_mut().filter(|(id, _)| dumped.contains(*id)) {
            let group = id.rsplit_once('/').and_then(|(group, _)| group.split('/').nth(1));
            let present = running.get(id).and_then(|it| it["role"].as_str());
            let mut removed = remove_other_roles(app, &[Some(own), group, present]);
            let is_enforced = group
                .and_then(|it| groups.get(&format!("/{it}")))
                .is_some_and(|it| it["enforceRole"] == true);
            if own == "*" && !is_enforced && super::apps::data::persistent_volumes(app).is_some() {
                // The scheduler assigns this role again, because `*` cannot have volumes.
                removed.remove("marathon");
            }
            for role in removed {
                *counts.entry(role).or_default() += 1;
            }
        }
        for (role, n) in counts {
            let apps = counted(n.into(), "app");
            eprintln!(
                "the role {role} is dropped from {apps}; a scheduler with --services_role={role} keeps it"
            );
        }
    }
    let undefined = || running.keys().filter(|id| !wanted.contains_key(*id) && !stack.inactive.contains(*id));
    let ends = match &flags.prune {
        Some(group) => {
            let group = format!("/{}", group.trim_matches('/'));
            let is_within = |id: &&String| {
                group == "/" || id.strip_prefix(&group).is_some_and(|rest| rest.starts_with('/'))
            };
            if !running.keys().chain(wanted.keys()).any(|id| is_within(&id)) {
                return Err(CommandError::NotFound(format!(
                    "--prune: the group {group} has no apps, here or in the files"
                ))
                .into());
            }
            undefined().filter(is_within).cloned().collect()
        }
        None => BTreeSet::new(),
    };
    if let Some(group) = stack_group {
        for id in undefined().filter(|id| id.starts_with(&format!("{group}/")) && !ends.contains(*id)) {
            eprintln!("warning: {id} is not in the files, and keeps running; --prune={group} removes it");
        }
    }
    for (id, warning) in
        wanted.iter().filter_map(|(id, app)| Some((id, super::apps::data::outside_the_image(app)?)))
    {
        eprintln!("mesos: warning: {id}: {warning}");
    }
    super::apps::data::check_renames(&running, &wanted)?;
    super::apps::data::check_copies(&running, &wanted)?;
    let mut plan = Plan::new(&running, wanted, &ends);
    if !groups.is_empty() {
        plan.add_groups(&groups_in(&services.get("/groups?embed=group.groups")?), groups);
    }
    for id in
        plan.replaced().filter(|id| running.get(*id).is_some_and(|it| it["container"]["docker"].is_object()))
    {
        rollout::warn_of_ephemeral_volumes(id, &rollout::status(&services, id)?.unwrap_or_default());
    }
    // A dry run does not store the secrets, so the scheduler would miss them. A viewer may ask for the plan too.
    if flags.go.change.dry_run
        && stack.secrets.is_empty()
        && !plan.wanted().is_empty()
        && let Err(error) = validate(&plan, &services, &flags.go)
    {
        eprintln!("warning: the scheduler would refuse this change: {error:#}");
    }
    check_removals(&plan, &services, &flags.go)?;
    confirm_plan(&plan, stateful::overwritten(&plan, &exported), &services, &flags.go)?;
    if !flags.go.change.dry_run {
        compose::store_secrets(&stack, &services.client)?;
    }
    execute_plan(&plan, &services, &flags.go)
}

/// Removes the roles that are not in `allowed` from a definition and returns them. Marathon writes its
/// default role into every definition, which a scheduler with a different role would reject.
fn remove_other_roles(app: &mut Value, allowed: &[Option<&str>]) -> BTreeSet<String> {
    let is_allowed = |role: &Value| allowed.contains(&role.as_str());
    let mut removed = Vec::new();
    if !is_allowed(&app["role"]) {
        removed.extend(app.as_object_mut().and_then(|app| app.remove("role")));
    }
    if let Some(Value::Array(roles)) = app.get_mut("acceptedResourceRoles")
        && !roles.is_empty()
    {
        removed.extend(roles.extract_if(.., |role| *role != "*" && !is_allowed(role)));
        if roles.is_empty() {
            roles.push("*".into());
        }
    }
    removed.iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Prints the plan, applies it, and waits for the deployments.
pub(crate) fn apply_plan(plan: &Plan, services: &Services, go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    confirm_plan(plan, None, services, go)?;
    execute_plan(plan, services, go)
}

/// Prints the plan, and asks for confirmation if necessary. With `--dry_run`, fails unless the plan changes nothing.
/// A `risk` is printed as a warning, and always needs confirmation.
fn confirm_plan(
    plan: &Plan,
    risk: Option<String>,
    services: &Services,
    go: &DeploymentFlags,
) -> anyhow::Result<()> {
    // Marathon itself has no views.
    for row in super::apps::list::rows(services, "state:blocked").unwrap_or_default() {
        let is_pending = |failed: &String| match plan.contains(&row.id) {
            true => plan.unchanged().any(|id| id == row.id),
            false => plan.contains(failed),
        };
        let Some(failed) = row.blocked_by.clone().filter(is_pending) else { continue };
        let id = &row.id;
        if !go.is_rollback || plan.contains(id) {
            eprintln!("warning: {id}: an earlier change is pending, and is applied once {failed} succeeds");
        } else if plan.wanted().is_empty() {
            let why = format!(
                "nothing was changed: {failed} already has that definition, and a change of {id} waits for it. Deploy the previous definition of {id} to drop that change"
            );
            return Err(CommandError::Conflict(why).into());
        } else {
            eprintln!("warning: {id}: a change waits for {failed}, and is dropped by the rollback");
        }
    }
    if plan.unchanged().count() == plan.steps.len() {
        print(&format!("{}\n", plan.text()));
        return Ok(());
    }
    if !go.change.dry_run {
        print(&format!("{}\n", plan.text()));
    }
    if let Some(risk) = &risk {
        eprintln!("warning: {risk}");
    }
    go.change.confirm(
        &if go.change.dry_run { plan.text() } else { plan.short_summary() },
        risk.is_some() || plan.needs_confirmation(),
    )
}

/// Fails if the scheduler may refuse a removal, which is requested after the plan's other changes have been applied.
fn check_removals(plan: &Plan, services: &Services, go: &DeploymentFlags) -> anyhow::Result<()> {
    if go.force || go.change.dry_run || plan.removals().next().is_none() || plan.wanted().is_empty() {
        return Ok(());
    }
    let deployments: Vec<Deployment> = services.get_json("/deployments")?;
    let mut affected = deployments.iter().flat_map(|it| &it.affected_apps);
    let Some(id) = affected.find(|id| plan.removals().any(|(removed, _)| removed == *id)) else {
        return Ok(());
    };
    let why =
        format!("nothing was changed: {id} is part of an unfinished deployment; pass --force to remove it");
    Err(CommandError::Conflict(why).into())
}

/// Has the scheduler check the plan's definitions without applying them.
fn validate(plan: &Plan, services: &Services, go: &DeploymentFlags) -> anyhow::Result<()> {
    let apps = plan.wanted();
    let with_id = |(id, settings): (&str, &Value)| {
        let mut group = settings.clone();
        group["id"] = id.into();
        group
    };
    let groups: Vec<_> = plan.groups().filter(|(id, _)| *id != "/").map(with_id).collect();
    let all = json!({ "apps": apps, "groups": groups });
    services.ask("PUT", &go.path("/groups?partialUpdate=true&dryRun=true"), Some(&all)).map(drop)
}

fn execute_plan(plan: &Plan, services: &Services, go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    if go.change.dry_run {
        return Ok(ExitCode::SUCCESS);
    }
    let apps = plan.wanted();
    if plan.groups().next().is_some() {
        // This takes several requests. Validate all definitions first, so that an invalid one cannot leave
        // the plan half applied.
        validate(plan, services, go)?;
    }
    // Groups come first: they determine their apps' roles and start order.
    for (id, settings) in plan.groups() {
        services.ask("PUT", &format!("/groups/{}", percent_encode(id.trim_matches('/'))), Some(settings))?;
    }
    let path_of_change = |path: &str| go.path(path) + if go.is_rollback { "&rollback=true" } else { "" };
    let mut all = Vec::new();
    if !apps.is_empty() {
        let ids = apps.iter().map(|app| id(app).to_owned()).collect();
        let path = path_of_change("/apps?partialUpdate=false");
        all.push(StartedChange::of(services.ask("PUT", &path, Some(&apps.into()))?, ids)?);
    }
    for (id, _) in plan.removals() {
        let said = services.ask("DELETE", &go.path(&path_of(id)), None)?;
        all.push(StartedChange::of(said, vec![id.to_owned()])?.removal());
    }
    // An earlier attempt may have stored a definition that never ran.
    for mut unchanged in StartedChange::unchanged(services, plan.unchanged())? {
        unchanged.retry(services)?;
        all.push(unchanged);
    }
    go.wait(services, all)
}

/// Returns the current app definitions, normalized by [`apps_in`].
pub(crate) fn running(services: &Services) -> anyhow::Result<BTreeMap<String, Value>> {
    let mut running = BTreeMap::new();
    for app in services.apps()? {
        // Another scheduler may accept definitions that this version cannot parse.
        match apps_in(app.clone()) {
            Ok(apps) => running.extend(apps),
            Err(_) => _ = running.insert(id(&app).to_owned(), app),
        }
    }
    Ok(running)
}

/// Reads definitions from a file, or recursively from a directory.
fn read(path: &Path, files: &mut Definitions) -> anyhow::Result<()> {
    let shown = path.display();
    if path.is_dir() {
        let entries = std::fs::read_dir(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let entries = entries.with_context(|| format!("could not read `{shown}`"))?;
        let mut entries: Vec<_> = entries.iter().map(std::fs::DirEntry::path).collect();
        entries.sort();
        // Following symlinks to directories could loop.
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
    if compose::is_compose(path, &text) {
        files.compose.push(mesos_compose::File { path: path.to_owned(), text });
        return Ok(());
    }
    let document: Value = serde_json::from_str(&text)
        .map_err(|error| CommandError::Usage(format!("`{shown}` is not JSON: {error}")))?;
    files.groups.extend(groups_in(&document));
    let (is_dump, is_export) = (document["id"] == "/", stateful::is_export(&document));
    for field in mesos_services::ignored_fields(document.clone()) {
        eprintln!("warning: `{shown}`: ignored: {field}");
    }
    let found = apps_in(document).map_err(|why| CommandError::Usage(format!("`{shown}`: {why}")))?;
    for (id, app) in found {
        files.dumped.extend(is_dump.then(|| id.clone()));
        files.exported.extend(is_export.then(|| id.clone()));
        if files.apps.insert(id.clone(), app).is_some() {
            return Err(
                CommandError::Usage(format!("{id} is defined twice, the second time in `{shown}`")).into()
            );
        }
    }
    Ok(())
}
