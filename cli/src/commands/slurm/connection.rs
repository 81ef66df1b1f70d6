//! The connection to the queue, and Slurm's messages for its failures.

use anyhow::ensure;
use clap::{Args, FromArgMatches};
use mesos_batch_api::protocol::Allocation;
use mesos_batch_api::*;

use crate::client::{Client, ClusterFlags};
use crate::error::CommandError;

/// What Slurm prints if its controller is down. Tools such as batchspawner keep waiting only if they find this text.
pub(super) const NO_CONTROLLER: &str = "Unable to contact slurm controller (connect failure)";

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

pub(super) fn connect() -> anyhow::Result<Queue> {
    master().map(Queue)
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

/// Returns whether the queue gave no answer, so that nothing is known about any job.
pub(super) fn is_unavailable(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        Some(
            CommandError::NoAnswer(_)
                | CommandError::NoLeader(_)
                | CommandError::SchedulerUnreachable(_)
                | CommandError::Starting(_)
        )
    )
}

pub(super) struct Queue(Client);

impl Queue {
    fn post<T: serde::de::DeserializeOwned>(
        &self,
        name: &str,
        body: &impl serde::Serialize,
    ) -> anyhow::Result<T> {
        self.0.parse(&self.0.request("POST", &format!("/jobs/queue/{name}"), body)?)
    }

    #[expect(clippy::disallowed_methods, reason = "not an actor")]
    pub(super) fn submit(&self, spec: JobSpec, program: Program) -> anyhow::Result<Submitted> {
        let (key, client_user) = (format!("{:x}", rand::random::<u128>()), crate::submitter::user()?.name);
        self.post("submit", &Submission { key, spec, program, client_user, ..Submission::default() })
    }

    pub(super) fn query_all(&self, query: &Query) -> anyhow::Result<Listing> {
        let mut all: Listing = self.post("query", query)?;
        while all.next.is_some() {
            let page: Listing = self.post("query", &Query { from: all.next, ..query.clone() })?;
            all.jobs.extend(page.jobs);
            all.next = page.next;
        }
        Ok(all)
    }

    pub(super) fn control(&self, control: &Control) -> anyhow::Result<Controlled> {
        self.post("control", control)
    }

    pub(super) fn watch(&self, watch: &Watch) -> anyhow::Result<Progress> {
        self.post("watch", watch)
    }

    pub(super) fn attach(&self, job: &JobRef) -> anyhow::Result<Option<Allocation>> {
        self.post("attach", job)
    }

    pub(super) fn cluster(&self) -> anyhow::Result<ClusterView> {
        self.0.get_json("/jobs/queue/cluster")
    }
}
