//! `mesos roles`: lists roles and sets their weights.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use mesos_api::v1::WeightInfo;
use mesos_api::v1::master::call;

use crate::change::ChangeFlags;
use crate::lists;
use crate::lists::ListFlags;
use crate::output::outln;

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos roles eng/                           list the subroles of eng
  mesos roles weight analytics=2 web=1.5     set the roles' relative fair shares")]
pub(crate) struct RolesFlags {
    #[command(subcommand)]
    change: Option<RolesCommand>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum RolesCommand {
    /// Set role weights. A role with weight 2 gets twice the fair share of a role with weight 1.
    Weight {
        /// Role and its new weight.
        #[arg(value_name = "ROLE=WEIGHT", required = true, value_parser = weight)]
        weights: Vec<(String, f64)>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
}

#[derive(Debug, thiserror::Error)]
enum InvalidWeight {
    #[error("expected ROLE=WEIGHT, such as eng=2")]
    NoSeparator,
    #[error("`{0}` is not a number")]
    NotANumber(String),
}

fn weight(text: &str) -> Result<(String, f64), InvalidWeight> {
    let (role, weight) = text.split_once('=').ok_or(InvalidWeight::NoSeparator)?;
    let weight = weight.parse().map_err(|_| InvalidWeight::NotANumber(weight.to_owned()))?;
    Ok((role.to_owned(), weight))
}

pub(crate) fn run(flags: RolesFlags) -> anyhow::Result<ExitCode> {
    let Some(RolesCommand::Weight { mut weights, flags }) = flags.change else {
        return lists::run(&lists::ROLES, flags.list);
    };
    let client = flags.client()?;
    let known = client.ask(call::Type::GetWeights)?.get_weights.unwrap_or_default().weight_infos;
    let before =
        |role: &str| known.iter().find(|it| it.role.as_deref() == Some(role)).map_or(1.0, |it| it.weight);
    weights.retain(|(role, weight)| {
        let differs = before(role) != *weight;
        if !differs {
            outln!("{role}: weight {weight}, unchanged");
        }
        differs
    });
    if weights.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let changes = weights.iter().map(|(role, weight)| format!("{role}: weight {} → {weight}", before(role)));
    let changes = changes.collect::<Vec<_>>().join("\n");
    flags.confirm(&changes, false)?;
    let weight_infos =
        weights.into_iter().map(|(role, weight)| WeightInfo { role: Some(role), weight }).collect();
    client.call(call::UpdateWeights { weight_infos })?;
    outln!("{changes}");
    Ok(ExitCode::SUCCESS)
}
