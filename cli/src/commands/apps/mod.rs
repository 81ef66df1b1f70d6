//! `mesos run`, `apps` and `deploy`: manage long-running services. The service scheduler runs inside the
//! masters or as a standalone `mesos service`.
//!
//! | module | purpose |
//! | --- | --- |
//! | `api` | scheduler API client |
//! | `data` | warnings about deleted persistent volumes |
//! | `define` | flags that define an app |
//! | `plan` | the diff between definition files and the cluster |
//! | `list`, `show` | app listings |
//! | `follow` | waits for deployments |
//! | `why` | explains why an app is waiting |

pub(crate) mod api;
pub(crate) mod data;
pub(crate) mod define;
pub(crate) mod follow;
mod list;
pub(crate) mod plan;
mod publish;
mod show;
pub(crate) mod why;

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgAction, Args, Subcommand};
use mesos_services::responses::Versions;
use serde_json::Value;

use self::api::App;
pub(crate) use self::api::{SchedulerFlags, Services, id, path_of};
use self::define::DefinitionFlags;
use self::follow::StartedChange;
use self::plan::Plan;
use crate::change::ChangeFlags;
use crate::error::CommandError;
use crate::flags;
use crate::output::{counted, outln};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos apps                                 list apps and their instance counts
  mesos apps show web                        show an app's instances and versions
  mesos apps scale web 5                     scale to five instances
  mesos apps update web --image=web:2        a rolling upgrade
  mesos apps rollback web                    roll back to the previous version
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
    Update {
        #[arg(value_name = "APP")]
        name: String,
        #[command(flatten)]
        definition: Box<DefinitionFlags>,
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
    /// Roll an app back to its previous version, or to one listed by `mesos apps show`.
    Rollback {
        #[arg(value_name = "APP")]
        name: String,
        #[arg(value_name = "VERSION")]
        version: Option<String>,
        #[command(flatten)]
        go: DeploymentFlags,
    },
    /// Stop and remove apps, and delete their persistent volumes.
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
    force: bool,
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
        // A standalone scheduler can be used without access to the masters.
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
        Some(AppsCommand::Scale { name, instances, go }) => change(&name, &go, |app| {
            app["instances"] = instances.into();
            Ok(())
        }),
        Some(AppsCommand::Update { definition, .. }) if definition.is_empty() => Err(CommandError::Usage(
            "nothing to update; `mesos apps update --help` lists the flags".to_owned(),
        )
        .into()),
        Some(AppsCommand::Update { name, definition, go }) => {
            change(&name, &go, |app| app.as_object_mut().map_or(Ok(()), |app| definition.apply(app)))
        }
        Some(AppsCommand::Restart { names, go }) => restart(&names, &go),
        Some(AppsCommand::Rollback { name, version, go }) => rollback(&name, version, &go),
        Some(AppsCommand::Remove { names, go }) => remove(&names, &go),
    }
}

/// Applies `change` to an app's definition and deploys the result.
fn change(
    name: &str,
    go: &DeploymentFlags,
    change: impl FnOnce(&mut Value) -> anyhow::Result<()>,
) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let app = services.find(name)?;
    let id = app.id().to_owned();
    let old = definition(&app.json)?;
    let mut new = old.clone();
    change(&mut new)?;
    let plan = plan(&id, old, &new)?;
    super::deploy::apply_plan(&plan, &services, go)
}

fn plan(id: &str, old: Value, new: &Value) -> anyhow::Result<Plan> {
    let wanted = mesos_services::apps_in(new.clone()).map_err(|why| CommandError::Usage(why.to_string()))?;
    Ok(Plan::new(&[(id.to_owned(), old)].into(), wanted, &Default::default()))
}

/// Extracts the definition from a scheduler response, dropping the status fields.
fn definition(app: &Value) -> anyhow::Result<Value> {
    let mut apps =
        mesos_services::apps_in(app.clone()).map_err(|why| CommandError::Usage(why.to_string()))?;
    Ok(apps.remove(id(app)).unwrap_or_default())
}

fn restart(names: &[String], go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let apps = names.iter().map(|name| services.find(name)).collect::<Result<Vec<_>, _>>()?;
    if let Some(app) = apps.iter().find(|app| app.spec.instances == 0) {
        let why = format!("{0} has no instances to restart; `mesos apps scale {0} 1` starts one", app.id());
        return Err(CommandError::Conflict(why).into());
    }
    go.change
        .confirm(&format!("{} will be replaced in a rolling restart", instances_of(&apps)), apps.len() > 1)?;
    let all = apps.iter().map(|app| {
        let path = go.path(&format!("{}/restart", path_of(app.id())));
        StartedChange::of(services.ask("POST", &path, None)?, vec![app.id().to_owned()])
    });
    let all = all.collect::<anyhow::Result<_>>()?;
    go.wait(&services, all)
}

fn rollback(name: &str, version: Option<String>, go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let app = services.find(name)?;
    let path = path_of(app.id());
    let version = match version {
        Some(version) => version,
        None => {
            let Versions { versions } = services.get_json(&format!("{path}/versions"))?;
            let before = versions.into_iter().nth(1);
            before.ok_or_else(|| CommandError::Conflict(format!("{} has no previous version", app.id())))?
        }
    };
    let earlier = definition(&services.get(&format!("{path}/versions/{version}"))?)?;
    let plan = plan(app.id(), definition(&app.json)?, &earlier)?;
    // A rollback usually targets a deployment that is still in progress.
    let go = DeploymentFlags { force: true, ..go.clone() };
    super::deploy::apply_plan(&plan, &services, &go)
}

fn remove(names: &[String], go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let apps = names.iter().map(|name| services.find(name)).collect::<Result<Vec<_>, _>>()?;
    let deleted = data::warnings(apps.iter().map(|app| &app.json));
    go.change.confirm(&format!("{} will be stopped{deleted}", instances_of(&apps)), true)?;
    if let Some(deleted) = deleted.strip_prefix("; ") {
        outln!("{deleted}");
    }
    let all = apps.iter().map(|app| {
        let said = services.ask("DELETE", &go.path(&path_of(app.id())), None)?;
        StartedChange::of(said, vec![app.id().to_owned()])
    });
    let all = all.collect::<anyhow::Result<_>>()?;
    go.wait(&services, all)
}

/// `/web, /db: 4 instances`
fn instances_of(apps: &[App]) -> String {
    let names: Vec<_> = apps.iter().map(App::id).collect();
    let instances = apps.iter().map(|app| app.status.tasks_running as f64).sum();
    format!("{}: {}", names.join(", "), counted(instances, "instance"))
}
