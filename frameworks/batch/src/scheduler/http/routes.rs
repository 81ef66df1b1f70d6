//! The handlers of the queue's routes.

use std::collections::BTreeMap;

use libprocess::Future;
use libprocess::http::{Response, StatusCode};
use mesos_api::Timestamp;
use mesos_api::error::ErrorCode;
use mesos_api::store::Size;
use mesos_batch_api::protocol::QueueAccess;
use mesos_batch_api::{
    Action, Attach, ClusterView, Control, JobRef, JobSpec, Policy, PolicyChange, Query, Refusal, Submission,
    Watch,
};
use mesos_batch_shipping::batch::{BATCH_MEDIA_TYPE, Batch};
use mesos_batch_shipping::mount;
use mesos_batch_shipping::protocol;
use mesos_host::{Hosted, response};
use serde::Serialize;

use super::error::{ROLE_LEN_MAX, ROLES_MAX, TEAM_ROLES_MAX};
use super::names::Search;
use super::{ApiError, Call, Event, parse_strictly};
use crate::queue::{ARRAY_SIZE_MAX, Caller, Credential, QueueError, check_filter};
use crate::scheduler::shipping::Requester;
use crate::scheduler::{Calls, JobScheduler};

/// Bounds on [`JobScheduler::warned`].
const WARNED_MAX: usize = 4096;
const CLIENT_USER_CHARS_MAX: usize = 64;
/// The most array tasks whose values one response has.
const VALUES_MAX: usize = 100;

pub(super) enum Reply {
    Now(Response),
    /// The handler runs again after the event, or after a timeout.
    Wait(Event),
    /// The response does not depend on the queue's state.
    Later(Future<Response>),
}

type Handled = Result<Reply, ApiError>;

fn ok(body: &impl Serialize) -> Handled {
    Ok(Reply::Now(response(StatusCode::OK, body)))
}

impl JobScheduler {
    pub(super) fn route(&mut self, call: &Call, calls: &mut Calls<'_>) -> Handled {
        let (Call { identity, request, .. }, now) = (call, self.now(calls));
        let caller = Caller {
            name: identity.name(),
            uid: identity.uid,
            is_admin: identity.is_cluster_admin(),
            may_view: &|job| identity.may_view(job),
            may_change: &|job| identity.may_change(job),
        };
        let [name] = &request.rest[..] else { return Err(ApiError::Route) };
        match (request.method.as_str(), name.as_str()) {
            ("GET", "ping") => ok(&()),
            ("GET", "cluster") => self.cluster(call, calls),
            ("GET", "usage") => self.usage(call, now),
            ("GET", "accounting") => self.accounting(call, now),
            ("GET", "names") => {
                let [name, directory] =
                    ["name", "directory"].map(|it| request.query.get(it).map_or("", String::as_str));
                ok(&Search { queue: &self.queue, caller: &caller, directory, now }.candidates(name))
            }
            ("POST", "values") => self.values(call, &caller),
            ("POST", "policy") => self.change_policy(call, &caller),
            ("POST", "submit") => self.submit(call, &caller, now),
            ("POST", "query") => {
                let query: Query = parse_strictly(&request.body)?;
                check_filter(&query.filter)?;
                let mut listing = self.queue.query(&query, &caller, now);
                listing.jobs.iter_mut().for_each(|view| identity.redact(&mut view.job));
                ok(&listing)
            }
            ("POST", "control") => self.control(call, &caller, now),
            ("POST", "watch") => self.watch(call, &caller, now),
            ("POST", "await") => self.await_start(call, &caller, now),
            ("POST", "attach") => self.attach(call, &caller, now),
            ("POST", "files") => self.files(call, calls),
            ("POST", "mounts") => self.mounts(call, calls),
            _ => Err(ApiError::Route),
        }
    }

    fn values(&self, call: &Call, caller: &Caller<'_>) -> Handled {
        let JobRef { id, indices } = parse_strictly(&call.request.body)?;
        let (sweep, indices) =
            (self.queue.sweep(id, caller).unwrap_or_default(), indices.unwrap_or_default());
        ok(&BTreeMap::from_iter(indices.iter().take(VALUES_MAX).map(|index| (index, sweep.values(index)))))
    }

    /// Takes one request as JSON, or a batch.
    fn files(&mut self, Call { identity, request, .. }: &Call, calls: &mut Calls<'_>) -> Handled {
        identity.check_may_submit()?;
        let is_batch = request.header("Content-Type") == Some(BATCH_MEDIA_TYPE);
        let mut requests: Vec<protocol::Request> = match is_batch {
            true => Batch::decode_shared(&request.body).ok_or(ApiError::Batch)?.items,
            false => vec![parse_strictly(&request.body)?],
        };
        for request in &mut requests {
            let role = std::mem::take(&mut request.role);
            if request.operation.is_charged() {
                request.role = identity.role_for(&JobSpec { role, ..JobSpec::default() })?;
            }
            if matches!(&request.operation, protocol::Operation::PutRecord(name, _) if name == protocol::DISCARDED)
            {
                self.queue.discard_shipment(identity.name(), request.shipment);
                self.has_discarded_files = true;
            }
        }
        let requester = if identity.job_token().is_some() { Requester::Job } else { Requester::Submitter };
        let replies = self.access_shipments(&identity.shipping_namespace(), requester, requests, calls);
        Ok(Reply::Later(replies.map(move |replies| {
            match is_batch {
                true => Response::new(StatusCode::OK)
                    .header("Content-Type", BATCH_MEDIA_TYPE)
                    .body(Batch::encode(0, &replies)),
                false => response(StatusCode::OK, &replies.first()),
            }
        })))
    }

    /// Takes a batch that uploads the archive of a service's mount. The queue has the teams' limits for files.
    fn mounts(&mut self, Call { identity, request, .. }: &Call, calls: &mut Calls<'_>) -> Handled {
        use protocol::Operation::{LinkChunk, PutChunk, PutRecord};
        identity.check_may_submit()?;
        let requests: Vec<protocol::Request> =
            Batch::decode_shared(&request.body).ok_or(ApiError::Batch)?.items;
        let role = requests.first().ok_or(ApiError::Batch)?.role.clone();
        let group = identity.role_for(&JobSpec { role, ..JobSpec::default() })?;
        let is_upload = |request: &protocol::Request| match &request.operation {
            LinkChunk(_) | PutChunk(_) => true,
            PutRecord(name, _) => name == protocol::INPUT,
            _ => false,
        };
        if !requests.iter().all(|request| request.role == group && is_upload(request)) {
            return Err(ApiError::Batch);
        }
        let requester = if identity.job_token().is_some() { Requester::Job } else { Requester::Submitter };
        let replies = self.access_shipments(&mount::namespace(&group), requester, requests, calls);
        Ok(Reply::Later(replies.map(|replies| {
            Response::new(StatusCode::OK)
                .header("Content-Type", BATCH_MEDIA_TYPE)
                .body(Batch::encode(0, &replies))
        })))
    }

    fn submit(&mut self, call: &Call, caller: &Caller<'_>, now: Timestamp) -> Handled {
        call.identity.check_may_submit()?;
        // The request may have waited since its token was verified, and the job's own token would outlive a new password.
        let directory = call.identity.permissions.directory();
        if call.token_id().zip(directory).is_some_and(|(id, it)| !it.tokens.contains_key(id)) {
            return Err(ApiError::Revoked);
        }
        let mut submission: Submission = parse_strictly(&call.request.body)?;
        let (owner, warning) = call.identity.admit(&mut submission)?;
        if submission.spec.nice < 0 && !caller.is_admin {
            return Err(QueueError::NeedsAdmin("raise the priority of a job").into());
        }
        if let Some(shipment) = &mut submission.spec.shipment {
            shipment.namespace = call.identity.shipping_namespace();
        }
        self.queue.check_visible(&submission.spec.dependencies, caller)?;
        self.queue.check_inherited_files(&submission.spec)?;
        self.check_role(&submission.spec.role)?;
        self.check_not_held()?;
        self.check_room(call)?;
        self.check_share(&call.identity.permissions, &submission.spec.role, call.request.body.len())?;
        // The agents are not tracked while the queue is empty.
        if call.ticket.is_none() && (self.cluster_name.is_none() || self.queue.is_empty()) {
            return Ok(Reply::Wait(Event::Capacity));
        }
        // These belong to an enclosing job.
        for name in [QueueAccess::MASTERS, QueueAccess::TOKEN_FILE, QueueAccess::CA_FILE] {
            submission.program.env.remove(name);
        }
        let client = (owner.clone(), submission.client_user.chars().take(CLIENT_USER_CHARS_MAX).collect());
        let dry_run = submission.dry_run;
        let mut submitted = match self.queue.submit(submission, owner, now) {
            // A larger agent may just have registered.
            Err(QueueError::Infeasible(..)) if call.ticket.is_none() => {
                return Ok(Reply::Wait(Event::Capacity));
            }
            submitted => submitted?,
        };
        if self.warned.len() >= WARNED_MAX {
            self.warned.clear();
        }
        submitted.warnings.extend(warning.filter(|_| dry_run || self.warned.insert(client)));
        ok(&submitted)
    }

    fn control(&mut self, call: &Call, caller: &Caller<'_>, now: Timestamp) -> Handled {
        call.identity.check_may_run_jobs()?;
        let control: Control = parse_strictly(&call.request.body)?;
        if let Action::Update(update) = &control.action {
            self.queue.check_visible(update.dependencies.as_deref().unwrap_or_default(), caller)?;
        }
        if matches!(control.action, Action::Retry | Action::Requeue | Action::Update(_)) {
            self.check_room(call)?;
        }
        let outcome = self.queue.control(&control, caller, now)?;
        let mut response = response(StatusCode::OK, &outcome);
        if outcome.changed.is_empty() && outcome.refused.iter().any(|(_, why)| *why == Refusal::Forbidden) {
            // The audit log then records a denial.
            response = response.header(ErrorCode::HEADER, &ErrorCode::PermissionDenied.name());
        }
        Ok(Reply::Now(response))
    }

    fn watch(&mut self, call: &Call, caller: &Caller<'_>, now: Timestamp) -> Handled {
        let watch: Watch = parse_strictly(&call.request.body)?;
        let progress = self.queue.watch(&watch, caller, now)?;
        let has_changed =
            progress.is_done || progress.cursor != watch.cursor || progress.counts != watch.counts;
        if !has_changed && self.may_wait(call) {
            Ok(Reply::Wait(Event::Job(watch.id)))
        } else {
            ok(&progress)
        }
    }

    fn await_start(&mut self, call: &Call, caller: &Caller<'_>, now: Timestamp) -> Handled {
        let job: JobRef = parse_strictly(&call.request.body)?;
        match self.queue.attach(&job, None, caller, now)? {
            None if self.may_wait(call) => Ok(Reply::Wait(Event::Job(job.id))),
            allocation => ok(&allocation.is_some()),
        }
    }

    fn attach(&mut self, call: &Call, caller: &Caller<'_>, now: Timestamp) -> Handled {
        let (Attach { job, key }, identity) = (parse_strictly(&call.request.body)?, &call.identity);
        let token_id = call.token_id().map(str::to_owned);
        let credential = match (identity.job_token(), identity.permissions.name()) {
            (Some(token), _) => Credential::Job(token.attempt.clone()),
            (None, Some(account)) => Credential::Account(account.to_owned(), token_id),
            (None, None) => Credential::None,
        };
        let caller = Caller { may_change: &|job| identity.may_enter(job), ..*caller };
        match self.queue.attach(&job, Some((key, credential)), &caller, now)? {
            None if self.may_wait(call) => Ok(Reply::Wait(Event::Job(job.id))),
            allocation => ok(&allocation),
        }
    }

    fn cluster(&mut self, call: &Call, calls: &Calls<'_>) -> Handled {
        self.check_not_held()?;
        if call.ticket.is_none() {
            return Ok(Reply::Wait(Event::Capacity));
        }
        let (name, id) =
            self.cluster_name.clone().zip(calls.framework_id()).ok_or(ApiError::NotRegistered)?;
        let mut policy = self.queue.planner.policy().clone();
        let is_visible = |user: &str| {
            call.identity.is_cluster_admin() || [call.identity.name(), Policy::ANY_USER].contains(&user)
        };
        policy.user_limits.retain(|user, _| is_visible(user));
        ok(&ClusterView {
            name,
            policy,
            nodes: self.queue.planner.nodes(),
            array_size_max: ARRAY_SIZE_MAX,
            framework_id: id.to_string(),
        })
    }

    fn usage(&self, Call { identity, .. }: &Call, now: Timestamp) -> Handled {
        let mut rows = self.queue.usage(now);
        rows.iter_mut().for_each(|it| it.is_own = it.user == identity.name());
        rows.retain(|it| identity.may_view_usage(&it.role, &it.user));
        ok(&rows)
    }

    fn accounting(&self, Call { identity, request, .. }: &Call, now: Timestamp) -> Handled {
        let day = |name| request.query.get(name).and_then(|it| it.parse().ok()).ok_or(ApiError::Days);
        let mut rows = self.queue.planner.accounting(&(day("from")?..=day("to")?), now);
        rows.retain(|it| identity.may_view_usage(&it.role, &it.user));
        ok(&rows)
    }

    fn change_policy(&mut self, call: &Call, caller: &Caller<'_>) -> Handled {
        if !caller.is_admin {
            return Err(QueueError::NeedsAdmin("change partitions and limits").into());
        }
        let change = parse_strictly(&call.request.body)?;
        if let PolicyChange::SetFileLimit(team, _) = &change
            && call
                .identity
                .permissions
                .directory()
                .is_some_and(|it| team != "*" && !it.teams.contains_key(team))
        {
            return Err(ApiError::UnknownTeam(team.clone()));
        }
        self.check_not_held()?;
        self.check_room(call)?;
        // The change may name nodes.
        if call.ticket.is_none() {
            return Ok(Reply::Wait(Event::Capacity));
        }
        ok(self.queue.change_policy(change)?)
    }

    /// The master would reject the whole framework for a role that it does not allow, or for too many roles.
    fn check_role(&self, role: &str) -> Result<(), ApiError> {
        let allowed = &self.settings.roles;
        if role != "*" && !allowed.is_empty() && allowed.iter().all(|it| it != role) {
            return Err(ApiError::UnknownRole(role.to_owned()));
        }
        let active = self.queue.roles();
        let n_related = active.iter().filter(|it| it.split('/').next() == role.split('/').next()).count();
        let fits = role.len() <= ROLE_LEN_MAX && active.len() < ROLES_MAX && n_related < TEAM_ROLES_MAX;
        (fits || role == "*" || active.contains(role)).then_some(()).ok_or(ApiError::RoleLimit)
    }

    fn check_room(&mut self, call: &Call) -> Result<(), ApiError> {
        let more = Size { entries: 1, bytes: call.request.body.len() as u64 };
        // A change can select the jobs of several teams, so it is charged to its account.
        if call.identity.permissions.directory().is_some() {
            let own = self.queue.size_of(call.identity.name());
            self.pending_writes().check_share(call.identity.name(), own, more)?;
        }
        Ok(self.pending_writes().check_room(more)?)
    }

    fn check_not_held(&mut self) -> Result<(), ApiError> {
        if self.pending_writes().is_held() { Err(ApiError::Held) } else { Ok(()) }
    }
}
