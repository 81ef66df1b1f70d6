//! `mesos agents drain`, `deactivate`, `reactivate` and `gone`: takes agents out of the cluster, and back.

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{ArgAction, Args, Subcommand};
use serde::Deserialize;
use serde_json::json;

use super::{Agent, ChangeFlags, counted, hosts, reworded};
use crate::client::{Client, path};
use crate::commands::look::lists::{self, ListFlags};
use crate::flags;
use crate::output::span;

/// How often drained agents are looked at.
const PAUSE: Duration = Duration::from_millis(250);
/// For more agents, nobody counts the frameworks whose tasks end.
const ASKED_MAX: usize = 50;

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos agents rack:r7                       the agents of a rack
  mesos agents show a71                      all about one
  mesos agents drain a71 --grace=10mins      let its tasks end, and start no more there
  mesos agents drain rack:r7 --dry-run       what that would end
  mesos agents reactivate a71                use it again")]
pub(crate) struct AgentsFlags {
    #[command(subcommand)]
    change: Option<Change>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum Change {
    /// End the tasks of agents, and start no more there. Waits until they are empty.
    Drain {
        #[command(flatten)]
        agents: Named,
        /// How long tasks may take to end, at most. By default as long as they ask for.
        #[arg(long = "grace", value_name = "DURATION", value_parser = flags::duration)]
        grace: Option<Duration>,
        /// The agents will never come back.
        #[arg(long = "gone", default_value_t = false, action = ArgAction::Set)]
        gone: bool,
        /// Wait until the tasks have ended. --no-wait does not.
        #[arg(long = "wait", default_value_t = true, action = ArgAction::Set)]
        wait: bool,
    },
    /// Start no more tasks on agents. Those that run go on.
    Deactivate(Named),
    /// Use drained or deactivated agents again.
    Reactivate(Named),
    /// Say that the machines of agents will never come back. Frameworks learn that their tasks are gone. Final.
    Gone(Named),
}

#[derive(Args, Debug, Clone)]
struct Named {
    /// The hosts of agents, their ids, or ends of those, such as S70. Or a filter, as in the list: rack:r7.
    #[arg(value_name = "AGENT", required = true)]
    names: Vec<String>,
    #[command(flatten)]
    flags: ChangeFlags,
}

pub(crate) fn run(flags: AgentsFlags) -> anyhow::Result<ExitCode> {
    let Some(change) = flags.change else { return lists::run(&lists::AGENTS, flags.list) };
    match change {
        Change::Drain { agents: named, grace, gone, wait } => {
            let (client, agents) = named.flags.agents(&named.names)?;
            let n_tasks: f64 = agents.iter().map(|agent| agent.tasks).sum();
            let (has_tasks, get) = (n_tasks > 0.0, if n_tasks == 1.0 { "gets" } else { "get" });
            let how = grace
                .map_or("will be ended".to_owned(), |it| format!("{get} {} to end", span(it.as_secs_f64())));
            let mut plan = format!("{}: {} {how}", hosts(&agents), work_on(&client, &agents)?);
            if gone {
                plan += &format!(", and the agents can never return{}", volumes_lost(&client, &agents)?);
            }
            named.flags.go_on(&plan, has_tasks || gone || agents.len() > 1)?;
            for agent in &agents {
                let mut call = json!({ "agent_id": { "value": agent.id }, "mark_gone": gone });
                if let Some(grace) = grace {
                    call["max_grace_period"] =
                        json!({ "seconds": grace.as_secs(), "nanos": grace.subsec_nanos() });
                }
                let drained = client.call(&json!({ "type": "DRAIN_AGENT", "drain_agent": call }));
                drained.map_err(|error| reworded(error, |why| with_other_way(why, &agent.host)))?;
            }
            if wait { wait_for(&client, agents, gone) } else { Ok(ExitCode::SUCCESS) }
        }
        Change::Deactivate(named) => {
            let back =
                |agent: &Agent| format!("deactivated. Back with: mesos agents reactivate {}", agent.host);
            named.change("DEACTIVATE_AGENT", "no new task starts there; those that run go on", false, back)
        }
        Change::Reactivate(named) => {
            let active = |_: &Agent| "active".to_owned();
            named.change("REACTIVATE_AGENT", "their resources are offered again", false, active)
        }
        Change::Gone(named) => {
            let gone = |_: &Agent| "gone".to_owned();
            named.change("MARK_AGENT_GONE", "will be ended, and the agents can never return", true, gone)
        }
    }
}

/// A machine in the schedule cannot be drained.
fn with_other_way(why: String, host: &str) -> String {
    match why.contains("maintenance schedule") {
        true => format!("{why}. `mesos maintenance start {host}` ends its tasks"),
        false => why,
    }
}

/// What runs on agents: `31 tasks of 3 frameworks`.
fn work_on(client: &Client, agents: &[Agent]) -> anyhow::Result<String> {
    #[derive(Deserialize)]
    struct Tasks {
        rows: Vec<Task>,
    }
    #[derive(Deserialize)]
    struct Task {
        framework_id: String,
    }
    let tasks = counted(agents.iter().map(|agent| agent.tasks).sum(), "task");
    let busy: Vec<_> = agents.iter().filter(|agent| agent.tasks > 0.0).collect();
    if busy.is_empty() || busy.len() > ASKED_MAX {
        return Ok(tasks);
    }
    let mut frameworks = BTreeSet::new();
    for agent in busy {
        let filter = format!("agent_id:={} state:staging,starting,running,killing", agent.id);
        let found: Tasks =
            client.get_json(&path("/views/tasks", &[("filter", &filter), ("rows", "1000")]))?;
        frameworks.extend(found.rows.into_iter().map(|task| task.framework_id));
    }
    Ok(format!("{tasks} of {}", counted(frameworks.len() as f64, "framework")))
}

/// Names the persistent volumes that the cluster loses with these agents, after a semicolon. Empty if there are none.
fn volumes_lost(client: &Client, agents: &[Agent]) -> anyhow::Result<String> {
    let said = client.ask(&json!({ "type": "GET_AGENTS" }))?;
    let registered = said["get_agents"]["agents"].as_array().map_or(&[][..], Vec::as_slice);
    let lost = agents.iter().filter_map(|Agent { id, host, .. }| {
        // The master does not know the resources of an unreachable agent.
        let Some(agent) = registered.iter().find(|it| it["agent_info"]["id"]["value"] == **id) else {
            return Some(format!("; {host}: the data in any persistent volumes is lost"));
        };
        let resources = agent["total_resources"].as_array()?.iter();
        let volumes: Vec<_> = resources.filter_map(|it| it["disk"]["persistence"]["id"].as_str()).collect();
        (!volumes.is_empty())
            .then(|| format!("; {host}: the data in its persistent volumes is lost: {}", volumes.join(", ")))
    });
    Ok(lost.collect())
}

/// The agent now. `None` if it is gone.
fn now(client: &Client, agent: &Agent) -> anyhow::Result<Option<Agent>> {
    #[derive(Deserialize)]
    struct Agents {
        rows: Vec<Agent>,
    }
    let found: Agents =
        client.get_json(&path("/views/agents", &[("filter", &format!("id:={}", agent.id))]))?;
    Ok(found.rows.into_iter().next())
}

/// Shows how many tasks are left, until there are none.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
fn wait_for(client: &Client, mut agents: Vec<Agent>, gone: bool) -> anyhow::Result<ExitCode> {
    let (started, shows) = (Instant::now(), std::io::stderr().is_terminal());
    let mut shown = None;
    while !agents.is_empty() {
        let (mut waiting, mut empty, mut left) = (Vec::new(), Vec::new(), 0.0);
        for agent in agents {
            match now(client, &agent)? {
                Some(now) if !matches!(&*now.state, "drained" | "gone") => {
                    left += now.tasks;
                    waiting.push(agent);
                }
                _ => empty.push(agent),
            }
        }
        if shows && shown != Some(left) && !waiting.is_empty() {
            match shown.replace(left) {
                Some(_) => eprint!(" … {left}"),
                None => {
                    let (hosts, tasks) = (hosts(&waiting), counted(left, "task"));
                    eprint!("{hosts}: draining (Ctrl-C does not stop it), {tasks}");
                }
            }
        }
        for Agent { host, .. } in empty {
            if shown.take().is_some() {
                eprintln!();
            }
            let back =
                if gone { String::new() } else { format!(". Back with: mesos agents reactivate {host}") };
            println!("{host}: drained after {}{back}", span(started.elapsed().as_secs_f64()));
        }
        agents = waiting;
        if !agents.is_empty() {
            std::thread::sleep(PAUSE);
        }
    }
    Ok(ExitCode::SUCCESS)
}

impl Named {
    /// Makes a call for each agent. `ends` if tasks end and volumes are lost, which `effect` says then.
    fn change(
        &self,
        kind: &str,
        effect: &str,
        ends: bool,
        done: impl Fn(&Agent) -> String,
    ) -> anyhow::Result<ExitCode> {
        let (client, agents) = self.flags.agents(&self.names)?;
        let work = if ends { work_on(&client, &agents)? + " " } else { String::new() };
        let lost = if ends { volumes_lost(&client, &agents)? } else { String::new() };
        self.flags.go_on(&format!("{}: {work}{effect}{lost}", hosts(&agents)), ends || agents.len() > 1)?;
        for agent in &agents {
            let mut call = json!({ "type": kind });
            call[kind.to_lowercase()] = json!({ "agent_id": { "value": agent.id } });
            client.call(&call)?;
            crate::output::print(&format!("{}: {}\n", agent.host, done(agent)));
        }
        Ok(ExitCode::SUCCESS)
    }
}
