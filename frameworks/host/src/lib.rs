//! Runs the service scheduler or the batch queue while the master on this node leads, and serves its API.
//!
//! | module | contents |
//! | --- | --- |
//! | `persistence` | a scheduler's state in the masters' key-value store |
//! | `commits`, `parts` | atomic writes of changes and values of any size |
//! | `deferred` | effects that wait for pending writes |
//! | `body`, `query` | request size limits and query parameters |
//! | `requests`, `proxy`, `responses` | routes requests to the active scheduler, on this node or another |
//! | `resolver` | turns a name into a stack, a service or a job |
//! | `restore` | holds a scheduler after a restore, and plans what it will do when it resumes |
//! | `roles` | subscribes to the roles of the workloads |
//! | `access` | who may see and run a workload |
//! | `usage` | store usage, to reject changes before the store is full |
//!
//! # Invariants
//!
//! - Only one scheduler can write to the store, and it stores a task before it launches it. So no task is
//!   launched twice.
//! - A change is atomic, and is on disk before it has any effect. Responses and messages wait for all earlier
//!   writes, so nobody sees a state that a failover would undo.
//! - Each scheduler has a dedicated thread, so no request to it delays the master.
//! - A client is authorized before its specs are parsed. `tests/fuzz/src/schedulers/` checks the time,
//!   stack and memory that requests use, and that stored state can be loaded again.

pub mod access;
mod body;
mod commits;
mod deferred;
mod parts;
mod persistence;
mod proxy;
mod query;
mod requests;
mod resolver;
mod responses;
mod restore;
mod roles;
mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::http::{Request, Response};
use libprocess::{Context, Future, FutureError, Pid, Process, SpawnError, Time, Upid};
use mesos_api::store::{List, Store, StoreError};
use mesos_api::v1::framework_info::Capability;
use mesos_api::v1::framework_info::capability::Type;
use mesos_api::v1::{FrameworkId, FrameworkInfo, Labels};
use mesos_auth::Permissions;
use mesos_auth::gate::Admitted;
use mesos_detector::{CONTENDER, LeaderIs, Masters, WatchLeader};
use mesos_discovery::Subnet;
use mesos_driver::{Outcome, Scheduler, SchedulerCalls, SchedulerOptions, SchedulerProcess};

pub use self::body::{BodyError, parse_body};
pub use self::commits::Entry;
pub use self::deferred::DeferredEffect;
pub use self::persistence::PendingWrites;
use self::persistence::ScopedStore;
use self::proxy::LeaderAddress;
pub use self::query::{Parameter, check_query, has_flag};
use self::requests::add_routes;
pub use self::requests::{Exchange, Port};
pub use self::resolver::Resolver;
pub use self::responses::{EXTENSIONS_HEADER, response};
pub use self::restore::{Consequence, Difference, Inventory, RestorePlan};
pub use self::roles::subscribe_roles;

/// How long tasks keep running without their scheduler: one week.
const FAILOVER_TIMEOUT: Duration = Duration::from_hours(7 * 24);
/// The delay before a failed scheduler is restarted.
const RESTART: Duration = Duration::from_secs(5);
/// The delay before a failure is reported. A node that shuts down terminates its processes in any order, so a host
/// may see its scheduler or its store exit just before it is terminated itself.
const FAILURE_DELAY: Duration = Duration::from_millis(200);
/// The delay before retrying while the store is unavailable.
const RETRY: Duration = Duration::from_millis(100);

/// Why a client may not add to the store. The status is 507 Insufficient Storage.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum NoRoom {
    #[error(
        "the store is full; delete something, or raise the masters' --max_store_entries and --max_store_size"
    )]
    Store,
    #[error("{0}")]
    Disk(String),
}

/// Why a scheduler's stored state cannot be loaded.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum LoadError {
    #[error("the entry `{key}` is corrupt: {source}")]
    Corrupt { key: String, source: serde_json::Error },
    #[error("the entry `{key}` has no spec")]
    MissingSpec { key: String },
    #[error("the entries could not be read")]
    Abandoned,
}

/// A scheduler that serves an HTTP API and persists its state in a store.
pub trait Hosted: Scheduler {
    /// The ID of the hosting process. It is also the API's path prefix and the prefix of the scheduler's
    /// entry names.
    const ID: &'static str;
    /// The framework name.
    const FRAMEWORK: &'static str;
    /// The framework's capabilities.
    const CAPABILITIES: &'static [Type];
    /// The API's paths, each with its help text.
    const PATHS: &'static [(&'static str, &'static str)];
    /// Those of [`PATHS`](Self::PATHS) whose clients the scheduler authenticates itself.
    const UNGUARDED_PATHS: &'static [&'static str] = &[];
    /// Whether the scheduler moves its tasks before a drain. See [`mesos_api::vacate`].
    const VACATES_AGENTS: bool = false;
    /// An observer that is notified when the scheduler starts and stops.
    type Listener: Send + 'static;
    /// The effects that are specific to this scheduler; see [`DeferredEffect::Custom`].
    type Effect: Send + 'static;

    /// Restores the scheduler from its stored entries.
    ///
    /// # Errors
    ///
    /// Returns a message that names the corrupt entry.
    fn load(
        entries: BTreeMap<String, String>,
        pending_writes: PendingWrites<Self>,
    ) -> Result<Self, LoadError>;

    /// Compares restored entries with what runs. Returns what the scheduler will do once it resumes, and the entries
    /// to write before that.
    ///
    /// # Errors
    ///
    /// The errors of [`load`](Self::load).
    fn compare(
        entries: BTreeMap<String, String>,
        inventory: &Inventory<'_>,
    ) -> Result<(Vec<Difference>, Vec<Entry>), LoadError>;

    /// Sets the default role for workloads that specify none. Only services support this.
    fn set_role(&mut self, _role: &str) {}

    /// Sets the master's `--roles`. An empty list allows all roles. Only services support this.
    fn set_allowed_roles(&mut self, _roles: &[String]) {}

    /// Sets the subnet for the addresses within stacks. Only services support this.
    fn set_subnet(&mut self, _subnet: Subnet) {}

    /// Sets the permissions of an anonymous client, from which those of any account follow. Only services support this.
    fn set_permissions(&mut self, _anonymous: &Permissions) {}

    /// Sets the user that new workloads outside teams get if they name none. It becomes part of their spec.
    fn set_user(&mut self, user: &str);

    /// Sets the address of this master, and the `HOST:PORT` of each master.
    fn set_masters(&mut self, _own: std::net::SocketAddr, _masters: &[String]) {}

    /// Returns the roles that the framework subscribes to.
    fn roles(&self) -> Vec<String>;

    /// Called before the scheduler starts, with the `FrameworkInfo` that it will register with.
    fn begin(&mut self, framework: &FrameworkInfo, listener: &Self::Listener);

    /// Called when the scheduler has stopped.
    fn on_stopped(listener: &Self::Listener);

    /// Returns the scheduler's uncommitted writes.
    fn pending_writes(&mut self) -> &mut PendingWrites<Self>;

    /// Called after each request, to persist the changes and run their side effects.
    fn after_change(&mut self, calls: &mut SchedulerCalls<'_, Self>);

    /// Performs an effect, after the state that caused it was stored.
    fn apply_effect(&mut self, effect: Self::Effect, calls: &mut SchedulerCalls<'_, Self>);

    /// Handles a request for one of [`PATHS`](Self::PATHS).
    fn receive(&mut self, calls: &mut SchedulerCalls<'_, Self>, exchange: Exchange);
}

/// Authenticates a request. Resolves to the admitted request, or to the response that
/// rejects it. A redirect means that the client passed all checks but another master is the leader.
pub type Admit = Box<dyn Fn(Request) -> Future<Result<Admitted, Response>> + Send>;

/// Configuration of a [`Host`].
pub struct Options {
    /// Where the scheduler persists its state.
    pub store: Arc<dyn Store>,
    /// The API's URL, advertised as the framework's `webui_url`. Empty if there is none.
    pub url: String,
    /// Authenticates requests. See [`Admit`].
    pub admit: Admit,
}

/// The process that supervises a scheduler. Its ID is [`Hosted::ID`].
pub struct Host<S: Hosted> {
    options: Options,
    listener: S::Listener,
    role: Option<String>,
    allowed_roles: Vec<String>,
    user: Option<String>,
    subnet: Subnet,
    anonymous: Permissions,
    webui_url: Option<String>,
    /// The ID and address of the master on this node, while it is the leader.
    master: Option<(String, Masters)>,
    /// The leading master, if it is on another node.
    leader: Option<LeaderAddress>,
    /// See [`Hosted::set_masters`].
    master_addresses: Vec<String>,
    /// A generation counter, used to ignore late results from an earlier start of the scheduler.
    n_starts: u64,
    scheduler: Option<Pid<SchedulerProcess<S>>>,
    last_failure: Option<Failure>,
}

struct Failure {
    why: String,
    at: Time,
    /// Whether the previous start failed for the same reason, so that waiting for the next start is futile.
    is_repeated: bool,
}

impl Failure {
    fn is_recent(&self, now: Time) -> bool {
        now - self.at < 3 * RESTART
    }
}

impl<S: Hosted> Host<S> {
    /// Creates a host. Spawn it with the ID [`Hosted::ID`].
    pub fn new(options: Options, listener: S::Listener) -> Host<S> {
        Host {
            options,
            listener,
            role: None,
            allowed_roles: Vec::new(),
            user: None,
            subnet: Subnet::default(),
            anonymous: Permissions::default(),
            webui_url: None,
            master: None,
            leader: None,
            master_addresses: Vec::new(),
            n_starts: 0,
            scheduler: None,
            last_failure: None,
        }
    }

    /// Sets the default role. See [`Hosted::set_role`].
    #[must_use]
    pub fn with_role(self, role: Option<String>) -> Host<S> {
        Host { role, ..self }
    }

    /// See [`Hosted::set_allowed_roles`].
    #[must_use]
    pub fn with_allowed_roles(self, allowed_roles: Vec<String>) -> Host<S> {
        Host { allowed_roles, ..self }
    }

    /// Sets the subnet. See [`Hosted::set_subnet`].
    #[must_use]
    pub fn with_subnet(self, subnet: Subnet) -> Host<S> {
        Host { subnet, ..self }
    }

    /// See [`Hosted::set_permissions`].
    #[must_use]
    pub fn with_permissions(self, anonymous: Permissions) -> Host<S> {
        Host { anonymous, ..self }
    }

    /// Advertises another URL than [`Options::url`].
    #[must_use]
    pub fn with_webui_url(self, webui_url: Option<String>) -> Host<S> {
        Host { webui_url, ..self }
    }

    /// Sets the default user. See [`Hosted::set_user`].
    #[must_use]
    pub fn with_user(self, user: Option<String>) -> Host<S> {
        Host { user, ..self }
    }

    /// Handles a leader change announced by the local master. The scheduler stops even if the same master is
    /// re-elected, because another scheduler may have been active in between.
    fn leader_is(&mut self, from: &Upid, message: LeaderIs, ctx: &mut Context<Self>) {
        if !from.is_on_same_node(ctx.upid()) {
            return;
        }
        self.master_addresses = message.masters;
        if let Some(scheduler) = &self.scheduler {
            let (own, masters) = (ctx.address(), self.master_addresses.clone());
            scheduler.call(move |process, ctx| {
                process.with(ctx, |hosted: &mut S, _| hosted.set_masters(own, &masters))
            });
        }
        let other = message.leader.as_ref().filter(|leader| !leader.pid.is_on_same_node(ctx.upid()));
        self.leader = other.map(LeaderAddress::of_leader);
        let leader = message.leader.filter(|leader| leader.pid.is_on_same_node(ctx.upid()));
        if self.master.as_ref().map(|(id, _)| id) != leader.as_ref().map(|leader| &leader.id) {
            self.stop_scheduler(ctx);
            self.last_failure = None;
            self.master = leader.map(|leader| (leader.id, Masters::Appointed(leader.pid)));
            self.begin(ctx);
        }
    }

    /// Loads the stored state and starts the scheduler, if it should run on this node.
    fn begin(&mut self, ctx: &mut Context<Self>) {
        if self.master.is_none() {
            return;
        }
        self.n_starts += 1;
        let kept = ScopedStore { store: self.options.store.clone(), of: S::ID };
        let (n, listed) = (self.n_starts, kept.list());
        ctx.then(listed, move |host, listed, ctx| {
            if host.n_starts != n {
                return;
            }
            match listed {
                Ok(Ok(list)) => host.load(list, kept, ctx),
                Ok(Err(StoreError::Unavailable(_))) => {
                    _ = ctx.delay(RETRY, move |host, ctx| host.retry_begin(n, ctx))
                }
                Ok(Err(error)) => host.failed(error.to_string(), ctx),
                Err(_) => host.failed("the store has shut down".to_owned(), ctx),
            }
        });
    }

    /// Decodes the entries on a blocking thread, because the co-located master is busiest right after a
    /// failover.
    fn load(&mut self, mut list: List, kept: ScopedStore, ctx: &mut Context<Self>) {
        let loaded = ctx.try_blocking(move || {
            let pending_writes = PendingWrites::new(kept.clone(), &mut list);
            let (id, entries) = persistence::read(S::ID, list)?;
            Ok((id, S::load(entries, pending_writes)?))
        });
        let n = self.n_starts;
        ctx.then(loaded, move |host, loaded, ctx| {
            if host.n_starts != n {
                return;
            }
            let loaded = loaded.unwrap_or(Err(LoadError::Abandoned));
            match loaded.map(|(id, hosted)| host.start(id, hosted, ctx)) {
                Ok(Ok(())) => {}
                Ok(Err(error)) => host.failed(error.to_string(), ctx),
                Err(error) => host.failed(error.to_string(), ctx),
            }
        });
    }

    /// Retries `begin`, unless the generation has changed since `n`.
    fn retry_begin(&mut self, n: u64, ctx: &mut Context<Self>) {
        if self.n_starts == n {
            self.begin(ctx);
        }
    }

    fn start(
        &mut self,
        id: Option<FrameworkId>,
        mut hosted: S,
        ctx: &mut Context<Self>,
    ) -> Result<(), SpawnError> {
        let Some((_, masters)) = self.master.clone() else { return Ok(()) };
        if let Some(role) = &self.role {
            hosted.set_role(role);
        }
        hosted.set_allowed_roles(&self.allowed_roles);
        hosted.set_subnet(self.subnet);
        hosted.set_permissions(&self.anonymous);
        hosted.set_masters(ctx.address(), &self.master_addresses);
        if let Some(user) = &self.user {
            hosted.set_user(user);
        }
        let is_held = hosted.pending_writes().is_held();
        if is_held {
            tracing::warn!(
                "the {} scheduler is paused after a restore; see `mesos admin masters diff`",
                S::ID
            );
            self.restart_when_accepted(ctx);
        }
        let framework = self.framework(id, hosted.roles());
        hosted.begin(&framework, &self.listener);
        let options = SchedulerOptions {
            implicit_acknowledgements: false,
            // Register lazily, so that a cluster without services shows no unsolicited framework.
            manual_registration: is_held || framework.id.is_none(),
            ..SchedulerOptions::default()
        };
        let (process, ended) = SchedulerProcess::new(hosted, framework, masters, options);
        // Use a new ID each time, or the master would mistake a scheduler restarted on the same node for the
        // old one.
        let name = format!("scheduler-{}", ctx.uuid());
        // Use a dedicated thread: a large request or deployment must not stall a master in the same process.
        let scheduler = ctx.spawn_dedicated(S::ID, name, process)?;
        scheduler.call(|process, ctx| process.with(ctx, |hosted: &mut S, calls| hosted.after_change(calls)));
        self.scheduler = Some(scheduler);
        let n = self.n_starts;
        ctx.then(ended, move |host, ended, ctx| {
            if host.n_starts == n {
                host.failed(exit_reason(ended), ctx);
            }
        });
        Ok(())
    }

    fn framework(&self, id: Option<FrameworkId>, roles: Vec<String>) -> FrameworkInfo {
        let capability = |it: Type| Capability { r#type: Some(it as i32) };
        let mut labels = vec![mesos_api::problems::label(S::ID), mesos_api::pull_progress::label()];
        labels.extend(S::VACATES_AGENTS.then(mesos_api::vacate::label));
        FrameworkInfo {
            user: mesos_driver::user(),
            name: S::FRAMEWORK.to_owned(),
            id,
            roles,
            capabilities: S::CAPABILITIES.iter().copied().map(capability).collect(),
            checkpoint: Some(true),
            labels: Some(Labels { labels }),
            failover_timeout: Some(FAILOVER_TIMEOUT.as_secs_f64()),
            webui_url: Some(self.webui_url.as_ref().unwrap_or(&self.options.url).clone())
                .filter(|url| !url.is_empty()),
            principal: Some(S::ID.to_owned()),
            ..FrameworkInfo::default()
        }
    }

    /// Stops the scheduler. Its tasks keep running.
    fn stop_scheduler(&mut self, ctx: &mut Context<Self>) {
        self.n_starts += 1;
        S::on_stopped(&self.listener);
        if let Some(scheduler) = self.scheduler.take() {
            ctx.terminate(&scheduler);
        }
    }

    fn failed(&mut self, why: String, ctx: &mut Context<Self>) {
        self.stop_scheduler(ctx);
        let n = self.n_starts;
        ctx.delay(FAILURE_DELAY, move |host, ctx| {
            if host.n_starts != n {
                return;
            }
            tracing::error!(why, "the {} scheduler has stopped", S::ID);
            let at = ctx.now();
            let is_repeated = host.last_failure.take().is_some_and(|it| it.is_recent(at) && it.why == why);
            host.last_failure = Some(Failure { why, at, is_repeated });
            ctx.delay(RESTART, move |host, ctx| host.retry_begin(n, ctx));
        });
    }

    /// Describes a failure that restarts have not cured.
    fn lasting_failure(&self, now: Time) -> Option<String> {
        let failure = self.last_failure.as_ref().filter(|it| it.is_repeated && it.is_recent(now))?;
        Some(format!("the {0} scheduler (principal `{0}` in ACLs) keeps failing: {1}", S::ID, failure.why))
    }
}

fn exit_reason(ended: Result<Outcome, FutureError>) -> String {
    match ended {
        Ok(Outcome::Aborted(Some(why))) => why,
        Ok(_) => "it was stopped".to_owned(),
        Err(_) => "its process exited".to_owned(),
    }
}

/// Returns the arguments of [`Hosted::set_masters`] as `HOST:PORT,…`, with this master first.
pub fn master_list(own: std::net::SocketAddr, masters: &[String]) -> String {
    let mut list = vec![own.to_string()];
    list.extend(masters.iter().filter(|master| **master != own.to_string()).cloned());
    list.join(",")
}

impl<S: Hosted> Process for Host<S> {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.open_realms();
        add_routes::<S, _>(ctx, Self::answer);
        ctx.install_from(Self::leader_is);
        let contender = Upid::new(CONTENDER, ctx.address());
        ctx.send(contender, WatchLeader {});
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        self.stop_scheduler(ctx);
    }
}
