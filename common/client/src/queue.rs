//! The client of the batch queue.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use mesos_api::names::Candidate;
use mesos_batch_api::protocol::Allocation;
use mesos_batch_api::{
    AccountedUsage, Action, Attach, ClusterView, Control, Controlled, JobRef, Listing, NESTED_PATH, Policy,
    PolicyChange, Progress, QUEUE_PATH, Query, Submission, Submitted, UserUsage, Watch,
};
use mesos_detector::HostPort;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cluster::RETRY_INTERVAL;
use crate::{Client, Error, HttpClient, Response, with_query};

/// Sends requests to the queue on the leading master, and repeats them through a failover where that is safe.
///
/// Every method fails with [`Error::Api`] if the queue refuses the request: 400 if it is invalid or fits no node, 403 if it is
/// not authorized, 404 for an unknown job, and 409 at a limit or for a job that has ended. After an error for which
/// [`is_unavailable`] holds, nothing is known about any job.
#[derive(Debug, Clone)]
pub struct QueueClient {
    client: Client,
    prefix: &'static str,
    connect_timeout: Duration,
}

/// Returns whether the queue gave no answer, and may give one later.
pub fn is_unavailable(error: &Error) -> bool {
    is_not_applied(error)
        || matches!(
            error,
            Error::NoResponse { .. } | Error::NotHttp { .. } | Error::Api { status: 502..=504, .. }
        )
}

fn is_not_applied(error: &Error) -> bool {
    matches!(
        error,
        Error::Connect { .. } | Error::Unreachable(_) | Error::NoLeader(_) | Error::Api { status: 429, .. }
    )
}

impl QueueClient {
    /// Uses the credentials of `client`. Requests are retried for twice its election timeout, because a new leader also has to
    /// load the queue.
    pub fn new(client: Client) -> QueueClient {
        QueueClient { client, prefix: QUEUE_PATH, connect_timeout: Duration::ZERO }
    }

    /// Acts for the owner of a running job. See [`QueueAccess`](mesos_batch_api::protocol::QueueAccess).
    pub fn with_job_token(client: Client, token: &str) -> QueueClient {
        QueueClient {
            prefix: NESTED_PATH,
            ..QueueClient::new(client.with_authorization(format!("Bearer {token}")))
        }
    }

    /// Retries for this long while no master is reachable at all. By default, the request fails at once, because the address
    /// is more likely wrong than all masters restarting.
    pub fn with_connect_timeout(self, connect_timeout: Duration) -> QueueClient {
        QueueClient { connect_timeout, ..self }
    }

    /// Returns whether the client uses a job's token, which no other API accepts.
    pub fn has_job_token(&self) -> bool {
        self.prefix == NESTED_PATH
    }

    /// Returns once the job is durable. A submission whose response is lost is repeated only if it has a key.
    pub fn submit(&self, submission: &Submission) -> Result<Submitted, Error> {
        self.send("POST", "submit", &mesos_api::json::to_string(submission), !submission.key.is_empty())
    }

    /// Returns one page.
    pub fn query(&self, query: &Query) -> Result<Listing, Error> {
        self.post("query", query)
    }

    /// Returns all pages, with one entry for each job. The pages are not one snapshot.
    pub fn query_all(&self, query: &Query) -> Result<Listing, Error> {
        let mut all = self.query(query)?;
        while all.next.is_some() {
            let page = self.query(&Query { from: all.next, ..query.clone() })?;
            all.next = page.next;
            all.unknown.retain(|job| !page.unknown.contains(job));
            all.unknown.extend(page.unknown);
            for view in page.jobs {
                match all.jobs.last_mut().filter(|last| last.job.id == view.job.id) {
                    Some(last) => {
                        last.rows.extend(view.rows);
                        last.earlier_attempts.extend(view.earlier_attempts);
                    }
                    None => all.jobs.push(view),
                }
            }
        }
        Ok(all)
    }

    /// Changes all selected jobs, page by page. After an error, the jobs of earlier pages stay changed. A signal, a requeue or
    /// a retry is not repeated if its response is lost.
    pub fn control(&self, control: &Control) -> Result<Controlled, Error> {
        let is_idempotent =
            !matches!(control.action, Action::Signal { .. } | Action::Requeue | Action::Retry);
        let (mut control, mut all) = (control.clone(), Controlled::default());
        loop {
            let page: Controlled =
                self.send("POST", "control", &mesos_api::json::to_string(&control), is_idempotent)?;
            all.changed.extend(page.changed);
            all.refused.extend(page.refused);
            let Some(next) = page.next else { return Ok(all) };
            control.from = Some(next);
        }
    }

    /// Waits up to a few seconds for a job to change.
    pub fn watch(&self, watch: &Watch) -> Result<Progress, Error> {
        self.post("watch", watch)
    }

    /// Waits up to a few seconds for a job to start, and returns whether it has. This keeps an interactive job in the queue.
    pub fn await_start(&self, job: &JobRef) -> Result<bool, Error> {
        self.post("await", job)
    }

    /// Has the workers of a job accept a key. Returns `None` if the job is still pending after a few seconds. Audited.
    pub fn attach(&self, request: &Attach) -> Result<Option<Allocation>, Error> {
        self.post("attach", request)
    }

    /// Returns the nodes and settings.
    pub fn cluster(&self) -> Result<ClusterView, Error> {
        self.send("GET", "cluster", "", true)
    }

    /// Returns the consumption of the users that the client may see.
    pub fn usage(&self) -> Result<Vec<UserUsage>, Error> {
        self.send("GET", "usage", "", true)
    }

    /// Returns what the users that the client may see have held on these days, which count from 1970 in UTC.
    pub fn accounting(&self, days: RangeInclusive<u64>) -> Result<Vec<AccountedUsage>, Error> {
        self.send("GET", &format!("accounting?from={}&to={}", days.start(), days.end()), "", true)
    }

    /// Lists the jobs that `name` could mean for a user in `directory`. See [`mesos_api::names`].
    pub fn candidates(&self, name: &str, directory: &str) -> Result<Vec<Candidate>, Error> {
        self.send("GET", &with_query("names", &[("name", name), ("directory", directory)]), "", true)
    }

    /// Returns the values of a sweep's first ten selected tasks, by index and name. They are empty once the job has succeeded
    /// or can no longer be retried, and for a client that may not change it.
    pub fn values(&self, tasks: &JobRef) -> Result<BTreeMap<u32, BTreeMap<String, String>>, Error> {
        self.post("values", tasks)
    }

    /// Changes partitions or limits, as a cluster admin. Returns the result.
    pub fn change_policy(&self, change: &PolicyChange) -> Result<Policy, Error> {
        self.post("policy", change)
    }

    /// Sends an idempotent request to the route `name`.
    pub fn post<T: DeserializeOwned>(&self, name: &str, body: &impl Serialize) -> Result<T, Error> {
        self.send("POST", name, &mesos_api::json::to_string(body), true)
    }

    /// As [`QueueClient::post`], for a body and a response that are not JSON.
    pub fn post_bytes(&self, name: &str, media_type: &str, body: &[u8]) -> Result<Vec<u8>, Error> {
        let path = format!("{}/{name}", self.prefix);
        self.repeat(true, |http, master| http.send_repeatable(master, "POST", &path, media_type, body))
    }

    fn send<T: DeserializeOwned>(
        &self,
        method: &str,
        name: &str,
        body: &str,
        is_idempotent: bool,
    ) -> Result<T, Error> {
        let path = format!("{}/{name}", self.prefix);
        let response = self.repeat(is_idempotent, |http, master| match is_idempotent {
            true => http.send_repeatable(master, method, &path, "application/json", body.as_bytes()),
            false => http.send(master, method, &path, body).map(Response::into_bytes),
        })?;
        serde_json::from_slice(&response).map_err(|source| Error::Json { path, source })
    }

    /// Calls `send` with the leading master until it succeeds, as far as that is safe.
    #[expect(clippy::disallowed_methods, reason = "not an actor")]
    fn repeat(
        &self,
        is_idempotent: bool,
        send: impl Fn(&HttpClient, &HostPort) -> Result<Response<Vec<u8>>, Error>,
    ) -> Result<Vec<u8>, Error> {
        let probe = format!("{}/ping", self.prefix);
        let (mut failing_since, mut has_seen_master) = (None, false);
        loop {
            let error = match self.client.send_once(&probe, &send) {
                Ok(body) => return Ok(body),
                Err(error) => error,
            };
            let may_retry = if is_idempotent { is_unavailable(&error) } else { is_not_applied(&error) };
            let elapsed = failing_since.get_or_insert_with(Instant::now).elapsed();
            has_seen_master |= !matches!(error, Error::Unreachable(_));
            let timeout = if has_seen_master {
                self.client.election_timeout.saturating_mul(2)
            } else {
                self.connect_timeout
            };
            if !may_retry || elapsed >= timeout {
                return Err(error);
            }
            std::thread::sleep(RETRY_INTERVAL + elapsed / 10);
        }
    }
}
