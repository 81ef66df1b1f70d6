//! `scontrol`: shows and changes jobs, nodes and partitions.

pub mod show;
mod update;

use mesos_batch_api::{
    Action, Control, Filter, JobRef, NodeState, PartitionUpdate, PolicyChange, Query, hostlist,
};
pub use update::{JobUpdate, UpdateError};

use crate::ValueError::Expected;
use crate::getopt::{Flag, Syntax, set};
use crate::node::host_order;
use crate::values::{jobs, list, yes_or_no};
use crate::{Clock, Environment, UsageError, ValueError, time};

#[rustfmt::skip]
const SYNTAX: Syntax<Scontrol> = Syntax {
    usage: "scontrol [OPTIONS] COMMAND

Commands:
  show job [ID] | node [HOSTS] | partition [NAME] | config
  show hostnames [HOSTS] | hostlist HOSTS | hostlistsorted HOSTS
  hold IDS | release IDS | requeue IDS
  update JobId=ID [JobName=] [TimeLimit=[+|-]] [StartTime=] [Dependency=] [Nice=] [Partition=] [Comment=] [ArrayTaskThrottle=]
  update NodeName=HOSTS State=DRAIN|DOWN|RESUME [Reason=]
  create|update PartitionName=NAME [Nodes=HOSTS|ALL] [Default=YES] [DefaultTime=] [MaxTime=]
  delete PartitionName=NAME
  ping",
    flags: &[&[
        Flag("-o --oneliner", "print each record on one line", |o, _| set(&mut o.is_one_line, true)),
        Flag("-M --clusters=NAME", "must be `all` or this cluster", |o, v| set(&mut o.clusters, list(v)?)),
    ]],
    ignored: &["-a --all", "-d --details", "--local", "-Q --quiet", "-v --verbose"],
    unsupported: "--federation, --json, -u --uid, --yaml",
    permutes: true,
};

/// A parsed `scontrol` command.
#[derive(Debug, Default)]
pub struct Scontrol {
    /// What to do.
    pub command: Command,
    /// `--oneliner`.
    pub is_one_line: bool,
    /// `--clusters`.
    pub clusters: Vec<String>,
}

/// What `scontrol` does.
#[derive(Debug, Default, PartialEq)]
pub enum Command {
    /// Checks that the queue responds.
    #[default]
    Ping,
    /// Prints a text that needs no cluster.
    Print(String),
    /// See [`show::jobs`].
    ShowJobs(Query),
    /// See [`show::nodes`].
    ShowNodes(Vec<String>),
    /// See [`show::partition`]. Without a name, shows all.
    ShowPartitions(Option<String>),
    /// Creates or deletes a partition.
    ChangePolicy(PolicyChange),
    /// Changes a partition that exists.
    UpdatePartition(PartitionUpdate),
    /// See [`show::config`].
    ShowConfig,
    /// Changes jobs.
    Control(Control),
    /// Changes the settings of jobs.
    UpdateJobs(Vec<JobRef>, JobUpdate),
    /// Puts the nodes with these hostnames into a state.
    UpdateNodes(Vec<String>, NodeState),
}

impl Scontrol {
    /// Parses the arguments after the command's name. Keywords may be in any case.
    ///
    /// # Errors
    /// If a command, an option or a setting is unsupported or invalid.
    pub fn parse(args: &[String], env: &Environment, clock: Clock) -> Result<Scontrol, UsageError> {
        let mut parsed = Scontrol::default();
        let words = SYNTAX.parse(&mut parsed, args)?;
        let (verb, rest) = words.split_first().ok_or(UsageError::Incomplete("expected a command"))?;
        parsed.command = match verb.to_ascii_lowercase().as_str() {
            "ping" => Command::Ping,
            "help" | "version" => return Scontrol::parse(&[format!("--{verb}")], env, clock),
            "show" => parse_show(rest, env, clock)?,
            "update" => parse_update(rest, clock)?,
            verb @ ("create" | "delete") => match parse_update(rest, clock) {
                Ok(Command::UpdatePartition(it)) if verb == "create" => {
                    Command::ChangePolicy(PolicyChange::SetPartition(it))
                }
                Ok(Command::UpdatePartition(it)) => {
                    Command::ChangePolicy(PolicyChange::RemovePartition(it.name))
                }
                Err(error @ UsageError::Invalid { .. }) => return Err(error),
                _ => {
                    return Err(UsageError::Unsupported(format!(
                        "scontrol {verb} without PartitionName=NAME"
                    )));
                }
            },
            "hold" | "uhold" => control(&rest.join(","), Action::Hold)?,
            "release" => control(&rest.join(","), Action::Release)?,
            "requeue" => control(&rest.join(","), Action::Requeue)?,
            _ => return Err(UsageError::Unsupported(format!("scontrol {verb}"))),
        };
        Ok(parsed)
    }
}

fn filter(ids: &str) -> Result<Filter, UsageError> {
    let jobs = jobs(&ids.to_ascii_lowercase().replace("jobid=", ""));
    Ok(Filter { jobs: jobs.map_err(|it| UsageError::invalid("job id", ids, it))?, ..Filter::default() })
}

fn control(ids: &str, action: Action) -> Result<Command, UsageError> {
    Ok(Command::Control(Control::new(filter(ids)?, action)))
}

fn hosts(text: &str) -> Result<Vec<String>, UsageError> {
    hostlist::expand(text).map_err(|it| UsageError::invalid("hostlist", text, it))
}

fn parse_show(words: &[String], env: &Environment, clock: Clock) -> Result<Command, UsageError> {
    let text = words.join(",");
    let (entity, name) = text.split_once([',', '=']).unwrap_or((&text, ""));
    Ok(match entity.to_ascii_lowercase().trim_end_matches('s') {
        "" => return Err(UsageError::Incomplete("expected what to show")),
        "job" | "jobid" if name.is_empty() => {
            Command::ShowJobs(Query { ended_since: Some(clock.recently()), ..Query::default() })
        }
        "job" | "jobid" => Command::ShowJobs(Query {
            filter: filter(name)?,
            ended_since: Some(Default::default()),
            ..Query::default()
        }),
        "node" => Command::ShowNodes(hosts(name)?),
        "part" | "partition" | "partitionname" => {
            Command::ShowPartitions((!name.is_empty()).then(|| name.to_owned()))
        }
        "conf" | "config" => Command::ShowConfig,
        "hostlist" => Command::Print(hostlist::fold(hosts(name)?) + "\n"),
        "hostlistsorted" => {
            let mut hosts = hosts(name)?;
            hosts.sort_by(|a, b| host_order(a).cmp(&host_order(b)));
            Command::Print(hostlist::fold(hosts) + "\n")
        }
        "hostname" => {
            let own = env.get("SLURM_JOB_NODELIST").or(env.get("SLURM_NODELIST")).map(String::as_str);
            let name = Some(name).filter(|it| !it.is_empty()).or(own);
            let hosts =
                hosts(name.ok_or(UsageError::Incomplete("host list is empty, and this is not a job"))?)?;
            Command::Print(hosts.into_iter().map(|it| it + "\n").collect())
        }
        _ => return Err(UsageError::Unsupported(format!("scontrol show {entity}"))),
    })
}

fn parse_update(words: &[String], clock: Clock) -> Result<Command, UsageError> {
    let (mut words, mut settings) = (words.iter(), Vec::new());
    while let Some(word) = words.next() {
        // `update job 12` is the same as `update job=12`.
        let pair = word.split_once('=').or_else(|| Some((word.as_str(), words.next()?.as_str())));
        settings.push(pair.ok_or_else(|| UsageError::UnexpectedArgument(word.clone()))?);
    }
    let mut take = |keys: &[&str]| {
        let position =
            settings.iter().position(|it| keys.iter().any(|key| key.eq_ignore_ascii_case(it.0)))?;
        Some(settings.remove(position).1)
    };
    if let Some(ids) = take(&["JobId", "Job"]) {
        let mut update = JobUpdate::default();
        for (key, value) in settings {
            update.set(key, value, clock).map_err(|it| UsageError::invalid(key, value, it))?;
        }
        if update == JobUpdate::default() {
            return Err(UsageError::Incomplete("No changes specified"));
        }
        return Ok(Command::UpdateJobs(filter(ids)?.jobs, update));
    }
    if let Some(name) = take(&["PartitionName"]) {
        let mut update = PartitionUpdate { name: name.to_owned(), ..PartitionUpdate::default() };
        for (key, value) in settings {
            set_partition(&mut update, key, value).map_err(|it| UsageError::invalid(key, value, it))?;
        }
        return Ok(Command::UpdatePartition(update));
    }
    let (Some(names), Some(state), _) = (take(&["NodeName", "Node"]), take(&["State"]), take(&["Reason"]))
    else {
        return Err(UsageError::Incomplete(
            "expected JobId=ID, PartitionName=NAME, or NodeName=HOSTS and State=STATE",
        ));
    };
    match settings.first() {
        Some((key, _)) => Err(UsageError::Unsupported(format!("updating a node's {key}"))),
        None => Ok(Command::UpdateNodes(hosts(names)?, node_state(state)?)),
    }
}

fn set_partition(update: &mut PartitionUpdate, key: &str, value: &str) -> Result<(), ValueError> {
    let secs = || {
        if value.eq_ignore_ascii_case("none") { Ok(0) } else { time::limit(value).map(|it| it.unwrap_or(0)) }
    };
    match key.to_ascii_lowercase().as_str() {
        "nodes" if value.eq_ignore_ascii_case("all") => update.nodes = Some(Default::default()),
        "nodes" if value.is_empty() => return Err(Expected("hostnames, or ALL")),
        "nodes" => update.nodes = Some(hostlist::expand(value)?.into_iter().collect()),
        "default" => update.is_default = Some(yes_or_no(value)?),
        "defaulttime" => update.default_time_secs = Some(secs()?),
        "maxtime" => update.max_time_secs = Some(secs()?),
        _ => {
            return Err(ValueError::Field {
                name: key.to_owned(),
                known: "Nodes Default DefaultTime MaxTime".to_owned(),
            });
        }
    }
    Ok(())
}

fn node_state(text: &str) -> Result<NodeState, UsageError> {
    match text.to_ascii_uppercase().as_str() {
        "RESUME" | "UNDRAIN" | "IDLE" => Ok(NodeState::Up),
        "DRAIN" => Ok(NodeState::Drain),
        "DOWN" => Ok(NodeState::Down),
        _ => Err(UsageError::invalid("State", text, Expected("DRAIN, DOWN or RESUME"))),
    }
}
