//! `mesos run`: creates a service, changes it, or starts a run of it.

use std::process::ExitCode;

use anyhow::bail;
use clap::Args;
use mesos_api::names::Kind;
use mesos_discovery::Feature;
use mesos_services_api::spec::PathId;
use mesos_services_api::stacks::{Apply, Change};

use super::run_once;
use super::services::define::SpecFlags;
use super::services::policy::PolicyFlags;
use super::services::{DeploymentFlags, request};
use crate::error::{CommandError, is_missing};
use crate::output::outln;
use crate::{names, tenancy};

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos run web --image=nginx:1 -p 8000:80 --replicas=3
  mesos run web --replicas=3 -- 'exec python3 -m http.server $PORT0'
  mesos run /shop/db --image=postgres:18 --port=5432 -e POSTGRES_PASSWORD=x --mem=1G --volume=db:/var/lib/postgresql
  mesos run report --cron='0 6 * * MON-FRI' --time-zone=Europe/Berlin -- ./report
  mesos run report                           start a run of that scheduled service now
  mesos run --update web --image=nginx:2     a rolling upgrade
  mesos run --one-off web -- ./manage check  one command, with the service's image, volumes and network

Each instance has 1 CPU and 128 MB of memory, unless --cpus and --mem say otherwise.

Waits until all instances are running. An instance is replaced if it or its machine fails. Exits with 1 if the instances keep
failing or miss --deadline, with 6 if the service already exists, and with 7 if it takes longer than --timeout.")]
pub(crate) struct RunFlags {
    /// The service. A new name without a slash is placed in your default team (`mesos admin teams use`).
    #[arg(value_name = "NAME")]
    name: String,
    /// Change an existing service with a rolling upgrade, and keep what no flag names. If the new version keeps crashing or
    /// misses --deadline, its stack is rolled back. With canaries, exits with 0 once they await `mesos promote`.
    #[arg(long = "update")]
    update: bool,
    /// Run the command once, in a new container of an existing service that gets no traffic and no stdin. Prints its output,
    /// and exits with its status, or with 9 if output is missing. --timeout limits only the wait for its start.
    #[arg(long = "one-off", conflicts_with = "update")]
    one_off: bool,
    #[command(flatten)]
    spec: Box<SpecFlags>,
    #[command(flatten)]
    policy: PolicyFlags,
    #[command(flatten)]
    go: DeploymentFlags,
}

pub(crate) fn run(flags: RunFlags) -> anyhow::Result<ExitCode> {
    match (flags.one_off, flags.update) {
        (true, _) => run_once::run(flags.service()?, flags.spec.command().to_vec(), &flags.go),
        (_, true) => update(&flags),
        _ if flags.spec.has_command_or_image() => create(flags),
        _ => start_run(&flags),
    }
}

impl RunFlags {
    /// Returns the IDs of the flags that make a spec.
    pub(crate) fn spec_flags() -> Vec<String> {
        let command = PolicyFlags::augment_args(SpecFlags::augment_args(clap::Command::new("run")));
        command.get_arguments().filter(|it| !it.is_positional()).map(|it| it.get_id().to_string()).collect()
    }

    fn service(&self) -> anyhow::Result<String> {
        Ok(names::resolve(&self.go.change.client()?, &self.name, &[Kind::Service])?.id)
    }
}

fn start_run(flags: &RunFlags) -> anyhow::Result<ExitCode> {
    let id = match flags.service() {
        Err(error) if is_missing(&error) => {
            bail!(CommandError::Usage(format!("pass a command after `--`, or --image; {error}")))
        }
        id => id?,
    };
    flags.go.change.confirm(&format!("{id}: a run will start"), false)?;
    flags.go.services()?.start_run(&id)?;
    outln!("{id}: run started");
    Ok(ExitCode::SUCCESS)
}

fn update(flags: &RunFlags) -> anyhow::Result<ExitCode> {
    if flags.spec.is_empty() && flags.policy.is_empty() {
        bail!(CommandError::Usage("nothing to update; `mesos run --help` lists the flags".to_owned()));
    }
    let (services, id) = (flags.go.services()?, flags.service()?);
    let specs = services.specs(&id, None)?;
    let spec =
        specs.services.get(&id).ok_or_else(|| CommandError::NotFound(format!("{id} is being removed")))?;
    let mut spec = Box::new(spec.clone());
    flags.spec.apply(&mut spec)?;
    flags.policy.apply(&mut spec);
    let change = Change::Update { service: id.try_into()?, spec, pull: flags.spec.names_image() };
    // The new spec is built on this revision.
    flags.go.apply(&services, Apply { if_revisions: [(specs.id, specs.revision)].into(), ..request(change) })
}

fn create(flags: RunFlags) -> anyhow::Result<ExitCode> {
    let mut spec = Box::new(flags.spec.create(|| Ok(!flags.go.features()?.lacks(Feature::Bridge)))?);
    flags.policy.apply(&mut spec);
    let team =
        if flags.name.contains('/') { None } else { tenancy::default_team(&flags.go.change.client()?)? };
    let service = PathId::try_from(format!("{}/{}", team.unwrap_or_default(), flags.name))
        .map_err(|why| CommandError::Usage(format!("invalid name: {why}")))?;
    let (services, create) = (flags.go.services()?, request(Change::Create { service, spec }));
    if flags.go.change.dry_run {
        return flags.go.apply(&services, create);
    }
    let plan = services.apply(&create)?;
    plan.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    flags.go.wait(&services, &plan)
}
