//! The operator API's `SUBSCRIBE` stream: a snapshot of the cluster, followed by every change.
//!
//! A separate actor encodes each event once and fans it out, so that subscribers do not delay the master. The
//! backlog of a slow subscriber is bounded.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use libprocess::http::{Response, StatusCode};
use libprocess::{Context, Deferred, Id, Pid, Process, Time};
use mesos_api::v1::master::event::Type;
use mesos_auth::Permissions;
use mesos_http::{EventStream, Media};
use mesos_registry::AgentAdminState;

use crate::actor::Master;
use crate::cluster::ClusterChange;
use crate::snapshot::Snapshot;
use crate::views::events::{event_of, of, visible};
use crate::views::state;

const HEARTBEAT: Duration = Duration::from_secs(15);

/// Maximum bytes of events queued for one subscriber, not counting its initial snapshot.
const BACKLOG_MAX: usize = 16 << 20;

/// Backpressure: events are queued here while the connection has more unread bytes than this.
const UNREAD_MAX: usize = 4 << 20;

/// How often queued events are retried.
const RETRY: Duration = Duration::from_millis(10);

/// The snapshot is written in chunks of this many bytes.
const CHUNK_BYTES: usize = 1 << 20;

/// A subscriber that reads nothing for this long while data is pending is disconnected, because it may pin a
/// snapshot in memory.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The state of a subscriber's initial snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SnapshotState {
    /// Waiting for the next snapshot to be encoded.
    Waiting,
    /// The snapshot is being encoded.
    Encoding,
    Ready,
}

struct Subscriber {
    id: u64,
    stream: EventStream,
    media: Media,
    permissions: Permissions,
    start: SnapshotState,
    /// The unsent remainder of the snapshot. Subscribers that waited together share the buffer.
    snapshot: Bytes,
    /// Events queued until the subscriber has read enough of the earlier data.
    held: VecDeque<Bytes>,
    n_held: usize,
    /// The connection's unread byte count, and when it last changed.
    unread: (usize, Time),
}

impl Subscriber {
    /// Whether this subscriber can share a snapshot encoded for `media` and `permissions`.
    fn shares(&self, media: Media, permissions: &Permissions) -> bool {
        self.media == media && self.permissions.name() == permissions.name()
    }

    fn waits(&self) -> bool {
        !self.snapshot.is_empty() || !self.held.is_empty()
    }

    /// Sends or queues a record. Returns false if the subscriber has disconnected or its backlog is full.
    fn write(&mut self, record: Bytes) -> bool {
        if self.start == SnapshotState::Ready && !self.waits() && self.stream.n_waiting() <= UNREAD_MAX {
            return self.stream.write_record(record).is_ok();
        }
        self.n_held += record.len();
        self.held.push_back(record);
        self.n_held <= BACKLOG_MAX
    }

    /// Sends as much pending data as backpressure allows. Returns false if the subscriber has disconnected or
    /// stalled.
    fn flush(&mut self, now: Time) -> bool {
        let unread = self.stream.n_waiting();
        if unread != self.unread.0 {
            self.unread = (unread, now);
        }
        while self.start == SnapshotState::Ready && self.stream.n_waiting() <= UNREAD_MAX {
            let next = if self.snapshot.is_empty() {
                let Some(record) = self.held.pop_front() else { break };
                self.n_held -= record.len();
                record
            } else {
                self.snapshot.split_to(CHUNK_BYTES.min(self.snapshot.len()))
            };
            if self.stream.write_record(next).is_err() {
                return false;
            }
        }
        !self.waits() || self.start != SnapshotState::Ready || self.unread.1 + STALL_TIMEOUT > now
    }
}

/// The actor that serves the event subscribers of a leading master.
pub(crate) struct Subscribers {
    /// Oldest first.
    all: VecDeque<Subscriber>,
    max: usize,
    n_ever: u64,
    /// The latest snapshot, for subscribers that are waiting for one.
    latest: Option<Snapshot>,
    /// Only one snapshot is encoded at a time, because each may take hundreds of megabytes.
    is_encoding: bool,
    retry_scheduled: bool,
    /// Reports the number of subscriptions ever received, and the current number, to the master.
    counted: Deferred<(u64, usize)>,
}

impl Process for Subscribers {}

impl Subscribers {
    fn subscribe(
        &mut self,
        snapshot: Snapshot,
        media: Media,
        permissions: Permissions,
        ctx: &mut Context<Self>,
    ) -> Response {
        let (response, stream) = EventStream::open(media);
        self.n_ever += 1;
        let id = self.n_ever;
        let closed = stream.closed();
        ctx.then(closed, move |this, _, _| this.drop_if(|it| it.id == id));
        // Subscribers that still wait get this newer snapshot, too. It includes all events until now.
        for waiting in self.all.iter_mut().filter(|it| it.start == SnapshotState::Waiting) {
            waiting.held.clear();
            waiting.n_held = 0;
        }
        self.latest = Some(snapshot);
        let (start, unread) = (SnapshotState::Waiting, (0, ctx.now()));
        let (snapshot, held) = (Bytes::new(), VecDeque::new());
        self.all.push_back(Subscriber {
            id,
            stream,
            media,
            permissions,
            start,
            snapshot,
            held,
            n_held: 0,
            unread,
        });
        if self.all.len() > self.max {
            tracing::info!(max = self.max, "too many event subscribers; disconnecting the oldest");
            self.evict();
        }
        self.count();
        self.encode_snapshot(ctx);
        response
    }

    /// Disconnects the oldest subscriber of the principal that has the most, so that one tenant cannot displace
    /// the others.
    fn evict(&mut self) {
        let mut counts: BTreeMap<_, usize> = BTreeMap::new();
        for subscriber in &self.all {
            *counts.entry(subscriber.permissions.name()).or_default() += 1;
        }
        let most = counts.values().max();
        if let Some(at) = self.all.iter().position(|it| counts.get(&it.permissions.name()) == most) {
            self.all.remove(at);
        }
    }

    /// Encodes the snapshot for all waiting subscribers.
    fn encode_snapshot(&mut self, ctx: &mut Context<Self>) {
        if self.is_encoding {
            return;
        }
        let Some(snapshot) = self.latest.take() else { return };
        let mut wanted: Vec<(Media, Permissions)> = Vec::new();
        for waiting in self.all.iter_mut().filter(|it| it.start == SnapshotState::Waiting) {
            waiting.start = SnapshotState::Encoding;
            if !wanted.iter().any(|(media, permissions)| waiting.shares(*media, permissions)) {
                wanted.push((waiting.media, waiting.permissions.clone()));
            }
        }
        self.is_encoding = true;
        let made = ctx.try_blocking(move || {
            let make = |(media, permissions): (Media, Permissions)| {
                let seen = snapshot.clone().limited_to(permissions.clone());
                let event = state::subscribed(&seen, HEARTBEAT.as_secs_f64(), media);
                (media, permissions, Bytes::from(mesos_api::recordio::encode(&event)))
            };
            wanted.into_iter().map(make).collect::<Vec<_>>()
        });
        ctx.then(made, |this, made, ctx| {
            this.is_encoding = false;
            let made = made.unwrap_or_default();
            let mut started = Vec::new();
            for subscriber in this.all.iter_mut().filter(|it| it.start == SnapshotState::Encoding) {
                let own = made.iter().find(|(media, permissions, _)| subscriber.shares(*media, permissions));
                subscriber.start = SnapshotState::Ready;
                subscriber.snapshot = own.map(|(.., snapshot)| snapshot.clone()).unwrap_or_default();
                // The first heartbeat precedes any queued events, as clients of Apache Mesos expect.
                let heartbeat = EventStream::record(subscriber.media, &of(Type::Heartbeat));
                subscriber.n_held += heartbeat.len();
                subscriber.held.push_front(heartbeat);
                subscriber.unread = (0, ctx.now());
                started.push(subscriber.id);
            }
            for id in started {
                ctx.delay(HEARTBEAT, move |this, ctx| this.heartbeat(id, ctx));
            }
            this.flush(ctx);
            this.encode_snapshot(ctx);
        });
    }

    fn heartbeat(&mut self, id: u64, ctx: &mut Context<Self>) {
        let Some(subscriber) = self.all.iter_mut().find(|it| it.id == id) else { return };
        let record = EventStream::record(subscriber.media, &of(Type::Heartbeat));
        if !subscriber.write(record) {
            return self.drop_if(|it| it.id == id);
        }
        self.retry(ctx);
        ctx.delay(HEARTBEAT, move |this, ctx| this.heartbeat(id, ctx));
    }

    /// Sends the event for `change` to every subscriber that is authorized to view it.
    fn publish(
        &mut self,
        change: &ClusterChange,
        user: Option<&str>,
        admin_state: AgentAdminState,
        ctx: &mut Context<Self>,
    ) {
        let Some(event) = event_of(change, admin_state) else { return };
        let mut encoded: [Option<Bytes>; 2] = [None, None];
        let mut slow = Vec::new();
        for subscriber in &mut self.all {
            let media = subscriber.media;
            let record = match visible(&subscriber.permissions, change, user) {
                None => continue,
                Some(Cow::Owned(part)) => {
                    let Some(event) = event_of(&part, admin_state) else { continue };
                    EventStream::record(media, &event)
                }
                Some(Cow::Borrowed(_)) => encoded[usize::from(media == Media::Json)]
                    .get_or_insert_with(|| EventStream::record(media, &event))
                    .clone(),
            };
            if !subscriber.write(record) {
                slow.push(subscriber.id);
            }
        }
        if !slow.is_empty() {
            tracing::info!(n = slow.len(), "disconnecting slow event subscribers");
            self.drop_if(|it| slow.contains(&it.id));
        }
        self.retry(ctx);
    }

    fn retry(&mut self, ctx: &mut Context<Self>) {
        if !self.retry_scheduled && self.all.iter().any(Subscriber::waits) {
            self.retry_scheduled = true;
            ctx.delay(RETRY, |this, ctx| {
                this.retry_scheduled = false;
                this.flush(ctx);
            });
        }
    }

    fn flush(&mut self, ctx: &mut Context<Self>) {
        let (n, now) = (self.all.len(), ctx.now());
        self.all.retain_mut(|it| it.flush(now));
        if self.all.len() < n {
            self.count();
        }
        self.retry(ctx);
    }

    fn drop_if(&mut self, gone: impl Fn(&Subscriber) -> bool) {
        let n = self.all.len();
        self.all.retain(|it| !gone(it));
        if self.all.len() < n {
            self.count();
        }
    }

    fn count(&self) {
        self.counted.call((self.n_ever, self.all.len()));
    }
}

/// The master's handle to the subscribers actor.
#[derive(Default)]
pub(crate) struct Subscribed {
    process: Option<Pid<Subscribers>>,
    /// The number of subscriptions dispatched to the actor so far.
    n_sent: u64,
    /// The current number of subscribers.
    pub(crate) n: usize,
}

impl Master {
    pub(crate) fn start_subscribers(&mut self, ctx: &mut Context<Self>) {
        let counted = ctx.defer(|master: &mut Master, (n_seen, n): (u64, usize), _| {
            // Also count subscriptions that are still in the actor's mailbox.
            let in_flight = master.subscribed.n_sent.saturating_sub(n_seen);
            master.subscribed.n = n + usize::try_from(in_flight).unwrap_or(usize::MAX);
        });
        let max = self.setup.max_subscribers;
        let process = Subscribers {
            all: VecDeque::new(),
            max,
            n_ever: 0,
            latest: None,
            is_encoding: false,
            retry_scheduled: false,
            counted,
        };
        match ctx.spawn(Id::prefix("subscribers"), process) {
            Ok(pid) => {
                ctx.link(&pid);
                self.subscribed = Subscribed { process: Some(pid), n_sent: 0, n: 0 };
            }
            Err(error) => tracing::error!(%error, "the event stream is not served"),
        }
    }

    pub(crate) fn subscribe_operator(
        &mut self,
        media: Media,
        permissions: Permissions,
        ctx: &mut Context<Self>,
    ) -> libprocess::http::Answer {
        let snapshot = self.snapshot();
        let Some(process) = &self.subscribed.process else {
            return Response::new(StatusCode::SERVICE_UNAVAILABLE).into();
        };
        self.subscribed.n_sent += 1;
        self.subscribed.n += 1;
        // Later changes go through the same mailbox, so none is missed or duplicated.
        ctx.dispatch(process, move |it, ctx| it.subscribe(snapshot, media, permissions, ctx)).into()
    }

    /// Publishes a change to the subscribers.
    pub(crate) fn publish_to_subscribers(&self, change: ClusterChange) {
        let Some(process) = self.subscribed.process.as_ref().filter(|_| self.subscribed.n > 0) else {
            return;
        };
        let admin_state = match &change {
            ClusterChange::AgentAdded(agent) => self.cluster.agents.admin_state(&agent.id),
            _ => AgentAdminState::default(),
        };
        let user = self.setup.security.acls.as_ref().and_then(|_| self.cluster.user_of(&change));
        process.call(move |it, ctx| it.publish(&change, user.as_deref(), admin_state, ctx));
    }

    /// Whether `pid` is the subscribers actor.
    pub(crate) fn are_subscribers(&self, pid: &libprocess::Upid) -> bool {
        self.subscribed.process.as_ref().is_some_and(|it| it.upid() == pid)
    }

    pub(crate) fn close_subscribers(&mut self, ctx: &mut Context<Self>) {
        if let Some(process) = self.subscribed.process.take() {
            ctx.terminate(&process);
        }
    }
}
