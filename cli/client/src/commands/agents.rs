//! `mesos agents drain`, `deactivate`, `reactivate` and `gone`.

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::{ArgAction, Args, Subcommand};
use mesos_api::protobuf;
use mesos_api::v1::AgentId;
use mesos_api::v1::master::call;
use mesos_client::IntoCall;

use super::volumes::evacuate::Evacuation;
use crate::change::{Agent, ChangeFlags, counted, has_id, hosts, task_count, volume_id};
use crate::client::Client;
use crate::error::CommandError;
use crate::lists::ListFlags;
use crate::output::{outln, span};
use crate::task_io::sandbox::{TERMINAL_STATES, Task};
use crate::vacate::Impact;
use crate::{flags, lists, vacate};

/// With more busy agents than this, the affected frameworks are not counted.
const QUERIED_AGENTS_MAX: usize = 50;
/// How often a drain asks why services have not moved.
const EXPLAIN_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos agents rack:r7                       the agents of a rack
  mesos agents show a71                      details of one agent
  mesos why a71                              why it is not used
  mesos agents drain a71 --grace=10mins      move its services, then kill its other tasks
  mesos agents drain rack:r7 --dry-run       show what would be killed
  mesos agents reactivate a71                offer its resources again, or cancel its drain")]
pub(crate) struct AgentsFlags {
    #[command(subcommand)]
    change: Option<AgentsCommand>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum AgentsCommand {
    /// Move services off the agents, kill their other tasks, and stop offering their resources. Waits until they are drained.
    /// Instances with volumes stay down until their agent is reactivated, unless you move the volumes.
    Drain {
        #[command(flatten)]
        agents: AgentSelection,
        /// Upper limit for the whole drain; services get up to half of it to move. By default, services get 10
        /// minutes, and each task its own kill grace period. An agent that does not respond delays the drain beyond it.
        #[arg(long = "grace", value_name = "DURATION", value_parser = flags::duration)]
        grace: Option<Duration>,
        /// First move the named volumes that services mount to this agent. Their services stop while the data is copied.
        #[arg(long = "move-volumes", value_name = "AGENT", conflicts_with = "gone")]
        move_volumes: Option<String>,
        /// Mark the agents as gone once they are drained.
        #[arg(long = "gone")]
        gone: bool,
        /// Return at once, without waiting until the agents are drained.
        #[arg(long = "no-wait", action = ArgAction::SetFalse)]
        wait: bool,
    },
    /// Stop offering the agents' resources. Running tasks are not affected.
    Deactivate(AgentSelection),
    /// Resume offering the resources of drained or deactivated agents, or cancel their drain. Tasks that are already being
    /// killed still terminate.
    Reactivate(AgentSelection),
    /// Mark agents as permanently gone and report their tasks as gone. This cannot be undone.
    ///
    /// A team's services wait until it has imported or abandoned their named volumes. Any other volume starts empty elsewhere.
    Gone(AgentSelection),
}

#[derive(Args, Debug, Clone)]
struct AgentSelection {
    /// Agent hostnames, IDs or ID suffixes such as S70, or a filter such as rack:r7.
    #[arg(value_name = "AGENT", required = true)]
    names: Vec<String>,
    #[command(flatten)]
    flags: ChangeFlags,
}

pub(crate) fn run(flags: AgentsFlags) -> anyhow::Result<ExitCode> {
    let Some(change) = flags.change else { return lists::run(&lists::AGENTS, flags.list) };
    match change {
        AgentsCommand::Drain { agents: named, grace, move_volumes, gone, wait } => {
            let (client, agents) = named.flags.agents(&named.names)?;
            super::maintenance::check_drainable(&client, &agents)?;
            let n_tasks: f64 = agents.iter().map(|agent| agent.tasks).sum();
            let has_tasks = agents.iter().any(Agent::may_have_tasks);
            let get = if n_tasks == 1.0 { "gets" } else { "get" };
            let how = grace.map_or("will be killed".to_owned(), |it| {
                format!("{get} {} to exit", span(it.as_secs_f64()))
            });
            let mut plan = format!("{}: {} {how}", hosts(&agents), describe_workload(&client, &agents)?);
            let evacuation =
                move_volumes.map(|target| Evacuation::plan(&client, &agents, &target)).transpose()?;
            plan.extend(evacuation.iter().map(Evacuation::clause));
            let lost = if gone { volumes_lost(&client, &agents)? } else { Vec::new() };
            // Once the agents are gone, instances with volumes start elsewhere, which `lost` describes.
            let moved = evacuation.as_ref().map(Evacuation::paths).unwrap_or_default();
            let impact = if gone { Impact::default() } else { Impact::after(&moved, &client, &agents)? };
            plan += &impact.clauses();
            if gone {
                plan += ", and the agents can never return";
                plan.extend(lost.iter().map(|loss| format!("; {loss}")));
            }
            named.flags.confirm(&plan, has_tasks || gone || agents.len() > 1)?;
            if let Some(evacuation) = &evacuation {
                evacuation.run(&named.flags)?;
            }
            let n_movable = if has_tasks && grace != Some(Duration::ZERO) {
                vacate::movable_tasks(&client, &agents)?
            } else {
                0
            };
            let max_grace_period = grace.map(|grace| protobuf::Duration {
                seconds: grace.as_secs().try_into().unwrap_or(i64::MAX),
                nanos: grace.subsec_nanos().cast_signed(),
            });
            for Agent { id, .. } in &agents {
                let drain = call::DrainAgent {
                    agent_id: id.as_str().into(),
                    max_grace_period,
                    mark_gone: Some(gone),
                };
                client.call(drain)?;
            }
            lost.iter().for_each(|loss| eprintln!("{loss}"));
            impact.warn(&agents);
            if n_movable > 0 {
                vacate::announce(&agents, n_movable);
            }
            if wait { wait_for(&client, agents, gone, impact) } else { Ok(ExitCode::SUCCESS) }
        }
        AgentsCommand::Deactivate(named) => {
            let back =
                |agent: &Agent| format!("deactivated. To undo: mesos agents reactivate {}", agent.host);
            let call = |agent_id| call::DeactivateAgent { agent_id };
            named.change(call, "no new tasks will launch; running tasks are not affected", false, back)
        }
        AgentsCommand::Reactivate(named) => {
            let active = |_: &Agent| "active".to_owned();
            let call = |agent_id| call::ReactivateAgent { agent_id, cancel_drain: Some(true) };
            named.change(call, "their resources are offered again", false, active)
        }
        AgentsCommand::Gone(named) => {
            let gone = |_: &Agent| "gone".to_owned();
            let call = |agent_id| call::MarkAgentGone { agent_id };
            named.change(call, "will be killed, and the agents can never return", true, gone)
        }
    }
}

/// Summarizes the agents' workload, e.g. `31 tasks of 3 frameworks`.
fn describe_workload(client: &Client, agents: &[Agent]) -> anyhow::Result<String> {
    let tasks = task_count(agents);
    let busy: Vec<_> = agents.iter().filter(|agent| agent.tasks > 0.0).collect();
    if busy.is_empty()
        || agents.iter().any(|it| it.is_recovering() || it.may_hide_tasks)
        || busy.len() > QUERIED_AGENTS_MAX
    {
        return Ok(tasks);
    }
    let ids = Vec::from_iter(busy.iter().map(|it| format!("={}", it.id))).join(",");
    let active: Vec<Task> =
        client.rows("tasks", &format!("agent_id:{ids} not:state:{TERMINAL_STATES},unreachable"))?;
    let frameworks = BTreeSet::from_iter(active.into_iter().map(|it| it.framework_id));
    Ok(format!("{tasks} of {}", counted(frameworks.len() as f64, "framework")))
}

/// Lists the persistent volumes lost with these agents, in one sentence for each agent that has any.
fn volumes_lost(client: &Client, agents: &[Agent]) -> anyhow::Result<Vec<String>> {
    let registered = client.agents()?;
    let lost = agents.iter().filter_map(|Agent { id, host, .. }| {
        // The master does not know the resources of an unreachable agent.
        let Some(agent) = registered.iter().find(|it| has_id(it, id)) else {
            let namesakes = registered.iter().filter(|it| it.agent_info.hostname == *host);
            let staying = namesakes.filter(|it| !agents.iter().any(|gone| has_id(it, &gone.id)));
            let kept: Vec<_> = staying.flat_map(|it| &it.total_resources).filter_map(volume_id).collect();
            return Some(describe_unknown_loss(host, &kept));
        };
        let volumes: Vec<_> = agent.total_resources.iter().filter_map(volume_id).collect();
        (!volumes.is_empty())
            .then(|| format!("{host}: the data in its persistent volumes is lost: {}", volumes.join(", ")))
    });
    Ok(lost.collect())
}

/// Describes the loss of an agent whose volumes are unknown. `kept` are the volumes of other agents with its hostname.
fn describe_unknown_loss(host: &str, kept: &[&str]) -> String {
    if kept.is_empty() {
        return format!(
            "{host}: the data in any persistent volumes is lost, unless they are registered under a new agent ID"
        );
    }
    format!(
        "{host}: the volumes registered under another agent ID are kept: {}; any others are lost",
        kept.join(", ")
    )
}

/// Shows the number of remaining tasks, and the services that cannot move, until all agents are drained.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
fn wait_for(
    client: &Client,
    mut agents: Vec<Agent>,
    gone: bool,
    mut impact: Impact,
) -> anyhow::Result<ExitCode> {
    let (started, shows) = (Instant::now(), std::io::stderr().is_terminal());
    let mut shown = None;
    let mut explained_at = started;
    while !agents.is_empty() {
        let (mut waiting, mut empty, mut left) = (Vec::new(), Vec::new(), 0.0);
        for agent in agents {
            match client.rows::<Agent>("agents", &format!("id:={}", agent.id))?.pop() {
                Some(now) if now.state == "active" => {
                    bail!(CommandError::Conflict(format!("{}: the drain was cancelled", now.host)));
                }
                Some(now) if !matches!(&*now.state, "drained" | "gone") => {
                    left += now.tasks;
                    waiting.push(agent);
                }
                _ => empty.push(agent),
            }
        }
        if explained_at.elapsed() >= EXPLAIN_INTERVAL {
            explained_at = Instant::now();
            for obstacle in impact.new_obstacles(client) {
                if shown.take().is_some() {
                    eprintln!();
                }
                eprintln!("{obstacle}");
            }
        }
        if shows && shown != Some(left) && !waiting.is_empty() {
            match shown.replace(left) {
                Some(_) => eprint!(" … {left}"),
                None => {
                    let (hosts, tasks) = (hosts(&waiting), counted(left, "task"));
                    eprint!(
                        "{hosts}: draining (`mesos agents reactivate` cancels it, Ctrl-C does not), {tasks}"
                    );
                }
            }
        }
        for Agent { host, .. } in empty {
            if shown.take().is_some() {
                eprintln!();
            }
            let back =
                if gone { String::new() } else { format!(". To undo: mesos agents reactivate {host}") };
            outln!("{host}: drained after {}{back}", span(started.elapsed().as_secs_f64()));
        }
        agents = waiting;
        if !agents.is_empty() {
            std::thread::sleep(crate::poll::INTERVAL);
        }
    }
    Ok(ExitCode::SUCCESS)
}

impl AgentSelection {
    /// Sends the call `kind` for each agent. `ends` is set if the call kills tasks and loses volumes;
    /// `effect` describes the call in the prompt.
    fn change<C: IntoCall>(
        &self,
        call: impl Fn(AgentId) -> C,
        effect: &str,
        ends: bool,
        done: impl Fn(&Agent) -> String,
    ) -> anyhow::Result<ExitCode> {
        let (client, agents) = self.flags.agents(&self.names)?;
        let work = if ends { describe_workload(&client, &agents)? + " " } else { String::new() };
        let lost = if ends { volumes_lost(&client, &agents)? } else { Vec::new() };
        let mut plan = format!("{}: {work}{effect}", hosts(&agents));
        plan.extend(lost.iter().map(|loss| format!("; {loss}")));
        self.flags.confirm(&plan, ends || agents.len() > 1)?;
        for agent in &agents {
            client.call(call(agent.id.as_str().into()))?;
            crate::output::print(&format!("{}: {}\n", agent.host, done(agent)));
        }
        // With --yes, the plan was not shown.
        lost.iter().for_each(|loss| eprintln!("{loss}"));
        Ok(ExitCode::SUCCESS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_under_a_new_agent_id_are_not_called_lost() {
        assert!(describe_unknown_loss("a1", &["db", "logs"]).contains("are kept: db, logs"));
        assert!(describe_unknown_loss("a1", &[]).contains("is lost, unless"));
    }
}
