//! `mesos run`, `apps` and `deploy`: manage long-running services.
//!
//! | module | purpose |
//! | --- | --- |
//! | `api` | scheduler API client |
//! | `data` | warnings about deleted persistent volumes |
//! | `define` | flags that define an app |
//! | `policy` | flags that control upgrades |
//! | `plan` | the diff between definition files and the cluster |
//! | `list`, `show` | app listings |
//! | `follow`, `rollout` | wait for deployments, and report their progress and failures |
//! | `addresses` | checks that the agents serve published ports |
//! | `why` | explains why an app is waiting |

mod addresses;
pub(crate) mod api;
pub(crate) mod data;
pub(crate) mod define;
pub(crate) mod follow;
pub(crate) mod list;
pub(crate) mod plan;
pub(crate) mod policy;
mod publish;
pub(crate) mod rollout;
pub(crate) mod schedule;
mod show;
pub(crate) mod why;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgAction, Args, Subcommand};
use mesos_services::responses::AppRow;
use serde_json::Value;

use self::api::subresource;
pub(crate) use self::api::{SchedulerFlags, Services, id, path_of};
use self::define::DefinitionFlags;
use self::follow::StartedChange;
use self::plan::Plan;
use self::policy::PolicyFlags;
use crate::change::ChangeFlags;
use crate::error::CommandError;
use crate::flags;
use crate::output::{counted, outln};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos apps                                 list apps with their instance counts
  mesos apps show web                        show an app's instances and versions
  mesos apps scale web 5                     scale to five instances
  mesos apps update web --image=web:2        a rolling upgrade
  mesos apps update web --canaries=1         begin later upgrades with one canary
  mesos apps promote web                     continue an upgrade past its canaries
  mesos apps rollback web                    roll back to the last healthy version
  mesos apps remove web --yes                remove without confirmation

`mesos run` starts an app, `mesos logs app:web` shows its output, and `mesos why app:web` why it waits.")]
pub(crate) struct AppsFlags {
    #[command(subcommand)]
    change: Option<AppsCommand>,
    #[command(flatten)]
    list: list::AppListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum AppsCommand {
    /// Set the number of instances.
    Scale {
        #[arg(value_name = "APP")]
        name: String,
        #[arg(value_name = "INSTANCES")]
        instances: u32,
        #[command(flatten)]
        go: DeploymentFlags,
    },
    /// Update an app's definition with a rolling upgrade.
    ///
    /// If the new version keeps crashing or misses --deadline, the app is rolled back and the exit code is 1. With
    /// canaries, the command exits with 0 once they await promotion.
    Update {
        #[arg(value_name = "APP")]
        name: String,
        #[command(flatten)]
        definition: Box<DefinitionFlags>,
        #[command(flatten)]
        policy: PolicyFlags,
        #[command(flatten)]
        go: DeploymentFlags,
    },
    /// Replace all instances with a rolling restart.
    Restart {
        #[arg(value_name = "APP", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        go: DeploymentFlags,
    },
    /// Continue an upgrade that waits at its canaries, or that was paused.
    ///
    /// --force promotes canaries that are not stable yet.
    Promote {
        #[arg(value_name = "APP")]
        name: String,
        #[command(flatten)]
        go: DeploymentFlags,
    },
    /// Roll an app back to its last healthy version, or to a version listed by `mesos apps show`.
    Rollback {
        #[arg(value_name = "APP")]
        name: String,
        #[arg(value_name = "VERSION")]
        version: Option<String>,
        #[command(flatten)]
        go: DeploymentFlags,
    },
    /// Stop and remove apps, and delete their persistent volumes.
    ///
    /// A group with a trailing slash, such as /shop/, stands for all of its apps. Named volumes are kept.
    Remove {
        #[arg(value_name = "APP", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        go: DeploymentFlags,
    },
}

/// Flags shared by the commands that start a deployment.
#[derive(Args, Debug, Clone)]
pub(crate) struct DeploymentFlags {
    /// How long to wait for the deployment. On timeout the exit code is 7 and the deployment continues.
    #[arg(long = "timeout", value_name = "DURATION", default_value = "10mins", value_parser = flags::duration)]
    timeout: Duration,
    /// Wait for the deployment to finish. --no-wait returns immediately.
    #[arg(long = "wait", default_value_t = true, action = ArgAction::Set)]
    wait: bool,
    /// Override deployments in progress for the same apps.
    #[arg(long = "force", default_value_t = false, action = ArgAction::Set)]
    pub(crate) force: bool,
    /// Whether the definitions are earlier ones. The scheduler then drops the changes that wait for them.
    #[arg(skip)]
    pub(crate) is_rollback: bool,
    #[command(flatten)]
    pub(crate) change: ChangeFlags,
    #[command(flatten)]
    at: SchedulerFlags,
}

impl DeploymentFlags {
    pub(crate) fn services(&self) -> anyhow::Result<Services> {
        Ok(self.at.of(self.change.client()?))
    }

    /// Appends the `force` parameter to a request path.
    pub(crate) fn path(&self, path: &str) -> String {
        let separator = if path.contains('?') { '&' } else { '?' };
        format!("{path}{separator}force={}", self.force)
    }

    pub(crate) fn wait(&self, services: &Services, all: Vec<StartedChange>) -> anyhow::Result<ExitCode> {
        // With --service, the masters may be out of reach.
        let client = services.client.clone().without_leader_wait();
        if super::masters::is_restore_pending(&client).unwrap_or(false) {
            eprintln!("stored, but not deployed until the restore is accepted; see `mesos masters diff`");
        } else if self.wait {
            follow::follow(services, &all, self.timeout)?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

pub(crate) fn run(flags: AppsFlags) -> anyhow::Result<ExitCode> {
    match flags.change {
        None => list::run(flags.list),
        Some(AppsCommand::Scale { name, instances, go }) => change(&name, &go, |services, app| {
            // Marathon itself has no views.
            refuse_if_blocked(&list::row(services, id(app)).unwrap_or_default())?;
            app["instances"] = instances.into();
            Ok(())
        }),
        Some(AppsCommand::Update { definition, policy, .. })
            if definition.is_empty() && policy.is_empty() =>
        {
            Err(CommandError::Usage(
                "nothing to update; `mesos apps update --help` lists the flags".to_owned(),
            )
            .into())
        }
        Some(AppsCommand::Update { name, definition, policy, go }) => {
            change(&name, &go, |_, app| update(app, &definition, &policy))
        }
        Some(AppsCommand::Restart { names, go }) => restart(&names, &go),
        Some(AppsCommand::Promote { name, go }) => promote(&name, &go),
        Some(AppsCommand::Rollback { name, version, go }) => rollback(&name, version, &go),
        Some(AppsCommand::Remove { names, go }) => remove(&names, &go),
    }
}

fn update(app: &mut Value, definition: &DefinitionFlags, policy: &PolicyFlags) -> anyhow::Result<()> {
    app.as_object_mut().map_or(Ok(()), |app| definition.apply(app))?;
    policy.apply(app);
    Ok(())
}

/// Refuses to scale or restart a blocked app, because that would take effect only at some later time.
fn refuse_if_blocked(row: &AppRow) -> Result<(), CommandError> {
    let Some(failed) = &row.blocked_by else { return Ok(()) };
    Err(CommandError::Conflict(format!(
        "nothing was changed: {} is blocked, because {failed} has failed. First deploy a correction, or run `mesos apps restart {failed}`",
        row.id
    )))
}

/// Applies `change` to an app's definition and deploys the result.
fn change(
    name: &str,
    go: &DeploymentFlags,
    change: impl FnOnce(&Services, &mut Value) -> anyhow::Result<()>,
) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let app = services.find_json(name)?;
    let old = definition(&app)?;
    let mut new = old.clone();
    change(&services, &mut new)?;
    if old["instances"] == 0 {
        // The app may have been stopped for a rename, after which the same program uses its volumes under another ID.
        let is_same_program = |other: &Value| {
            ["/container/docker/image", "/cmd", "/args", "/env", "/extensions/process/entrypoint"]
                .iter()
                .all(|it| other.pointer(it) == app.pointer(it))
        };
        let others = services.apps()?.into_iter().filter(is_same_program).map(|it| (id(&it).to_owned(), it));
        data::check_renames(&others.collect(), &[(id(&app).to_owned(), new.clone())].into())?;
    }
    let plan = plan(id(&app), old, &new)?;
    super::deploy::apply_plan(&plan, &services, go)
}

fn plan(id: &str, old: Value, new: &Value) -> anyhow::Result<Plan> {
    if let Some(field) = mesos_services::ignored_fields(new.clone()).first() {
        return Err(CommandError::Usage(format!("{id}: {field}")).into());
    }
    let wanted = mesos_services::apps_in(new.clone()).map_err(|why| CommandError::Usage(why.to_string()))?;
    Ok(Plan::new(&[(id.to_owned(), old)].into(), wanted, &Default::default()))
}

/// Extracts the definition from a scheduler response, dropping the status fields.
fn definition(app: &Value) -> anyhow::Result<Value> {
    let mut apps =
        mesos_services::apps_in(app.clone()).map_err(|why| CommandError::Usage(why.to_string()))?;
    Ok(apps.remove(id(app)).unwrap_or_default())
}

/// Looks up apps, and returns their definitions and their rows in the list.
fn find_all(services: &Services, names: &[String]) -> anyhow::Result<(Vec<Value>, Vec<AppRow>)> {
    let apps = names.iter().map(|name| services.find_json(name)).collect::<Result<Vec<_>, _>>()?;
    let rows = apps.iter().map(|app| list::row(services, id(app))).collect::<Result<_, _>>()?;
    Ok((apps, rows))
}

fn restart(names: &[String], go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let (apps, rows) = find_all(&services, names)?;
    rows.iter().try_for_each(refuse_if_blocked)?;
    if let Some(row) = rows.iter().find(|row| row.instances == 0) {
        let why = format!("{0} has no instances to restart; `mesos apps scale {0} 1` starts one", row.id);
        return Err(CommandError::Conflict(why).into());
    }
    go.change
        .confirm(&format!("{} will be replaced in a rolling restart", instances_of(&rows)), apps.len() > 1)?;
    let all = start_each(&apps, "restarted", |app| {
        let path = go.path(&subresource(app, "restart"));
        StartedChange::of(services.ask("POST", &path, None)?, vec![id(app).to_owned()])
    })?;
    go.wait(&services, all)
}

fn promote(name: &str, go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let app = services.find_json(name)?;
    go.change.confirm(&format!("{}: the old instances will be replaced", id(&app)), false)?;
    let started = StartedChange::unchanged(&services, [id(&app)].into_iter())?;
    services.ask("POST", &go.path(&format!("{}/promote", rollout::path_of(id(&app)))), None)?;
    outln!("{}: promoted", id(&app));
    go.wait(&services, started)
}

fn rollback(name: &str, version: Option<String>, go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let app = services.find_json(name)?;
    let id = id(&app);
    let version = match version {
        Some(version) => version,
        None => {
            let healthy = rollout::status(&services, id)?.and_then(|it| it.rollback_version);
            let why = format!(
                "no earlier version of {id} is known to be healthy; name one from `mesos apps show {id}`. An earlier version of a one-off service runs again"
            );
            healthy.ok_or(CommandError::Conflict(why))?.to_string()
        }
    };
    let earlier = definition(&services.get(&subresource(&app, &format!("versions/{version}")))?)?;
    let running = BTreeMap::from([(id.to_owned(), definition(&app)?)]);
    let plan = Plan::new(&running, [(id.to_owned(), earlier)].into(), &Default::default());
    // A rollback usually targets a deployment that is still in progress.
    let go = DeploymentFlags { force: true, is_rollback: true, ..go.clone() };
    super::deploy::apply_plan(&plan, &services, &go)
}

/// Replaces each name such as `/shop/` with the IDs in that group.
fn expand_groups(services: &Services, names: &[String]) -> anyhow::Result<Vec<String>> {
    let mut expanded = Vec::new();
    for name in names {
        let prefix = format!("/{}/", name.trim_matches('/'));
        let rows = if name.ends_with('/') { list::rows(services, "")? } else { Vec::new() };
        let ids: Vec<_> = rows.into_iter().map(|row| row.id).filter(|id| id.starts_with(&prefix)).collect();
        expanded.extend(if ids.is_empty() { vec![name.clone()] } else { ids });
    }
    Ok(expanded)
}

fn remove(names: &[String], go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let (mut apps, rows) = find_all(&services, &expand_groups(&services, names)?)?;
    // The scheduler refuses to remove a failed service, such as a migration, before the services that it blocks. Check that
    // here too, before any other app is removed.
    let blocked = list::rows(&services, "state:blocked")?;
    let is_removed = |app: &str| rows.iter().any(|row| row.id == app);
    for row in blocked.iter().filter(|row| !go.force && !is_removed(&row.id)) {
        if let Some(failed) = row.blocked_by.as_deref().filter(|failed| is_removed(failed)) {
            let why = format!(
                "nothing was changed: {} waits for {failed}, and would be deployed without it. Remove both, or pass --force",
                row.id
            );
            return Err(CommandError::Conflict(why).into());
        }
    }
    apps.sort_by_key(|app| blocked.iter().all(|row| row.id != id(app)));
    let deleted = data::warnings(apps.iter());
    go.change.confirm(&format!("{} will be stopped{deleted}", instances_of(&rows)), true)?;
    if let Some(deleted) = deleted.strip_prefix("; ") {
        outln!("{deleted}");
    }
    let all = start_each(&apps, "removed", |app| {
        let said = services.ask("DELETE", &go.path(&path_of(id(app))), None)?;
        StartedChange::of(said, vec![id(app).to_owned()]).map(StartedChange::removal)
    })?;
    go.wait(&services, all)
}

/// Starts a change of each app. If one is refused, says which apps are already being changed. `done` is a past participle.
fn start_each(
    apps: &[Value],
    done: &str,
    start: impl Fn(&Value) -> anyhow::Result<StartedChange>,
) -> anyhow::Result<Vec<StartedChange>> {
    let start = |(n, app)| {
        start(app).inspect_err(|_| {
            apps[..n].iter().for_each(|app| eprintln!("{} is being {done}", id(app)));
            if n > 0 {
                eprintln!("stopped at {}", id(app));
            }
        })
    };
    apps.iter().enumerate().map(start).collect()
}

/// `/web, /db: 4 instances`
fn instances_of(rows: &[AppRow]) -> String {
    let names: Vec<_> = rows.iter().map(|row| &*row.id).collect();
    let instances = rows.iter().map(|row| row.running as f64).sum();
    format!("{}: {}", names.join(", "), counted(instances, "instance"))
}
