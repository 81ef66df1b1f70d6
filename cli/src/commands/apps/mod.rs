//! `mesos run`, `apps` and `deploy`: manage long-running services.
//!
//! | module | purpose |
//! | --- | --- |
//! | `api` | scheduler API client |
//! | `define`, `policy`, `publish` | flags that define an app, and that control its upgrades |
//! | `apply` | shows the scheduler's plan of a change, and applies it |
//! | `follow`, `report` | wait for revisions, and report their progress and outcome |
//! | `list`, `show`, `history` | listings |
//! | `run_once` | a one-off command beside a service |
//! | `why` | explains why an app is waiting |

pub(crate) mod api;
pub(crate) mod apply;
pub(crate) mod define;
mod follow;
mod history;
pub(crate) mod list;
pub(crate) mod policy;
mod publish;
mod report;
pub(super) mod run_once;
pub(crate) mod schedule;
mod show;
pub(crate) mod why;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use mesos_services::stacks::{Action, Apply, Change, Plan, ServicePlan, StackPlan};

pub(crate) use self::api::{SchedulerFlags, Services, id};
pub(crate) use self::apply::{DeploymentFlags, request};
use self::define::DefinitionFlags;
use self::policy::PolicyFlags;
use crate::client::ClusterFlags;
use crate::error::CommandError;
use crate::output::outln;

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos apps                                 list apps with their instance counts
  mesos apps show web                        show an app's instances and revisions
  mesos apps scale web 5                     scale to five instances
  mesos apps update web --image=web:2        a rolling upgrade
  mesos apps update web --canaries=1         begin later upgrades with one canary
  mesos apps promote web                     continue an upgrade past its canaries
  mesos apps history shop                    list who deployed which revision of a stack, and how it ended
  mesos apps rollback shop                   go back to the stack's last good revision
  mesos apps run web -- ./manage shell       run a command with the app's image, volumes and network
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
    /// If the new version keeps crashing or misses --deadline, its stack is rolled back and the exit code is 1. With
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
    /// Replace all instances with a rolling restart. A one-off service runs again.
    Restart {
        #[arg(value_name = "APP", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        go: DeploymentFlags,
    },
    /// Continue an upgrade that waits at its canaries.
    ///
    /// --force promotes canaries that are not stable yet.
    Promote {
        #[arg(value_name = "APP")]
        name: String,
        #[command(flatten)]
        go: DeploymentFlags,
    },
    /// Apply an earlier revision of a stack again. One-off services that have completed do not run again.
    Rollback {
        /// A stack, or one of its apps.
        #[arg(value_name = "STACK")]
        name: String,
        /// A number from `mesos apps history`. Defaults to the last good revision that is not the current one. Directly after
        /// an automatic rollback, that changes nothing.
        #[arg(value_name = "REVISION")]
        revision: Option<u64>,
        #[command(flatten)]
        go: DeploymentFlags,
    },
    /// List the revisions of a stack, or print the file that one was deployed from.
    History {
        /// A stack, or one of its apps.
        #[arg(value_name = "STACK")]
        name: String,
        /// Print this revision's Compose file, or else its specs.
        #[arg(value_name = "REVISION")]
        revision: Option<u64>,
        /// Print the revisions as JSON, oldest first.
        #[arg(short = 'o', long = "output", value_name = "FORMAT", value_parser = ["json"], conflicts_with = "revision")]
        output: Option<String>,
        #[command(flatten)]
        at: SchedulerFlags,
        #[command(flatten)]
        cluster: ClusterFlags,
    },
    /// Run a command once in a new container with an app's image, variables, volumes and network.
    ///
    /// Prints its output, and exits with its status. It has no stdin, and gets none of the app's traffic. After Ctrl-C it keeps
    /// running as an app of its own, until `mesos apps remove`. --timeout limits only the wait for its start.
    Run {
        #[arg(value_name = "APP")]
        name: String,
        /// A program and its arguments. They replace the app's command.
        #[arg(value_name = "COMMAND", last = true)]
        command: Vec<String>,
        #[command(flatten)]
        go: DeploymentFlags,
    },
    /// Stop and remove apps, and delete their persistent volumes.
    ///
    /// A stack or group with a trailing slash, such as /shop/, stands for all of its apps. Named volumes are kept.
    Remove {
        #[arg(value_name = "APP", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        go: DeploymentFlags,
    },
}

pub(crate) fn run(flags: AppsFlags) -> anyhow::Result<ExitCode> {
    let Some(command) = flags.change else { return list::run(flags.list) };
    let find = |services: &Services, name: &str| Ok(services.find(name)?.id().to_owned());
    match command {
        AppsCommand::Scale { name, instances, go } => apply(&go, |services| {
            Ok(Change::Scale { service: find(services, &name)?, instances: instances as usize })
        }),
        AppsCommand::Update { name, definition, policy, go } => update(&name, &definition, &policy, &go),
        AppsCommand::Restart { names, go } => apply(&go, |services| {
            Ok(Change::Restart(names.iter().map(|name| find(services, name)).collect::<anyhow::Result<_>>()?))
        }),
        AppsCommand::Remove { names, go } => apply(&go, |services| {
            let find = |name: &String| {
                if name.ends_with('/') { services.find_group(name) } else { find(services, name) }
            };
            Ok(Change::Remove(names.iter().map(find).collect::<anyhow::Result<_>>()?))
        }),
        AppsCommand::Rollback { name, revision, go } => {
            apply(&go, |services| Ok(Change::Rollback { stack: services.find_stack(&name)?, revision }))
        }
        AppsCommand::Promote { name, go } => promote(&name, &go),
        AppsCommand::History { name, revision, output, at, cluster } => {
            history::run(&at.of(cluster.client()?), &name, revision, output.is_some())
        }
        AppsCommand::Run { name, command, go } => run_once::run(&name, command, &go),
    }
}

fn apply(
    go: &DeploymentFlags,
    change: impl FnOnce(&Services) -> anyhow::Result<Change>,
) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    go.apply(&services, request(change(&services)?))
}

fn update(
    name: &str,
    definition: &DefinitionFlags,
    policy: &PolicyFlags,
    go: &DeploymentFlags,
) -> anyhow::Result<ExitCode> {
    if definition.is_empty() && policy.is_empty() {
        let why = "nothing to update; `mesos apps update --help` lists the flags";
        return Err(CommandError::Usage(why.to_owned()).into());
    }
    let services = go.services()?;
    let id = services.find(name)?.id().to_owned();
    let specs = services.specs(&id, None)?;
    let spec =
        specs.services.get(&id).ok_or_else(|| CommandError::NotFound(format!("{id} is being removed")))?;
    let mut spec = Box::new(spec.clone());
    definition.apply(&mut spec)?;
    policy.apply(&mut spec);
    // The new spec is built on this revision.
    let if_revisions = [(specs.id, specs.revision)].into();
    go.apply(
        &services,
        Apply {
            if_revisions,
            ..request(Change::Update { service: id.try_into()?, spec, pull: definition.names_image() })
        },
    )
}

fn promote(name: &str, go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let id = services.find(name)?.id().to_owned();
    go.change.confirm(&format!("{id}: the old instances will be replaced"), false)?;
    let stack = services.stack(&id, None)?;
    services.promote(&id, go.force)?;
    outln!("{id}: promoted");
    let revision = stack.history.last().map_or(0, |it| it.number);
    let promoted = ServicePlan { action: Action::Replace, summary: String::new(), details: Vec::new() };
    let plan =
        StackPlan { base: revision, revision, services: [(id, promoted)].into(), ..StackPlan::default() };
    go.wait(&services, &Plan { stacks: [(stack.id, plan)].into(), ..Plan::default() })
}
