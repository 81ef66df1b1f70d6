//! `mesos roles`: lists them, and sets weights.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::ChangeFlags;
use crate::commands::look::lists::{self, ListFlags};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos roles eng/                           the roles below eng
  mesos roles weight analytics=2 web=1.5     who gets how much of what is free")]
pub(crate) struct RolesFlags {
    #[command(subcommand)]
    change: Option<Change>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum Change {
    /// Set weights. A role with weight 2 gets twice as much as one with weight 1.
    Weight {
        /// A role with its weight.
        #[arg(value_name = "ROLE=WEIGHT", required = true, value_parser = weight)]
        weights: Vec<(String, f64)>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
}

fn weight(text: &str) -> Result<(String, f64), String> {
    let (role, weight) = text.split_once('=').ok_or("expected ROLE=WEIGHT, such as eng=2")?;
    let weight = weight.parse().map_err(|_| format!("`{weight}` is not a number"))?;
    Ok((role.to_owned(), weight))
}

pub(crate) fn run(flags: RolesFlags) -> anyhow::Result<ExitCode> {
    let Some(Change::Weight { mut weights, flags }) = flags.change else {
        return lists::run(&lists::ROLES, flags.list);
    };
    let client = flags.client()?;
    let said = client.ask(&json!({ "type": "GET_WEIGHTS" }))?;
    let known = said["get_weights"]["weight_infos"].as_array().cloned().unwrap_or_default();
    let before = |role: &str| {
        let known = known.iter().find(|it| it["role"] == role);
        known.and_then(|it| it["weight"].as_f64()).unwrap_or(1.0)
    };
    weights.retain(|(role, weight)| {
        let differs = before(role) != *weight;
        if !differs {
            println!("{role}: weight {weight}, as before");
        }
        differs
    });
    if weights.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let changes = weights.iter().map(|(role, weight)| format!("{role}: weight {} → {weight}", before(role)));
    let changes = changes.collect::<Vec<_>>().join("\n");
    flags.go_on(&changes, false)?;
    let infos: Vec<Value> =
        weights.iter().map(|(role, weight)| json!({ "role": role, "weight": weight })).collect();
    let part = json!({ "weight_infos": infos });
    client.call(&json!({ "type": "UPDATE_WEIGHTS", "update_weights": part }))?;
    println!("{changes}");
    Ok(ExitCode::SUCCESS)
}
