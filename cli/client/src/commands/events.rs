//! `mesos events`: prints the leader's event history, and follows new events.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use mesos_api::views::{EventRow, OTHER_EVENTS_MAX, Page, Summary, TASK_EVENTS_MAX};

use crate::client::Client;
use crate::flags;
use crate::lists::{self, EVENTS, ListFlags};
use crate::output::{now, span};

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos events                               recent events, then new events until Ctrl-C
  mesos events --since=1h service:web        what happened to a service in the last hour
  mesos events role:eng state:failed         task failures in one role
  mesos events agent:a71 -o jsonl            one JSON object per line

The leading master keeps the last 10,000 task events and 1,000 other events in memory. A failover or restart clears them.")]
pub(crate) struct EventsFlags {
    /// Print the events of this period, e.g. 10mins, and exit unless --watch is given.
    #[arg(long = "since", value_name = "DURATION", value_parser = flags::duration)]
    since: Option<Duration>,
    #[command(flatten)]
    list: ListFlags,
}

pub(crate) fn run(EventsFlags { since, mut list }: EventsFlags) -> anyhow::Result<ExitCode> {
    let Some(period) = since else {
        list.rows.watch = true;
        return lists::run(&EVENTS, list);
    };
    let client = list.cluster.client()?;
    warn_if_incomplete(&client, period)?;
    let mut term = format!("since:{}s", period.as_secs_f64().ceil());
    // Select by sequence number, or the pages would shift as events leave the period.
    if !list.rows.watch
        && let Some(first) = oldest(&client, &term)?.rows.first()
    {
        term = format!("not:n:<{}", first.n);
    }
    list.rows.filter.push(term);
    list.rows.sort.get_or_insert_with(|| "n".to_owned());
    lists::run(&EVENTS, list)
}

/// Returns a page with only the oldest matching event.
fn oldest(client: &Client, filter: &str) -> anyhow::Result<Page<EventRow<'static>>> {
    client.page("events", filter, "n", 1)
}

/// Says so if the history is shorter than `period`, because a gap would look like a quiet cluster.
fn warn_if_incomplete(client: &Client, period: Duration) -> anyhow::Result<()> {
    let age_in_period = |at: f64| (now() - at < period.as_secs_f64()).then(|| span(now() - at));
    if let Some(age) = client.get_json::<Summary>("/views/summary")?.elected.and_then(age_in_period) {
        eprintln!("mesos: the leading master was elected {age} ago, and has no earlier events");
    }
    for (filter, kind, max) in
        [("kind:task", "task", TASK_EVENTS_MAX), ("not:kind:task", "agent and framework", OTHER_EVENTS_MAX)]
    {
        let oldest = oldest(client, filter)?;
        if oldest.matching >= max
            && let Some(age) = oldest.rows.first().and_then(|row| age_in_period(row.at))
        {
            eprintln!("mesos: only the last {max} {kind} events are kept; they begin {age} ago");
        }
    }
    Ok(())
}
