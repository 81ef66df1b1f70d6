//! `mesos run`: starts an app.

use std::process::ExitCode;

use clap::Args;
use frameworks::services::apps_in;
use serde_json::{Map, json};

use super::define::DefinitionFlags;
use super::follow::Started;
use super::plan::Plan;
use super::{GoFlags, id};
use crate::refusal::Refusal;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos run web --instances=3 -- 'exec python3 -m http.server $PORT0'
  mesos run web --image=nginx:1 --port=80 --instances=3
  mesos run /shop/db --image=postgres:18 --port=5432 --env=POSTGRES_PASSWORD=x --mem=1024 --label=team=shop
  mesos run api --check=/health --port=8080 -- ./api --listen=8080

It waits until all instances run. They are replaced when they fail, or when their agent does. `mesos apps` shows and changes apps, and
`mesos execute` runs a command once. Exits with 6 if there is such an app, and with 7 if it takes longer than --timeout.")]
pub(crate) struct RunFlags {
    /// The name of the app. One such as /shop/web is in the group /shop.
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    definition: Box<DefinitionFlags>,
    #[command(flatten)]
    go: GoFlags,
}

pub(crate) fn run(flags: RunFlags) -> anyhow::Result<ExitCode> {
    let mut app = Map::from_iter([("id".to_owned(), json!(flags.name))]);
    flags.definition.apply(&mut app)?;
    let wanted = apps_in(app.into()).map_err(|why| Refusal::Usage(in_flags(&why)))?;
    let plan = Plan::new(&Default::default(), wanted, &Default::default());
    if flags.go.change.dry_run {
        flags.go.change.go_on(&plan.text(), false)?;
    }
    let services = flags.go.services()?;
    let mut all = Vec::new();
    for app in plan.wanted() {
        let said = services.ask("POST", &flags.go.path("/apps"), Some(&app)).map_err(|error| match error
            .downcast()
        {
            Ok(Refusal::Conflict(why)) if why.contains("already exists") => {
                let name = id(&app);
                let why = format!("there is an app {name}; `mesos apps update {name}` changes it");
                Refusal::Conflict(why).into()
            }
            Ok(other) => other.into(),
            Err(error) => error,
        })?;
        all.push(Started::of(&said, vec![id(&app).to_owned()]));
    }
    flags.go.wait(&services, all)
}

/// An error about fields, for somebody who has written flags.
fn in_flags(why: &str) -> String {
    if why.contains("one of 'cmd' or 'args'") {
        return "what should run? Give a command after `--`, or an --image".to_owned();
    }
    why.to_owned()
}
