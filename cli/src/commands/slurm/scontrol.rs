//! `scontrol`.

use std::process::ExitCode;

use mesos_api::v1::master::call;
use mesos_batch_api::{Action, ClusterView, JobId, NodeState, PolicyChange, Refusal};
use mesos_slurm::scontrol::{Command, JobUpdate, Scontrol, show};
use nix::sys::signal::{SigSet, Signal};

use super::connection::{check_hosts, connect_to, load_jobs, master};
use super::{clock, finish};
use crate::submitter::environment;

pub(super) fn run(args: &[String]) -> anyhow::Result<ExitCode> {
    let Scontrol { command, is_one_line, clusters } = Scontrol::parse(args, &environment(), clock())?;
    let cluster = |hosts: &[String]| cluster_with(&clusters, hosts);
    match command {
        Command::Print(text) => finish(&text),
        Command::Ping => finish(&format!("Slurmctld(primary) at {} is UP\n", cluster(&[])?.name)),
        Command::ShowJobs(query) => finish(&show::jobs(&load_jobs(&clusters, &query)?, clock(), is_one_line)),
        Command::ShowNodes(hosts) => finish(&show::nodes(&cluster(&hosts)?, &hosts, is_one_line)),
        Command::ShowPartitions(name) => show_partitions(&cluster(&[])?, name.as_deref(), is_one_line),
        Command::ChangePolicy(change) => {
            connect_to(&clusters)?.change_policy(&change).map(|_| ExitCode::SUCCESS)
        }
        Command::UpdatePartition(update) => {
            cluster(&[])?.policy.partition(&update.name)?;
            connect_to(&clusters)?
                .change_policy(&PolicyChange::SetPartition(update))
                .map(|_| ExitCode::SUCCESS)
        }
        Command::ShowConfig => finish(&show::config(&cluster(&[])?, clock())),
        Command::UpdateNodes(hosts, state) => update_nodes(&cluster(&hosts)?, &hosts, state),
        Command::Control(control) => {
            if control.action == Action::Requeue && std::env::var_os("SLURM_JOB_ID").is_some() {
                // When a job requeues itself, its SIGTERM can overtake the response. submitit would take that for a failure.
                SigSet::from(Signal::SIGTERM).thread_block()?;
            }
            Ok(report(&connect_to(&clusters)?.control(&control)?.refused))
        }
        Command::UpdateJobs(jobs, update) => {
            let (queue, mut refused) = (connect_to(&clusters)?, Vec::new());
            // All jobs are checked before any job changes.
            let resolve =
                |job| Ok(update.control(job, &queue.query_all(&JobUpdate::query(job))?, clock())?);
            for control in jobs.iter().map(resolve).collect::<anyhow::Result<Vec<_>>>()? {
                refused.extend(queue.control(&control)?.refused);
            }
            Ok(report(&refused))
        }
    }
}

fn show_partitions(cluster: &ClusterView, name: Option<&str>, is_one_line: bool) -> anyhow::Result<ExitCode> {
    if let Some(name) = name.filter(|name| cluster.policy.partition(name).is_err()) {
        return finish(&format!("Partition {name} not found\n")).map(|_| ExitCode::FAILURE);
    }
    let partitions = cluster.policy.partitions.iter().filter(|it| name.is_none_or(|name| it.name == name));
    finish(&String::from_iter(partitions.map(|it| show::partition(cluster, it, is_one_line))))
}

fn report(refused: &[(JobId, Refusal)]) -> ExitCode {
    refused.iter().for_each(|(id, refusal)| eprintln!("{} for job {id}", explain(*refusal)));
    if refused.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

pub(super) fn explain(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::Unknown => "Invalid job id specified",
        Refusal::Forbidden => "Access/permission denied",
        Refusal::Ended => "Job has already finished",
        Refusal::WrongState => "Requested operation is not possible in the current state",
        Refusal::NoRequeue | Refusal::Succeeded | Refusal::DependencyFailed => {
            "Requested operation is presently disabled"
        }
    }
}

/// Fetches the cluster's nodes, and checks that `hosts` are among them.
fn cluster_with(clusters: &[String], hosts: &[String]) -> anyhow::Result<ClusterView> {
    let cluster = connect_to(clusters)?.cluster()?;
    check_hosts(&cluster, hosts).map(|()| cluster)
}

/// Slurm's DRAIN lets running jobs finish, which Mesos calls deactivation. Its DOWN kills them, which Mesos calls draining.
fn update_nodes(cluster: &ClusterView, hosts: &[String], state: NodeState) -> anyhow::Result<ExitCode> {
    let master = master()?;
    for node in cluster.nodes.iter().filter(|it| hosts.contains(&it.host) && it.state != state) {
        let agent_id = node.agent_id.as_str().into();
        match state {
            NodeState::Up => master.call(call::ReactivateAgent { agent_id, cancel_drain: Some(true) })?,
            NodeState::Drain => master.call(call::DeactivateAgent { agent_id })?,
            NodeState::Down => {
                master.call(call::DrainAgent {
                    agent_id,
                    max_grace_period: Some(Default::default()),
                    mark_gone: None,
                })?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}
