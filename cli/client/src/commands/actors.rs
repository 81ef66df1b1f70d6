//! `mesos actors`: shows what the actors of a master, an agent or a task are doing.

use std::collections::BTreeMap;
use std::io::Read;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::{Args, Subcommand};
use libprocess::inspect::{Activity, FlowActivity};
use mesos_api::views::AgentRow;
use mesos_client::HttpClient;
use mesos_detector::HostPort;

use super::actor_state::{self, StateFlags};
use crate::client::{Client, ClusterFlags, classify, percent_encode};
use crate::error::CommandError;
use crate::output::{Rows, number, outln, print};
use crate::{flags, http};

/// Well below the client's timeout for a response.
const MAX_DURATION: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: u64 = 64 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// The path of a document on a node, and its name below the master's `/relay`.
type Endpoint = (&'static str, &'static str);
const ACTIVITY: Endpoint = ("/__processes__/activity", "activity");
const METRICS: Endpoint = ("/metrics", "metrics");

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "Examples:
  mesos actors                     the actors of the leading master, during one second
  mesos actors a71 --for 5s        the actors of an agent
  mesos actors m2:5050 --messages  who sends which messages to whom on a standby master
  mesos actors shard-0             an actor that a program has placed with `mesos-actors`, and its children
  mesos actors shard-0 --metrics   their metrics, which Prometheus can scrape from the master at /relay/actors/shard-0/metrics

QUEUED is the number of events that wait for an actor. BUSY is the share of the time that it spent in its handlers. DROPPED counts the
messages that it could not be given since it started. Timers and results of futures are shown as `(dispatch)`.")]
pub(crate) struct ActorsFlags {
    #[command(subcommand)]
    command: Option<ActorsCommand>,
    /// An agent's hostname or ID, the HOST:PORT of any master or agent, or the name or task ID of a placed actor. By default, the leading master.
    #[arg(value_name = "NODE")]
    node: Option<String>,
    /// How long to record, up to 10 seconds.
    #[arg(long = "for", value_name = "DURATION", default_value = "1s", value_parser = duration)]
    duration: Duration,
    /// List each kind of message with its sender, instead of each actor.
    #[arg(long = "messages")]
    messages: bool,
    /// Print the whole recording as JSON.
    #[arg(long = "json", conflicts_with = "messages")]
    json: bool,
    /// Print the node's metrics in the text format of Prometheus, instead of a recording.
    #[arg(long = "metrics", conflicts_with_all = ["messages", "json", "duration"])]
    metrics: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum ActorsCommand {
    /// List or delete the state that actors have saved.
    State(Box<StateFlags>),
}

fn duration(text: &str) -> anyhow::Result<Duration> {
    let duration = flags::duration(text)?;
    anyhow::ensure!(
        !duration.is_zero() && duration <= MAX_DURATION,
        "it must be more than 0 and at most 10s"
    );
    Ok(duration)
}

pub(crate) fn run(flags: ActorsFlags) -> anyhow::Result<ExitCode> {
    if let Some(ActorsCommand::State(flags)) = flags.command {
        return actor_state::run(*flags);
    }
    let client = flags.cluster.client()?;
    let endpoint = if flags.metrics { METRICS } else { ACTIVITY };
    let (http, address, path) = match flags.node.as_deref() {
        None => (http::client(), client.leader()?, endpoint.0.to_owned()),
        Some(node) => find_node(&client, node, endpoint)?,
    };
    let name = flags.node.unwrap_or_else(|| address.to_string());
    if flags.metrics {
        let metrics =
            fetch(&http, &address, &path).with_context(|| format!("could not read the metrics of {name}"))?;
        outln!("{}", String::from_utf8_lossy(&metrics).trim_end());
        return Ok(ExitCode::SUCCESS);
    }
    let json = fetch(&http, &address, &format!("{path}?duration={}ns", flags.duration.as_nanos()))
        .with_context(|| format!("could not record the actors of {name}"))?;
    let activity: Activity = serde_json::from_slice(&json)
        .with_context(|| format!("{name} is not a master or agent of this version"))?;
    if activity.omitted > 0 {
        eprintln!(
            "mesos: warning: {} events are not shown, because they had too many senders",
            activity.omitted
        );
    }
    if flags.json {
        outln!("{}", serde_json::to_string_pretty(&activity)?);
    } else {
        print(&if flags.messages { message_table(&activity) } else { actor_table(&activity) });
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the client, address and path with which to request an endpoint of a node.
fn find_node(
    client: &Client,
    node: &str,
    (path, relayed): Endpoint,
) -> anyhow::Result<(HttpClient, HostPort, String)> {
    let list = |filter| client.rows::<AgentRow<'_>>("agents", filter);
    let of_agent = |id: &str, address: HostPort| {
        anyhow::Ok(if client.needs_relay() {
            (http::client(), client.leader()?, format!("/relay/agents/{}/{relayed}", percent_encode(id)))
        } else {
            (http::client().for_agents(), address, path.to_owned())
        })
    };
    if node.contains(':') {
        // A daemon can be inspected by its address even if no master leads.
        let (address, agents) = (node.parse()?, list(""));
        let agent = agents.ok().and_then(|it| it.into_iter().find(|it| it.address.as_deref() == Some(node)));
        return match agent {
            Some(agent) => of_agent(&agent.id, address),
            None => Ok((http::client(), address, path.to_owned())),
        };
    }
    let mut agents = list(node)?;
    let is_named = |agent: &AgentRow<'_>| agent.id == node || agent.host.as_deref() == Some(node);
    if agents.iter().any(is_named) {
        agents.retain(is_named);
    } else {
        let (leader, actor) = (client.leader()?, format!("/relay/actors/{}", percent_encode(node)));
        if !matches!(http::client().open(&leader, &actor), Err(mesos_client::Error::Api { status: 404, .. }))
        {
            return Ok((http::client(), leader, format!("{actor}/{relayed}")));
        }
    }
    match agents.as_slice() {
        [] => Err(CommandError::NotFound(format!(
            "no agent or placed actor matches `{node}`; see `mesos agents` and `mesos tasks`. For a deployed actor, use `mesos show`"
        ))
        .into()),
        [agent] => {
            let address =
                agent.address.as_deref().with_context(|| format!("agent {} is not connected", agent.id))?;
            of_agent(&agent.id, address.parse()?)
        }
        [first, ..] => {
            Err(anyhow!("{} agents match `{node}`; give an ID, such as {}", agents.len(), first.id))
        }
    }
}

fn fetch(http: &HttpClient, node: &HostPort, path: &str) -> anyhow::Result<Vec<u8>> {
    let body = http.open(node, path).map_err(classify)?;
    body.set_read_timeout(Some(READ_TIMEOUT))?;
    let mut document = Vec::new();
    body.take(MAX_RESPONSE_BYTES).read_to_end(&mut document)?;
    Ok(document)
}

/// The events of some flows.
#[derive(Clone, Copy, Default)]
struct Total {
    count: u64,
    handler_seconds: f64,
}

impl Total {
    fn of<'a>(flows: impl IntoIterator<Item = &'a FlowActivity>) -> Total {
        flows.into_iter().fold(Total::default(), |total, flow| Total {
            count: total.count + flow.count,
            handler_seconds: total.handler_seconds + flow.handler_seconds,
        })
    }

    /// Formats the events per second, and the share of the recording that their handlers took.
    fn cells(self, activity: &Activity) -> [String; 2] {
        let rate = self.count as f64 / activity.seconds;
        let rate = if rate < 10.0 { (rate * 10.0).round() / 10.0 } else { rate.round() };
        [number(rate), format!("{:.1}%", 100.0 * self.handler_seconds / activity.seconds)]
    }
}

/// Removes the package or module from a wire name.
fn short_name(name: &str) -> String {
    name.trim_start_matches("mesos.").trim_start_matches("internal.").to_owned()
}

/// One row for each actor, the busiest first.
fn actor_table(activity: &Activity) -> String {
    let mut by_actor: BTreeMap<&str, Vec<&FlowActivity>> = BTreeMap::new();
    for flow in &activity.flows {
        by_actor.entry(&flow.to).or_default().push(flow);
    }
    let mut rows = Vec::new();
    for process in &activity.processes {
        let flows = by_actor.remove(process.id.as_str()).unwrap_or_default();
        let mut by_name: BTreeMap<&str, u64> = BTreeMap::new();
        for flow in &flows {
            *by_name.entry(&flow.name).or_default() += flow.count;
        }
        let most_frequent =
            by_name.into_iter().max_by_key(|(_, count)| *count).map(|(name, _)| short_name(name));
        let blocked =
            process.blocked_in.as_ref().map(|handler| format!("BLOCKED in {}", short_name(handler)));
        let total = Total::of(flows);
        let [rate, busy] = total.cells(activity);
        let queued = process.queued.map_or("?".to_owned(), |queued| number(queued as f64));
        let weight = if blocked.is_some() { f64::INFINITY } else { total.handler_seconds };
        let mostly = blocked.or(most_frequent).unwrap_or_else(|| "-".to_owned());
        rows.push((
            weight,
            vec![process.id.clone(), queued, rate, busy, number(process.dropped as f64), mostly],
        ));
    }
    let heads = [
        ("ACTOR", false),
        ("QUEUED", true),
        ("EVENTS/S", true),
        ("BUSY", true),
        ("DROPPED", true),
        ("MOSTLY", false),
    ];
    table(&heads, rows)
}

/// One row for each sender, receiver and message, the most frequent first.
fn message_table(activity: &Activity) -> String {
    let own = format!("@{}", activity.address);
    let row = |flow: &FlowActivity| {
        let from = flow.from.as_deref().map_or("-", |from| from.strip_suffix(&own).unwrap_or(from));
        let [rate, busy] = Total::of([flow]).cells(activity);
        (flow.count as f64, vec![from.to_owned(), flow.to.clone(), short_name(&flow.name), rate, busy])
    };
    let heads = [("FROM", false), ("TO", false), ("MESSAGE", false), ("EVENTS/S", true), ("BUSY", true)];
    table(&heads, activity.flows.iter().map(row).collect())
}

fn table(heads: &[crate::output::Head], mut weighted_rows: Vec<(f64, Vec<String>)>) -> String {
    weighted_rows.sort_by(|(one, _), (other, _)| other.total_cmp(one));
    Rows::new(heads.to_vec(), true).lines(&weighted_rows.into_iter().map(|(_, row)| row).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use libprocess::inspect::ProcessActivity;

    use super::*;

    #[test]
    fn blocked_and_busy_actors_come_first() {
        let process = |id: &str, queued, blocked_in: Option<&str>| ProcessActivity {
            id: id.to_owned(),
            queued,
            dropped: 0,
            blocked_in: blocked_in.map(str::to_owned),
        };
        let flow = |from: &str, name: &str, count| FlowActivity {
            from: Some(from.to_owned()),
            to: "master".to_owned(),
            name: name.to_owned(),
            count,
            handler_seconds: 0.25,
        };
        let activity = Activity {
            address: ([10, 0, 0, 1], 5050).into(),
            seconds: 2.0,
            processes: vec![
                process("help", Some(0), None),
                process("master", Some(7), None),
                process("registrar", None, Some("mesos.raft.Message")),
            ],
            flows: vec![
                flow("contender@10.0.0.1:5050", "mesos.LeaderIs", 1),
                flow("slave(1)@10.0.0.2:5051", "mesos.internal.PongSlaveMessage", 3000),
            ],
            sent: Vec::new(),
            omitted: 0,
        };
        let words = |table: String| {
            table
                .lines()
                .skip(1)
                .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
                .collect::<Vec<_>>()
        };
        let actors = [
            "registrar ? 0 0.0% 0 BLOCKED in raft.Message",
            "master 7 1,501 25.0% 0 PongSlaveMessage",
            "help 0 0 0.0% 0 -",
        ];
        assert_eq!(words(actor_table(&activity)), actors);
        let messages = [
            "slave(1)@10.0.0.2:5051 master PongSlaveMessage 1,500 12.5%",
            "contender master LeaderIs 0.5 12.5%",
        ];
        assert_eq!(words(message_table(&activity)), messages);
    }
}
