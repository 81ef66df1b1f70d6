//! `mesos debug`: collects a debug bundle for troubleshooting.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use mesos_api::views::{AgentRow, FrameworkRow};
use mesos_client::{Error, HttpClient};
use mesos_detector::HostPort;
use serde_json::Value;

use super::logs::daemon_logs;
use crate::client::{Client, ClusterFlags, percent_encode, with_query};
use crate::output::{counted, number, outln, span};
use crate::output_file::{OutputFile, is_descriptor};
use crate::task_io::read_tail;
use crate::task_io::sandbox::{is_workload, tasks};
use crate::{flags, http};

/// Maximum size of a collected document. Enough for a cluster of 5,000 agents.
const DOCUMENT_MAX: u64 = 64 << 20;
const EVENTS_MAX: usize = 16 << 20;
/// Read timeout for a document's body.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a daemon may take to answer the first request. Documents get longer, because they may be large.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of frameworks for which `/views/why` is collected.
const EXPLAINED_MAX: usize = 50;

/// Endpoints collected from every master and agent.
const DAEMON_ENDPOINTS: [(&str, &str); 3] =
    [("flags", "/flags"), ("version", "/version"), ("processes", "/__processes__")];
const METRICS: &str = "/metrics/snapshot";
const AGENT_ENDPOINTS: [(&str, &str); 2] = [("state", "/state"), ("containers", "/containers")];
/// Endpoints collected from the leading master.
const LEADER_ENDPOINTS: [(&str, &str); 8] = [
    ("state", "/state"),
    ("masters", "/masters"),
    ("summary", "/views/summary"),
    ("history", "/views/history"),
    ("problems", "/views/problems?rows=1000"),
    ("roles", "/allocator/roles"),
    ("quota", "/quota"),
    ("maintenance", "/maintenance/status"),
];

/// Fields that may contain secrets.
const SECRETS: [&str; 8] =
    ["environment", "secret", "secrets", "credential", "credentials", "token", "data", "uris"];

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos debug --for 1min
  mesos debug rack:r7 --agents 20            include up to 20 agents of a rack

The bundle contains the cluster state, flags, metrics before and after, the message queue of each actor in the masters and agents,
why frameworks get no offers, log tails, and the latest events. Secrets and environments are omitted, but it names hosts,
tasks and commands. A daemon that does not respond is skipped. Anything that could not be collected is listed in `missing.txt`.")]
pub(crate) struct DebugFlags {
    /// Agents to include, as a `mesos agents` filter, or service:NAME. Agents that are not active are picked first.
    #[arg(value_name = "FILTER")]
    filter: Vec<String>,
    /// How long to record events.
    #[arg(long = "for", value_name = "DURATION", default_value = "10s", value_parser = flags::duration)]
    long: Duration,
    /// Maximum number of agents to include.
    #[arg(long = "agents", value_name = "N", default_value_t = 5)]
    agents: usize,
    /// Output file. Defaults to mesos-debug-DATE.tar.gz.
    #[arg(long = "out", value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// A daemon to collect from.
struct Daemon {
    /// The daemon's directory in the archive.
    folder: String,
    address: HostPort,
    /// The start of each path, if `address` is a master that relays the requests.
    prefix: String,
    http: HttpClient,
}

impl Daemon {
    fn location(&self) -> String {
        format!("{}{}", self.address, self.prefix)
    }
}

#[expect(clippy::disallowed_methods, reason = "not an actor; sleeps while recording")]
pub(crate) fn run(flags: DebugFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let leader = client.leader()?;
    let today = jiff::Timestamp::now().strftime("%F");
    let out = flags.out.unwrap_or_else(|| {
        // Never overwrite an earlier bundle: it may be the only record of an incident.
        let (mut path, mut n) = (PathBuf::from(format!("mesos-debug-{today}.tar.gz")), 1);
        while path.exists() {
            n += 1;
            path = format!("mesos-debug-{today}-{n}.tar.gz").into();
        }
        path
    });
    let agents = agents(&client, &flags.filter.join(" "), flags.agents)?;
    let mut archive = Archive::create(&out)?;
    let of_master = |address: &HostPort| Daemon {
        folder: format!("master-{address}").replace(':', "-"),
        address: address.clone(),
        prefix: String::new(),
        http: http::client(),
    };
    let masters: Vec<_> = client.masters().iter().map(of_master).collect();
    let all = || masters.iter().chain(&agents);
    let events = record(&client)?;
    for daemon in all() {
        archive.probe(daemon);
        archive.collect(daemon, &DAEMON_ENDPOINTS);
        archive.collect(daemon, &[("metrics-before", METRICS)]);
    }
    agents.iter().for_each(|agent| archive.collect(agent, &AGENT_ENDPOINTS));
    let leader = Daemon { folder: "cluster".to_owned(), ..of_master(&leader) };
    archive.collect(&leader, &LEADER_ENDPOINTS);
    for framework in client.page::<FrameworkRow<'_>>("frameworks", "not:state:ended", "", EXPLAINED_MAX)?.rows
    {
        let id = &framework.id;
        let (name, asked) = (format!("why-{id}"), format!("/views/why?of={}", percent_encode(id)));
        archive.collect(&leader, &[(&*name, &*asked)]);
    }
    eprintln!("recording for {}", span(flags.long.as_secs_f64()));
    std::thread::sleep(flags.long);
    all().for_each(|daemon| archive.collect(daemon, &[("metrics-after", METRICS)]));
    let events = std::mem::take(&mut *events.lock().unwrap_or_else(PoisonError::into_inner));
    archive.add("cluster/events.jsonl", events.as_bytes());
    archive.log(&client, None, "cluster");
    for agent in &agents {
        let id = agent.folder.trim_start_matches("agent-");
        if !archive.skips(agent, &format!("{}/log", agent.folder)) {
            archive.log(&client, Some(id), &agent.folder);
        }
    }
    let bytes = archive.finish()?;
    let size = number((bytes as f64 / 1e5).ceil() / 10.0);
    let (masters, agents) = (masters.len() as f64, agents.len() as f64);
    let from = format!("{} and {}", counted(masters, "master"), counted(agents, "agent"));
    let summary = format!("{}: {size} MB, from {from}. Secrets and environments are omitted.", out.display());
    if is_descriptor(&out) {
        // On stdout, the summary could become part of the archive.
        eprintln!("{summary}");
    } else {
        outln!("{summary}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns up to `n` matching agents, those that are not active first.
fn agents(client: &Client, filter: &str, n: usize) -> anyhow::Result<Vec<Daemon>> {
    if is_workload(filter) {
        let ids: BTreeSet<_> = tasks(client, filter)?.into_iter().map(|task| task.agent_id).collect();
        if ids.is_empty() {
            bail!(crate::error::CommandError::NotFound(format!("no task matches `{filter}`")));
        }
        let ids: Vec<_> = ids.iter().take(n).map(|id| format!("={id}")).collect();
        return agents(client, &format!("id:{}", ids.join(",")), n);
    }
    let mut found: Vec<AgentRow<'_>> = client.rows("agents", filter)?;
    if found.is_empty() && !filter.is_empty() {
        bail!(crate::error::CommandError::NotFound(format!("no agents match `{filter}`")));
    }
    found.sort_by_key(|agent| agent.state == "active");
    let relay = client.needs_relay().then(|| client.leader()).transpose()?;
    let daemon = |agent: AgentRow<'_>| {
        let address = agent.address?.parse().ok()?;
        let folder = format!("agent-{}", agent.id);
        Some(match relay.clone() {
            Some(address) => {
                let prefix = format!("/relay/agents/{}", percent_encode(&agent.id));
                Daemon { folder, address, prefix, http: http::client() }
            }
            None => Daemon { folder, address, prefix: String::new(), http: http::client().for_agents() },
        })
    };
    Ok(found.into_iter().filter_map(daemon).take(n).collect())
}

/// Records cluster events on a background thread until the process exits.
fn record(client: &Client) -> anyhow::Result<Arc<Mutex<String>>> {
    let (client, events) = (client.clone(), Arc::<Mutex<String>>::default());
    let recorded = events.clone();
    std::thread::Builder::new().name("events".to_owned()).spawn(move || {
        let asked = with_query("/views/events", &[("sort", "-n"), ("rows", "1000")]);
        let _ = client.follow(&asked, |line| {
            let mut recorded = recorded.lock().unwrap_or_else(PoisonError::into_inner);
            if recorded.len() + line.len() < EVENTS_MAX {
                recorded.push_str(line);
                recorded.push('\n');
            }
            Ok(std::ops::ControlFlow::Continue(()))
        });
    })?;
    Ok(events)
}

struct Archive {
    tar: tar::Builder<GzEncoder<OutputFile>>,
    missing: String,
    /// The addresses of daemons that are not asked again, because each request would wait for its own timeout.
    unresponsive: BTreeSet<String>,
    /// The first write error.
    failed: Option<std::io::Error>,
}

impl Archive {
    /// Creates the archive with mode 0600.
    fn create(path: &Path) -> anyhow::Result<Archive> {
        let file = OutputFile::create(path, 0o600)?;
        let tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        Ok(Archive { tar, missing: String::new(), unresponsive: BTreeSet::new(), failed: None })
    }

    fn add(&mut self, name: &str, data: &[u8]) {
        let mut header = tar::Header::new_gnu();
        header.set_size(data.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(crate::output::now() as u64);
        if let Err(error) = self.tar.append_data(&mut header, name, data) {
            self.failed.get_or_insert(error);
        }
    }

    /// Checks that a daemon responds at all.
    fn probe(&mut self, daemon: &Daemon) {
        let connection = daemon.http.connect(&daemon.address, PROBE_TIMEOUT);
        if let Err(error) = connection
            .and_then(|mut it| it.request("GET", &format!("{}/version", daemon.prefix), &[], b"").map(drop))
        {
            self.note_failure(daemon, &daemon.folder, &anyhow::Error::from(error));
        }
    }

    /// Lists `name` in `missing.txt`, and marks the daemon as unresponsive after a timeout or a connection error.
    fn note_failure(&mut self, daemon: &Daemon, name: &str, error: &anyhow::Error) {
        self.missing.push_str(&format!("{name}: {error:#}\n"));
        let is_unresponsive = error.is::<std::io::Error>()
            || matches!(
                error.downcast_ref::<Error>(),
                Some(Error::Connect { .. } | Error::NoResponse { .. })
            );
        if is_unresponsive && self.unresponsive.insert(daemon.location()) {
            eprintln!("mesos: warning: skipping {}: {error:#}", daemon.folder);
        }
    }

    /// Returns whether the daemon is unresponsive. If so, lists `name` in `missing.txt`.
    fn skips(&mut self, daemon: &Daemon, name: &str) -> bool {
        let is_unresponsive = self.unresponsive.contains(&daemon.location());
        if is_unresponsive {
            self.missing
                .push_str(&format!("{name}: skipped, because {} does not respond\n", daemon.location()));
        }
        is_unresponsive
    }

    /// Fetches documents from a daemon. Failures go to `missing.txt` and do not abort the collection.
    fn collect(&mut self, from: &Daemon, documents: &[(&str, &str)]) {
        for (name, path) in documents {
            let name = format!("{}/{name}.json", from.folder);
            if self.skips(from, &name) {
                continue;
            }
            match document(from, path) {
                Ok(document) => self.add(&name, &document),
                Err(error) => self.note_failure(from, &name, &error),
            }
        }
    }

    /// Adds the tail of an agent's or the leading master's log.
    fn log(&mut self, client: &Client, agent: Option<&str>, folder: &str) {
        let name = format!("{folder}/log");
        match daemon_logs(client, agent).and_then(|sandbox| read_tail(&sandbox, "log")) {
            Ok(Some((_, text))) => self.add(&name, &text),
            Ok(None) => self.missing.push_str(&format!(
                "{name}: no log file, because neither --log_dir nor --external_log_file is set\n"
            )),
            Err(error) => self.missing.push_str(&format!("{name}: {error:#}\n")),
        }
    }

    /// Finishes the archive and returns its size in bytes.
    fn finish(mut self) -> anyhow::Result<u64> {
        let missing = std::mem::take(&mut self.missing);
        self.add("missing.txt", missing.as_bytes());
        if let Some(error) = self.failed {
            return Err(error).context("could not write the archive");
        }
        let file = self.tar.into_inner()?.finish()?;
        let size = file.size();
        file.commit()?;
        Ok(size)
    }
}

/// Fetches a JSON document from a daemon and redacts its secrets.
fn document(from: &Daemon, path: &str) -> anyhow::Result<Vec<u8>> {
    let body = match from.http.open(&from.address, &format!("{}{path}", from.prefix)) {
        Err(Error::Api { status, message, .. }) => bail!("status {status}: {message}"),
        opened => opened?,
    };
    body.set_read_timeout(Some(READ_TIMEOUT))?;
    let mut text = Vec::new();
    body.take(DOCUMENT_MAX + 1).read_to_end(&mut text)?;
    ensure!(text.len() as u64 <= DOCUMENT_MAX, "the response exceeds {} MB", DOCUMENT_MAX >> 20);
    let mut document: Value = serde_json::from_slice(&text).context("it is not JSON")?;
    drop(text);
    remove_secrets(&mut document);
    Ok(serde_json::to_vec(&document)?)
}

fn remove_secrets(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !SECRETS.contains(&name.as_str()));
            fields.values_mut().for_each(remove_secrets);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_secrets),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_are_removed_at_any_depth() {
        let mut state = json!({ "tasks": [{ "id": "a", "command": { "value": "x", "environment": { "KEY": "1" } } }],
            "credential": { "principal": "p", "secret": "s" } });
        remove_secrets(&mut state);
        assert_eq!(state, json!({ "tasks": [{ "id": "a", "command": { "value": "x" } }] }));
    }
}
