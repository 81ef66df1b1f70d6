//! Commands that change the cluster: agents, frameworks, roles, quotas, reservations, volumes and maintenance.
//!
//! Each says what it did. It asks first if something is killed or lost, or if it changes several things.

pub(crate) mod agents;
pub(crate) mod call;
mod downtime;
pub(crate) mod frameworks;
pub(crate) mod maintenance;
pub(crate) mod quota;
pub(crate) mod reservations;
pub(crate) mod roles;
pub(crate) mod volumes;

use std::io::{BufRead, IsTerminal, Write};

use api::resources::Resources;
use clap::{ArgAction, Args};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::{Client, ClusterFlags};
use crate::commands::look::lists::{AGENTS, find_all};
pub(super) use crate::output::counted;
use crate::refusal::Refusal;

/// An agent as its list shows it.
#[derive(Deserialize, Debug, Clone)]
pub(super) struct Agent {
    pub(super) id: String,
    #[serde(default)]
    pub(super) host: String,
    pub(super) state: String,
    #[serde(default)]
    pub(super) tasks: f64,
}

/// What all commands have that change something.
#[derive(Args, Debug, Clone)]
pub(super) struct ChangeFlags {
    /// Do not ask.
    #[arg(short = 'y', long = "yes", default_value_t = false, action = ArgAction::Set)]
    yes: bool,
    /// Only say what would change. The exit code is 8 if something would.
    #[arg(long = "dry_run", default_value_t = false, action = ArgAction::Set)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl ChangeFlags {
    pub(super) fn client(&self) -> anyhow::Result<Client> {
        self.cluster.client()
    }

    /// The agents that these words mean: their names, or a filter.
    pub(super) fn agents(&self, words: &[String]) -> anyhow::Result<(Client, Vec<Agent>)> {
        let client = self.client()?;
        let agents = find_all(&AGENTS, &client, words, "")?;
        Ok((client, agents))
    }

    /// Says what the change does. Fails with `--dry_run`, and if `asks` and the person does not agree. Programs have to say
    /// `--yes`.
    pub(super) fn go_on(&self, plan: &str, asks: bool) -> anyhow::Result<()> {
        if self.dry_run {
            println!("{plan}");
            return Err(Refusal::DryRun.into());
        }
        if self.yes || !asks { Ok(()) } else { confirm(&self.cluster.label(), plan) }
    }
}

/// Asks the person at the terminal. Fails without a terminal, and says that `--yes` is needed.
pub(super) fn confirm(label: &str, plan: &str) -> anyhow::Result<()> {
    if !std::io::stdin().is_terminal() {
        return Err(Refusal::Usage(format!("{plan}; say --yes to do it")).into());
    }
    eprint!("{label}{plan}. Go on? [y/N] ");
    std::io::stderr().flush()?;
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer)?;
    match answer.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => Err(Refusal::Usage("nothing was changed".to_owned()).into()),
    }
}

/// `a71, a72 and 38 more`
pub(super) fn hosts(agents: &[Agent]) -> String {
    const SHOWN: usize = 8;
    let names: Vec<_> = agents.iter().take(SHOWN).map(|agent| &*agent.host).collect();
    match agents.len().saturating_sub(SHOWN) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// Changes the words of a refusal.
pub(super) fn reworded(error: anyhow::Error, change: impl FnOnce(String) -> String) -> anyhow::Error {
    match error.downcast() {
        Ok(Refusal::Conflict(why)) => Refusal::Conflict(change(why)).into(),
        Ok(other) => other.into(),
        Err(error) => error,
    }
}

/// Reads amounts such as `cpus:8;mem:1024`.
pub(super) fn resources(text: &str) -> anyhow::Result<Resources> {
    let wrong =
        |why: String| Refusal::Usage(format!("`{text}` are no resources: {why}. Expected cpus:8;mem:1024"));
    let resources = Resources::parse(text, "*").map_err(|error| wrong(error.to_string()))?;
    if resources.is_empty() { Err(wrong("there is none".to_owned()).into()) } else { Ok(resources) }
}

/// The resources of an agent, each with its reservations only in the new form, as calls take them.
pub(super) fn resources_of(client: &Client, id: &str) -> anyhow::Result<Vec<Value>> {
    let mut said = client.ask(&json!({ "type": "GET_AGENTS" }))?;
    let agents = said["get_agents"]["agents"].as_array_mut().map(std::mem::take).unwrap_or_default();
    let agent = agents.into_iter().find(|agent| agent["agent_info"]["id"]["value"] == id);
    let mut resources = agent.and_then(|mut it| it["total_resources"].as_array_mut().map(std::mem::take));
    for resource in resources.iter_mut().flatten().filter_map(Value::as_object_mut) {
        resource.remove("role");
        resource.remove("reservation");
    }
    Ok(resources.unwrap_or_default())
}

/// The role to which a resource is reserved.
pub(super) fn role_of(resource: &Value) -> Option<&str> {
    resource["reservations"].as_array()?.last()?["role"].as_str()
}

/// The host of an agent, what is reserved there as far as it matches, and all that is allocated.
pub(super) type Reserved = (String, Vec<Value>, Vec<Value>);

/// What is reserved on each agent. A filter has `role:eng` and parts of
/// hosts' names.
pub(super) fn reserved(client: &Client, filter: &[String]) -> anyhow::Result<Vec<Reserved>> {
    let filter = crate::args::without_list(filter);
    if let Some(term) = filter.iter().find(|term| term.contains(':') && !term.starts_with("role:")) {
        let why = format!("`{term}` is unknown; this filter has hosts, and role:NAME or role:NAME/");
        return Err(Refusal::Usage(why).into());
    }
    let matches = |term: &str, host: &str, role: &str| match term.strip_prefix("role:") {
        Some(above) if above.ends_with('/') => role.starts_with(above),
        Some(wanted) => role == wanted,
        None => host.contains(term),
    };
    let mut said = client.ask(&json!({ "type": "GET_AGENTS" }))?;
    let agents = said["get_agents"]["agents"].as_array_mut().map(std::mem::take).unwrap_or_default();
    let of = |mut agent: Value| {
        let host = agent["agent_info"]["hostname"].as_str().unwrap_or_default().to_owned();
        let mut all = |name: &str| agent[name].as_array_mut().map(std::mem::take).unwrap_or_default();
        let (mut reserved, allocated) = (all("total_resources"), all("allocated_resources"));
        reserved.retain(|it| {
            role_of(it).is_some_and(|role| filter.iter().all(|term| matches(term, &host, role)))
        });
        (host, reserved, allocated)
    };
    Ok(agents.into_iter().map(of).collect())
}

/// A reservation in the user's name.
pub(super) fn reservation(role: &str) -> Value {
    let mut reservation = json!({ "type": "DYNAMIC", "role": role });
    if let Some(principal) = crate::http::principal() {
        reservation["principal"] = principal.into();
    }
    reservation
}

/// For changes that an agent has to write.
#[derive(Args, Debug, Clone, Copy)]
pub(super) struct WaitFlags {
    /// Wait until the agent has written the change. With --no-wait the answer of the master is enough.
    #[arg(long = "wait", default_value_t = true, action = ArgAction::Set)]
    wait: bool,
}

/// Makes a call about resources of an agent, and waits until the agent has written it.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the agent")]
pub(super) fn convert(
    client: &Client,
    agent: &Agent,
    kind: &str,
    mut part: Value,
    flags: WaitFlags,
) -> anyhow::Result<()> {
    part["agent_id"] = json!({ "value": agent.id });
    client.call(&json!({ "type": kind, kind.to_lowercase(): part }))?;
    if !flags.wait {
        return Ok(());
    }
    let is_pending = |operation: &Value| {
        operation["agent_id"]["value"] == *agent.id
            && operation["latest_status"]["state"] == "OPERATION_PENDING"
    };
    for _ in 0..100 {
        let said = client.ask(&json!({ "type": "GET_OPERATIONS" }))?;
        let operations = said["get_operations"]["operations"].as_array();
        if !operations.is_some_and(|all| all.iter().any(is_pending)) {
            return Ok(());
        }
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    Err(Refusal::TimedOut(format!("{} has not confirmed it yet; it will, when it is back", agent.host))
        .into())
}
