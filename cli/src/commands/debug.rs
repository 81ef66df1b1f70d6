//! `mesos debug`: collects in one file what helps to find out what is wrong.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use detector::HostPort;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Deserialize;
use serde_json::Value;

use super::work::{Sandbox, end_of};
use crate::client::{Client, ClusterFlags, encoded, path};
use crate::output::{counted, number, span};
use crate::{flags, http};

/// The longest document that is collected. That of a cluster with 5,000 agents fits.
const DOCUMENT_MAX: u64 = 64 << 20;
const EVENTS_MAX: usize = 16 << 20;
/// A daemon that is silent for longer in the middle of a document is left out.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// How many frameworks are explained.
const EXPLAINED_MAX: usize = 50;

/// What every master and agent tells.
const OF_DAEMONS: [(&str, &str); 3] =
    [("flags", "/flags"), ("version", "/version"), ("processes", "/__processes__")];
const METRICS: &str = "/metrics/snapshot";
const OF_AGENTS: [(&str, &str); 2] = [("state", "/state"), ("containers", "/containers")];
/// What the leading master tells.
const OF_LEADER: [(&str, &str); 8] = [
    ("state", "/state"),
    ("masters", "/masters"),
    ("summary", "/views/summary"),
    ("history", "/views/history"),
    ("problems", "/views/problems?rows=1000"),
    ("roles", "/allocator/roles"),
    ("quota", "/quota"),
    ("maintenance", "/maintenance/status"),
];

/// Fields that may have secrets.
const SECRETS: [&str; 7] = ["environment", "secret", "secrets", "credential", "credentials", "token", "data"];

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos debug --for 1min
  mesos debug rack:r7 --agents 20            ask these agents

The file has the state of the cluster, flags, metrics before and after, the processes of masters and agents with their queues, why
frameworks get no offers, the ends of logs, and what happened meanwhile. Secrets and environments are left out, but it names hosts,
tasks and commands. What could not be read is in `missing.txt`.")]
pub(crate) struct DebugFlags {
    /// Which agents to ask, as in `mesos agents`. By default first those that are not active.
    #[arg(value_name = "FILTER")]
    filter: Vec<String>,
    /// How long to record what happens.
    #[arg(long = "for", value_name = "DURATION", default_value = "10s", value_parser = flags::duration)]
    long: Duration,
    /// How many agents to ask.
    #[arg(long = "agents", value_name = "N", default_value_t = 5)]
    agents: usize,
    /// The file to write. By default mesos-debug-DATE.tar.gz.
    #[arg(long = "out", value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Deserialize)]
struct Rows<T> {
    rows: Vec<T>,
}

#[derive(Deserialize)]
struct Agent {
    id: String,
    state: String,
    address: Option<String>,
}

#[derive(Deserialize)]
struct Framework {
    id: String,
}

/// A daemon that is asked.
struct Daemon {
    /// Its folder in the archive.
    folder: String,
    address: HostPort,
    account: &'static str,
}

#[expect(clippy::disallowed_methods, reason = "not an actor; lets time pass")]
pub(crate) fn run(flags: DebugFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let leader = client.leader()?;
    let today = jiff::Timestamp::now().strftime("%F");
    let out = flags.out.unwrap_or_else(|| {
        // An earlier file of today may be all that is left of a fault.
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
        account: http::authorization(),
    };
    let masters: Vec<_> = client.masters().iter().map(of_master).collect();
    let all = || masters.iter().chain(&agents);
    let events = record(&client)?;
    for daemon in all() {
        archive.collect(daemon, &OF_DAEMONS);
        archive.collect(daemon, &[("metrics-before", METRICS)]);
    }
    agents.iter().for_each(|agent| archive.collect(agent, &OF_AGENTS));
    let leader = Daemon { folder: "cluster".to_owned(), ..of_master(&leader) };
    archive.collect(&leader, &OF_LEADER);
    let asked = path("/views/frameworks", &[("filter", "not:state:ended"), ("rows", "1000")]);
    for framework in client.get_json::<Rows<Framework>>(&asked)?.rows.iter().take(EXPLAINED_MAX) {
        let id = &framework.id;
        let (name, asked) = (format!("why-{id}"), format!("/views/why?of={}", encoded(id)));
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
        archive.log(&client, Some(id), &agent.folder);
    }
    let bytes = archive.finish()?;
    let size = number((bytes as f64 / 1e5).ceil() / 10.0);
    let (masters, agents) = (masters.len() as f64, agents.len() as f64);
    let from = format!("{} and {}", counted(masters, "master"), counted(agents, "agent"));
    println!("{}: {size} MB, from {from}. Secrets and environments are left out.", out.display());
    Ok(ExitCode::SUCCESS)
}

/// Those that match, first the ones that are not as they should be.
fn agents(client: &Client, filter: &str, n: usize) -> anyhow::Result<Vec<Daemon>> {
    let mut found =
        client.get_json::<Rows<Agent>>(&path("/views/agents", &[("filter", filter), ("rows", "1000")]))?.rows;
    if found.is_empty() && !filter.is_empty() {
        return Err(crate::refusal::Refusal::NotFound(format!("no agents match `{filter}`")).into());
    }
    found.sort_by_key(|agent| agent.state == "active");
    let daemon = |agent: Agent| {
        let address = agent.address?.parse().ok()?;
        let folder = format!("agent-{}", agent.id);
        Some(Daemon { folder, address, account: http::authorization_for_agents() })
    };
    Ok(found.into_iter().filter_map(daemon).take(n).collect())
}

/// Records what happens from now on, until the program ends.
fn record(client: &Client) -> anyhow::Result<Arc<Mutex<String>>> {
    let (client, events) = (client.clone(), Arc::<Mutex<String>>::default());
    let recorded = events.clone();
    std::thread::Builder::new().name("events".to_owned()).spawn(move || {
        let asked = path("/views/events", &[("sort", "n"), ("rows", "1000")]);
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
    tar: tar::Builder<GzEncoder<File>>,
    missing: String,
    /// The first error of the disk.
    failed: Option<std::io::Error>,
}

impl Archive {
    /// Only this user may read it.
    fn create(path: &Path) -> anyhow::Result<Archive> {
        let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
        let file = file.with_context(|| format!("could not write `{}`", path.display()))?;
        let tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        Ok(Archive { tar, missing: String::new(), failed: None })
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

    /// Asks a daemon for documents. One that does not answer must not stop the others.
    fn collect(&mut self, from: &Daemon, documents: &[(&str, &str)]) {
        for (name, path) in documents {
            let name = format!("{}/{name}.json", from.folder);
            match document(from, path) {
                Ok(document) => self.add(&name, &document),
                Err(error) => self.missing.push_str(&format!("{name}: {error:#}\n")),
            }
        }
    }

    /// Adds the end of the log of an agent, or of the leading master.
    fn log(&mut self, client: &Client, agent: Option<&str>, folder: &str) {
        let name = format!("{folder}/log");
        match Sandbox::of_daemon(client, agent).and_then(|sandbox| end_of(&sandbox, "log")) {
            Ok(Some((_, text))) => self.add(&name, &text),
            Ok(None) => {
                self.missing.push_str(&format!("{name}: it runs without --log_dir or --external_log_file\n"))
            }
            Err(error) => self.missing.push_str(&format!("{name}: {error:#}\n")),
        }
    }

    /// Writes the rest. Returns the size of the file.
    fn finish(mut self) -> anyhow::Result<u64> {
        let missing = std::mem::take(&mut self.missing);
        self.add("missing.txt", missing.as_bytes());
        if let Some(error) = self.failed {
            return Err(error).context("could not write the archive");
        }
        let file = self.tar.into_inner()?.finish()?;
        Ok(file.metadata()?.len())
    }
}

/// The JSON that a daemon answers, without secrets.
fn document(from: &Daemon, path: &str) -> anyhow::Result<Vec<u8>> {
    let (response, body) = http::open(&from.address, path, from.account)?;
    ensure!(response.status == 200, "status {}: {}", response.status, response.body.trim());
    body.get_ref().set_read_timeout(Some(SILENCE_MAX))?;
    let mut text = Vec::new();
    body.take(DOCUMENT_MAX + 1).read_to_end(&mut text)?;
    ensure!(text.len() as u64 <= DOCUMENT_MAX, "it has more than {} MB", DOCUMENT_MAX >> 20);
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
