//! The files of a task, and the logs of daemons. The master passes requests on, so agents need not be reachable from here.

use std::io::BufReader;

use anyhow::Context;
use base64::Engine as _;
use detector::HostPort;
use serde::Deserialize;
use serde_json::{Value, json};
use socket2::Socket;

use super::talk::Way;
use crate::client::{Client, ask_agent, encoded, open, path};
use crate::commands::look::lists::{AGENTS, Object, find, text};
use crate::http;
use crate::refusal::Refusal;

/// How many tasks one command works with.
const ROWS: usize = 100;

/// A task, as the master lists it.
#[derive(Deserialize, Debug, Clone, PartialEq)]
pub(crate) struct Task {
    pub(super) id: String,
    #[serde(default)]
    pub(super) name: String,
    pub(super) state: String,
    #[serde(default)]
    pub(super) reason: String,
    pub(super) framework_id: String,
    agent_id: String,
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

/// The agents as masters of Apache Mesos list them, too.
#[derive(Deserialize)]
struct Agents {
    slaves: Vec<ClassicAgent>,
}

#[derive(Deserialize)]
struct ClassicAgent {
    id: String,
    pid: String,
}

/// Tasks that run, or else the last one that did, for each name that matches.
pub(super) fn tasks(client: &Client, filter: &str) -> anyhow::Result<Vec<Task>> {
    let asked = path("/views/tasks", &[("filter", filter), ("sort", "-since"), ("rows", &ROWS.to_string())]);
    let mut tasks = client.get_json::<Rows<Task>>(&asked)?.rows;
    // Among many that contain a word, the task with this id may be further down.
    if tasks.len() == ROWS && !filter.contains(':') {
        let mut exact = with_id(client, filter, "")?;
        exact.retain(|task| task.id == filter);
        if !exact.is_empty() {
            return Ok(exact);
        }
    }
    if tasks.iter().any(|task| !task.has_ended()) {
        tasks.retain(|task| !task.has_ended());
    } else {
        tasks.truncate(1);
    }
    tasks.reverse();
    Ok(tasks)
}

/// The tasks whose id begins with this, those that are equal to it first.
fn with_id(client: &Client, id: &str, filter: &str) -> anyhow::Result<Vec<Task>> {
    let filter = format!("id:{} {filter}", quoted(id));
    Ok(client.get_json::<Rows<Task>>(&path("/views/tasks", &[("filter", &filter), ("sort", "id")]))?.rows)
}

/// The only task that matches.
pub(super) fn one(client: &Client, wanted: &str) -> anyhow::Result<Task> {
    only(tasks(client, wanted)?, wanted, "task")
}

/// The only one of the tasks that were found, or the only one that is called so.
pub(super) fn only(mut found: Vec<Task>, wanted: &str, what: &str) -> anyhow::Result<Task> {
    let is_it = |task: &Task| task.name == wanted || task.id == wanted;
    if found.len() > 1 && found.iter().any(is_it) {
        found.retain(is_it);
    }
    match &found[..] {
        [_] => Ok(found.remove(0)),
        [] => {
            let why = format!("no {what} matches `{wanted}`; `mesos tasks` lists them");
            Err(Refusal::NotFound(why).into())
        }
        several => {
            let ids: Vec<_> = several.iter().take(5).map(|task| task.id.as_str()).collect();
            let why = format!("{} tasks match `{wanted}`: {}", several.len(), ids.join(", "));
            Err(Refusal::Usage(why).into())
        }
    }
}

impl Task {
    /// A task that this program has launched.
    pub(crate) fn running(id: String, framework_id: String, agent_id: String, executor_id: String) -> Task {
        let (name, state, reason) = (id.clone(), "running".to_owned(), String::new());
        Task { id, name, state, reason, framework_id, agent_id, executor_id }
    }

    pub(super) fn has_ended(&self) -> bool {
        !matches!(self.state.as_str(), "staging" | "starting" | "running" | "killing" | "unreachable")
    }

    /// Tells it from all others: frameworks choose the ids of their tasks.
    pub(super) fn key(&self) -> (String, String) {
        (self.framework_id.clone(), self.id.clone())
    }

    /// The same task now; `None` if the master has forgotten it.
    pub(super) fn now(&self, client: &Client) -> anyhow::Result<Option<Task>> {
        let rows = with_id(client, &self.id, &format!("framework_id:{}", self.framework_id))?;
        Ok(rows.into_iter().find(|task| task.id == self.id))
    }

    /// Its files may not be there yet.
    pub(super) fn begins(&self) -> bool {
        matches!(self.state.as_str(), "staging" | "starting")
    }

    /// How to reach its container: through the leading master, or else directly.
    pub(crate) fn ways(&self, client: &Client) -> anyhow::Result<[Way; 2]> {
        let relay = format!("/relay/exec/{}", encoded(&self.agent_id));
        let relay = path(&relay, &[("framework_id", &self.framework_id), ("task_id", &self.id)]);
        Ok([
            Way { to: client.leader()?, path: relay, account: http::authorization() },
            Way {
                to: self.agent(client)?,
                path: "/exec".to_owned(),
                account: http::authorization_for_agents(),
            },
        ])
    }

    /// What to say there to go to its terminal.
    pub(crate) fn attach(&self) -> Value {
        json!({ "attach": { "framework_id": self.framework_id, "task_id": self.id } })
    }

    fn agent(&self, client: &Client) -> anyhow::Result<HostPort> {
        let asked = path("/views/agents", &[("filter", &format!("id:={}", self.agent_id))]);
        let agent = client.get_json::<Rows<Agent>>(&asked)?.rows.into_iter().next();
        let address = agent.and_then(|agent| agent.address);
        let address = address.ok_or_else(|| {
            Refusal::NotFound(format!(
                "the agent of task {} is not registered, so its files cannot be read",
                self.id
            ))
        })?;
        Ok(address.parse()?)
    }

    /// Who gives the files. An error says so if the agent is not registered.
    fn source(&self, client: &Client) -> anyhow::Result<Source> {
        let Err(error) = self.agent(client) else { return Ok(Source::Agent(self.agent_id.clone())) };
        // Masters of Apache Mesos have no lists of this kind.
        let asked = path("/slaves", &[("slave_id", &self.agent_id)]);
        let agents = client.get_json::<Agents>(&asked).map_or_else(|_| Vec::new(), |it| it.slaves);
        let agent = agents.into_iter().find(|agent| agent.id == self.agent_id);
        let address = agent.and_then(|agent| agent.pid.split_once('@')?.1.parse().ok());
        address.map(Source::Itself).ok_or(error)
    }

    pub(crate) fn sandbox(&self, client: &Client) -> anyhow::Result<Sandbox> {
        let run = format!("/frameworks/{}/executors/{}/runs/latest", self.framework_id, self.executor_id);
        let mut sandbox = Sandbox {
            client: client.clone(),
            source: self.source(client)?,
            directory: format!("{run}/tasks/{}", self.id),
        };
        // Only the tasks of a group have directories of their own.
        if self.executor_id == self.id || sandbox.list("")?.is_none() {
            sandbox.directory = run;
        }
        Ok(sandbox)
    }
}

/// A value for a filter.
fn quoted(text: &str) -> String {
    format!("\"{text}\"")
}

/// A directory on an agent or on the leading master.
#[derive(Debug, Clone)]
pub(crate) struct Sandbox {
    client: Client,
    source: Source,
    directory: String,
}

/// Who gives the files.
#[derive(Debug, Clone)]
enum Source {
    /// The leading master, its own.
    Master,
    /// The agent with this id, through the master.
    Agent(String),
    /// The agent at this address.
    Itself(HostPort),
}

#[derive(Deserialize)]
pub(super) struct File {
    pub(super) path: String,
    pub(super) size: u64,
    /// Seconds since 1970.
    pub(super) mtime: f64,
    pub(super) mode: String,
    pub(super) uid: String,
}

#[derive(Deserialize)]
struct Said {
    read_file: Read,
}

#[derive(Deserialize)]
struct Read {
    size: u64,
    #[serde(default)]
    data: String,
}

impl Sandbox {
    /// That of a row of `mesos tasks`.
    pub(crate) fn of_row(client: &Client, task: &Object) -> anyhow::Result<Sandbox> {
        serde_json::from_value::<Task>(Value::Object(task.clone()))?.sandbox(client)
    }

    /// Its path in `/files`.
    pub(crate) fn directory(&self) -> &str {
        &self.directory
    }

    /// Where an agent has its own log, or the leading master without a name.
    pub(crate) fn of_daemon(client: &Client, agent: Option<&str>) -> anyhow::Result<Sandbox> {
        let agent = agent.map(|name| find(&AGENTS, client, name, "")).transpose()?;
        let directory = if agent.is_some() { "/slave" } else { "/master" }.to_owned();
        let source = agent.map_or(Source::Master, |it| Source::Agent(text(&it, "id")));
        Ok(Sandbox { client: client.clone(), source, directory })
    }

    fn path(&self, below: &str) -> String {
        format!("{}/{}", self.directory, below.trim_start_matches('/')).trim_end_matches('/').to_owned()
    }

    /// Where to ask for a file: `browse`, `read` or `download`.
    fn asked(&self, what: &str, parameters: &[(&str, &str)]) -> String {
        match &self.source {
            Source::Agent(id) => path(&format!("/relay/files/{}/{what}", encoded(id)), parameters),
            Source::Master | Source::Itself(_) => path(&format!("/files/{what}"), parameters),
        }
    }

    /// The files in a directory; `None` if there is no such directory.
    pub(super) fn list(&self, below: &str) -> anyhow::Result<Option<Vec<File>>> {
        let asked = self.asked("browse", &[("path", &self.path(below))]);
        let answer = match &self.source {
            Source::Itself(agent) => ask_agent(agent, "GET", &asked, ""),
            _ => self.client.get(&asked),
        };
        let Some(list) = if_there(answer)? else { return Ok(None) };
        serde_json::from_str(&list).context("the agent's list is not JSON")
    }

    /// A piece of a file from `offset`, and the size of the whole. `None` if there is no such file.
    pub(super) fn read(&self, below: &str, offset: u64) -> anyhow::Result<Option<(u64, Vec<u8>)>> {
        let file = self.path(below);
        let read = json!({ "type": "READ_FILE", "read_file": { "path": file, "offset": offset } });
        let answer = match &self.source {
            Source::Agent(_) => {
                let parameters = [("path", &*file), ("offset", &offset.to_string())];
                self.client.get_json(&self.asked("read", &parameters))
            }
            Source::Master => self.client.ask(&read),
            Source::Itself(agent) => ask_agent(agent, "POST", "/api/v1", &read.to_string())
                .and_then(|answer| Ok(serde_json::from_str(&answer)?)),
        };
        let Some(said) = if_there(answer)? else { return Ok(None) };
        let said: Said = serde_json::from_value(said).context("the answer is no part of a file")?;
        let data = base64::engine::general_purpose::STANDARD.decode(said.read_file.data)?;
        Ok(Some((said.read_file.size, data)))
    }

    /// A whole file; `None` if there is no such file.
    pub(super) fn open(&self, below: &str) -> anyhow::Result<Option<BufReader<Socket>>> {
        let asked = self.asked("download", &[("path", &self.path(below))]);
        if_there(match &self.source {
            Source::Itself(agent) => open(agent, &asked, http::authorization_for_agents()),
            _ => self.client.open(&asked),
        })
    }
}

fn if_there<T>(answer: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
    match answer {
        Ok(answer) => Ok(Some(answer)),
        Err(error) if matches!(error.downcast_ref(), Some(Refusal::NotFound(_))) => Ok(None),
        Err(error) => Err(error),
    }
}
