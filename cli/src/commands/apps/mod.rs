//! `mesos run`, `apps` and `deploy`: services that keep running. The scheduler that keeps them is in the masters, or it is a
//! `mesos service`.
//!
//! | file | |
//! | --- | --- |
//! | `api` | asks the scheduler |
//! | `data` | names the data that is deleted with an app |
//! | `define` | the flags that describe an app |
//! | `deploy`, `plan` | definitions in files, and how they differ from what runs |
//! | `list`, `show` | what runs |
//! | `follow` | waits until a change is complete |
//! | `why` | explains why an app waits |

mod api;
mod data;
mod define;
pub(crate) mod deploy;
mod follow;
mod list;
mod plan;
pub(crate) mod run;
mod show;
pub(crate) mod why;

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgAction, Args, Subcommand};
use serde_json::Value;

use self::api::{Services, id, path_of};
use self::define::DefinitionFlags;
use self::follow::Started;
use self::plan::Plan;
use super::change::ChangeFlags;
use crate::flags;
use crate::output::counted;
use crate::refusal::Refusal;

pub(crate) use self::api::SchedulerFlags;

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos apps                                 all apps, and how many instances run
  mesos apps show web                        one, with its instances and versions
  mesos apps scale web 5                     five instances
  mesos apps update web --image=web:2        a rolling upgrade
  mesos apps rollback web                    back to what it was before
  mesos apps remove web --yes                end it

`mesos run` starts an app, `mesos logs app:web` shows what its instances write, and `mesos why app:web` why it waits.")]
pub(crate) struct AppsFlags {
    #[command(subcommand)]
    change: Option<Change>,
    #[command(flatten)]
    list: list::AppListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum Change {
    /// Start more instances, or end some.
    Scale {
        #[arg(value_name = "APP")]
        name: String,
        #[arg(value_name = "INSTANCES")]
        instances: u32,
        #[command(flatten)]
        go: GoFlags,
    },
    /// Change the definition of an app. New instances take the place of the old ones, step by step.
    Update {
        #[arg(value_name = "APP")]
        name: String,
        #[command(flatten)]
        definition: Box<DefinitionFlags>,
        #[command(flatten)]
        go: GoFlags,
    },
    /// Replace all instances by new ones, step by step.
    Restart {
        #[arg(value_name = "APP", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        go: GoFlags,
    },
    /// Take an app back to its definition before the last change, or to a version that `mesos apps show` lists.
    Rollback {
        #[arg(value_name = "APP")]
        name: String,
        #[arg(value_name = "VERSION")]
        version: Option<String>,
        #[command(flatten)]
        go: GoFlags,
    },
    /// Remove apps: stop their instances, and delete the data in their persistent volumes.
    Remove {
        #[arg(value_name = "APP", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        go: GoFlags,
    },
}

/// How a change is made.
#[derive(Args, Debug, Clone)]
pub(super) struct GoFlags {
    /// How long to wait until it is complete. Then the exit code is 7, and it goes on.
    #[arg(long = "timeout", value_name = "DURATION", default_value = "10mins", value_parser = flags::duration)]
    timeout: Duration,
    /// Wait until the change is complete. --no-wait ends at once.
    #[arg(long = "wait", default_value_t = true, action = ArgAction::Set)]
    wait: bool,
    /// Replace other changes of the same apps that are not complete.
    #[arg(long = "force", default_value_t = false, action = ArgAction::Set)]
    force: bool,
    #[command(flatten)]
    change: ChangeFlags,
    #[command(flatten)]
    at: SchedulerFlags,
}

impl GoFlags {
    fn services(&self) -> anyhow::Result<Services> {
        Ok(self.at.of(self.change.client()?))
    }

    /// The path of a change.
    fn path(&self, path: &str) -> String {
        let separator = if path.contains('?') { '&' } else { '?' };
        format!("{path}{separator}force={}", self.force)
    }

    fn wait(&self, services: &Services, all: Vec<Started>) -> anyhow::Result<ExitCode> {
        if self.wait {
            follow::follow(services, &all, self.timeout)?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

pub(crate) fn run(flags: AppsFlags) -> anyhow::Result<ExitCode> {
    match flags.change {
        None => list::run(flags.list),
        Some(Change::Scale { name, instances, go }) => change(&name, &go, |app| {
            app["instances"] = instances.into();
            Ok(())
        }),
        Some(Change::Update { definition, .. }) if definition.is_empty() => {
            Err(Refusal::Usage("say what to change; `mesos apps update --help` lists the flags".to_owned())
                .into())
        }
        Some(Change::Update { name, definition, go }) => {
            change(&name, &go, |app| app.as_object_mut().map_or(Ok(()), |app| definition.apply(app)))
        }
        Some(Change::Restart { names, go }) => restart(&names, &go),
        Some(Change::Rollback { name, version, go }) => rollback(&name, version, &go),
        Some(Change::Remove { names, go }) => remove(&names, &go),
    }
}

/// Changes the definition of an app.
fn change(
    name: &str,
    go: &GoFlags,
    change: impl FnOnce(&mut Value) -> anyhow::Result<()>,
) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let app = services.find(name)?;
    let id = id(&app).to_owned();
    let old = definition(&app)?;
    let mut new = old.clone();
    change(&mut new)?;
    let plan = plan(&id, old, &new)?;
    deploy::carry_out(&plan, &services, go)
}

fn plan(id: &str, old: Value, new: &Value) -> anyhow::Result<Plan> {
    let wanted = frameworks::services::apps_in(new.clone()).map_err(Refusal::Usage)?;
    Ok(Plan::new(&[(id.to_owned(), old)].into(), wanted, &Default::default()))
}

/// The definition in an answer of the scheduler, without what it says about its instances.
fn definition(app: &Value) -> anyhow::Result<Value> {
    let mut apps = frameworks::services::apps_in(app.clone()).map_err(Refusal::Usage)?;
    Ok(apps.remove(id(app)).unwrap_or_default())
}

fn restart(names: &[String], go: &GoFlags) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let apps = names.iter().map(|name| services.find(name)).collect::<Result<Vec<_>, _>>()?;
    if let Some(app) = apps.iter().find(|app| app["instances"] == 0) {
        let why = format!("{0} has no instances to restart; `mesos apps scale {0} 1` starts one", id(app));
        return Err(Refusal::Conflict(why).into());
    }
    go.change.go_on(&format!("{} will be replaced, step by step", instances_of(&apps)), apps.len() > 1)?;
    let all = apps.iter().map(|app| {
        let path = go.path(&format!("{}/restart", path_of(id(app))));
        Ok(Started::of(&services.ask("POST", &path, None)?, vec![id(app).to_owned()]))
    });
    let all = all.collect::<anyhow::Result<_>>()?;
    go.wait(&services, all)
}

fn rollback(name: &str, version: Option<String>, go: &GoFlags) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let app = services.find(name)?;
    let path = path_of(id(&app));
    let version = match version {
        Some(version) => version,
        None => {
            let versions = services.get(&format!("{path}/versions"))?;
            let before = versions["versions"][1].as_str().map(str::to_owned);
            before.ok_or_else(|| Refusal::Conflict(format!("{} has never changed", id(&app))))?
        }
    };
    let earlier = definition(&services.get(&format!("{path}/versions/{version}"))?)?;
    let plan = plan(id(&app), definition(&app)?, &earlier)?;
    // A change that is not complete is what people want to take back.
    let go = GoFlags { force: true, ..go.clone() };
    deploy::carry_out(&plan, &services, &go)
}

fn remove(names: &[String], go: &GoFlags) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let apps = names.iter().map(|name| services.find(name)).collect::<Result<Vec<_>, _>>()?;
    let deleted = data::warnings(apps.iter());
    go.change.go_on(&format!("{} will end{deleted}", instances_of(&apps)), true)?;
    if let Some(deleted) = deleted.strip_prefix("; ") {
        println!("{deleted}");
    }
    let all = apps.iter().map(|app| {
        let said = services.ask("DELETE", &go.path(&path_of(id(app))), None)?;
        Ok(Started::of(&said, vec![id(app).to_owned()]))
    });
    let all = all.collect::<anyhow::Result<_>>()?;
    go.wait(&services, all)
}

/// `/web, /db: 4 instances`
fn instances_of(apps: &[Value]) -> String {
    let names: Vec<_> = apps.iter().map(id).collect();
    let instances = apps.iter().filter_map(|app| app["tasksRunning"].as_f64()).sum();
    format!("{}: {}", names.join(", "), counted(instances, "instance"))
}

/// `app:/shop/web` is a filter for the tasks of this app. Other words stay.
pub(crate) fn task_filter(word: &str) -> String {
    let Some(app) = word.strip_prefix("app:") else { return word.to_owned() };
    let parts: Vec<_> = app.split('/').filter(|part| !part.is_empty()).rev().collect();
    format!("name:\"={}\"", parts.join("."))
}
