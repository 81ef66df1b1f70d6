//! The contender: learns from the registrar which master leads, starts and ends this node's master, and tells watchers.
//!
//! A master leads once. When it loses the lead its process ends, and a new one without its state is the next standby. So
//! nothing of an old lead can be acted on later, and all processes that were linked to the master hear of its end.

use std::collections::BTreeSet;
use std::time::Duration;

use api::v1::MasterInfo;
use detector::{Leader, LeaderIs, WatchLeader};
use libprocess::{Context, Future, Id, Pid, Process, Promise, Upid, quoted};
use uuid::Uuid;

use super::Template;
use super::announcer::{Announcer, Wanted};
use crate::actor::{ALLOCATOR_ID, Ended, Master, PROCESS_ID};
use crate::admission::Bounds;
use crate::registry::{Leadership, Lease, Registrar};

/// Agents reregister with a new leader over this time each, so that they do not all come at once.
const SPREAD_PER_AGENT: Duration = Duration::from_micros(25);

/// Fewer agents than this may come at once.
const FEW_AGENTS: usize = 1_000;

/// How often a leader without its lease checks whether it has it again.
const LEASE_CHECK: Duration = Duration::from_millis(50);

/// How often the agents of the registry are counted.
const COUNT_INTERVAL: Duration = Duration::from_secs(10);

/// The process `contender`. It starts the registrar and the master of its node.
pub struct Contender {
    template: Template,
    idle: Option<Registrar>,
    lease: Lease,
    registrar: Option<Pid<Registrar>>,
    announcer: Option<Pid<Announcer>>,
    /// The master's id. Each master of this node has its own.
    id: Uuid,
    info: MasterInfo,
    master: Option<Pid<Master>>,
    state: State,
    leadership: Leadership,
    watchers: BTreeSet<Upid>,
    /// Whether a watcher was refused already, so that it is logged once.
    has_refused: bool,
    n_agents: usize,
    /// What the watchers were told last.
    told: Option<LeaderIs>,
    /// Settled with the reason if the master fails.
    fatal: Option<Promise<String>>,
}

/// The state of this node's master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Standby,
    /// It leads in that term.
    Leads(u64),
    /// It ends, and another one follows.
    Ending,
}

impl Contender {
    pub(crate) fn new(
        template: Template,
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
            leadership: Leadership { term: 0, leads: false, leader: None, masters: Vec::new() },
            watchers: BTreeSet::new(),
            has_refused: false,
            n_agents: 0,
            told: None,
            fatal: Some(fatal),
        }
    }

    /// Sets other bounds than the default ones, before it is spawned.
    pub fn bounded(mut self, bounds: Bounds) -> Contender {
        self.template.setup.bounds = bounds;
        self
    }

    /// The process of the present master, for tests and tools in the same program.
    pub fn master(&self) -> Option<Pid<Master>> {
        self.master.clone()
    }

    /// The process of the registrar, for tests and tools in the same program.
    pub fn registrar(&self) -> Option<Pid<Registrar>> {
        self.registrar.clone()
    }

    /// What this node's master does. The master's own process answers.
    pub fn in_words(&self) -> Future<String> {
        match &self.master {
            Some(master) => master.dispatch(|master, _| master.in_words()),
            None => Future::ready("starts".to_owned()),
        }
    }

    /// Whether this node's master leads. It may not serve yet.
    pub fn leads(&self) -> bool {
        matches!(self.state, State::Leads(_))
    }

    /// How many agents and drivers watch which master leads.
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
            match ctx.spawn("announcer", Announcer::new(address, timeout, self.lease.clone())) {
                Ok(pid) => self.announcer = Some(pid),
                Err(error) => return self.fail(format!("the announcer cannot be started: {error}"), ctx),
            }
        }
        self.start_master(ctx);
        let told = ctx.defer(|this: &mut Contender, told: Result<Leadership, String>, ctx| match told {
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
        let ended = ctx.defer(|this: &mut Contender, ended: Ended, ctx| match ended {
            Ended::LostLead(master) => this.lost_lead(&master, ctx),
            Ended::Failed(why) => this.fail(why, ctx),
        });
        let master = self.template.master(self.id, ended, registrar, self.lease.clone());
        match ctx.spawn(PROCESS_ID, master) {
            Ok(pid) => {
                ctx.link(&pid);
                self.master = Some(pid);
                self.state = State::Standby;
                self.tell_master();
            }
            Err(error) => self.fail(format!("the master cannot be started: {error}"), ctx),
        }
    }

    fn leadership_changed(&mut self, leadership: Leadership, ctx: &mut Context<Self>) {
        let changed = self.leadership != leadership;
        self.leadership = leadership;
        if changed {
            self.tell_master();
        }
        match self.state {
            // A master that leads again in another term does not know what happened between, so it ends too.
            State::Leads(term) if !self.leadership.leads || self.leadership.term != term => {
                tracing::warn!(term, "this master has lost the lead; a new one is on standby");
                self.end_master(ctx);
            }
            State::Standby if self.leadership.leads => self.lead(),
            State::Standby | State::Leads(_) | State::Ending => {}
        }
        self.count_agents(ctx);
    }

    fn lead(&mut self) {
        let Some(master) = &self.master else { return };
        let term = self.leadership.term;
        tracing::info!(term, id = self.info.id, pid = %master.upid(), "this master leads");
        self.state = State::Leads(term);
        master.call(move |master, ctx| master.lead(term, ctx));
    }

    fn end_master(&mut self, ctx: &mut Context<Self>) {
        self.state = State::Ending;
        // It does not lead any more, even if the registry still names it.
        self.tell_watchers(ctx);
        if let Some(master) = &self.master {
            ctx.terminate(master);
        }
    }

    /// The master has heard from the registrar that it does not lead, before this process has.
    fn lost_lead(&mut self, master: &Upid, ctx: &mut Context<Self>) {
        let current = self.master.as_ref().is_some_and(|it| it.upid() == master);
        if current && self.leads() {
            tracing::warn!("another master writes the registry; this one has lost the lead");
            self.end_master(ctx);
        }
    }

    /// Starts the next master. The last one and its allocator have ended.
    fn start_next(&mut self, ctx: &mut Context<Self>) {
        self.id = ctx.uuid();
        self.info = self.template.announce(self.id);
        self.start_master(ctx);
        if self.leadership.leads && self.state == State::Standby {
            self.lead();
        }
    }

    fn tell_master(&self) {
        let Some(master) = &self.master else { return };
        let leadership = self.leadership.clone();
        master.call(move |master, ctx| master.set_leadership(leadership, ctx));
    }

    /// Counts the agents of the registry, then tells the watchers which master leads, if that has changed.
    fn count_agents(&mut self, ctx: &mut Context<Self>) {
        let Some(registrar) = &self.registrar else { return };
        let counted = ctx.dispatch(registrar, |registrar, _| {
            registrar.member().map_or(0, |member| member.registry().admitted().len())
        });
        ctx.then(counted, |this, counted, ctx| {
            this.n_agents = counted.unwrap_or(this.n_agents);
            this.tell_watchers(ctx);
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
        // The registry may still name an earlier master of this node.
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
        }
    }

    fn tell_watchers(&mut self, ctx: &mut Context<Self>) {
        if let Some(announcer) = &self.announcer {
            let masters = self.leadership.masters.clone();
            let wanted = self.leads().then(|| Wanted { info: self.info.clone(), masters });
            announcer.call(move |announcer, _| announcer.want(wanted));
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
                    tracing::warn!(from = %quoted(from), n_watchers, "too many processes watch which master leads; more get no answer");
                }
                return;
            }
            ctx.link(from);
            self.watchers.insert(from.clone());
        }
        self.answer(from.clone(), ctx);
    }

    /// Answers a watcher. A leader without its lease waits: another master may lead already.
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

    /// Ends this master and its registrar: a member without a master must not lead the group.
    fn fail(&mut self, why: String, ctx: &mut Context<Self>) {
        tracing::error!(why, "the master ends");
        if let Some(fatal) = self.fatal.take() {
            fatal.set(why);
        }
        ctx.terminate_self();
    }

    /// A process that this one needs has ended. If the whole node is ending this one ends first, and that is no failure.
    fn fail_soon(&mut self, why: String, ctx: &mut Context<Self>) {
        ctx.delay(Duration::from_millis(100), move |this, ctx| this.fail(why, ctx));
    }
}

/// The time in milliseconds over which so many agents reregister.
fn spread(n_agents: usize) -> u64 {
    if n_agents < FEW_AGENTS {
        return 0;
    }
    let n_agents = u32::try_from(n_agents).unwrap_or(u32::MAX);
    u64::try_from(SPREAD_PER_AGENT.saturating_mul(n_agents).as_millis()).unwrap_or(u64::MAX)
}

impl Process for Contender {
    /// Every way into this actor, in one list.
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::watch_leader);
        ctx.pull_gauge("contender/watchers", |this| this.watchers.len() as f64);
        ctx.pull_gauge("contender/leads", |this| f64::from(u8::from(this.leads())));
        self.start(ctx);
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        if self.watchers.remove(pid) {
            self.has_refused = false;
        }
        let allocator = Upid::new(ALLOCATOR_ID, ctx.address());
        let is = |process: Option<&Upid>| process == Some(pid);
        if is(self.registrar.as_ref().map(AsRef::as_ref)) {
            self.fail_soon(format!("its process {} ended", pid.id()), ctx);
        } else if is(self.master.as_ref().map(AsRef::as_ref)) {
            if self.state == State::Ending {
                // The next allocator has the same id, so wait for the end of this one. If there is none, `exited` comes at once.
                ctx.link(&allocator);
            } else {
                self.fail_soon("its process master ended".to_owned(), ctx);
            }
        } else if *pid == allocator && self.state == State::Ending {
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
