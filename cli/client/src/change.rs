//! Shared code for mutating commands: `--yes`, `--dry-run` and the confirmation prompt.
//!
//! Each command reports what it changed. It asks for confirmation before it kills tasks, deletes data or changes
//! several objects.

use std::io::{BufRead, IsTerminal, Write};

use anyhow::bail;
use clap::{ArgAction, Args};
use mesos_api::resources::Resources;
use mesos_api::v1::master::call;
use mesos_api::v1::master::response::get_agents;
use mesos_api::v1::resource::{ReservationInfo, reservation_info};
use mesos_api::v1::{AgentId, Operation, OperationState, Resource};
use mesos_client::IntoCall;
use serde::Deserialize;

use crate::client::{Client, ClusterFlags};
use crate::error::CommandError;
use crate::lists::{AGENTS, find_all};
pub(crate) use crate::output::counted;
use crate::output::outln;

/// A row of the agents view.
#[derive(Deserialize, Debug, Clone)]
pub(crate) struct Agent {
    pub(crate) id: String,
    #[serde(default)]
    pub(crate) host: String,
    pub(crate) state: String,
    pub(crate) tasks: f64,
    /// Whether `tasks` may leave out tasks that the client is not allowed to view.
    #[serde(skip)]
    pub(crate) may_hide_tasks: bool,
}

impl Agent {
    /// Returns whether the agent has not reregistered since a failover, so that the leader does not know its tasks.
    pub(crate) fn is_recovering(&self) -> bool {
        self.state == "recovering"
    }

    pub(crate) fn may_have_tasks(&self) -> bool {
        self.tasks > 0.0 || self.is_recovering() || self.may_hide_tasks
    }
}

/// Formats the number of tasks on `agents`, such as `31 tasks`.
pub(crate) fn task_count(agents: &[Agent]) -> String {
    match agents.iter().any(Agent::is_recovering) {
        true => "an unknown number of tasks".to_owned(),
        false => {
            visible_tasks(agents.iter().map(|it| it.tasks).sum(), agents.iter().any(|it| it.may_hide_tasks))
        }
    }
}

/// Formats a number of tasks from a list, which has only the tasks that the client may view.
pub(crate) fn visible_tasks(n: f64, may_hide_tasks: bool) -> String {
    counted(n, "task") + if may_hide_tasks { " and any that you may not view" } else { "" }
}

/// Returns whether the master's lists may leave out tasks. A client may be allowed to kill tasks that it may not view.
pub(crate) fn may_hide_tasks(client: &Client) -> anyhow::Result<bool> {
    #[derive(Deserialize)]
    struct Decision {
        authorized: bool,
    }
    Ok(!client.get_json::<Decision>("/authorized?action=view_tasks")?.authorized)
}

/// Flags shared by all mutating commands.
#[derive(Args, Debug, Clone)]
pub struct ChangeFlags {
    /// Do not ask for confirmation.
    #[arg(short = 'y', long = "yes")]
    yes: bool,
    /// Print what would change without applying it. Exits with 8 if there are changes.
    #[arg(long = "dry-run")]
    pub dry_run: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl ChangeFlags {
    pub fn client(&self) -> anyhow::Result<Client> {
        self.cluster.client()
    }

    pub fn cluster(&self) -> &ClusterFlags {
        &self.cluster
    }

    /// Resolves agent names or a filter to agents.
    pub(crate) fn agents(&self, words: &[String]) -> anyhow::Result<(Client, Vec<Agent>)> {
        let client = self.client()?;
        let mut agents: Vec<Agent> = find_all(&AGENTS, &client, words, "")?;
        let may_hide_tasks = may_hide_tasks(&client)?;
        agents.iter_mut().for_each(|agent| agent.may_hide_tasks = may_hide_tasks);
        Ok((client, agents))
    }

    /// Decides whether to apply `plan`. With `--dry-run`, prints it and fails. If `asks` is set, requires
    /// confirmation; scripts must pass `--yes`.
    pub fn confirm(&self, plan: &str, asks: bool) -> anyhow::Result<()> {
        if self.dry_run {
            outln!("{plan}");
            return Err(CommandError::DryRun.into());
        }
        if self.yes || !asks { Ok(()) } else { confirm(&self.cluster.label(), plan) }
    }
}

/// Prompts for confirmation. Without a terminal, fails with a hint to pass `--yes`.
pub fn confirm(label: &str, plan: &str) -> anyhow::Result<()> {
    if !std::io::stdin().is_terminal() {
        bail!(CommandError::Usage(format!("{plan}; pass --yes to confirm")));
    }
    // The label is the user's own, and has a color.
    std::io::stderr().write_all(label.as_bytes())?;
    eprint!("{plan}. Continue? [y/N] ");
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer)?;
    match answer.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => Err(CommandError::Usage("nothing was changed".to_owned()).into()),
    }
}

/// Abbreviates a list of names: `a71, a72 and 38 more`.
pub(crate) fn hosts(agents: &[Agent]) -> String {
    const SHOWN: usize = 8;
    let names: Vec<_> = agents.iter().take(SHOWN).map(|agent| &*agent.host).collect();
    match agents.len().saturating_sub(SHOWN) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// Parses resources such as `cpus:8;mem:1024`.
pub(crate) fn resources(text: &str) -> anyhow::Result<Resources> {
    let wrong = |why: String| {
        CommandError::Usage(format!("invalid resources `{text}`: {why}. Expected cpus:8;mem:1024"))
    };
    let resources = Resources::parse(text, "*").map_err(|error| wrong(error.to_string()))?;
    if resources.is_empty() { Err(wrong("the list is empty".to_owned()).into()) } else { Ok(resources) }
}

/// Returns an agent's resources in the post-reservation-refinement format that calls require.
#[allow(deprecated, reason = "clears the old form")]
pub(crate) fn resources_of(client: &Client, id: &str) -> anyhow::Result<Vec<Resource>> {
    let agents = client.agents()?.into_iter().filter(|agent| has_id(agent, id));
    let resources = agents.flat_map(|agent| agent.total_resources);
    Ok(resources.map(|resource| Resource { role: None, reservation: None, ..resource }).collect())
}

pub(crate) fn has_id(agent: &get_agents::Agent, id: &str) -> bool {
    agent.agent_info.id.as_ref().is_some_and(|own| own.as_str() == id)
}

/// The amount of a scalar resource; 0 for ranges and sets.
pub(crate) fn scalar(resource: &Resource) -> f64 {
    resource.scalar.as_ref().map_or(0.0, |scalar| scalar.value)
}

/// The persistence id, if the resource is a persistent volume.
pub(crate) fn volume_id(resource: &Resource) -> Option<&str> {
    Some(&resource.disk.as_ref()?.persistence.as_ref()?.id)
}

/// The role to which a resource is reserved.
pub(crate) fn role_of(resource: &Resource) -> Option<&str> {
    resource.reservations.last()?.role.as_deref()
}

/// Builds a dynamic reservation for `role` with the user's principal.
pub(crate) fn reservation(role: &str) -> ReservationInfo {
    ReservationInfo {
        r#type: Some(reservation_info::Type::Dynamic.into()),
        role: Some(role.to_owned()),
        principal: crate::http::principal().map(str::to_owned),
        labels: None,
    }
}

/// Flags for operations that an agent must checkpoint.
#[derive(Args, Debug, Clone, Copy)]
pub(crate) struct WaitFlags {
    /// Return once the master accepts the change, before the agent has checkpointed it.
    #[arg(long = "no-wait", action = ArgAction::SetFalse)]
    pub(crate) wait: bool,
}

/// Applies an operation to an agent's resources and waits until the agent has checkpointed it.
pub(crate) fn convert<C: IntoCall>(
    client: &Client,
    agent: &Agent,
    flags: WaitFlags,
    call: impl FnOnce(AgentId) -> C,
) -> anyhow::Result<()> {
    let agent_id = AgentId::from(agent.id.as_str());
    client.call(call(agent_id.clone()))?;
    if !flags.wait {
        return Ok(());
    }
    let is_pending = |operation: &Operation| {
        operation.agent_id.as_ref() == Some(&agent_id)
            && operation.latest_status.state() == OperationState::OperationPending
    };
    let is_done = || {
        let operations = client.ask(call::Type::GetOperations)?.get_operations.unwrap_or_default().operations;
        Ok((!operations.iter().any(is_pending)).then_some(()))
    };
    let why = format!("{} has not confirmed the operation yet; it will when it reconnects", agent.host);
    Ok(crate::poll::until(std::time::Duration::from_secs(10), is_done)?.ok_or(CommandError::TimedOut(why))?)
}
