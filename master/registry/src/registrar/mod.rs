//! The actor that keeps the registry: it runs a Raft member, its disk, and the queue of operations. One write runs at a
//! time; operations that arrive meanwhile form the next batch.
//!
//! | file | contents |
//! | --- | --- |
//! | `opening` | opens the disk and starts the member |
//! | `drive` | follows every event: proposes, writes, sends, answers |
//! | `transport` | sends and receives Raft messages and snapshots |
//! | `peers` | the addresses of the members, and links to them |
//! | `known_masters` | the masters whose messages are accepted |
//! | `founding` | how a group is founded |
//! | `change` | adds and removes masters, and transfers the lead |
//! | `watchers` | who waits for a change of a framework's entries |
//! | `status` | what the registrar reports about its group and the registry |

mod change;
mod drive;
mod founding;
mod known_masters;
pub(super) mod messages;
mod opening;
mod peers;
mod status;
mod storage;
mod transport;
mod watchers;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use api::v1::MasterInfo;
use libprocess::http::{Realm, Response, RouteOptions};
use libprocess::{Context, Future, Process, Promise, Time, Upid};

use super::disk::Disk;
use super::raft::{Incoming, Lease, LeaseWriter, Member, Outgoing};
use super::state::{Kind, Operation, Refused, Registry};
use change::Change;
pub(crate) use change::ChangeError;
use founding::Discovery;
pub use founding::InitialGroup;
use known_masters::KnownMasters;
use peers::Peers;
pub(crate) use status::{Leadership, MemberStatus};
pub use storage::Storage;
use watchers::Watchers;

/// A snapshot replaces the log when the log has at least this many bytes.
const SNAPSHOT_AFTER: usize = 1 << 20;

/// Why an operation has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegistrarError {
    #[error("the registry has not been recovered yet")]
    NotRecovered,
    /// This master does not lead. If it lost the lead, nobody knows whether the operation will take effect.
    #[error(
        "this master does not lead its group{}; ask the leader",
        leader.as_ref().map_or(", and knows no leader".to_owned(), |leader| format!(", {leader} does"))
    )]
    NotLeading {
        /// The registrar of the leader, if it is known.
        leader: Option<String>,
    },
    /// The disk failed, so the state of the registry is unknown. The master has to end.
    #[error("the registry is out of service: {0}")]
    Failed(String),
}

enum State {
    Closed,
    Opening,
    Open(Box<Open>),
    Failed(String),
}

struct Open {
    member: Member,
    disk: Box<dyn Disk>,
}

type Reply<T> = Promise<Result<T, RegistrarError>>;

/// Who waits for the outcome of an operation; nobody for the operation of a [`Recovery`].
type Caller = Option<Reply<Result<(), Refused>>>;

/// A call of [`Registrar::recover`] that waits.
struct Recovery {
    operation: Operation,
    reply: Reply<Registry>,
    began: Time,
    /// The term in which the operation was last proposed.
    proposed_in: Option<u64>,
}

/// What [`Leadership`] depends on: the term, whether this member leads, the leader, and [`Member::n_changes`]. `None`
/// while the registry is not open.
type LeadershipKey = Option<(u64, bool, Option<u64>, u64)>;

/// Hears of each new [`Leadership`]. An error is the last thing that it hears: why the registry is out of service.
type Listener = Box<dyn Fn(Result<Leadership, String>) + Send>;

/// The registry as a process. Spawn it with the id prefix `registrar`.
pub struct Registrar {
    storage: Storage,
    initial_group: InitialGroup,
    snapshot_after: usize,
    fetch_timeout: Duration,
    store_timeout: Duration,
    state: State,
    lease: LeaseWriter,
    listener: Option<Listener>,
    /// The last one that the listener heard of, and its key.
    leadership: Option<Leadership>,
    leadership_key: Option<LeadershipKey>,
    /// Operations for the next batches.
    queue: Vec<(Operation, Caller)>,
    /// By index in the log: the term of a proposed batch, and who waits for its outcomes.
    proposed: BTreeMap<u64, (u64, Vec<Caller>)>,
    recovery: Option<Recovery>,
    /// Requests for `/registry`.
    readers: Vec<Promise<Response>>,
    /// The number of the last access to the disk. A timeout of an earlier access is ignored.
    disk_access: u64,
    /// Whether a tick is scheduled.
    is_ticking: bool,
    peers: Peers,
    known_masters: KnownMasters,
    /// The value of [`Member::n_changes`] that `peers` and `known_masters` include.
    members_key: Option<u64>,
    /// Snapshots that are being sent, by receiver.
    outgoing: BTreeMap<u64, Outgoing>,
    /// The snapshot that is being received, and its sender.
    incoming: Option<(u64, Incoming)>,
    discovery: Discovery,
    change: Option<Change>,
    watchers: Watchers,
    /// The size of the registry in bytes, with the index of the last operation that it includes.
    size: Cell<Option<(u64, usize)>>,
}

impl Registrar {
    /// A registrar that keeps the registry in `storage`. An access that takes longer than its timeout puts it out of
    /// service. `initial_group` counts only while the storage is unused; afterwards the storage names the group.
    pub fn new(
        storage: Storage,
        initial_group: InitialGroup,
        fetch_timeout: Duration,
        store_timeout: Duration,
    ) -> Self {
        Registrar {
            storage,
            initial_group,
            snapshot_after: SNAPSHOT_AFTER,
            fetch_timeout,
            store_timeout,
            state: State::Closed,
            lease: LeaseWriter::new(),
            listener: None,
            leadership: None,
            leadership_key: None,
            queue: Vec::new(),
            proposed: BTreeMap::new(),
            recovery: None,
            readers: Vec::new(),
            disk_access: 0,
            is_ticking: false,
            peers: Peers::default(),
            known_masters: KnownMasters::default(),
            members_key: None,
            outgoing: BTreeMap::new(),
            incoming: None,
            discovery: Discovery::default(),
            change: None,
            watchers: Watchers::default(),
            size: Cell::new(None),
        }
    }

    /// Makes a snapshot after that many bytes of log instead of a megabyte.
    pub fn snapshot_after(self, bytes: usize) -> Self {
        Registrar { snapshot_after: bytes, ..self }
    }

    pub(crate) fn lease(&self) -> Lease {
        self.lease.lease()
    }

    /// Opens the disk and joins the group. `listener` hears the current [`Leadership`] at once, and each new one. An
    /// error is the last thing that it hears: the registry is out of service, and the program should end.
    pub(crate) fn open(
        &mut self,
        listener: impl Fn(Result<Leadership, String>) + Send + 'static,
        ctx: &mut Context<Self>,
    ) {
        if let State::Failed(why) = &self.state {
            return listener(Err(why.clone()));
        }
        self.listener = Some(Box::new(listener));
        (self.leadership, self.leadership_key) = (None, None);
        if matches!(self.state, State::Closed) {
            self.open_disk(ctx);
        }
        self.notify_listener(ctx);
    }

    /// Records in the registry that the master `info` leads; returns the registry. Fails with
    /// [`RegistrarError::NotLeading`] when this master does not lead, or loses the lead before the record is committed.
    ///
    /// Without a call of `open`, this opens the registry and waits until this master leads.
    pub fn recover(
        &mut self,
        info: MasterInfo,
        ctx: &mut Context<Self>,
    ) -> Future<Result<Registry, RegistrarError>> {
        let (reply, future) = Promise::new();
        if let State::Failed(why) = &self.state {
            reply.set(Err(RegistrarError::Failed(why.clone())));
            return future;
        }
        self.abort_recovery();
        let operation = Kind::Recover(info).into();
        self.recovery = Some(Recovery { operation, reply, began: ctx.now(), proposed_in: None });
        if matches!(self.state, State::Closed) {
            self.open_disk(ctx);
        } else {
            self.drive(ctx);
        }
        future
    }

    fn abort_recovery(&mut self) {
        if let Some(recovery) = self.recovery.take() {
            recovery.reply.set(Err(RegistrarError::NotLeading { leader: self.leader() }));
        }
    }

    /// Writes an operation. The future brings its outcome once a majority has it on disk.
    pub fn apply(
        &mut self,
        operation: Operation,
        ctx: &mut Context<Self>,
    ) -> Future<Result<Result<(), Refused>, RegistrarError>> {
        let (reply, future) = Promise::new();
        match &self.state {
            State::Closed => reply.set(Err(RegistrarError::NotRecovered)),
            State::Failed(why) => reply.set(Err(RegistrarError::Failed(why.clone()))),
            State::Opening | State::Open(_) => {
                self.queue.push((operation, Some(reply)));
                self.drive(ctx);
            }
        }
        future
    }

    /// The Raft member, while the registry is open.
    pub(crate) fn member(&self) -> Option<&Member> {
        match &self.state {
            State::Open(open) => Some(&open.member),
            _ => None,
        }
    }

    /// Answers everybody who waits for an operation that it has no outcome.
    fn reject_operations(&mut self, error: &RegistrarError) {
        let proposed = std::mem::take(&mut self.proposed).into_values().flat_map(|(_, callers)| callers);
        let queued = std::mem::take(&mut self.queue).into_iter().map(|(_, caller)| caller);
        reject(proposed.chain(queued), error);
    }

    fn fail(&mut self, why: &str) {
        tracing::error!(why, "the registry is out of service");
        self.lease.end();
        self.state = State::Failed(why.to_owned());
        if let Some(listener) = self.listener.take() {
            listener(Err(why.to_owned()));
        }
        let error = RegistrarError::Failed(why.to_owned());
        self.reject_operations(&error);
        if let Some(recovery) = self.recovery.take() {
            recovery.reply.set(Err(error));
        }
        self.end_change(Err(ChangeError::Failed(why.to_owned())));
        self.readers.clear();
        self.outgoing.clear();
        self.incoming = None;
    }
}

fn reject(callers: impl IntoIterator<Item = Caller>, error: &RegistrarError) {
    for reply in callers.into_iter().flatten() {
        reply.set(Err(error.clone()));
    }
}

impl Process for Registrar {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::raft_message);
        ctx.install(Self::piece);
        ctx.install(Self::piece_received);
        ctx.install(Self::hello);
        ctx.install(Self::introduction);
        let registry = RouteOptions::help("The registry, as JSON.").realm(Realm::ReadOnly);
        ctx.route_with("/registry", registry, Self::registry);
        ctx.pull_gauge("registrar/queued_operations", |this| this.queue.len() as f64);
        ctx.pull_gauge("registrar/registry_size_bytes", |this| this.registry_size() as f64);
        ctx.pull_gauge("registrar/log/ensemble_size", |this| {
            this.member().map_or(0.0, |member| member.voters().len() as f64)
        });
        ctx.pull_gauge("registrar/log/term", |this| this.member().map_or(0.0, |it| it.term() as f64));
        ctx.pull_gauge("registrar/log/applied", |this| this.member().map_or(0.0, |it| it.applied() as f64));
        ctx.pull_gauge("registrar/log/leads", |this| {
            f64::from(u8::from(this.member().is_some_and(Member::leads)))
        });
        ctx.pull_gauge("registrar/log/recovered", |this| {
            f64::from(u8::from(this.member().is_some_and(|member| !member.waits_for_group())))
        });
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        self.peer_lost(pid, ctx);
    }

    /// Raft repeats what is lost, and has no use for old messages. A new connection also recovers sooner from an outage.
    fn unresponsive(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        ctx.link_reconnect(pid);
    }
}
