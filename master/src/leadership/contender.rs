//! The contender: learns from the registrar which master is the leader, starts and terminates this node's
//! master actor, and notifies leader watchers.
//!
//! A master actor leads for at most one term. When it loses leadership it terminates, and a fresh actor with
//! empty state becomes the standby. State from an old term can therefore never be acted on, and every actor
//! linked to the master is notified of its exit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::{
    Context, Future, Id, Message, Peer, Pid, Process, Promise, RestartPolicy, SpawnError, Upid, quoted,
};
use mesos_api::internal::{ClockReadingMessage, ReadClockMessage};
use mesos_api::v1::MasterInfo;
use mesos_detector::{Leader, LeaderIs, LineageRefused, WatchLeader};
use mesos_registry::{Leadership, Lease, Registrar, RegistryFailure};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::announcer::{Announcement, Announcer};
use super::{LocalMaster, MasterTemplate};
use crate::actor::admission::Bounds;
use crate::actor::subscriptions::Sink;
use crate::actor::{ALLOCATOR_ID, Master, PROCESS_ID, StopReason};
use crate::snapshot::Fault;

/// Time per agent in the window over which reregistrations with a new leader are spread, to avoid a
/// thundering herd.
const SPREAD_PER_AGENT: Duration = Duration::from_micros(25);

/// Clusters with fewer agents than this reregister without a spread.
const FEW_AGENTS: usize = 1_000;

/// How often a leader without a valid lease checks whether the lease has been renewed.
const LEASE_CHECK: Duration = Duration::from_millis(50);

/// How often the admitted agents are counted.
const COUNT_INTERVAL: Duration = Duration::from_secs(10);

/// Asks another master's contender for its faults, each with its description.
#[derive(Serialize, Deserialize, Message)]
#[message(name = "mesos.ListFaults", reply = Vec<(Fault, String)>)]
pub struct ListFaults {
    /// The fingerprint of the leader's keys, in a managed cluster.
    pub keys: Option<String>,
}

/// Asks a master's contender for its node name, in a managed cluster, and for its release.
#[derive(Serialize, Deserialize, Message)]
#[message(name = "mesos.GetNodeVersion", reply = Option<(String, String)>)]
pub struct GetNodeVersion;

/// The `contender` actor. Spawns and supervises this node's registrar and master.
pub struct Contender {
    template: MasterTemplate,
    idle: Option<Registrar>,
    lease: Lease,
    registrar: Option<Pid<Registrar>>,
    announcer: Option<Pid<Announcer>>,
    /// The current master's ID. Each incarnation gets a new ID.
    id: Uuid,
    info: MasterInfo,
    master: Option<Pid<Master>>,
    state: State,
    leadership: Leadership,
    watchers: BTreeSet<Upid>,
    /// Whether a watcher has been rejected already, so that the warning is logged only once.
    has_refused: bool,
    n_agents: usize,
    /// The last message sent to the watchers.
    told: Option<LeaderIs>,
    /// Completed with the reason when the master fails fatally.
    fatal: Option<Promise<String>>,
    /// The actors to start beside the master.
    beside: Vec<StartActor>,
    /// The actors beside the master outlive it, so each new master gets their subscriptions and faults from here.
    subscribers: BTreeMap<Upid, Sink>,
    faults: BTreeMap<Fault, String>,
}

type StartActor = Box<dyn FnOnce(&mut Context<Contender>) -> Result<(), SpawnError> + Send>;

/// The state of this node's master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Standby,
    /// The master is the leader in this term.
    Leading(u64),
    /// The master is terminating and will be replaced.
    Terminating,
}

impl Contender {
    pub(crate) fn new(
        template: MasterTemplate,
        registrar: Registrar,
        id: Uuid,
        fatal: Promise<String>,
    ) -> Contender {
        Contender {
            info: template.announce(id),
            template,
            id,
            lease: registrar.lease(),
            idle: Some(registrar),
            registrar: None,
            announcer: None,
            master: None,
            state: State::Standby,
            leadership: Leadership::default(),
            watchers: BTreeSet::new(),
            has_refused: false,
            n_agents: 0,
            told: None,
            fatal: Some(fatal),
            beside: Vec::new(),
            subscribers: BTreeMap::new(),
            faults: BTreeMap::new(),
        }
    }

    /// Adds an actor that runs beside the master for as long as this contender, and is restarted whenever it fails. Call this before
    /// spawning the contender.
    pub fn beside<P: Process>(
        mut self,
        id: &str,
        create: impl Fn(LocalMaster) -> P + Send + 'static,
    ) -> Contender {
        let id = id.to_owned();
        self.beside.push(Box::new(move |ctx| {
            // Without a limit, because a client may be able to make a route panic.
            let policy = RestartPolicy { max_restarts: usize::MAX, ..RestartPolicy::default() };
            let master = LocalMaster::new(ctx.pid());
            ctx.supervise(id, policy, move || create(master.clone())).map(drop)
        }));
        self
    }

    pub(super) fn subscribe(&mut self, subscriber: Upid, sink: Sink, ctx: &mut Context<Self>) {
        ctx.link(&subscriber);
        self.subscribers.insert(subscriber.clone(), sink.clone());
        if let Some(master) = &self.master {
            master.call(|master, ctx| master.subscribe_actor(subscriber, sink, ctx));
        }
    }

    pub(super) fn set_fault(&mut self, fault: Fault, why: Option<String>) {
        match why.clone() {
            Some(why) => self.faults.insert(fault.clone(), why),
            None => self.faults.remove(&fault),
        };
        if let Some(master) = &self.master {
            master.call(|master, _| master.set_fault(fault, why));
        }
    }

    fn list_faults(
        &mut self,
        ListFaults { keys }: ListFaults,
        _: &mut Context<Self>,
    ) -> Vec<(Fault, String)> {
        let mut faults = self.faults.clone();
        if keys != self.template.setup.security.keys_fingerprint() {
            faults.entry(Fault::Keys).or_insert_with(|| "they differ from the leader's".to_owned());
        }
        faults.into_iter().collect()
    }

    pub(super) fn leadership(&self) -> (MasterInfo, Leadership) {
        (self.info.clone(), self.leadership.clone())
    }

    /// Overrides the default resource bounds. Call this before spawning the contender.
    pub fn bounded(mut self, bounds: Bounds) -> Contender {
        self.template.setup.bounds = bounds;
        self
    }

    /// The current master actor, for tests and in-process tools.
    pub fn master(&self) -> Option<Pid<Master>> {
        self.master.clone()
    }

    /// The registrar actor, for tests and in-process tools.
    pub fn registrar(&self) -> Option<Pid<Registrar>> {
        self.registrar.clone()
    }

    /// Whether the registry's log has been opened and verified.
    pub fn has_opened_registry(&self) -> Future<bool> {
        self.registrar.as_ref().map_or(Future::ready(false), |it| it.dispatch(|it, _| it.is_open()))
    }

    /// A human-readable status of this node's master, obtained from the master actor.
    pub fn status_line(&self) -> Future<String> {
        match &self.master {
            Some(master) => master.dispatch(|master, _| master.status_line()),
            None => Future::ready("starts".to_owned()),
        }
    }

    /// Whether this node's master is the leader. It may still be recovering.
    pub fn leads(&self) -> bool {
        matches!(self.state, State::Leading(_))
    }

    /// The number of agents and drivers that watch for leader changes.
    pub fn n_watchers(&self) -> usize {
        self.watchers.len()
    }

    fn start(&mut self, ctx: &mut Context<Self>) {
        let Some(registrar) = self.idle.take() else { return };
        let registrar = match ctx.spawn(Id::prefix("registrar"), registrar) {
            Ok(pid) => pid,
            Err(error) => return self.fail(format!("the registrar cannot be started: {error}"), ctx),
        };
        ctx.link(&registrar);
        self.registrar = Some(registrar.clone());
        if let Some((address, timeout)) = self.template.zookeeper.clone() {
            let on_failure =
                ctx.defer(|this: &mut Contender, why, _| this.set_fault(Fault::Announcement, why));
            match ctx.spawn("announcer", Announcer::new(address, timeout, self.lease.clone(), on_failure)) {
                Ok(pid) => self.announcer = Some(pid),
                Err(error) => return self.fail(format!("the announcer cannot be started: {error}"), ctx),
            }
        }
        self.start_master(ctx);
        let told =
            ctx.defer(|this: &mut Contender, told: Result<Leadership, RegistryFailure>, ctx| match told {
                Ok(leadership) => this.leadership_changed(leadership, ctx),
                Err(why) => this.fail(format!("the registry is out of service: {why}"), ctx),
            });
        registrar.call(move |registrar, ctx| {
            let told = move |leadership| {
                let _ = told.call(leadership);
            };
            registrar.open(told, ctx);
        });
        self.count_agents_later(ctx);
    }

    fn start_master(&mut self, ctx: &mut Context<Self>) {
        let Some(registrar) = self.registrar.clone() else { return };
        let ended = ctx.defer(|this: &mut Contender, ended: StopReason, ctx| match ended {
            StopReason::LostLead(master) => this.on_leadership_lost(&master, ctx),
            StopReason::Failed(why) => this.fail(why, ctx),
        });
        let master = self.template.master(self.id, ended, registrar, self.lease.clone());
        match ctx.spawn(PROCESS_ID, master) {
            Ok(pid) => {
                ctx.link(&pid);
                let (subscribers, faults) = (self.subscribers.clone(), self.faults.clone());
                pid.call(|master, ctx| {
                    faults.into_iter().for_each(|(fault, why)| master.set_fault(fault, Some(why)));
                    subscribers.into_iter().for_each(|(upid, sink)| master.subscribe_actor(upid, sink, ctx));
                });
                self.master = Some(pid);
                self.state = State::Standby;
                self.notify_master();
            }
            Err(error) => self.fail(format!("the master cannot be started: {error}"), ctx),
        }
    }

    fn leadership_changed(&mut self, leadership: Leadership, ctx: &mut Context<Self>) {
        let changed = self.leadership != leadership;
        self.leadership = leadership;
        if changed {
            self.notify_master();
        }
        match self.state {
            // A master that is re-elected in a later term has missed what happened in between, so it is
            // replaced too.
            State::Leading(term) if !self.leadership.leads || self.leadership.term != term => {
                tracing::warn!(term, "this master lost leadership; restarting on standby");
                self.terminate_master(ctx);
            }
            State::Standby if self.leadership.leads => self.lead(),
            State::Standby | State::Leading(_) | State::Terminating => {}
        }
        self.count_agents(ctx);
    }

    fn lead(&mut self) {
        let Some(master) = &self.master else { return };
        let term = self.leadership.term;
        tracing::info!(term, id = self.info.id, pid = %master.upid(), "this master leads");
        self.state = State::Leading(term);
        master.call(move |master, ctx| master.lead(term, ctx));
    }

    fn terminate_master(&mut self, ctx: &mut Context<Self>) {
        self.state = State::Terminating;
        // Tell the watchers now, even though the registry may still name this master as leader.
        self.notify_watchers(ctx);
        if let Some(master) = &self.master {
            ctx.terminate(master);
        }
    }

    /// Called when the master learns from the registrar that it lost leadership before the contender does.
    fn on_leadership_lost(&mut self, master: &Upid, ctx: &mut Context<Self>) {
        let current = self.master.as_ref().is_some_and(|it| it.upid() == master);
        if current && self.leads() {
            tracing::warn!("another master writes the registry; this master lost leadership");
            self.terminate_master(ctx);
        }
    }

    /// Starts the next master, once the previous master and its allocator have terminated.
    fn start_next(&mut self, ctx: &mut Context<Self>) {
        self.id = ctx.uuid();
        self.info = self.template.announce(self.id);
        self.start_master(ctx);
        if self.leadership.leads && self.state == State::Standby {
            self.lead();
        }
    }

    fn notify_master(&self) {
        let Some(master) = &self.master else { return };
        let leadership = self.leadership.clone();
        master.call(move |master, ctx| master.set_leadership(leadership, ctx));
    }

    /// Counts the admitted agents, then notifies the watchers if the leader has changed.
    fn count_agents(&mut self, ctx: &mut Context<Self>) {
        let Some(registrar) = &self.registrar else { return };
        let counted = ctx.dispatch(registrar, |registrar, _| {
            registrar.replica().map_or(0, |registry| registry.admitted().len())
        });
        ctx.then(counted, |this, counted, ctx| {
            this.n_agents = counted.unwrap_or(this.n_agents);
            this.notify_watchers(ctx);
        });
    }

    fn count_agents_later(&mut self, ctx: &mut Context<Self>) {
        ctx.delay(COUNT_INTERVAL, |this, ctx| {
            this.count_agents(ctx);
            this.count_agents_later(ctx);
        });
    }

    fn leader_is(&self, ctx: &Context<Self>) -> LeaderIs {
        let Leadership { term, leader, masters, .. } = &self.leadership;
        let own = |leader: &&MasterInfo| leader.pid == self.info.pid;
        // The registry may still name an earlier incarnation of this master.
        let past = |leader: &&MasterInfo| own(leader) && (leader.id != self.info.id || !self.leads());
        let leader = leader.as_ref().filter(|leader| !past(leader)).and_then(|leader| {
            let pid = Upid::parse_ip(leader.pid())?;
            Some(Leader { pid, id: leader.id.clone(), hostname: leader.hostname().to_owned() })
        });
        LeaderIs {
            contender: ctx.upid().clone(),
            term: *term,
            leader,
            masters: masters.clone(),
            spread_ms: spread(self.n_agents),
            lineage: self.leadership.lineage,
        }
    }

    /// Withdraws this master's announcement from ZooKeeper for good. Wait for that before the program exits, or clients
    /// follow the announcement until the session expires.
    pub fn withdraw(&self) -> Future<()> {
        let (done, withdrawn) = Promise::new();
        match &self.announcer {
            Some(announcer) => announcer.call(move |announcer, ctx| announcer.withdraw(done, ctx)),
            None => done.set(()),
        }
        withdrawn
    }

    fn notify_watchers(&mut self, ctx: &mut Context<Self>) {
        if let Some(announcer) = &self.announcer {
            let masters = self.leadership.masters.clone();
            let wanted = self.leads().then(|| Announcement { info: self.info.clone(), masters });
            announcer.call(move |announcer, _| announcer.set_announcement(wanted));
        }
        let message = self.leader_is(ctx);
        let changed = self.told.as_ref().is_none_or(|told| {
            // A change of the spread alone is not worth a message to every agent.
            LeaderIs { spread_ms: 0, ..told.clone() } != LeaderIs { spread_ms: 0, ..message.clone() }
        });
        if changed {
            for watcher in &self.watchers {
                ctx.send(watcher, message.clone());
            }
        }
        self.told = Some(message);
    }

    fn watch_leader(&mut self, from: &Upid, _: WatchLeader, ctx: &mut Context<Self>) {
        if !self.watchers.contains(from) {
            let n_watchers = self.watchers.len();
            if n_watchers >= self.template.setup.bounds.watchers {
                if !std::mem::replace(&mut self.has_refused, true) {
                    tracing::warn!(from = %quoted(from), n_watchers, "too many leader watchers; ignoring new ones");
                }
                return;
            }
            ctx.link(from);
            self.watchers.insert(from.clone());
        }
        self.answer(from.clone(), ctx);
    }

    fn lineage_refused(&mut self, from: &Upid, message: LineageRefused, _: &mut Context<Self>) {
        if let Some(registrar) = self.registrar.as_ref().filter(|_| self.watchers.contains(from)) {
            registrar.call(move |registrar, ctx| registrar.record_refusal(message.newer, ctx));
        }
    }

    /// Replies to a watcher. A leader without a valid lease defers the reply, because another master may have
    /// been elected.
    fn answer(&mut self, to: Upid, ctx: &mut Context<Self>) {
        if !self.leads() || self.lease.holds(ctx.now()) {
            let message = self.leader_is(ctx);
            return ctx.send(&to, message);
        }
        ctx.delay(LEASE_CHECK, move |this, ctx| {
            if this.watchers.contains(&to) {
                this.answer(to, ctx);
            }
        });
    }

    /// Terminates the master and the registrar: a Raft member without a master must not lead the group.
    fn fail(&mut self, why: String, ctx: &mut Context<Self>) {
        tracing::error!(why, "the master ends");
        if let Some(fatal) = self.fatal.take() {
            fatal.set(why);
        }
        ctx.terminate_self();
    }

    /// Fails after a short delay because a required actor has exited. If the whole node is shutting down, the
    /// contender terminates within the delay and reports no failure.
    fn fail_soon(&mut self, why: String, ctx: &mut Context<Self>) {
        ctx.delay(Duration::from_millis(100), move |this, ctx| this.fail(why, ctx));
    }
}

/// The reregistration window for `n_agents` agents, in milliseconds.
fn spread(n_agents: usize) -> u64 {
    if n_agents < FEW_AGENTS {
        return 0;
    }
    let n_agents = u32::try_from(n_agents).unwrap_or(u32::MAX);
    u64::try_from(SPREAD_PER_AGENT.saturating_mul(n_agents).as_millis()).unwrap_or(u64::MAX)
}

impl Process for Contender {
    /// Installs all of this actor's handlers and gauges.
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.open_realms();
        ctx.open_to(&[Peer::Member, Peer::Anonymous], |ctx| {
            ctx.install_from(Self::watch_leader);
            ctx.install_from(Self::lineage_refused);
        });
        ctx.install(|_, message: ReadClockMessage, ctx| {
            let time = ctx.wall_time().as_secs_f64();
            ctx.reply(ClockReadingMessage { nonce: message.nonce, time });
        });
        ctx.install_ask(Self::list_faults);
        ctx.install_ask(|this: &mut Self, _: GetNodeVersion, _: &mut Context<Self>| {
            let own = this.template.setup.security.managed.as_ref();
            own.map(|it| (it.name.clone(), mesos_http::VERSION.to_owned()))
        });
        ctx.pull_gauge("contender/watchers", |this| this.watchers.len() as f64);
        ctx.pull_gauge("contender/leads", |this| f64::from(u8::from(this.leads())));
        self.start(ctx);
        for start in std::mem::take(&mut self.beside) {
            if let Err(error) = start(ctx) {
                return self.fail(format!("an actor beside the master cannot be started: {error}"), ctx);
            }
        }
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        self.subscribers.remove(pid);
        if self.watchers.remove(pid) {
            self.has_refused = false;
        }
        let allocator = Upid::new(ALLOCATOR_ID, ctx.address());
        let is = |process: Option<&Upid>| process == Some(pid);
        if is(self.registrar.as_ref().map(AsRef::as_ref)) {
            self.fail_soon(format!("its process {} ended", pid.id()), ctx);
        } else if is(self.master.as_ref().map(AsRef::as_ref)) {
            if self.state == State::Terminating {
                // The next allocator reuses the actor ID, so wait for this one to exit. If there is none,
                // `exited` is called immediately.
                ctx.link(&allocator);
            } else {
                self.fail_soon("the master actor terminated".to_owned(), ctx);
            }
        } else if *pid == allocator && self.state == State::Terminating {
            self.start_next(ctx);
        }
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        if let Some(master) = self.master.take() {
            ctx.terminate(&master);
        }
        if let Some(registrar) = self.registrar.take() {
            ctx.terminate(&registrar);
        }
        if let Some(announcer) = self.announcer.take() {
            ctx.terminate(&announcer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::spread;

    #[test]
    fn more_agents_get_more_time() {
        assert_eq!([0, 999, 1_000, 40_000].map(spread), [0, 0, 25, 1_000]);
    }
}
