//! Access to task sandboxes and daemon logs. The master proxies the requests, so agents need not be reachable
//! from the client.

use std::collections::BTreeSet;
use std::io::Read;

use anyhow::{Context, bail};
use mesos_api::names::Kind;
use mesos_api::v1::{agent, master};
use mesos_api::views::AgentRow;
use mesos_client::{Body, Error};
use mesos_detector::HostPort;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::client::{Client, classify, percent_encode, with_query};
use crate::error::{CommandError, is_missing};
use crate::http;
use crate::output::now;
use crate::task_io::session::Endpoint;

/// Maximum number of tasks that one command handles.
pub(crate) const ROWS: usize = 100;
const CRASHES_MAX: usize = 5;
const CLOCK_SKEW_SECS: f64 = 5.0;
pub(crate) const TERMINAL_STATES: &str = "finished,failed,killed,error,lost,dropped,gone,unknown";
/// Fewer bytes come faster in reads than on a new connection.
const PART_BYTES_MIN: u64 = 128 << 10;
const NOT_A_FILE: &str = "invalid READ_FILE response";

/// A row of the master's tasks view.
#[derive(Deserialize, Debug, Clone, PartialEq)]
pub struct Task {
    pub(crate) id: String,
    /// The ID of its service.
    pub(crate) service: Option<String>,
    pub(crate) state: String,
    #[serde(default)]
    pub(crate) reason: String,
    pub(crate) framework_id: String,
    pub(crate) agent_id: String,
    executor_id: String,
}

/// The `/slaves` response, which Apache Mesos masters also serve.
#[derive(Deserialize)]
struct Agents {
    slaves: Vec<ClassicAgent>,
}

#[derive(Deserialize)]
struct ClassicAgent {
    id: String,
    pid: String,
}

/// Returns whether `filter` selects the tasks of services, as `service:web` does.
pub(crate) fn is_workload(filter: &str) -> bool {
    filter.split_once(':').is_some_and(|(key, _)| Kind::parse(key) == Some(Kind::Service))
}

/// Returns the filters that the name of a task may stand for: its ID or name, else a service that may have been removed, else the
/// beginning of an ID. That has to include the first dot, or `web` would select `web2`.
pub(crate) fn name_filters(name: &str) -> [Vec<String>; 3] {
    let (exact, service) =
        (vec![format!("id:\"={name}\""), format!("name:\"={name}\"")], vec![format!("service:\"{name}\"")]);
    let beginning = vec![format!("id:\"{name}{}*\"", if name.contains('.') { "" } else { "." })];
    // Any framework can choose the name of its task.
    if name.starts_with('/') { [service, exact, beginning] } else { [exact, service, beginning] }
}

/// Returns the active tasks that a name or a filter selects, or else the most recent terminated one. For a service whose tasks
/// are all still starting, returns both, because a crash loop leaves its output in the terminated task.
pub(crate) fn tasks(client: &Client, wanted: &str) -> anyhow::Result<Vec<Task>> {
    // The master ignores a term without a value, which would select every task.
    if let Some(word) = wanted.split(' ').find(|word| word.ends_with(':')) {
        bail!(CommandError::Usage(format!("`{word}` needs a name, as in `{word}web`")));
    }
    let (terms, words): (Vec<_>, Vec<_>) =
        wanted.split(' ').partition(|it| it.contains(':') || wanted.contains('"'));
    for names in
        if words.is_empty() { vec![vec![String::new()]] } else { name_filters(&words.join(" ")).into() }
    {
        let find = |states: &str, n: usize| {
            let mut tasks = Vec::new();
            for name in &names {
                let filter = format!("{name} {} {states}:{TERMINAL_STATES}", terms.join(" "));
                tasks.extend(latest(client, &filter, n)?);
            }
            anyhow::Ok(tasks)
        };
        let mut tasks = find("not:state", ROWS)?;
        if tasks.iter().all(|it| it.is_starting() && it.service.is_some()) {
            tasks.splice(..0, find("state", 1)?.pop());
        }
        if !tasks.is_empty() {
            return Ok(without_duplicates(tasks));
        }
    }
    Ok(Vec::new())
}

/// Keeps the first row of each task. A task that changes its state between two queries has two rows that differ.
fn without_duplicates(mut tasks: Vec<Task>) -> Vec<Task> {
    let mut seen = BTreeSet::new();
    tasks.retain(|task| seen.insert(task.key()));
    tasks
}

/// Returns the last `n` tasks of a service that have ended.
pub(crate) fn ended(client: &Client, service: &str, n: usize) -> anyhow::Result<Vec<Task>> {
    latest(client, &format!("service:{service} state:{TERMINAL_STATES}"), n.min(ROWS))
}

/// Returns the latest failed tasks that match.
pub(crate) fn crashed(client: &Client, filter: &str) -> anyhow::Result<Vec<Task>> {
    latest(client, &format!("{filter} state:failed"), CRASHES_MAX)
}

/// Returns the matching tasks that have ended after `time`, in Unix seconds, and perhaps some that have ended just before.
pub(crate) fn ended_since(client: &Client, filter: &str, time: f64) -> anyhow::Result<Vec<Task>> {
    // The master compares the age with its own clock.
    let age = (now() - time).max(0.0) + CLOCK_SKEW_SECS;
    latest(client, &format!("{filter} state:{TERMINAL_STATES} since:{age:.0}secs"), ROWS)
}

/// Returns the `n` matching tasks that have changed last, oldest first.
fn latest(client: &Client, filter: &str, n: usize) -> anyhow::Result<Vec<Task>> {
    Ok(client.page("tasks", filter, "-since", n)?.rows.into_iter().rev().collect())
}

/// Finds the only task that matches.
pub(crate) fn one(client: &Client, wanted: &str) -> anyhow::Result<Task> {
    only(tasks(client, wanted)?, wanted, "task")
}

/// Returns the only task in `found`. The instances of a service are interchangeable, so the first running
/// instance stands for all of them.
pub(crate) fn only(mut found: Vec<Task>, wanted: &str, what: &str) -> anyhow::Result<Task> {
    match &found[..] {
        [_] => Ok(found.remove(0)),
        [] => {
            let why = format!("no {what} matches `{wanted}`; `mesos tasks` lists them");
            Err(CommandError::NotFound(why).into())
        }
        several @ [Task { service: Some(service), .. }, ..]
            if several.iter().all(|it| it.service == several[0].service) =>
        {
            let chosen = several.iter().position(|task| task.state == "running").unwrap_or(0);
            eprintln!("mesos: {service} has {} tasks; using {}", several.len(), several[chosen].id);
            Ok(found.remove(chosen))
        }
        several => {
            let ids: Vec<_> = several.iter().take(5).map(|task| task.id.as_str()).collect();
            let why = format!("{} tasks match `{wanted}`: {}", several.len(), ids.join(", "));
            Err(CommandError::Usage(why).into())
        }
    }
}

impl Task {
    /// Describes a task that this process launched.
    pub fn running(id: String, framework_id: String, agent_id: String, executor_id: String) -> Task {
        let (state, reason) = ("running".to_owned(), String::new());
        Task { id, service: None, state, reason, framework_id, agent_id, executor_id }
    }

    pub(crate) fn has_ended(&self) -> bool {
        TERMINAL_STATES.split(',').any(|it| it == self.state)
    }

    /// Returns a cluster-wide unique key. Task IDs are unique only within a framework.
    pub(crate) fn key(&self) -> (String, String) {
        (self.framework_id.clone(), self.id.clone())
    }

    /// Fetches the task's current state. `None` if the master no longer lists it.
    pub(crate) fn now(&self, client: &Client) -> anyhow::Result<Option<Task>> {
        let rows: Vec<Task> =
            client.rows("tasks", &format!("id:\"={}\" framework_id:={}", self.id, self.framework_id))?;
        Ok(rows.into_iter().find(|task| task.id == self.id))
    }

    /// Returns whether the task is still starting, so its files may not exist yet.
    pub(crate) fn is_starting(&self) -> bool {
        matches!(self.state.as_str(), "staging" | "starting")
    }

    /// Returns the endpoints for reaching the container, in order: the leader's relay, then the agent
    /// directly.
    pub fn endpoints(&self, client: &Client) -> anyhow::Result<Vec<Endpoint>> {
        let relay = format!("/relay/exec/{}", percent_encode(&self.agent_id));
        let relay = with_query(&relay, &[("framework_id", &self.framework_id), ("task_id", &self.id)]);
        let relay = Endpoint { to: client.likely_leader()?, path: relay, http: http::client() };
        if client.needs_relay() {
            return Ok(vec![relay]);
        }
        Ok(vec![
            relay,
            Endpoint { to: self.agent(client)?, path: "/exec".to_owned(), http: http::client().for_agents() },
        ])
    }

    /// Returns the request message that attaches to the task's terminal.
    pub fn attach(&self, offset: Option<u64>) -> Value {
        json!({ "attach": { "framework_id": self.framework_id, "task_id": self.id, "offset": offset } })
    }

    fn agent(&self, client: &Client) -> anyhow::Result<HostPort> {
        let agent = client.rows::<AgentRow<'_>>("agents", &format!("id:={}", self.agent_id))?.pop();
        let address = agent.and_then(|agent| agent.address);
        let address = address.ok_or_else(|| {
            CommandError::NotFound(format!(
                "the agent of task {} is not registered, so its files cannot be read",
                self.id
            ))
        })?;
        Ok(address.parse()?)
    }

    /// Chooses where to read the sandbox from. Fails if the agent is not registered.
    fn source(&self, client: &Client) -> anyhow::Result<Source> {
        let Err(error) = self.agent(client) else { return Ok(Source::Agent(self.agent_id.clone())) };
        // Apache Mesos masters do not serve `/views`.
        let asked = with_query("/slaves", &[("slave_id", &self.agent_id)]);
        let agents = client.get_json::<Agents>(&asked).map_or_else(|_| Vec::new(), |it| it.slaves);
        let agent = agents.into_iter().find(|agent| agent.id == self.agent_id);
        let address = agent.and_then(|agent| agent.pid.split_once('@')?.1.parse().ok());
        address.map(Source::Direct).ok_or(error)
    }

    pub(crate) fn sandbox(&self, client: &Client) -> anyhow::Result<Sandbox> {
        self.sandbox_with(client, &mut BTreeSet::new())
    }

    /// Like [`sandbox`](Self::sandbox), but does not look up an agent in `relayed`, the IDs of those that the master
    /// has been found to relay to.
    pub fn sandbox_with(&self, client: &Client, relayed: &mut BTreeSet<String>) -> anyhow::Result<Sandbox> {
        if self.state == "unreachable" {
            bail!(CommandError::AgentUnreachable(self.agent_id.clone()));
        }
        // The agent of a running task is registered.
        let is_known = self.state == "running" && http::is_known_as_managed();
        let is_relayed = is_known || relayed.contains(&self.agent_id);
        let source = if is_relayed { Source::Agent(self.agent_id.clone()) } else { self.source(client)? };
        if let Source::Agent(id) = &source {
            relayed.insert(id.clone());
        }
        let run = format!("/frameworks/{}/executors/{}/runs/latest", self.framework_id, self.executor_id);
        let mut sandbox =
            Sandbox { client: client.clone(), source, directory: format!("{run}/tasks/{}", self.id) };
        // Only tasks in a task group have their own directories.
        if self.executor_id == self.id || sandbox.list("")?.is_none() {
            sandbox.directory = run;
        }
        Ok(sandbox)
    }
}

/// A directory on an agent or on the leading master.
#[derive(Debug, Clone)]
pub struct Sandbox {
    client: Client,
    source: Source,
    directory: String,
}

/// Where files are read from.
#[derive(Debug, Clone)]
enum Source {
    /// The leading master's own files.
    Master,
    /// The agent with this ID, through the master's relay.
    Agent(String),
    /// The agent at this address, directly.
    Direct(HostPort),
}

#[derive(Deserialize, serde::Serialize)]
pub(crate) struct File {
    pub(crate) path: String,
    pub(crate) size: u64,
    /// Seconds since the Unix epoch.
    pub(crate) mtime: f64,
    pub(crate) mode: String,
    pub(crate) uid: String,
}

impl File {
    /// Returns the last component of its path.
    pub(crate) fn name(&self) -> &str {
        self.path.rsplit_once('/').map_or(&self.path, |(_, name)| name)
    }
}

impl Sandbox {
    /// Opens the sandbox of a row of `mesos tasks`.
    pub(crate) fn of_row(client: &Client, task: &Map<String, Value>) -> anyhow::Result<Sandbox> {
        serde_json::from_value::<Task>(Value::Object(task.clone()))?.sandbox(client)
    }

    /// Returns the sandbox's virtual path in `/files`.
    pub(crate) fn directory(&self) -> &str {
        &self.directory
    }

    /// Opens the log directory of an agent, or of the leading master if `agent_id` is `None`.
    pub(crate) fn of_daemon(client: &Client, agent_id: Option<String>) -> Sandbox {
        let directory = if agent_id.is_some() { "/slave" } else { "/master" }.to_owned();
        let source = agent_id.map_or(Source::Master, Source::Agent);
        Sandbox { client: client.clone(), source, directory }
    }

    fn path(&self, below: &str) -> String {
        format!("{}/{}", self.directory, below.trim_start_matches('/')).trim_end_matches('/').to_owned()
    }

    /// Returns the URL path of a file operation, such as `browse`.
    fn operation_path(&self, what: &str, parameters: &[(&str, &str)]) -> String {
        match &self.source {
            Source::Agent(id) => {
                with_query(&format!("/relay/files/{}/{what}", percent_encode(id)), parameters)
            }
            Source::Master | Source::Direct(_) => with_query(&format!("/files/{what}"), parameters),
        }
    }

    /// Turns a 404 into `None`, and attributes a timeout to the agent if the master that relays the request still responds.
    fn interpret<T>(&self, answer: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
        let is_unanswered = |error: &anyhow::Error| {
            matches!(error.downcast_ref::<CommandError>(), Some(CommandError::NoAnswer(_)))
                || matches!(
                    error.downcast_ref::<Error>(),
                    Some(Error::NoLeader(_) | Error::NoResponse { .. })
                )
        };
        match (answer, &self.source) {
            (Err(error), Source::Agent(id)) if is_unanswered(&error) && self.client.leader().is_ok() => {
                Err(CommandError::AgentUnreachable(id.clone()).into())
            }
            (Err(error), _) if is_missing(&error) => Ok(None),
            (answer, _) => answer.map(Some),
        }
    }

    /// Lists a directory. Returns `None` if it does not exist.
    pub(crate) fn list(&self, below: &str) -> anyhow::Result<Option<Vec<File>>> {
        self.browse(&[("path", &self.path(below))])
    }

    /// Lists those of `names` that are in the sandbox, which the agent looks at in this order. Other daemons may list all files.
    pub(crate) fn look_up(&self, names: &[String]) -> anyhow::Result<Option<Vec<File>>> {
        self.browse(&[("path", &self.path("")), ("names", &names.join("/"))])
    }

    fn browse(&self, parameters: &[(&str, &str)]) -> anyhow::Result<Option<Vec<File>>> {
        let asked = self.operation_path("browse", parameters);
        let answer = match &self.source {
            Source::Direct(agent) => http::client()
                .for_agents()
                .send(agent, "GET", &asked, "")
                .and_then(http::Response::into_ok_body)
                .map_err(classify),
            _ => self.client.get(&asked),
        };
        let Some(list) = self.interpret(answer)? else { return Ok(None) };
        serde_json::from_str(&list).context("the agent's list is not JSON")
    }

    /// Returns a file's total size and a chunk starting at `offset`, or `None` if the file does not exist.
    pub(crate) fn read(&self, below: &str, offset: u64) -> anyhow::Result<Option<(u64, Vec<u8>)>> {
        let path = self.path(below);
        let of_agent = |response: agent::Response| response.read_file.map(|read| (read.size, read.data));
        let answer = match &self.source {
            Source::Agent(_) => {
                let asked = self.operation_path("read", &[("path", &path), ("offset", &offset.to_string())]);
                self.client.get(&asked).and_then(|body| {
                    mesos_api::json::from_slice(body.as_bytes()).map(of_agent).context(NOT_A_FILE)
                })
            }
            Source::Master => {
                let response = self.client.ask(master::call::ReadFile { path, offset, length: None });
                response.map(|response| response.read_file.map(|read| (read.size, read.data)))
            }
            Source::Direct(address) => {
                let call = agent::Call {
                    r#type: Some(agent::call::Type::ReadFile.into()),
                    read_file: Some(agent::call::ReadFile { path, offset, length: None }),
                    ..Default::default()
                };
                http::client().call_agent(address, &call).map(of_agent).map_err(classify)
            }
        };
        self.interpret(answer)?.map(|read| read.context(NOT_A_FILE)).transpose()
    }

    /// As [`read`](Self::read), but returns up to `n_bytes_max` bytes if the daemon can send them at once.
    pub(crate) fn read_many(
        &self,
        below: &str,
        offset: u64,
        n_bytes_max: u64,
    ) -> anyhow::Result<Option<(u64, Vec<u8>)>> {
        let Some((size, mut data)) = self.read(below, offset)? else { return Ok(None) };
        let next = offset.saturating_add(data.len() as u64);
        let length = size.saturating_sub(next).min(n_bytes_max.saturating_sub(data.len() as u64));
        if length < PART_BYTES_MIN {
            return Ok(Some((size, data)));
        }
        let mut part = Vec::new();
        // After any failure, such as a rotation of the file, the next read finds out more.
        if let Ok(Some(body)) =
            self.stream("part", below, &[("offset", &next.to_string()), ("length", &length.to_string())])
            && body.take(length).read_to_end(&mut part).is_ok()
        {
            data.extend(part);
        }
        Ok(Some((size, data)))
    }

    /// Opens a file for streaming. Returns `None` if it does not exist.
    pub(crate) fn open(&self, below: &str) -> anyhow::Result<Option<Body>> {
        self.stream("download", below, &[])
    }

    /// Opens a directory as a [`mesos_api::file_tree`]. Returns `None` if it does not exist, and for an agent of Apache Mesos.
    pub(crate) fn open_tree(&self, below: &str) -> anyhow::Result<Option<Body>> {
        self.stream("tree", below, &[])
    }

    fn stream(&self, what: &str, below: &str, parameters: &[(&str, &str)]) -> anyhow::Result<Option<Body>> {
        let asked = self.operation_path(what, &[&[("path", &*self.path(below))], parameters].concat());
        self.interpret(match &self.source {
            Source::Direct(agent) => http::client().for_agents().open(agent, &asked).map_err(classify),
            _ => self.client.open(&asked),
        })
    }
}
