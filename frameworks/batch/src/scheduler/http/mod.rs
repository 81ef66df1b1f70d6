//! The queue's HTTP API. `openapi` lists the routes.
//!
//! A request is authenticated when it arrives, and parsed when it is its user's turn. A long poll is then parked until its
//! [`Event`] or its deadline, and handled again.

mod admission;
mod error;
mod fair_queue;
pub(super) mod identity;
mod names;
pub(crate) mod openapi;
mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use libprocess::http::{Request, Response};
use libprocess::{Future, Promise};
use mesos_auth::Permissions;
use mesos_auth::gate::ACCOUNT_HEADER;
use mesos_batch_api::JobId;
use mesos_batch_api::protocol::AttemptId;
use mesos_host::access;
use mesos_host::{DeferredEffect, Exchange, Hosted, parse_body};
use ring::signature::{ED25519, UnparsedPublicKey};
use serde::de::DeserializeOwned;

pub(crate) use self::error::ApiError;
use self::fair_queue::FairQueue;
use self::identity::Socket;
pub(crate) use self::identity::{Identity, share_machine};
use self::routes::Reply;
use crate::scheduler::{CAPACITY_TIMEOUT, Calls, JobScheduler};

pub(crate) const QUEUE: &str = "/queue";
pub(crate) const NESTED: &str = "/nested";

const BODY_MAX: usize = 8 << 20;
/// How long a long poll waits for its job to change.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);
/// The memory that the unanswered requests of one user may take.
const USER_BYTES_MAX: usize = 64 << 20;
/// What a request is charged in addition to its body. This allows a user about 2,000 long polls.
const REQUEST_BYTES: usize = 32 << 10;

/// What a parked request waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    /// The master has reported its agents.
    Capacity,
    /// The job has changed.
    Job(JobId),
}

/// An authenticated request.
struct Call {
    identity: Identity,
    request: Request,
    promise: Promise<Response>,
    /// Set once the request has been parked.
    ticket: Option<u64>,
}

impl Call {
    /// Returns the ID of the account token that has authenticated it.
    fn token_id(&self) -> Option<&str> {
        self.request.principal.as_ref().and_then(mesos_auth::AccountToken::id_of)
    }
}

/// The requests that have no response yet.
#[derive(Default)]
pub(crate) struct Requests {
    ready: FairQueue<Call>,
    /// By ticket.
    parked: BTreeMap<Event, BTreeMap<u64, Call>>,
    /// The tickets whose deadline has not passed.
    unexpired: BTreeSet<u64>,
    last_ticket: u64,
    bytes_by_user: BTreeMap<String, usize>,
}

/// Parses JSON from a client or a worker in bounded memory.
pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    Ok(serde_path_to_error::deserialize(parse_body(body, BODY_MAX)?)?)
}

/// As [`parse`], but refuses unknown fields. A misspelled field would otherwise get its default.
fn parse_strictly<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    let mut unknown = None;
    let mut note = |path: serde_ignored::Path<'_>| _ = unknown.get_or_insert_with(|| path.to_string());
    let json = serde_ignored::Deserializer::new(parse_body(body, BODY_MAX)?, &mut note);
    let parsed = serde_path_to_error::deserialize(json)?;
    unknown.map_or(Ok(parsed), |path| Err(ApiError::UnknownField(path.replace(".?", ""))))
}

impl Requests {
    fn charge(&mut self, call: &Call) -> Result<(), ApiError> {
        let used = self.bytes_by_user.entry(call.identity.name().to_owned()).or_default();
        if *used >= USER_BYTES_MAX {
            return Err(ApiError::Busy);
        }
        *used += REQUEST_BYTES + call.request.body.len();
        Ok(())
    }

    fn release(&mut self, call: &Call) {
        let Some(used) = self.bytes_by_user.get_mut(call.identity.name()) else { return };
        *used -= REQUEST_BYTES + call.request.body.len();
        if *used == 0 {
            self.bytes_by_user.remove(call.identity.name());
        }
    }

    /// Returns the ticket's request if it is parked.
    fn expire(&mut self, event: Event, ticket: u64) -> Option<Call> {
        self.unexpired.remove(&ticket);
        let parked = self.parked.get_mut(&event)?;
        let call = parked.remove(&ticket);
        if parked.is_empty() {
            self.parked.remove(&event);
        }
        call
    }
}

impl JobScheduler {
    /// Takes a request for [`QUEUE`] or [`NESTED`].
    pub(crate) fn enqueue(&mut self, exchange: Exchange, calls: &mut Calls<'_>) {
        let call = match self.authenticate(&exchange) {
            Ok(identity) => {
                Call { identity, request: exchange.request, promise: exchange.promise, ticket: None }
            }
            Err(error) => return exchange.promise.set(error.into()),
        };
        match self.requests.charge(&call) {
            Ok(()) => self.make_ready(call, calls),
            Err(error) => call.promise.set(error.into()),
        }
    }

    /// Resumes the requests that wait for `event`.
    pub(crate) fn wake(&mut self, event: Event, calls: &mut Calls<'_>) {
        for call in self.requests.parked.remove(&event).unwrap_or_default().into_values() {
            self.make_ready(call, calls);
        }
    }

    fn authenticate(&self, exchange: &Exchange) -> Result<Identity, ApiError> {
        let Exchange { path, request, permissions, .. } = exchange;
        let identity = if *path == NESTED {
            let token = request.header("Authorization").and_then(|it| it.strip_prefix("Bearer "));
            self.verify_job_token(token.unwrap_or_default(), permissions)?
        } else {
            // The socket of a proxied request belongs to the proxy, such as a standby that runs as root.
            let is_proxied =
                ["via", "forwarded", "x-forwarded-for"].iter().any(|it| request.headers.contains_key(*it));
            let socket = Socket {
                uid: request.peer_uid.filter(|_| !is_proxied),
                is_same_for_all_masters: self.masters_share_machine,
            };
            Identity::of_client(permissions.clone(), socket, self.default_user.as_deref())
        };
        // An ACL file may hide the framework, which runs as the master's user, from users who may still run jobs.
        if identity.permissions.directory().is_some() || !identity.may_run_jobs() {
            access::check_api(&identity.permissions)?;
        }
        Ok(identity)
    }

    fn verify_job_token(&self, token: &str, any: &Permissions) -> Result<Identity, ApiError> {
        let (attempt, signature) = AttemptId::parse(token).ok_or(ApiError::Token)?;
        let live = self.queue.live_attempt(&attempt).ok_or(ApiError::Token)?;
        let decode = |text: &str| BASE64_STANDARD.decode(text).map_err(|_| ApiError::Token);
        let key = UnparsedPublicKey::new(&ED25519, decode(&live.key.ok_or(ApiError::WorkerUnknown)?.0)?);
        key.verify(attempt.message().as_bytes(), &decode(signature)?).map_err(|_| ApiError::Token)?;
        Identity::of_attempt(&attempt, &live, any).ok_or(ApiError::Token)
    }

    fn make_ready(&mut self, call: Call, calls: &mut Calls<'_>) {
        if self.requests.ready.is_empty() {
            schedule_turn(calls);
        }
        self.requests.ready.push(call.identity.name().to_owned(), call);
    }

    fn take_turn(&mut self, calls: &mut Calls<'_>) {
        let Some(call) = self.requests.ready.pop() else { return };
        let reply = self.route(&call, calls);
        if !self.requests.ready.is_empty() {
            schedule_turn(calls);
        }
        match reply {
            Ok(Reply::Wait(event)) => self.park(call, event, calls),
            Ok(Reply::Later(response)) => {
                self.requests.release(&call);
                call.promise.follow(response);
            }
            Ok(Reply::Now(response)) => self.respond(call, response),
            Err(error) => self.respond(call, error.into()),
        }
        self.after_change(calls);
    }

    fn may_wait(&self, call: &Call) -> bool {
        call.ticket.is_none_or(|ticket| self.requests.unexpired.contains(&ticket))
    }

    fn park(&mut self, mut call: Call, event: Event, calls: &mut Calls<'_>) {
        let requests = &mut self.requests;
        let ticket = *call.ticket.get_or_insert_with(|| {
            requests.last_ticket += 1;
            let ticket = requests.last_ticket;
            requests.unexpired.insert(ticket);
            let timeout = if event == Event::Capacity { CAPACITY_TIMEOUT } else { POLL_TIMEOUT };
            calls.after(timeout, move |scheduler, calls| {
                if let Some(call) = scheduler.requests.expire(event, ticket) {
                    scheduler.make_ready(call, calls);
                }
            });
            ticket
        });
        let parked = requests.parked.entry(event).or_default();
        parked.insert(ticket, call);
        if event == Event::Capacity && parked.len() == 1 {
            self.refresh_capacity(calls);
        }
    }

    /// A read waits for pending writes too, so that no client sees a state that a failover would undo.
    fn respond(&mut self, call: Call, mut response: Response) {
        self.requests.release(&call);
        if let Some(account) = call.identity.permissions.name().filter(|_| call.request.principal.is_none()) {
            response = response.header(ACCOUNT_HEADER, account);
        }
        self.pending_writes().defer(DeferredEffect::Respond(call.promise, Box::new(response)));
    }
}

/// Goes through the mailbox, so that offers, reports and the requests of other users can come first.
fn schedule_turn(calls: &mut Calls<'_>) {
    calls.then(Future::ready(()), |scheduler, (), calls| scheduler.take_turn(calls));
}
