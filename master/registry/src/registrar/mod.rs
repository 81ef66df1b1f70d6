//! The registrar actor, which owns the registry: a Raft member, its disk, and the queue of operations. One
//! write is in flight at a time; operations that arrive in the meantime form the next batch.
//!
//! | file | contents |
//! | --- | --- |
//! | `opening` | opens the disk and starts the member |
//! | `drive` | runs after every event: proposes, writes, sends and replies |
//! | `turns` | the order in which operations are proposed |
//! | `transport` | sends and receives Raft messages and snapshots |
//! | `peers` | the members' addresses, and links to them |
//! | `known_masters` | the masters whose messages are accepted |
//! | `bootstrap` | bootstraps a new group |
//! | `change` | adds and removes masters, and transfers leadership |
//! | `fencing` | fences the masters that a restore has superseded |
//! | `watchers` | long polls on the frameworks' key-value store |
//! | `status` | status reports about the group and the registry |

mod bootstrap;
mod change;
mod drive;
mod failure;
mod fencing;
mod known_masters;
pub(super) mod messages;
mod opening;
mod peers;
mod status;
mod storage;
mod transport;
mod turns;
mod watchers;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use bootstrap::Discovery;
pub use bootstrap::InitialGroup;
pub use change::ChangeError;
use change::PendingChange;
pub use failure::{RegistryFailure, SharedError};
use fencing::Fencing;
pub use fencing::LineageConflict;
use known_masters::KnownMasters;
use libprocess::daemon::DaemonContext;
use libprocess::http::{Realm, RouteOptions};
use libprocess::{Context, Future, Process, Promise, Time, Upid};
use mesos_api::v1::MasterInfo;
use mesos_auth::directory::SharedDirectory;
use mesos_detector::Lineage;
use peers::Peers;
use prost::Message as _;
pub use status::{Leadership, MemberStatus};
pub use storage::Storage;
use transport::Transfer;
use turns::Turns;
use watchers::Watchers;

use super::disk::{Backup, Disk};
use super::raft::{IncomingSnapshot, Lease, LeaseWriter, Member};
use super::state::{Operation, Refused, Registry, RegistryOperation};

/// The minimum log size, in bytes, at which a snapshot is taken.
const SNAPSHOT_AFTER: usize = 1 << 20;
/// The turn of the master's own operations. No team has this name.
const MASTER: &str = "/";

/// Why the registrar cannot report the outcome of an operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegistrarError {
    /// Neither [`Registrar::open`] nor [`Registrar::recover`] has been called.
    #[error("the registry has not been recovered yet")]
    NotRecovered,
    /// This master is not the leader. If it lost leadership during the operation, the operation may still
    /// take effect.
    #[error(
        "this master does not lead its group{}; ask the leader",
        leader.as_ref().map_or(", and knows no leader".to_owned(), |leader| format!(", {leader} does"))
    )]
    NotLeading {
        /// The UPID of the leader's registrar, if known.
        leader: Option<String>,
    },
    /// The disk failed, so the state of the registry is unknown. The master must exit.
    #[error("the registry is out of service: {0}")]
    Failed(RegistryFailure),
}

enum State {
    Closed,
    Opening,
    Open(Box<Open>),
    /// Superseded by this lineage. The member is never driven again.
    Fenced(Box<Open>, Lineage),
    Failed(RegistryFailure),
}

struct Open {
    member: Member,
    disk: Box<dyn Disk>,
}

type Reply<T> = Promise<Result<T, RegistrarError>>;

/// The reply channel of an operation. `None` for the operation of a [`Recovery`].
type Caller = Option<Reply<Result<(), Refused>>>;

/// A batch that is in the log, and has not been applied yet.
struct Proposal {
    term: u64,
    n_bytes: usize,
    callers: Vec<Caller>,
}

/// A pending call of [`Registrar::recover`].
struct Recovery {
    operation: Operation,
    reply: Reply<Registry>,
    began: Time,
    /// The term in which the operation was last proposed.
    proposed_in: Option<u64>,
}

/// The inputs of [`Leadership`]: the term, whether this member leads, the leader, and [`Member::n_changes`].
/// `None` while the registry is not open.
type LeadershipKey = Option<(u64, bool, Option<u64>, u64)>;

/// Called with each new [`Leadership`]. An error, which says why the registry is out of service, is always
/// the last call.
type Listener = Box<dyn Fn(Result<Leadership, RegistryFailure>) + Send>;

/// The actor that replicates and stores the registry. Spawn it with the ID prefix `registrar`.
pub struct Registrar {
    storage: Storage,
    initial_group: InitialGroup,
    may_bootstrap: bool,
    snapshot_after: usize,
    fetch_timeout: Duration,
    store_timeout: Duration,
    state: State,
    lease: LeaseWriter,
    listener: Option<Listener>,
    /// The last value passed to the listener; `leadership_key` holds its inputs.
    leadership: Option<Leadership>,
    leadership_key: Option<LeadershipKey>,
    /// Operations for the next batches.
    queue: Turns<(Operation, Caller)>,
    /// Proposed batches by log index.
    proposed: BTreeMap<u64, Proposal>,
    recovery: Option<Recovery>,
    /// Pending requests for `/registry`.
    readers: Vec<Promise<Vec<u8>>>,
    /// The sequence number of the latest disk access. Timeouts of earlier accesses are ignored.
    disk_access: u64,
    /// Whether a tick is scheduled.
    is_ticking: bool,
    peers: Peers,
    known_masters: KnownMasters,
    /// The value of [`Member::n_changes`] that `peers` and `known_masters` reflect.
    members_key: Option<u64>,
    /// The large messages that are being sent, by receiver.
    outgoing: BTreeMap<u64, Transfer>,
    /// The snapshot that is being received, and its sender.
    incoming: Option<(u64, IncomingSnapshot)>,
    discovery: Discovery,
    fencing: Fencing,
    change: Option<PendingChange>,
    watchers: Watchers,
    directory: SharedDirectory,
    /// The cached registry size in bytes, with the applied index at which it was computed.
    size: Cell<Option<(u64, usize)>>,
}

impl Registrar {
    /// Creates a registrar that keeps the registry in `storage`. A read that exceeds `fetch_timeout`, or a
    /// write that exceeds `store_timeout`, puts it out of service. `initial_group` is used only while the
    /// storage is unused; after that, the stored membership applies.
    pub fn new(
        storage: Storage,
        initial_group: InitialGroup,
        fetch_timeout: Duration,
        store_timeout: Duration,
    ) -> Self {
        Registrar {
            storage,
            initial_group,
            may_bootstrap: true,
            snapshot_after: SNAPSHOT_AFTER,
            fetch_timeout,
            store_timeout,
            state: State::Closed,
            lease: LeaseWriter::new(),
            listener: None,
            leadership: None,
            leadership_key: None,
            queue: Turns::new(),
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
            fencing: Fencing::default(),
            change: None,
            watchers: Watchers::default(),
            directory: SharedDirectory::default(),
            size: Cell::new(None),
        }
    }

    /// Sets the minimum log size for a snapshot, in bytes. The default is 1 MiB.
    pub fn snapshot_after(self, bytes: usize) -> Self {
        Registrar { snapshot_after: bytes, ..self }
    }

    /// Sets whether an unused storage may start a new group, as it does by default. Otherwise it waits to be added to one.
    pub fn may_bootstrap(self, may_bootstrap: bool) -> Self {
        Registrar { may_bootstrap, ..self }
    }

    /// Publishes each committed version of the directory to `directory`, before its operation is confirmed.
    pub fn publish_directory(self, directory: SharedDirectory) -> Self {
        Registrar { directory, ..self }
    }

    /// A handle to the leader lease, which any thread can read.
    pub fn lease(&self) -> Lease {
        self.lease.lease()
    }

    /// Opens the disk and joins the group. `listener` is called immediately with the current [`Leadership`],
    /// and again on each change. An error is the last call: the registry is out of service, and the process
    /// should exit.
    pub fn open(
        &mut self,
        listener: impl Fn(Result<Leadership, RegistryFailure>) + Send + 'static,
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

    /// Records `info` as the leading master, and returns the registry.
    ///
    /// If `open` has not been called, opens the registry and waits until this master is the leader.
    ///
    /// # Errors
    ///
    /// [`RegistrarError::NotLeading`] if this master is not the leader, or loses leadership before the record
    /// is committed. `RegistrarError::Failed` if the registry is out of service.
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
        let operation = RegistryOperation::Recover(info).into();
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

    /// Replicates an operation. The future resolves to its outcome once a quorum has fsynced it and it has
    /// been applied.
    ///
    /// # Errors
    ///
    /// The outer error means that there is no outcome; if leadership was lost or the disk failed, the
    /// operation may still take effect. The inner error means that the registry rejected the operation and is
    /// unchanged.
    pub fn apply(
        &mut self,
        operation: Operation,
        ctx: &mut Context<Self>,
    ) -> Future<Result<Result<(), Refused>, RegistrarError>> {
        self.apply_in_turn(MASTER, operation, ctx)
    }

    /// Like [`apply`](Self::apply), for an operation of `team`. It keeps its order only among that team's operations.
    ///
    /// # Errors
    ///
    /// As for `apply`.
    pub fn apply_in_turn(
        &mut self,
        team: &str,
        operation: Operation,
        ctx: &mut Context<Self>,
    ) -> Future<Result<Result<(), Refused>, RegistrarError>> {
        let (reply, future) = Promise::new();
        match &self.state {
            State::Closed => reply.set(Err(RegistrarError::NotRecovered)),
            State::Failed(why) => reply.set(Err(RegistrarError::Failed(why.clone()))),
            State::Fenced(..) => reply.set(Err(RegistrarError::NotLeading { leader: None })),
            State::Opening | State::Open(_) => {
                self.queue.push(team, operation.encoded_len(), (operation, Some(reply)));
                self.drive(ctx);
            }
        }
        future
    }

    /// This master's replica of the registry, or `None` while it is not open. A follower's replica may be stale.
    pub fn replica(&self) -> Option<&Registry> {
        self.member().map(Member::registry)
    }

    /// Takes a backup in constant time. Returns `None` unless this master holds the lease, so the backup has every
    /// write that was acknowledged before the call.
    pub fn backup(&self, ctx: &Context<Self>) -> Option<Backup> {
        let member = self.member().filter(|member| member.leads() && self.lease().holds(ctx.now()))?;
        Some(Backup {
            taken_at_ms: ctx.wall_time().as_nanos() / 1_000_000,
            index: member.applied(),
            term: member.term(),
            state: member.state_machine().clone(),
        })
    }

    /// The Raft member, while the registry is open.
    pub(crate) fn member(&self) -> Option<&Member> {
        match &self.state {
            State::Open(open) => Some(&open.member),
            _ => None,
        }
    }

    /// Fails all queued and proposed operations with `error`.
    fn reject_operations(&mut self, error: &RegistrarError) {
        let proposed = std::mem::take(&mut self.proposed).into_values().flat_map(|proposal| proposal.callers);
        let queued = std::iter::from_fn(|| self.queue.pop()).map(|(_, (_, caller))| caller);
        reject(proposed.chain(queued), error);
    }

    fn fail(&mut self, why: RegistryFailure) {
        tracing::error!(why = why.to_string(), "the registry is out of service");
        self.lease.revoke();
        self.state = State::Failed(why.clone());
        if let Some(listener) = self.listener.take() {
            listener(Err(why.clone()));
        }
        let error = RegistrarError::Failed(why.clone());
        self.reject_operations(&error);
        if let Some(recovery) = self.recovery.take() {
            recovery.reply.set(Err(error));
        }
        self.finish_change(Err(ChangeError::Failed(why)));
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
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(Self::raft_message);
        ctx.install_from(Self::piece);
        ctx.install_from(Self::piece_received);
        ctx.install_from(Self::hello);
        ctx.install_from(Self::introduction);
        ctx.install_from(Self::fence);
        ctx.install_from(Self::superseded);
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

    /// Reconnects and drops the backlog. Raft retransmits lost messages and has no use for stale ones, and a
    /// new connection recovers faster from an outage.
    fn unresponsive(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        ctx.link_reconnect(pid);
    }
}
