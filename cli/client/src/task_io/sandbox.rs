//! Access to task sandboxes and daemon logs. The master proxies the requests, so agents need not be reachable
//! from the client.

use std::collections::BTreeSet;

use anyhow::Context;
use mesos_api::v1::{agent, master};
use mesos_client::{Body, Error};
use mesos_detector::HostPort;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::{Client, classify, percent_encode, with_query};
use crate::error::CommandError;
use crate::http;
use crate::lists::{AGENTS, Object, find, text};
use crate::task_io::session::Endpoint;

/// Maximum number of tasks that one command handles.
pub(crate) const ROWS: usize = 100;
const CRASHES_MAX: usize = 5;
const TERMINAL_STATES: &str = "finished,failed,killed,error,lost,dropped,gone,unknown";
const NOT_A_FILE: &str = "invalid READ_FILE response";

/// A row of the master's tasks view.
#[derive(Deserialize, Debug, Clone, PartialEq)]
pub struct Task {
    pub(crate) id: String,
    #[serde(default)]
    pub(crate) name: String,
    /// The ID of its service.
    #[serde(default)]
    pub(crate) app: Option<String>,
    pub(crate) state: String,
    #[serde(default)]
    pub(crate) reason: String,
    pub(crate) framework_id: String,
    /// The agent's hostname.
    #[serde(default)]
    agent: Option<String>,
    pub(crate) agent_id: String,
    executor_id: String,
}

#[derive(Deserialize)]
struct Rows<T> {
    rows: Vec<T>,
}

#[derive(Deserialize)]
struct Agent {
    address: Option<String>,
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

/// Returns whether `word` names the tasks of an app, as `app:web` does.
pub(crate) fn is_workload(word: &str) -> bool {
    word.starts_with("app:")
}

/// Returns the matching active tasks, or else the most recent terminated one. For an app whose tasks
/// are all still starting, returns both, because a crash loop leaves its output in the terminated task.
pub(crate) fn tasks(client: &Client, filter: &str) -> anyhow::Result<Vec<Task>> {
    let page = |filter: &str| -> anyhow::Result<Vec<Task>> {
        let asked = with_query(
            "/views/tasks",
            &[("filter", filter), ("sort", "-since"), ("rows", &ROWS.to_string())],
        );
        Ok(client.get_json::<Rows<Task>>(&asked)?.rows)
    };
    if is_workload(filter) {
        // The master ignores a term without a value, which would select every task.
        if let Some(word) = filter.split(' ').find(|word| word.ends_with(':')) {
            return Err(CommandError::Usage(format!("`{word}` needs a name, as in `{word}web`")).into());
        }
        let mut tasks = page(&format!("{filter} not:state:{TERMINAL_STATES}"))?;
        if tasks.iter().all(Task::is_starting) {
            let terminated = page(&format!("{filter} state:{TERMINAL_STATES}"))?;
            tasks.extend(terminated.into_iter().next());
        }
        tasks.reverse();
        return Ok(tasks);
    }
    // The ID of an app wins over a task's name, which any framework can choose.
    if filter.starts_with('/') {
        let instances = tasks(client, &format!("app:{filter}"))?;
        if !instances.is_empty() {
            return Ok(instances);
        }
    }
    let mut tasks = page(filter)?;
    // The page is full of substring matches, so better matches may be on a later page.
    if tasks.len() == ROWS && !filter.contains([':', '"', ',']) {
        for narrower in
            [format!("id:\"={filter}\""), format!("name:\"={filter}\""), format!("id:\"{filter}*\"")]
        {
            let found = page(&narrower)?;
            if !found.is_empty() {
                tasks = found;
                break;
            }
        }
    }
    retain_best_matches(&mut tasks, filter);
    if tasks.iter().any(|task| !task.has_ended()) {
        tasks.retain(|task| !task.has_ended());
    } else {
        tasks.truncate(1);
    }
    tasks.reverse();
    Ok(tasks)
}

/// Returns the latest failed tasks that match, oldest first.
pub(crate) fn crashed(client: &Client, filter: &str) -> anyhow::Result<Vec<Task>> {
    let query = [
        ("filter", &*format!("{filter} state:failed")),
        ("sort", "-since"),
        ("rows", &CRASHES_MAX.to_string()),
    ];
    Ok(client.get_json::<Rows<Task>>(&with_query("/views/tasks", &query))?.rows.into_iter().rev().collect())
}

/// Narrows the master's substring matches for the bare words of `filter`. An exact name or ID wins over partial matches.
fn retain_best_matches(tasks: &mut Vec<Task>, filter: &str) {
    let unquoted = filter.split('"').step_by(2).flat_map(str::split_whitespace);
    // A name may contain spaces.
    let is_name = tasks.iter().any(|task| task.is_named(filter));
    let words: Vec<&str> =
        if is_name { vec![filter] } else { unquoted.filter(|word| !word.contains(':')).collect() };
    for word in words {
        let is_exact = tasks.iter().any(|task| task.is_named(word));
        tasks.retain(|task| if is_exact { task.is_named(word) } else { task.matches_partially(word) });
    }
}

/// Returns the tasks whose ID starts with `id`, exact matches first.
fn with_id(client: &Client, id: &str, filter: &str) -> anyhow::Result<Vec<Task>> {
    let filter = format!("id:{} {filter}", quoted(id));
    Ok(client
        .get_json::<Rows<Task>>(&with_query("/views/tasks", &[("filter", &filter), ("sort", "id")]))?
        .rows)
}

/// Finds the only task that matches.
pub(crate) fn one(client: &Client, wanted: &str) -> anyhow::Result<Task> {
    only(tasks(client, wanted)?, wanted, "task")
}

/// Returns the only task in `found`. The instances of an app are interchangeable, so the first running
/// instance stands for all of them.
pub(crate) fn only(mut found: Vec<Task>, wanted: &str, what: &str) -> anyhow::Result<Task> {
    match &found[..] {
        [task] => {
            let is_abbreviated =
                task.id.strip_prefix(wanted).is_some_and(|rest| !rest.is_empty() && !rest.starts_with('.'));
            if is_abbreviated && task.name != wanted {
                eprintln!("mesos: `{wanted}` is the beginning of task {}", task.id);
            }
            Ok(found.remove(0))
        }
        [] => {
            let why = format!("no {what} matches `{wanted}`; `mesos tasks` lists them");
            Err(CommandError::NotFound(why).into())
        }
        several
            if (is_workload(wanted) || wanted.starts_with('/'))
                && several.iter().all(|task| task.name == several[0].name) =>
        {
            let chosen = several.iter().position(|task| task.state == "running").unwrap_or(0);
            eprintln!(
                "mesos: {} has {} tasks; using {}",
                wanted.trim_start_matches("app:"),
                several.len(),
                several[chosen].id
            );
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
        let (name, state, reason) = (id.clone(), "running".to_owned(), String::new());
        Task { id, name, app: None, state, reason, framework_id, agent: None, agent_id, executor_id }
    }

    fn is_named(&self, name: &str) -> bool {
        self.name == name || self.id == name
    }

    /// Returns whether `word` is a prefix of the ID, its end after a `-`, a component of the name (`web` in `web.shop`), the
    /// state or the hostname. The middle of an ID does not count, because it is often a random UUID. A prefix must include
    /// the app name before an ID's first dot, or `web` would select `web2` once `web` is removed.
    fn matches_partially(&self, word: &str) -> bool {
        let (id, word) = (self.id.to_ascii_lowercase(), word.to_ascii_lowercase());
        let is_word = |text: &str| text.eq_ignore_ascii_case(&word);
        let host = self.agent.as_deref().unwrap_or_default();
        id.starts_with(&word) && word.len() >= id.find('.').unwrap_or(0)
            || id.ends_with(&format!("-{word}"))
            || self.name.split(['.', ' ']).any(is_word)
            || [self.name.as_str(), self.state.as_str(), host].into_iter().any(is_word)
            || host.split('.').next().is_some_and(is_word)
    }

    pub(crate) fn has_ended(&self) -> bool {
        !matches!(
            self.state.as_str(),
            "staging" | "starting" | "running" | "killing" | "disconnected" | "unreachable"
        )
    }

    /// Returns a cluster-wide unique key. Task IDs are unique only within a framework.
    pub(crate) fn key(&self) -> (String, String) {
        (self.framework_id.clone(), self.id.clone())
    }

    /// Fetches the task's current state. `None` if the master no longer lists it.
    pub(crate) fn now(&self, client: &Client) -> anyhow::Result<Option<Task>> {
        let rows = with_id(client, &self.id, &format!("framework_id:{}", self.framework_id))?;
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
        let relay = Endpoint { to: client.leader()?, path: relay, http: http::client() };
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
        let asked = with_query("/views/agents", &[("filter", &format!("id:={}", self.agent_id))]);
        let agent = client.get_json::<Rows<Agent>>(&asked)?.rows.into_iter().next();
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
        let is_relayed = relayed.contains(&self.agent_id);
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

/// Quotes a value for use in a filter.
fn quoted(text: &str) -> String {
    format!("\"{text}\"")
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

#[derive(Deserialize)]
pub(crate) struct File {
    pub(crate) path: String,
    pub(crate) size: u64,
    /// Seconds since the Unix epoch.
    pub(crate) mtime: f64,
    pub(crate) mode: String,
    pub(crate) uid: String,
}

impl Sandbox {
    /// Opens the sandbox of a row of `mesos tasks`.
    pub(crate) fn of_row(client: &Client, task: &Object) -> anyhow::Result<Sandbox> {
        serde_json::from_value::<Task>(Value::Object(task.clone()))?.sandbox(client)
    }

    /// Returns the sandbox's virtual path in `/files`.
    pub(crate) fn directory(&self) -> &str {
        &self.directory
    }

    /// Opens the log directory of an agent, or of the leading master if `agent` is `None`.
    pub(crate) fn of_daemon(client: &Client, agent: Option<&str>) -> anyhow::Result<Sandbox> {
        let agent = agent.map(|name| find(&AGENTS, client, name, "")).transpose()?;
        let directory = if agent.is_some() { "/slave" } else { "/master" }.to_owned();
        let source = agent.map_or(Source::Master, |it| Source::Agent(text(&it, "id")));
        Ok(Sandbox { client: client.clone(), source, directory })
    }

    fn path(&self, below: &str) -> String {
        format!("{}/{}", self.directory, below.trim_start_matches('/')).trim_end_matches('/').to_owned()
    }

    /// Returns the URL path of a file operation: `browse`, `read` or `download`.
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
            (answer, _) => not_found_as_none(answer),
        }
    }

    /// Lists a directory. Returns `None` if it does not exist.
    pub(crate) fn list(&self, below: &str) -> anyhow::Result<Option<Vec<File>>> {
        let asked = self.operation_path("browse", &[("path", &self.path(below))]);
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

    /// Opens a file for streaming. Returns `None` if it does not exist.
    pub(crate) fn open(&self, below: &str) -> anyhow::Result<Option<Body>> {
        let asked = self.operation_path("download", &[("path", &self.path(below))]);
        self.interpret(match &self.source {
            Source::Direct(agent) => http::client().for_agents().open(agent, &asked).map_err(classify),
            _ => self.client.open(&asked),
        })
    }
}

fn not_found_as_none<T>(answer: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
    match answer {
        Ok(answer) => Ok(Some(answer)),
        Err(error) if matches!(error.downcast_ref(), Some(CommandError::NotFound(_))) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exact_name_wins_and_the_middle_of_an_id_never_matches() {
        let matching = |filter: &str| {
            let mut tasks = Vec::new();
            for (name, id) in
                [("e2", "e2.1f"), ("e22", "e22.7a"), ("cnt.shop", "shop_cnt.instance-ae2650c-77de")]
            {
                let task = Task::running(id.to_owned(), String::new(), String::new(), String::new());
                tasks.push(Task { name: name.to_owned(), ..task });
            }
            retain_best_matches(&mut tasks, filter);
            tasks.into_iter().map(|task| task.name).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(["e2", "e2 role:eng", "e", "e22.7", "ae26"].map(matching), ["e2", "e2", "", "e22", ""]);
        assert_eq!(["cnt", "77de"].map(matching), ["cnt.shop"; 2]);
    }
}
