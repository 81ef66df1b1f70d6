//! Authorizes the transfers of workers, and tells the masters which shipments are in use.

use std::time::Duration;

use libprocess::{Future, Promise};
use mesos_api::v1::{AgentId, ExecutorId};
use mesos_batch_api::Job;
use mesos_batch_api::protocol::{VERSION, with_version};
use mesos_batch_shipping::batch::Batch;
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
    job.spec
        .shipment
        .iter()
        .flat_map(|it| it.after.iter().map(|earlier| earlier.id).chain([it.id]))
        .filter(|id| *id != 0)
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

/// Who asks for shipped files.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Requester {
    Submitter,
    /// A worker, or a command with a job's token. It always uploads its chunks, because a link would tell it which files its owner
    /// has shipped for other teams.
    Job,
}

impl JobScheduler {
    /// Returns the replies to the first requests. The caller must be authorized for the role of each request that is charged.
    pub(crate) fn access_shipments(
        &mut self,
        owner: &str,
        requester: Requester,
        mut requests: Vec<Request>,
        calls: &mut Calls<'_>,
    ) -> Future<Vec<Reply>> {
        let Some(store) = self.settings.shipments.clone() else {
            return Future::ready(vec![Reply::Failed(StoreError::Unavailable)]);
        };
        let is_link = |request: &Request| matches!(request.operation, Operation::LinkChunk(_));
        if requester == Requester::Job {
            let n_links = requests.iter().take_while(|request| is_link(request)).count();
            if n_links > 0 {
                return Future::ready(vec![Reply::Missing; n_links]);
            }
            requests.truncate(requests.iter().position(is_link).unwrap_or(requests.len()));
        }
        let with_quota = |request: Request| {
            let team = request.role.split('/').next().unwrap_or_default();
            let quota = Quota::new(team, self.queue.policy().file_limit(team));
            let quota = request.operation.is_charged().then_some(quota);
            (request, quota)
        };
        let replies = store::perform(&store, owner, requests.into_iter().map(with_quota).collect());
        let (client, checked) = Promise::new();
        calls.then(replies, |scheduler, replies, _| client.set(scheduler.make_room(replies)));
        checked
    }

    /// If a write has found no room although files were discarded since the last sweep, deletes those and has the client try again.
    fn make_room(&mut self, mut replies: Vec<Reply>) -> Vec<Reply> {
        let Some(position) = replies.iter().position(Reply::is_full) else { return replies };
        if self.has_discarded_files {
            self.sweep_shipments();
            replies.truncate(position);
            replies.push(Reply::Failed(StoreError::Unavailable));
        }
        replies
    }

    fn sweep_shipments(&mut self) {
        self.has_discarded_files = false;
        if let Some(store) = &self.settings.shipments {
            store::sweep(store, Vec::from_iter(self.queue.needed_shipments()));
        }
    }

    /// Serves a framework message, and returns true, if it is a worker's request for shipped files.
    pub(super) fn transfer(
        &mut self,
        message: &[u8],
        executor: &ExecutorId,
        agent: &AgentId,
        calls: &mut Calls<'_>,
    ) -> bool {
        type Encode = fn(u64, Vec<Reply>) -> Vec<u8>;
        let (number, mut requests, encode): (_, Vec<Request>, Encode) = if let Some(batch) =
            Batch::decode(message)
        {
            (batch.number, batch.items, |number, replies| Batch::encode_after(&[VERSION], number, &replies))
        } else if let Some(frame) = Frame::decode(message) {
            (frame.number, vec![frame.body], |number, mut replies| {
                with_version(&Frame { number, body: replies.pop() }.encode())
            })
        } else {
            return false;
        };
        let job = self.queue.job_of_worker(executor.as_str(), agent.as_str());
        let replies = match job.filter(|job| requests.iter().all(|request| is_allowed(job, request))) {
            Some(job) => {
                requests.iter_mut().for_each(|request| request.role.clone_from(&job.spec.role));
                self.access_shipments(&namespace_of(job), Requester::Job, requests, calls)
            }
            None => Future::ready(vec![Reply::Failed(StoreError::Invalid)]),
        };
        let (executor, agent) = (executor.clone(), agent.clone());
        calls.then(replies, move |_, replies, calls| {
            calls.send_framework_message(executor, agent, encode(number, replies))
        });
        true
    }

    pub(super) fn schedule_sweep(calls: &mut Calls<'_>) {
        calls.after(SWEEP_INTERVAL, |scheduler, calls| {
            scheduler.sweep_shipments();
            Self::schedule_sweep(calls);
        });
    }
}
