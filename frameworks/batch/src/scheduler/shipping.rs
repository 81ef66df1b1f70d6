//! Authorizes the transfers of workers, and tells the masters which shipments are in use.

use std::time::Duration;

use libprocess::Future;
use mesos_api::v1::{AgentId, ExecutorId};
use mesos_batch_api::Job;
use mesos_batch_api::protocol::with_version;
use mesos_batch_shipping::protocol::{ArchiveName, Frame, Operation, Reply, Request, StoreError};
use mesos_batch_shipping::store::{self, Quota};

use super::{Calls, JobScheduler};

const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// Returns the namespace of a submitter's shipments. An account is distinct from a Unix user of the same name.
pub(crate) fn namespace(principal: Option<&str>, user: &str) -> String {
    principal.map_or_else(|| format!("user:{user}"), |name| format!("account:{name}"))
}

fn namespace_of(job: &Job) -> String {
    job.spec.shipment.as_ref().map(|it| it.namespace.clone()).unwrap_or_default()
}

/// Returns the shipments that the job's workers may read.
fn shipments(job: &Job) -> impl Iterator<Item = u64> {
    job.spec.shipment.iter().flat_map(|it| it.after.iter().map(|earlier| earlier.id).chain([it.id]))
}

fn is_allowed(job: &Job, request: &Request) -> bool {
    let is_own = job.spec.shipment.as_ref().is_some_and(|it| it.id == request.shipment);
    match &request.operation {
        Operation::GetChunk(_) | Operation::GetRecord(_) | Operation::ListAfter(_) => {
            shipments(job).any(|id| id == request.shipment)
        }
        Operation::LinkChunk(_) | Operation::PutChunk(_) | Operation::Limit => is_own,
        Operation::PutRecord(name, _) => is_own && ArchiveName::parse(name).is_some(),
        Operation::Repair(_) => false,
    }
}

impl JobScheduler {
    /// The caller must be authorized for the request's role if the operation is charged.
    pub(crate) fn access_shipment(&self, owner: String, request: Request) -> Future<Reply> {
        let team = request.role.split('/').next().unwrap_or_default();
        let quota =
            request.operation.is_charged().then(|| Quota::new(team, self.queue.policy().file_limit(team)));
        match &self.settings.shipments {
            Some(shipments) => store::perform(shipments, owner, quota, request),
            None => Future::ready(Reply::Failed(StoreError::Unavailable)),
        }
    }

    /// A job always uploads its chunks. A link would tell it which files its owner has shipped for other teams.
    pub(crate) fn access_shipment_as_job(&self, owner: String, request: Request) -> Future<Reply> {
        match request.operation {
            Operation::LinkChunk(_) => Future::ready(Reply::Missing),
            _ => self.access_shipment(owner, request),
        }
    }

    pub(super) fn transfer(
        &self,
        frame: Frame<Request>,
        executor: ExecutorId,
        agent: AgentId,
        calls: &mut Calls<'_>,
    ) {
        let Frame { number, body: request } = frame;
        let job = self.queue.job_of_worker(executor.as_str(), agent.as_str());
        let reply = match job.filter(|job| is_allowed(job, &request)) {
            Some(job) => self.access_shipment_as_job(
                namespace_of(job),
                Request { role: job.spec.role.clone(), ..request },
            ),
            None => Future::ready(Reply::Failed(StoreError::Invalid)),
        };
        calls.then(reply, move |_, body, calls| {
            calls.send_framework_message(executor, agent, with_version(&Frame { number, body }.encode()))
        });
    }

    pub(super) fn schedule_sweep(calls: &mut Calls<'_>) {
        calls.after(SWEEP_INTERVAL, |scheduler, calls| {
            let Some(store) = &scheduler.settings.shipments else { return };
            store::sweep(store, Vec::from_iter(scheduler.queue.needed_shipments()));
            Self::schedule_sweep(calls);
        });
    }
}
