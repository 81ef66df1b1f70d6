//! `mesos deploy`: creates or updates services from Compose files, Marathon's JSON, or a program with actors.

mod actors;
mod archives;
mod build;
mod compose;
mod stateful;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::Args;
use mesos_services_api::marathon::responses::Info;
use mesos_services_api::marathon::{apps_in, groups_in, ignored_fields};
use mesos_services_api::stacks::{Apply, Change};
use serde_json::{Map, Value};

use self::archives::Archives;
use self::compose::{ComposeFlags, Translated};
use self::stateful::Stateful;
use crate::commands::services::{DeploymentFlags, Services, request};
use crate::error::CommandError;
use crate::output::counted;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos deploy                               the Compose file of this directory, as the services /STACK/SERVICE
  mesos deploy compose.yaml prod.yaml        the second file overrides the first
  mesos deploy --build                       first build and push the images of services with `build`
  mesos deploy --service=web                 only web, and what it depends on
  mesos deploy --dry-run                     print the plan without applying it
  mesos deploy --prune                       also remove the stack's services that are not in the file
  mesos deploy web.json                      services in JSON, such as an export of another scheduler (docs/migration.md)
  mesos deploy target/release/counter        the actors that a program declares (docs/deployed-actors.md)
  mesos deploy shop/                         a directory's Compose file, or else all of its JSON files

Applies the files as the next revision of their stack (docs/rollbacks.md), and waits until that has ended. Exits with 0 if it is good
or its canaries await promotion, 1 if it has failed or a service is down, 2 if a spec is invalid, 6 if another revision takes its place, 7 if it takes longer than --timeout, and 8 if
--dry-run would change something. The scheduler continues after a timeout.")]
pub(crate) struct DeployFlags {
    /// Compose or JSON files, directories of them, or one program. Use `-` for stdin. Defaults to the files in COMPOSE_FILE, or the Compose file of the current
    /// directory.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Remove the stack's services that are not in the files, once all others are ready. JSON files need a group, such as
    /// --prune=/shop, or `/` for all groups. Named volumes are kept; the volumes of each instance are deleted.
    #[arg(long = "prune", value_name = "GROUP", num_args = 0..=1, require_equals = true)]
    prune: Option<Option<String>>,
    /// For JSON files: what to do with new services that have volumes under another scheduler: skip them, or create them. Their
    /// persistent volumes start empty. By default, nothing is deployed if there are any.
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
    let usage = |why: String| Err(CommandError::Usage(why).into());
    if let Some(program) = flags.files.iter().find(|file| actors::is_program(file)) {
        if flags.files.len() > 1 {
            return usage(format!("`{}` is a program; deploy it separately", program.display()));
        }
        return actors::deploy(program, &flags);
    }
    let mut options = flags.compose.options();
    if !flags.files.is_empty() {
        // Files on the command line take precedence, as under Compose. A directory's `.env` can still set the variable.
        options.environment.remove("COMPOSE_FILE");
    }
    let here = [PathBuf::from(".")];
    let mut files = Definitions::default();
    for file in if flags.files.is_empty() { &here[..] } else { &flags.files } {
        let project =
            if file.is_dir() { options.locate_files(file).map_err(compose::invalid)? } else { Vec::new() };
        match &project[..] {
            [] if flags.files.is_empty() => {
                return usage("this directory has no compose.yaml; name the files to deploy".to_owned());
            }
            [] => read(file, &mut files)?,
            _ if !files.compose.is_empty() => {
                return usage(format!(
                    "`{}` is another Compose project; deploy it separately",
                    file.display()
                ));
            }
            project => project.iter().try_for_each(|file| read(file, &mut files))?,
        }
    }
    match (files.compose.is_empty(), files.apps.is_empty()) {
        (false, true) => deploy_project(&files.compose, &options, &flags),
        (false, false) => usage("Compose files and JSON files are deployed separately".to_owned()),
        (true, true) => usage("the files define no services".to_owned()),
        (true, false) if flags.compose == ComposeFlags::default() => import(files, &flags),
        (true, false) => usage(
            "--stack, --build, --env-file, --profile, --pull, --service and --strict apply only to Compose files"
                .to_owned(),
        ),
    }
}

fn check_pruned_group(flags: &DeployFlags, stack: &str) -> anyhow::Result<()> {
    if flags.prune.iter().flatten().any(|group| group.trim_matches('/') != stack.trim_matches('/')) {
        bail!(CommandError::Usage(format!(
            "these files are the stack {stack}; pass --prune without a group"
        )));
    }
    Ok(())
}

fn deploy_project(
    files: &[mesos_compose::File],
    options: &mesos_compose::Options,
    flags: &DeployFlags,
) -> anyhow::Result<ExitCode> {
    let Translated { id, project, mut stack } =
        compose::translate(files, options, &flags.compose, &flags.go)?;
    check_pruned_group(flags, &id)?;
    if flags.go.change.dry_run {
        stack
            .builds
            .keys()
            .for_each(|id| eprintln!("{id}: a dry run builds nothing, so the plan assumes a new image"));
    } else {
        build::build_and_push(&mut stack)?;
    }
    let archives = Archives::pack(&mut stack)?;
    let source = match files {
        [file] => file.text.clone(),
        _ => {
            files.iter().map(|it| format!("---\n# {}\n{}\n", it.path.display(), it.text.trim_end())).collect()
        }
    };
    let change = Change::Deploy {
        stack: id.clone(),
        services: stack.services.clone(),
        prune: flags.prune.is_some(),
        keep: stack.inactive.clone(),
        pull: flags.compose.pull,
        source: Some(source),
        project,
    };
    let services = flags.go.services()?;
    let planned_secrets = stack.secrets.keys().cloned().collect();
    let apply = Apply { planned_secrets, ..request(change) };
    let confirmed =
        flags.go.confirm(&services, apply, |plan| flags.compose.check_plan(plan).map(|()| None))?;
    if !flags.go.change.dry_run {
        archives.upload(&services.client, &id)?;
        compose::store_secrets(&stack, &services.client)?;
    }
    flags.go.execute(&services, confirmed)
}

/// Deploys definitions in Marathon's format.
fn import(mut files: Definitions, flags: &DeployFlags) -> anyhow::Result<ExitCode> {
    if flags.prune == Some(None) {
        bail!(CommandError::Usage(
            "with JSON files, --prune needs a group, such as --prune=/shop".to_owned(),
        ));
    }
    let services = flags.go.services()?;
    let running = running(&services)?;
    let new = files.apps.iter().filter(|(id, _)| !running.contains_key(*id));
    stateful::resolve(
        &stateful::hazards(new, &files.exported, &services.client),
        flags.stateful,
        &mut files.apps,
    )?;
    if !files.dumped.is_empty() {
        let info: Info = services.ask("GET", "/v2/info")?;
        drop_foreign_roles(&mut files, &running, &info.marathon_config.mesos_role);
    }
    let Definitions { apps, groups, exported, .. } = files;
    let change = Change::Import {
        apps: documents(apps),
        groups: documents(groups),
        prune: flags.prune.clone().flatten(),
    };
    let confirmed = flags
        .go
        .confirm(&services, request(change), |plan| Ok(stateful::overwritten(plan, &running, &exported)))?;
    flags.go.execute(&services, confirmed)
}

fn documents(by_id: BTreeMap<String, Value>) -> Vec<Map<String, Value>> {
    let document = |(id, value): (String, Value)| {
        let Value::Object(mut fields) = value else { return None };
        fields.insert("id".to_owned(), id.into());
        Some(fields)
    };
    by_id.into_iter().filter_map(document).collect()
}

/// Removes the roles of another scheduler from the apps of a dump. `own` is this scheduler's default role.
fn drop_foreign_roles(files: &mut Definitions, running: &BTreeMap<String, Value>, own: &str) {
    let mut counts = BTreeMap::<String, u32>::new();
    for (id, app) in files.apps.iter_mut().filter(|(id, _)| files.dumped.contains(*id)) {
        let group = id.rsplit_once('/').and_then(|(group, _)| group.split('/').nth(1));
        let present = running.get(id).and_then(|it| it["role"].as_str());
        let mut removed = remove_other_roles(app, &[Some(own), group, present]);
        let settings = group.and_then(|it| files.groups.get(&format!("/{it}")));
        if own == "*"
            && !settings.is_some_and(|it| it["enforceRole"] == true)
            && stateful::persistent_volumes(app).is_some()
        {
            // The scheduler assigns this role again, because `*` cannot have volumes.
            removed.remove("marathon");
        }
        removed.into_iter().for_each(|role| *counts.entry(role).or_default() += 1);
    }
    for (role, n) in counts {
        let apps = counted(n.into(), "app");
        eprintln!("the role {role} is dropped from {apps}; a scheduler with --services_role={role} keeps it");
    }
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

/// Returns the current app definitions, normalized by [`apps_in`].
fn running(services: &Services) -> anyhow::Result<BTreeMap<String, Value>> {
    let mut running = BTreeMap::new();
    let mut reply: BTreeMap<String, Vec<Value>> = services.ask("GET", "/v2/apps")?;
    for app in reply.remove("apps").unwrap_or_default() {
        // Another scheduler may accept definitions that this version cannot parse.
        match apps_in(app.clone()) {
            Ok(apps) => running.extend(apps),
            Err(_) => _ = running.insert(app["id"].as_str().unwrap_or_default().to_owned(), app),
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
    for field in ignored_fields(document.clone()) {
        eprintln!("warning: `{shown}`: ignored: {field}");
    }
    let found = apps_in(document).map_err(|why| CommandError::Usage(format!("`{shown}`: {why}")))?;
    for (id, app) in found {
        files.dumped.extend(is_dump.then(|| id.clone()));
        files.exported.extend(is_export.then(|| id.clone()));
        if files.apps.insert(id.clone(), app).is_some() {
            bail!(CommandError::Usage(format!("{id} is defined twice, the second time in `{shown}`")));
        }
    }
    Ok(())
}
