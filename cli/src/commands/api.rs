//! `mesos api`: the operator API as it is.

use std::io::Read;
use std::process::ExitCode;

use anyhow::Context;
use api::v1::master::{Call, call};
use clap::Args;
use serde_json::{Value, json};

use crate::client::ClusterFlags;
use crate::output::print;
use crate::refusal::Refusal;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos api GET_AGENTS
  mesos api UPDATE_WEIGHTS '{\"weight_infos\":[{\"role\":\"eng\",\"weight\":2}]}'
  mesos api UPDATE_MAINTENANCE_SCHEDULE @schedule.json")]
pub(crate) struct ApiFlags {
    /// The type of the call.
    #[arg(value_name = "CALL")]
    call: String,
    /// What the call needs, as JSON. `-` reads it from stdin, `@FILE` from a file.
    #[arg(value_name = "JSON", allow_hyphen_values = true)]
    part: Option<String>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: ApiFlags) -> anyhow::Result<ExitCode> {
    if call::Type::from_str_name(&flags.call).is_none() {
        let why = format!("the master has no call `{}`; calls have names such as GET_AGENTS", flags.call);
        return Err(Refusal::Usage(why).into());
    }
    let part = match flags.part.as_deref() {
        Some("-") => {
            let mut text = String::new();
            std::io::stdin().read_to_string(&mut text)?;
            Some(text)
        }
        Some(part) => Some(match part.strip_prefix('@') {
            Some(file) => {
                std::fs::read_to_string(file).with_context(|| format!("could not read `{file}`"))?
            }
            None => part.to_owned(),
        }),
        None => None,
    };
    let mut call = json!({ "type": flags.call });
    if let Some(part) = part {
        let part: Value = serde_json::from_str(&part)
            .map_err(|error| Refusal::Usage(format!("`{part}` is not JSON: {error}")))?;
        call[flags.call.to_lowercase()] = part;
        // The master ignores unknown fields, as Apache's does. A misspelled `limits` would remove a quota.
        api::json::from_value_strict::<Call>(&call).map_err(|error| Refusal::Usage(error.to_string()))?;
    }
    let said = flags.cluster.client()?.ask(&call)?;
    if !said.is_null() {
        print(&format!("{}\n", serde_json::to_string_pretty(&said)?));
    }
    Ok(ExitCode::SUCCESS)
}
