//! `mesos admin audit`: merges the audit logs of all masters.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use mesos_api::error::ErrorCode;
use mesos_api::views::{MasterRow, Page};
use mesos_api::{Timestamp, json};
use mesos_auth::audit::{Entry, LIMIT_MAX, Outcome};

use crate::client::{Client, ClusterFlags, classify, with_query};
use crate::output::{Rows, now, outln};
use crate::{flags, http};

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos admin audit                                the latest 100 entries
  mesos admin audit /eng/web                       who changed an app
  mesos admin audit exec --account=alice           the shells that one person opened
  mesos admin audit --outcome=denied --since=1h -o jsonl

Each master records the requests that it served. If one does not respond, the command prints the rest and fails.")]
pub(crate) struct AuditFlags {
    /// Show only entries with this action, or whose object contains this text.
    text: Option<String>,
    /// Show only the entries of this account.
    #[arg(long, value_name = "NAME")]
    account: Option<String>,
    /// Show only entries with this outcome.
    #[arg(long)]
    outcome: Option<Outcome>,
    /// Show only the entries of this period, e.g. 10mins.
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    since: Option<Duration>,
    /// Show at most this many of the latest entries.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..LIMIT_MAX as i64))]
    limit: u32,
    /// Print a JSON array, or one JSON object per line.
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = ["json", "jsonl"])]
    output: Option<String>,
    /// The same as --output=json.
    #[arg(long = "json", conflicts_with = "output")]
    json: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: AuditFlags) -> anyhow::Result<ExitCode> {
    let since = flags.since.map(|it| Timestamp(((now() - it.as_secs_f64()) * 1000.0) as u64).to_string());
    let query = [
        // One more entry shows whether the result is complete.
        ("limit", Some((flags.limit + 1).to_string())),
        ("since", since),
        ("account", flags.account),
        ("outcome", flags.outcome.map(Outcome::name)),
        ("text", flags.text),
    ];
    let query: Vec<_> = query.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))).collect();
    let (client, path) = (flags.cluster.client()?, with_query("/audit", &query));
    let masters: Page<MasterRow<'_>> = client.get_json("/views/masters")?;
    let mut entries = read(&client, &client.leader()?.to_string(), &path)?;
    let mut code = ExitCode::SUCCESS;
    for standby in masters.rows.iter().filter(|it| it.state != "leader") {
        match read(&client, &standby.host, &path) {
            Ok(more) => entries.extend(more),
            Err(error) => {
                eprintln!("mesos: the entries of {} are missing: {error:#}", standby.host);
                code = ExitCode::FAILURE;
            }
        }
    }
    entries.sort_by_key(|entry| entry.time);
    let (earlier, entries) = entries.split_at(entries.len().saturating_sub(flags.limit as usize));
    if !earlier.is_empty() {
        eprintln!("mesos: there are earlier entries; raise --limit to see them");
    }
    match flags.output.as_deref().or(flags.json.then_some("json")) {
        Some("json") => outln!("{}", json::to_string(entries)),
        Some(_) => entries.iter().for_each(|entry| outln!("{}", json::to_string(entry))),
        None => {
            let heads = ["TIME", "ACCOUNT", "ADDRESS", "OUTCOME", "ACTION", "OBJECT"].map(|it| (it, false));
            let rows: Vec<_> = entries.iter().map(row).collect();
            outln!("{}", Rows::new(heads.to_vec(), true).lines(&rows).trim_end());
        }
    }
    Ok(code)
}

fn read(client: &Client, master: &str, path: &str) -> anyhow::Result<Vec<Entry>> {
    let response = http::send(&master.parse()?, "GET", path, "")?;
    ensure!(
        response.code() != ErrorCode::UnknownEndpoint,
        "{master} keeps no audit log, because it does not authenticate clients; `mesos init` creates a cluster that does"
    );
    client.parse(&response.into_ok_body().map_err(classify).context("could not read the audit log")?)
}

fn row(entry: &Entry) -> Vec<String> {
    vec![
        entry.time.to_string(),
        entry.account.as_deref().unwrap_or("-").to_owned(),
        entry.address.map_or("-".to_owned(), |it| it.to_string()),
        entry.outcome.name(),
        entry.action.clone(),
        entry.object.clone(),
    ]
}
