//! `mesos admin audit`: merges the audit logs of all masters.

use std::cell::Cell;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use mesos_api::Timestamp;
use mesos_api::error::ErrorCode;
use mesos_api::views::MasterRow;
use mesos_auth::audit::{Entry, LIMIT_MAX, Outcome};

use crate::client::{Client, classify, with_query};
use crate::lists::{List, ListFlags, column, without_list};
use crate::output::now;
use crate::{flags, http};

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos admin audit                                the latest 100 entries
  mesos admin audit /eng/web                       who changed a service
  mesos admin audit exec --account=alice           the shells that one person opened
  mesos admin audit --outcome=denied --since=1h -o jsonl

The first word of FILTER and the flags search the whole log. Other terms narrow the entries that this finds.
Each master records the requests that it served. If one does not respond, the command prints the rest and fails.")]
pub(crate) struct AuditFlags {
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
    #[command(flatten)]
    list: ListFlags,
}

static ENTRIES: List<Entry> = List {
    columns: &[
        column("TIME", |it| it.time.to_string()),
        column("ACCOUNT", |it| it.account.as_deref().unwrap_or("-").to_owned()),
        column("ADDRESS", |it| it.address.map_or("-".to_owned(), |it| it.to_string())),
        column("OUTCOME", |it| it.outcome.name()),
        column("ACTION", |it| it.action.clone()),
        column("OBJECT", |it| it.object.clone()),
    ],
    ..List::of("audit entries", &["object", "action"])
};

pub(crate) fn run(flags: AuditFlags) -> anyhow::Result<ExitCode> {
    let since = flags.since.map(|it| Timestamp(((now() - it.as_secs_f64()) * 1000.0) as u64).to_string());
    let query = [
        // One more entry shows whether the result is complete.
        ("limit", Some((flags.limit + 1).to_string())),
        ("since", since),
        ("account", flags.account),
        ("outcome", flags.outcome.map(Outcome::name)),
        ("text", without_list(&flags.list.rows.filter).iter().find(|it| !it.contains(':')).cloned()),
    ];
    let query: Vec<_> = query.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))).collect();
    let (path, code, is_cut) = (with_query("/audit", &query), Cell::new(ExitCode::SUCCESS), Cell::new(false));
    flags.list.print(&ENTRIES, |client| {
        let mut entries = read(client, &client.leader()?.to_string(), &path)?;
        for standby in client.rows::<MasterRow<'_>>("masters", "not:state:leader")? {
            match read(client, &standby.host, &path) {
                Ok(more) => entries.extend(more),
                Err(error) => {
                    eprintln!("mesos: the entries of {} are missing: {error:#}", standby.host);
                    code.set(ExitCode::FAILURE);
                }
            }
        }
        entries.sort_by_key(|entry| entry.time);
        if entries.drain(..entries.len().saturating_sub(flags.limit as usize)).len() > 0
            && !is_cut.replace(true)
        {
            eprintln!("mesos: there are earlier entries; raise --limit to see them");
        }
        Ok(entries)
    })?;
    Ok(code.get())
}

fn read(client: &Client, master: &str, path: &str) -> anyhow::Result<Vec<Entry>> {
    let response = http::send(&master.parse()?, "GET", path, "")?;
    ensure!(
        response.code() != ErrorCode::UnknownEndpoint,
        "{master} keeps no audit log, because it does not authenticate clients; `mesos init` creates a cluster that does"
    );
    client.parse(&response.into_ok_body().map_err(classify).context("could not read the audit log")?)
}
