//! The commands' connection to the batch queue.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use mesos_api::error::{ErrorCode, with_causes};
use mesos_api::names::Candidate;
use mesos_batch_api::protocol::{Allocation, QueueAccess};
use mesos_batch_api::{
    AccountedUsage, Attach, ClusterView, Control, Controlled, JobRef, JobSpec, Listing, Policy, PolicyChange,
    Program, Progress, Query, Submission, Submitted, UserUsage, Watch,
};
use mesos_client::queue::QueueClient;
use mesos_client::{Client, Error};
use mesos_detector::Masters;

use crate::error::CommandError;
use crate::{flags, http, trust};

/// A [`QueueClient`] whose errors map to exit codes.
#[derive(Debug, Clone)]
pub struct Queue(QueueClient);

#[derive(Debug, thiserror::Error)]
#[error("the leading master has no batch queue; it may be Apache Mesos")]
pub(crate) struct NoQueue;

/// Returns the masters of the job that this process is part of, and trusts their CA.
pub fn enter_job_cluster() -> anyhow::Result<Option<Masters>> {
    let Ok(masters) = std::env::var(QueueAccess::MASTERS) else { return Ok(None) };
    if let Some(ca) = std::env::var_os(QueueAccess::CA_FILE) {
        http::use_tls(trust::anonymous_tls(ca.as_ref()))?;
    }
    Ok(Some(flags::masters(&masters)?))
}

/// Returns the token of the enclosing job, unless `client` is for another cluster or the user has given credentials.
fn job_token(client: &Client) -> Option<String> {
    let masters = std::env::var(QueueAccess::MASTERS).ok()?;
    let is_same = client.masters().iter().all(|it| masters.split(',').any(|own| own == it.to_string()));
    let file =
        std::env::var_os(QueueAccess::TOKEN_FILE).filter(|_| is_same && http::principal().is_none())?;
    // If the file is unreadable, the queue rejects the empty token. The command must not continue as another user.
    Some(std::fs::read_to_string(file).unwrap_or_default())
}

impl Queue {
    pub(crate) fn new(client: Client) -> Queue {
        Queue(match job_token(&client) {
            Some(token) => QueueClient::with_job_token(client, &token),
            None => QueueClient::new(client),
        })
    }

    /// See [`QueueClient::with_connect_timeout`].
    pub fn with_connect_timeout(self, timeout: Duration) -> Queue {
        Queue(self.0.with_connect_timeout(timeout))
    }

    #[expect(clippy::disallowed_methods, reason = "not an actor")]
    pub fn submit(&self, spec: JobSpec, program: Program) -> anyhow::Result<Submitted> {
        let (key, client_user) = (format!("{:x}", rand::random::<u128>()), mesos_driver::user());
        self.0
            .submit(&Submission { key, spec, program, client_user, ..Submission::default() })
            .map_err(classify)
    }

    /// See [`QueueClient::has_job_token`].
    pub(crate) fn has_job_token(&self) -> bool {
        self.0.has_job_token()
    }

    pub(crate) fn query(&self, query: &Query) -> anyhow::Result<Listing> {
        self.0.query(query).map_err(classify)
    }

    pub fn query_all(&self, query: &Query) -> anyhow::Result<Listing> {
        self.0.query_all(query).map_err(classify)
    }

    pub fn control(&self, control: &Control) -> anyhow::Result<Controlled> {
        self.0.control(control).map_err(classify)
    }

    pub fn watch(&self, watch: &Watch) -> anyhow::Result<Progress> {
        self.0.watch(watch).map_err(classify)
    }

    pub fn await_start(&self, job: &JobRef) -> anyhow::Result<bool> {
        self.0.await_start(job).map_err(classify)
    }

    pub fn attach(&self, request: &Attach) -> anyhow::Result<Option<Allocation>> {
        self.0.attach(request).map_err(classify)
    }

    pub(crate) fn candidates(&self, name: &str, directory: &str) -> anyhow::Result<Vec<Candidate>> {
        self.0.candidates(name, directory).map_err(classify)
    }

    /// See [`QueueClient::values`].
    pub(crate) fn values(&self, tasks: &JobRef) -> anyhow::Result<BTreeMap<u32, BTreeMap<String, String>>> {
        self.0.values(tasks).map_err(classify)
    }

    pub fn cluster(&self) -> anyhow::Result<ClusterView> {
        self.0.cluster().map_err(classify)
    }

    pub fn usage(&self) -> anyhow::Result<Vec<UserUsage>> {
        self.0.usage().map_err(classify)
    }

    pub(crate) fn accounting(&self, days: RangeInclusive<u64>) -> anyhow::Result<Vec<AccountedUsage>> {
        self.0.accounting(days).map_err(classify)
    }

    pub fn change_policy(&self, change: &PolicyChange) -> anyhow::Result<Policy> {
        self.0.change_policy(change).map_err(classify)
    }

    /// See [`QueueClient::post_bytes`].
    pub(crate) fn post_bytes(&self, name: &str, media_type: &str, body: &[u8]) -> anyhow::Result<Vec<u8>> {
        self.0.post_bytes(name, media_type, body).map_err(classify)
    }

    /// See [`QueueClient::post`].
    pub(crate) fn post<T: serde::de::DeserializeOwned>(
        &self,
        name: &str,
        body: &impl serde::Serialize,
    ) -> anyhow::Result<T> {
        self.0.post(name, body).map_err(classify)
    }
}

fn classify(error: Error) -> anyhow::Error {
    match error {
        Error::Unreachable(_) => crate::client::classify(error),
        Error::Api { code: ErrorCode::UnknownEndpoint, .. } => NoQueue.into(),
        _ if mesos_client::queue::is_unavailable(&error) => {
            CommandError::QueueUnavailable(with_causes(&error)).into()
        }
        _ => crate::client::classify(error),
    }
}

/// Returns whether the queue gave no answer, so that nothing is known about any job.
pub fn is_unavailable(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(CommandError::NoAnswer(_) | CommandError::QueueUnavailable(_)))
}
