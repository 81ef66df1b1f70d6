//! Runs the scheduler of services or jobs while it should run here, and answers its clients.
//!
//! | part | |
//! | --- | --- |
//! | `lease` | which of several schedulers works |
//! | `kept` | what a scheduler has in its store: with the masters, or in the `journal` on a disk |
//! | `commits`, `parts` | how a change or a value of any size is stored as a whole |
//! | `body`, `query` | the limits of a request, and its parameters |
//! | `requests`, `proxy`, `answers` | from a client to the scheduler: here, or on another node |
//! | `access` | who may use an API, if no master decides that |

mod answers;
mod body;
mod commits;
mod journal;
mod kept;
mod lease;
mod parts;
mod proxy;
mod query;
mod requests;
mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ::api::store::{List, Store, StoreError};
use ::api::v1::framework_info::{Capability, capability::Type};
use ::api::v1::{FrameworkId, FrameworkInfo};
use auth::{Account, Rights};
use detector::{CONTENDER, LeaderIs, Masters, WatchLeader};
use libprocess::http::{Request, Response};
use libprocess::{Abandoned, Context, Future, Pid, Process, Upid};

pub(crate) use self::answers::response;
pub(crate) use self::body::{BodyError, parse_body};
pub(crate) use self::commits::Entry;
pub use self::journal::{Journal, JournalError};
use self::kept::Kept;
pub(crate) use self::kept::Unstored;
use self::proxy::Elsewhere;
pub(crate) use self::query::{Parameter, check_query, has_flag};
pub use self::requests::Port;
use self::requests::add_routes;
use crate::driver::{Outcome, Scheduler, SchedulerCalls, SchedulerOptions, SchedulerProcess};

/// For how long tasks go on without their scheduler: a week.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// How long a scheduler that has failed waits until it starts again.
const RESTART: Duration = Duration::from_secs(5);
/// How soon the store is asked again when it does not answer.
const RETRY: Duration = Duration::from_millis(100);
/// Why a change is refused with 507.
pub(crate) const FULL: &str = "the store has no room for this; delete something, or raise the masters' --max_store_entries and --max_store_size";

/// A scheduler with an API, which keeps its state in a store.
pub trait Hosted: Scheduler {
    /// The id of the process that hosts it. Its API is below this path, and the names of its entries begin with it.
    const ID: &'static str;
    /// The name of its framework.
    const FRAMEWORK: &'static str;
    /// What its framework can do.
    const CAPABILITIES: &'static [Type];
    /// The paths of its API, with what they are for.
    const PATHS: &'static [(&'static str, &'static str)];
    /// What learns of each scheduler that works.
    type Listener: Send + 'static;

    /// What was stored.
    ///
    /// # Errors
    /// Names the entry that is damaged.
    fn load(entries: BTreeMap<String, String>, unstored: Unstored<Self>) -> Result<Self, String>;

    /// Sets the role of work that names none. Only services have one.
    fn set_role(&mut self, _role: &str) {}

    /// Whose resources it uses.
    fn roles(&self) -> Vec<String>;

    /// It begins to work, as this framework.
    fn begin(&mut self, framework: &FrameworkInfo, listener: &Self::Listener);

    /// No scheduler works any more.
    fn ended(listener: &Self::Listener);

    /// What is not stored yet.
    fn unstored(&mut self) -> &mut Unstored<Self>;

    /// Called after each request: stores what has changed, and does what follows from it.
    fn after_change(&mut self, calls: &mut SchedulerCalls<'_, Self>);

    /// Answers a request for one of [`PATHS`](Self::PATHS). The client gets the answer when all that has changed is stored.
    fn answer(
        &mut self,
        calls: &mut SchedulerCalls<'_, Self>,
        path: &str,
        request: Request,
        rights: Rights,
    ) -> Response;
}

/// Checks where a request comes from. Returns it with what the client may do, or the answer that refuses it. A redirect
/// means that the client has passed all checks, and another master leads.
pub type Admit = Box<dyn Fn(Request) -> Future<Result<(Request, Rights), Response>> + Send>;

/// When the scheduler runs, and for which masters.
pub enum Seat {
    /// While the master on the same node leads. That master needs no proof of who it is.
    BesideMaster,
    /// Always: no other scheduler uses the store.
    Alone(Masters, Option<Account>),
    /// While it is the one that works, of all that use the store. The others pass requests on to it.
    OneOfSeveral(Masters, Option<Account>),
}

/// What happened to the scheduler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Told {
    /// It works.
    Works,
    /// The one at this address works.
    StandsBy(String),
    /// It has failed, and starts again in a few seconds.
    Failed(String),
}

/// Options of a [`Host`].
pub struct Options {
    /// See [`Seat`].
    pub seat: Seat,
    /// Keeps the state.
    pub store: Arc<dyn Store>,
    /// The URL of the API, which masters show. Empty if there is none.
    pub url: String,
    /// See [`Admit`].
    pub admit: Admit,
    /// Hears what happens.
    pub told: Box<dyn Fn(Told) + Send>,
}

/// The process that runs a scheduler. Its id is [`Hosted::ID`].
pub struct Host<S: Hosted> {
    options: Options,
    listener: S::Listener,
    role: Option<String>,
    /// The id of the master that leads on this node, and that master.
    master: Option<(String, Masters)>,
    /// The master that leads on another node.
    leader: Option<Elsewhere>,
    lease: lease::Lease,
    /// Counts the starts of the scheduler. What an earlier one still tells is ignored.
    n_starts: u64,
    scheduler: Option<Pid<SchedulerProcess<S>>>,
}

impl<S: Hosted> Host<S> {
    /// A process that is to be spawned.
    pub fn new(options: Options, listener: S::Listener) -> Host<S> {
        Host {
            options,
            listener,
            role: None,
            master: None,
            leader: None,
            lease: Default::default(),
            n_starts: 0,
            scheduler: None,
        }
    }

    /// See [`Hosted::set_role`].
    #[must_use]
    pub fn with_role(self, role: Option<String>) -> Host<S> {
        Host { role, ..self }
    }

    /// A master has told who leads. The scheduler of a former leader ends, even if that leads again: another one may have worked
    /// meanwhile.
    fn leader_is(&mut self, from: &Upid, message: LeaderIs, ctx: &mut Context<Self>) {
        if !from.is_on_same_node(ctx.upid()) {
            return;
        }
        let other = message.leader.as_ref().filter(|leader| !leader.pid.is_on_same_node(ctx.upid()));
        self.leader = other.map(Elsewhere::beside);
        let leader = message.leader.filter(|leader| leader.pid.is_on_same_node(ctx.upid()));
        if self.master.as_ref().map(|(id, _)| id) != leader.as_ref().map(|leader| &leader.id) {
            self.end(ctx);
            self.master = leader.map(|leader| (leader.id, Masters::Appointed(leader.pid)));
            self.begin(ctx);
        }
    }

    /// The masters, if the scheduler should run here, and who it is for them.
    fn cluster(&self) -> Option<(Masters, Option<Account>)> {
        match &self.options.seat {
            Seat::BesideMaster => self.master.clone().map(|(_, master)| (master, None)),
            Seat::Alone(masters, account) => Some((masters.clone(), account.clone())),
            Seat::OneOfSeveral(masters, account) => {
                self.lease.fence::<S>().map(|_| (masters.clone(), account.clone()))
            }
        }
    }

    /// Reads what is stored and starts the scheduler, if it should run here.
    pub(super) fn begin(&mut self, ctx: &mut Context<Self>) {
        if self.cluster().is_none() {
            return;
        }
        self.n_starts += 1;
        let kept = Kept { store: self.options.store.clone(), fence: self.lease.fence::<S>(), of: S::ID };
        let (n, listed) = (self.n_starts, kept.list());
        ctx.then(listed, move |host, listed, ctx| {
            if host.n_starts != n {
                return;
            }
            match listed {
                Ok(Ok(list)) => host.load(list, kept, ctx),
                Ok(Err(StoreError::Unavailable(_))) => {
                    _ = ctx.delay(RETRY, move |host, ctx| host.begin_again(n, ctx))
                }
                Ok(Err(error)) => host.failed(error.to_string(), ctx),
                Err(Abandoned) => host.failed("the store has ended".to_owned(), ctx),
            }
        });
    }

    /// Decodes the entries on another thread: the master beside this process is at its busiest after a failover.
    fn load(&mut self, mut list: List, kept: Kept, ctx: &mut Context<Self>) {
        let loaded = ctx.blocking(move || {
            let unstored = Unstored::new(kept.clone(), &mut list);
            let (id, entries) = kept.read(list)?;
            Ok((id, S::load(entries, unstored)?))
        });
        let n = self.n_starts;
        ctx.then(loaded, move |host, loaded, ctx| {
            if host.n_starts != n {
                return;
            }
            let loaded = loaded.unwrap_or_else(|_| Err("the entries could not be read".to_owned()));
            match loaded.and_then(|(id, hosted)| host.start(id, hosted, ctx)) {
                Ok(()) => (host.options.told)(Told::Works),
                Err(why) => host.failed(why, ctx),
            }
        });
    }

    /// The same after a wait, if nothing has changed since then.
    fn begin_again(&mut self, n: u64, ctx: &mut Context<Self>) {
        if self.n_starts == n {
            self.begin(ctx);
        }
    }

    fn start(
        &mut self,
        id: Option<FrameworkId>,
        mut hosted: S,
        ctx: &mut Context<Self>,
    ) -> Result<(), String> {
        let Some((masters, account)) = self.cluster() else { return Ok(()) };
        let is_beside = matches!(self.options.seat, Seat::BesideMaster);
        if let Some(role) = &self.role {
            hosted.set_role(role);
        }
        // The master takes the name of the account for a missing principal, and then refuses updates without it.
        let principal =
            if is_beside { Some(S::ID.to_owned()) } else { account.as_ref().map(|it| it.principal.clone()) };
        let framework = self.framework(id, hosted.roles(), principal);
        hosted.begin(&framework, &self.listener);
        let options = SchedulerOptions {
            implicit_acknowledgements: false,
            account,
            // A cluster without services has no framework that nobody asked for.
            registers_later: is_beside,
            ..SchedulerOptions::default()
        };
        let (process, ended) = SchedulerProcess::new(hosted, framework, masters, options);
        // A new id each time: otherwise the master takes a scheduler that restarted on the same node for the old one.
        let name = format!("scheduler-{}", ctx.uuid());
        // A large request or deployment must not delay the master in the same program.
        let scheduler = ctx.spawn_dedicated(S::ID, name, process).map_err(|error| error.to_string())?;
        scheduler.call(|process, ctx| process.with(ctx, |hosted: &mut S, calls| hosted.after_change(calls)));
        self.scheduler = Some(scheduler);
        let n = self.n_starts;
        ctx.then(ended, move |host, ended, ctx| {
            if host.n_starts == n {
                host.failed(why(ended), ctx);
            }
        });
        Ok(())
    }

    fn framework(
        &self,
        id: Option<FrameworkId>,
        roles: Vec<String>,
        principal: Option<String>,
    ) -> FrameworkInfo {
        let capability = |it: Type| Capability { r#type: Some(it as i32) };
        FrameworkInfo {
            user: crate::user(),
            name: S::FRAMEWORK.to_owned(),
            id,
            roles,
            capabilities: S::CAPABILITIES.iter().copied().map(capability).collect(),
            checkpoint: Some(true),
            failover_timeout: Some(FAILOVER_TIMEOUT.as_secs_f64()),
            webui_url: Some(self.options.url.clone()).filter(|url| !url.is_empty()),
            principal,
            ..FrameworkInfo::default()
        }
    }

    /// Ends the scheduler. Its tasks go on.
    pub(super) fn end(&mut self, ctx: &mut Context<Self>) {
        self.n_starts += 1;
        S::ended(&self.listener);
        if let Some(scheduler) = self.scheduler.take() {
            ctx.terminate(&scheduler);
        }
    }

    fn failed(&mut self, why: String, ctx: &mut Context<Self>) {
        self.end(ctx);
        let n = self.n_starts;
        // If another one has taken over, that is why.
        let checked = self.check_lease(ctx);
        ctx.then(checked, move |host, holds, ctx| {
            if host.n_starts != n || !holds.unwrap_or(true) {
                return;
            }
            tracing::error!(why, "the scheduler of {} has ended", S::ID);
            (host.options.told)(Told::Failed(why));
            ctx.delay(RESTART, move |host, ctx| host.begin_again(n, ctx));
        });
    }
}

fn why(ended: Result<Outcome, Abandoned>) -> String {
    match ended {
        Ok(Outcome::Aborted(Some(why))) => why,
        Ok(_) => "it was stopped".to_owned(),
        Err(_) => "its process has ended".to_owned(),
    }
}

impl<S: Hosted> Process for Host<S> {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        add_routes::<S, _>(ctx, "", Self::answer);
        match &self.options.seat {
            Seat::Alone(..) => self.begin(ctx),
            Seat::OneOfSeveral(..) => self.compete(None, ctx),
            Seat::BesideMaster => {
                ctx.install(Self::leader_is);
                let contender = Upid::new(CONTENDER, ctx.address());
                ctx.send(contender, WatchLeader {});
            }
        }
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        self.end(ctx);
    }
}
