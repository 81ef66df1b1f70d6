//! The connection to the queue, and Slurm's messages for its failures.

use std::time::Duration;

use anyhow::ensure;
use clap::{Args, FromArgMatches};
use mesos_batch_api::{ClusterView, Listing, Query};

use crate::client::{Client, ClusterFlags};
use crate::queue::enter_job_cluster;
pub(super) use crate::queue::{Queue, is_unavailable};

/// What Slurm prints if its controller is down. Tools such as batchspawner keep waiting only if they find this text.
pub(super) const NO_CONTROLLER: &str = "Unable to contact slurm controller (connect failure)";
/// The default of `MessageTimeout` in slurm.conf(5). Tools that retry without a pause, such as Snakemake, rely on the wait.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Why jobs could not be listed.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error("Invalid job id specified")]
    UnknownJob,
    #[error("{NO_CONTROLLER}: {0:#}")]
    Unavailable(anyhow::Error),
}

/// Returns a client for the cluster that the environment selects, as it would for any other command.
pub(super) fn master() -> anyhow::Result<Client> {
    let command = ClusterFlags::augment_args(clap::Command::new("slurm").no_binary_name(true));
    let flags = crate::args::normalize(&command, &[], crate::submitter::environment().into_iter())?;
    ClusterFlags::from_arg_matches(&command.try_get_matches_from(flags)?)?.client()
}

/// In a job, connects to that job's queue: the submitter's settings may not be valid on this node.
pub(super) fn connect() -> anyhow::Result<Queue> {
    Ok(enter_job_cluster()?
        .as_ref()
        .map_or_else(master, Client::of)?
        .queue()
        .with_connect_timeout(CONNECT_TIMEOUT))
}

/// Connects, and checks the values of `--clusters`.
pub(super) fn connect_to(clusters: &[String]) -> anyhow::Result<Queue> {
    let queue = connect()?;
    check_clusters(&queue, clusters).map(|()| queue)
}

pub(super) fn check_clusters(queue: &Queue, clusters: &[String]) -> anyhow::Result<()> {
    for name in clusters.iter().filter(|it| *it != "all") {
        let own = queue.cluster()?.name;
        ensure!(
            *name == own,
            "--clusters: this cluster is `{own}`, not `{name}`; MESOS_CONTEXT selects another"
        );
    }
    Ok(())
}

pub(super) fn check_hosts(cluster: &ClusterView, hosts: &[String]) -> anyhow::Result<()> {
    for host in hosts {
        let is_known = cluster.nodes.iter().any(|it| it.host == *host);
        ensure!(is_known, "Invalid node name specified: {host}; `sinfo -N` lists the nodes");
    }
    Ok(())
}

/// Lists jobs for `squeue` and `scontrol`. As in Slurm, an unknown job is an error only if it is the only one named.
pub(super) fn load_jobs(clusters: &[String], query: &Query) -> anyhow::Result<Listing> {
    match connect_to(clusters).and_then(|queue| queue.query_all(query)) {
        Err(error) if is_unavailable(&error) => Err(LoadError::Unavailable(error).into()),
        Ok(listing) if query.filter.jobs.len() == 1 && !listing.unknown.is_empty() => {
            Err(LoadError::UnknownJob.into())
        }
        outcome => outcome,
    }
}
