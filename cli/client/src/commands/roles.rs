//! `mesos roles`: lists roles and sets their weights and priorities.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::process::ExitCode;
use std::str::FromStr;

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
  mesos roles weight analytics=2 web=1.5     set the roles' relative fair shares
  mesos roles priority web=10 scratch=-1     offer free resources to web first, and to scratch last")]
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
        #[arg(value_name = "ROLE=WEIGHT", required = true, value_parser = assignment::<f64>)]
        weights: Vec<(String, f64)>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Set role priorities. Free resources are offered to the highest priority first, and what it declines goes to lower ones.
    ///
    /// The default is 0. Roles with equal priorities share by weight. Quota guarantees are served before any priority, and a priority
    /// alone preempts nothing.
    Priority {
        /// Role and its new priority, a whole number.
        #[arg(value_name = "ROLE=PRIORITY", required = true, value_parser = assignment::<i32>)]
        priorities: Vec<(String, i32)>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
}

#[derive(Debug, thiserror::Error)]
enum InvalidAssignment {
    #[error("expected a role and a number, such as eng=2")]
    NoSeparator,
    #[error(
        "`{0}` is not a number in range; a priority is a whole number between -2147483648 and 2147483647"
    )]
    NotANumber(String),
}

fn assignment<T: FromStr>(text: &str) -> Result<(String, T), InvalidAssignment> {
    let (role, number) = text.split_once('=').ok_or(InvalidAssignment::NoSeparator)?;
    let number = number.parse().map_err(|_| InvalidAssignment::NotANumber(number.to_owned()))?;
    Ok((role.to_owned(), number))
}

pub(crate) fn run(flags: RolesFlags) -> anyhow::Result<ExitCode> {
    match flags.change {
        None => lists::run(&lists::ROLES, flags.list),
        Some(RolesCommand::Weight { weights, flags }) => {
            let client = flags.client()?;
            let known = client.ask(call::Type::GetWeights)?.get_weights.unwrap_or_default().weight_infos;
            let before = |role: &str| known.iter().find(|it| it.role() == role).map_or(1.0, |it| it.weight);
            change("weight", weights, before, &flags, |weights| {
                let infos = weights.into_iter().map(|(role, weight)| WeightInfo { role: Some(role), weight });
                client.call(call::UpdateWeights { weight_infos: infos.collect() })
            })
        }
        Some(RolesCommand::Priority { priorities, flags }) => {
            let client = flags.client()?;
            let known: BTreeMap<String, i32> = client.get_json("/priorities")?;
            change(
                "priority",
                priorities,
                |role| known.get(role).copied().unwrap_or(0),
                &flags,
                |priorities| client.request("PUT", "/priorities", &BTreeMap::from_iter(priorities)).map(drop),
            )
        }
    }
}

/// Confirms and applies the values that differ from those `before`.
fn change<T: Copy + Display + PartialEq>(
    what: &str,
    mut wanted: Vec<(String, T)>,
    before: impl Fn(&str) -> T,
    flags: &ChangeFlags,
    apply: impl FnOnce(Vec<(String, T)>) -> anyhow::Result<()>,
) -> anyhow::Result<ExitCode> {
    for (n, (role, _)) in wanted.iter().enumerate() {
        anyhow::ensure!(
            wanted[..n].iter().all(|(earlier, _)| earlier != role),
            "the role `{role}` is given twice"
        );
    }
    wanted.retain(|(role, value)| {
        let differs = before(role) != *value;
        if !differs {
            outln!("{role}: {what} {value}, unchanged");
        }
        differs
    });
    if wanted.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let changes = wanted.iter().map(|(role, value)| format!("{role}: {what} {} → {value}", before(role)));
    let changes = changes.collect::<Vec<_>>().join("\n");
    flags.confirm(&changes, false)?;
    apply(wanted)?;
    outln!("{changes}");
    Ok(ExitCode::SUCCESS)
}
