//! `mesos api`: sends a raw operator API call.

use std::io::Read;
use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::Args;
use mesos_api::v1::master::{Call, call};
use serde_json::{Value, json};

use crate::client::ClusterFlags;
use crate::error::CommandError;
use crate::output::print;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos api GET_AGENTS
  mesos api UPDATE_WEIGHTS '{\"weight_infos\":[{\"role\":\"eng\",\"weight\":2}]}'
  mesos api UPDATE_MAINTENANCE_SCHEDULE @schedule.json")]
pub(crate) struct ApiFlags {
    /// Call type, e.g. GET_AGENTS.
    #[arg(value_name = "CALL")]
    call: String,
    /// Call arguments as JSON. Use `-` to read stdin, or `@FILE` to read a file.
    #[arg(value_name = "JSON", allow_hyphen_values = true)]
    part: Option<String>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: ApiFlags) -> anyhow::Result<ExitCode> {
    if call::Type::from_str_name(&flags.call).is_none() {
        let why = format!("the master has no call `{}`; calls have names such as GET_AGENTS", flags.call);
        bail!(CommandError::Usage(why));
    }
    let part = match flags.part.as_deref() {
        Some("-") => {
            let mut text = String::new();
            std::io::stdin().read_to_string(&mut text).context("could not read stdin")?;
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
            .map_err(|error| CommandError::Usage(format!("`{part}` is not JSON: {error}")))?;
        call[flags.call.to_lowercase()] = part;
        // Like Apache Mesos, the master ignores unknown fields, so a misspelled `limits` would remove a
        // quota.
        mesos_api::json::from_value_strict::<Call>(&call)
            .map_err(|error| CommandError::Usage(error.to_string()))?;
    }
    let client = flags.cluster.client()?;
    let body = client.call_json(&call.to_string())?;
    let is_query = ["GET_", "LIST_", "READ_"].iter().any(|prefix| flags.call.starts_with(prefix));
    if is_query || body.is_some() {
        let reply = body.and_then(|body| serde_json::from_str::<Value>(&body).ok());
        let reply = reply.filter(|reply| reply.get("type").is_some()).ok_or_else(|| client.not_a_master())?;
        crate::output::record("response", &reply);
        print(&format!("{}\n", serde_json::to_string_pretty(&reply)?));
    }
    Ok(ExitCode::SUCCESS)
}
