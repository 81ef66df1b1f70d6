//! `mesos run`: starts an app.

use std::process::ExitCode;

use clap::Args;
use mesos_services::spec::PathId;
use mesos_services::stacks::Change;

use crate::commands::apps::define::DefinitionFlags;
use crate::commands::apps::policy::PolicyFlags;
use crate::commands::apps::{DeploymentFlags, request};
use crate::error::CommandError;
use crate::tenancy;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos run web --instances=3 -- 'exec python3 -m http.server $PORT0'
  mesos run web --image=nginx:1 --publish=8000:80 --instances=3
  mesos run /shop/db --image=postgres:18 --port=5432 --env=POSTGRES_PASSWORD=x --mem=1G --volume=db:/var/lib/postgresql
  mesos run api --check=/health --port=8080 -- ./api --listen=8080
  mesos run report --cron='0 6 * * MON-FRI' --time_zone=Europe/Berlin -- ./report

Each instance has 1 CPU and 128 MB of memory, unless --cpus and --mem say otherwise.

Waits until all instances are running. An instance is replaced if it or its agent fails. `mesos apps` shows and changes apps, and
`mesos execute` runs a command once. Exits with 1 if the instances keep failing or miss --deadline, with 6 if the app already exists,
and with 7 if it takes longer than --timeout.")]
pub(crate) struct RunFlags {
    /// App name. A name such as /shop/web places the app in the group /shop. A name without a slash
    /// places the app in your default team (`mesos teams use`).
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    definition: Box<DefinitionFlags>,
    #[command(flatten)]
    policy: PolicyFlags,
    #[command(flatten)]
    go: DeploymentFlags,
}

pub(crate) fn run(flags: RunFlags) -> anyhow::Result<ExitCode> {
    let mut spec = Box::new(flags.definition.create()?);
    flags.policy.apply(&mut spec);
    if !flags.definition.has_command_or_image() {
        let why = "nothing to run; pass a command after `--`, or --image";
        return Err(CommandError::Usage(why.to_owned()).into());
    }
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
