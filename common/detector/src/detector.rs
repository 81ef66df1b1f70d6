//! The detector actor, which tracks the leading master and notifies its owner of each change.

use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::{Context, Deferred, Limiter, Process, Timer, Upid};

use crate::masters::FileError;
use crate::search::{Search, SearchAction};
use crate::zookeeper::{self, Watch};
use crate::{HostPort, Leader, LeaderIs, Lineage, LineageRefused, Masters, WatchLeader};

/// Poll interval for a `file://` master list.
const FILE_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Retry interval after a ZooKeeper error.
const ZOOKEEPER_RETRY: Duration = Duration::from_secs(2);
/// Minimum interval between warnings that no master responds.
const SILENCE_INTERVAL: Duration = Duration::from_mins(10);
/// Time allowed for an election before the missing leader is reported to the user.
const ELECTION_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Detects the leading master by querying the known masters, and notifies its owner of each change.
///
/// The owner's callback receives the leader (`None` while unknown) and the window over which agents and
/// drivers should spread their registrations ([`Duration::MAX`] if no master supplied one).
///
/// | event | effect |
/// | --- | --- |
/// | responses differ | the highest term wins; within a term, a response that names a leader wins |
/// | a master reports a superseded [`Lineage`] | its response is ignored, and the master is told so |
/// | the link to a master breaks | its response is discarded; its name is resolved again and retried with backoff |
/// | a master is unresponsive for 4 s | as for a broken link, but a sole master remains the leader |
/// | the leader becomes reachable again | the owner is notified again, since it may be waiting to register |
/// | a master does not respond | it is queried again with backoff; its last response eventually expires |
/// | a response lists other masters | they are queried too, up to [`MAX_MASTERS`](crate::MAX_MASTERS) in total |
/// | a sole master does not respond | it is assumed to be the leader |
/// | ZooKeeper names another leader | that master is queried, unless the responding masters already name a leader |
/// | no master responds | a warning is logged, at most every ten minutes |
pub struct Detector {
    masters: Masters,
    /// The masters last read from the `file://` source, if there is one.
    read: Option<Masters>,
    /// The last file or ZooKeeper error, kept so that it is logged only once.
    last_error: Option<String>,
    /// The master that has most recently refused this node, and its reason.
    refusal: Option<(Upid, String)>,
    /// The ZooKeeper leader currently being followed.
    announced: Option<Leader>,
    search: Search,
    wake: Option<Timer>,
    /// Rate-limits the warning that no master responds.
    silences: Limiter,
    /// Rate-limits the warning about a superseded master.
    refusals: Limiter,
    on_lineage: Option<Deferred<Lineage>>,
    on_change: Box<dyn Fn(Option<Leader>, Duration) + Send>,
}

impl Detector {
    /// Creates a detector for `masters` that calls `on_change` whenever the leader changes.
    pub fn new(
        masters: impl Into<Masters>,
        on_change: impl Fn(Option<Leader>, Duration) + Send + 'static,
    ) -> Detector {
        Detector {
            masters: masters.into(),
            read: None,
            last_error: None,
            refusal: None,
            announced: None,
            search: Search::default(),
            wake: None,
            silences: Limiter::new(1, SILENCE_INTERVAL),
            refusals: Limiter::new(1, SILENCE_INTERVAL),
            on_lineage: None,
            on_change: Box::new(on_change),
        }
    }

    /// See [`Follower::track_lineage`](crate::Follower::track_lineage).
    pub(crate) fn with_lineage(
        self,
        known: Option<Lineage>,
        on_lineage: Option<Deferred<Lineage>>,
    ) -> Detector {
        Detector { search: Search::with_lineage(known), on_lineage, ..self }
    }

    /// Returns the current leader, if known.
    pub fn leader(&self) -> Option<&Leader> {
        self.search.leader()
    }

    /// Returns the members of the masters' Raft group, from the latest response that names a leader.
    pub fn members(&self) -> Vec<HostPort> {
        self.search.members()
    }

    /// Returns a user-facing explanation of why there is no leader after `waited`. Returns `None` if there is
    /// a leader, or if an election may still be in progress.
    pub fn why_no_leader(&self, waited: Duration) -> Option<String> {
        let asked = self.search.asked();
        if asked.is_empty() {
            let why = self.last_error.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
            Some(format!("{} names no master{why}", self.masters))
        } else if !self.search.is_answered() {
            Some(match &self.refusal {
                Some((master, why)) => format!("cannot connect to the master at {}: {why}", master.address()),
                None => no_answer_from(&asked),
            })
        } else if self.leader().is_none() && waited >= ELECTION_GRACE_PERIOD {
            Some(format!("masters answer, but none of {asked} leads: a quorum of masters must be running"))
        } else {
            None
        }
    }

    fn follow(&mut self, masters: Masters, ctx: &mut Context<Self>) {
        let now = ctx.now();
        if let Some(leader) = masters.appointed() {
            self.search.appoint(leader, now);
        } else if let Masters::Listed(hosts) = masters {
            self.search.follow(hosts, now, ctx.rng());
        } else if let Masters::ZooKeeper(address) = masters {
            self.watch(address.clone(), Watch::new(address), ctx);
        }
        self.run_steps(ctx);
    }

    /// Polls `watch` repeatedly until the detector switches to a different source.
    fn watch(&mut self, address: zookeeper::Address, mut watch: Watch, ctx: &mut Context<Self>) {
        let followed = self.read.as_ref().unwrap_or(&self.masters);
        if !matches!(followed, Masters::ZooKeeper(followed) if *followed == address) {
            return;
        }
        let reading = ctx.try_blocking(move || (watch.next(), watch));
        ctx.then(reading, |detector, reading, ctx| {
            let (leader, watch) = match reading {
                Ok(read) => read,
                Err(error) => return ctx.fail(format_args!("the ZooKeeper watch failed: {error}")),
            };
            let wait = if leader.is_ok() { Duration::ZERO } else { ZOOKEEPER_RETRY };
            match leader.map_err(|error| error.to_string()) {
                Ok(leader) => detector.announced(leader, ctx),
                Err(error) if detector.last_error.as_ref() != Some(&error) => {
                    tracing::warn!(error, "cannot read the leader from ZooKeeper; retrying");
                    detector.last_error = Some(error);
                }
                Err(_) => {}
            }
            ctx.delay(wait, |detector, ctx| detector.watch(address, watch, ctx));
        });
    }

    /// Handles a leader read from ZooKeeper. Apache Mesos masters do not respond to queries, so every change
    /// is followed. Masters that do respond report a new leader sooner than ZooKeeper and take precedence.
    fn announced(&mut self, leader: Option<Leader>, ctx: &mut Context<Self>) {
        self.last_error = None;
        let knows_better = self.search.is_answered() && (leader.is_none() || self.leader().is_some());
        if self.announced == leader || knows_better {
            return;
        }
        let hosts = leader.iter().map(|leader| leader.pid.address().into()).collect();
        self.announced = leader;
        let now = ctx.now();
        self.search.follow(hosts, now, ctx.rng());
        self.run_steps(ctx);
    }

    fn read_file(&mut self, ctx: &mut Context<Self>) {
        let masters = self.masters.clone();
        let read = ctx.try_blocking(move || masters.read());
        ctx.then(read, |detector, result, ctx| {
            if let Ok(result) = result {
                detector.file_read(result, ctx);
            }
            ctx.delay(FILE_POLL_INTERVAL, Self::read_file);
        });
    }

    fn file_read(&mut self, result: Result<Masters, FileError>, ctx: &mut Context<Self>) {
        match result {
            Ok(masters) => {
                if !matches!(masters, Masters::ZooKeeper(_)) {
                    self.last_error = None;
                }
                if self.read.as_ref() != Some(&masters) {
                    tracing::info!(%masters, "using the masters listed in the file");
                    self.read = Some(masters.clone());
                    self.follow(masters, ctx);
                }
            }
            Err(error) => {
                let error = with_cause(&error);
                if self.last_error.as_ref() != Some(&error) {
                    let kept = self.read.as_ref().map(Masters::to_string).unwrap_or_default();
                    tracing::warn!(error, kept, "cannot load the masters file");
                    self.last_error = Some(error);
                }
            }
        }
    }

    fn leader_is(&mut self, from: &Upid, message: LeaderIs, ctx: &mut Context<Self>) {
        let now = ctx.now();
        self.refusal = None;
        // The response may come from a different address than the query was sent to.
        let asked = self.search.contenders().find(|asked| ctx.is_same_process(from, asked)).cloned();
        self.search.answered(asked.as_ref().unwrap_or(from), message, now, ctx.rng());
        self.run_steps(ctx);
    }

    fn wake(&mut self, ctx: &mut Context<Self>) {
        let now = ctx.now();
        self.search.due(now, ctx.rng());
        self.run_steps(ctx);
    }

    /// Executes the search's pending steps and arms the timer for the next ones.
    fn run_steps(&mut self, ctx: &mut Context<Self>) {
        for step in self.search.take_steps() {
            match step {
                SearchAction::Resolve(host) => {
                    let asked = host.clone();
                    let addresses = ctx.try_blocking(move || asked.resolve());
                    ctx.then(addresses, move |detector, addresses, ctx| {
                        let gone = |_| Err(std::io::Error::other("the DNS lookup was aborted"));
                        let (addresses, now) = (addresses.unwrap_or_else(gone), ctx.now());
                        detector.search.resolved(&host, addresses, now, ctx.rng());
                        detector.run_steps(ctx);
                    });
                }
                SearchAction::Query(contender) => {
                    ctx.link(&contender);
                    ctx.send(&contender, WatchLeader {});
                }
                SearchAction::Notify(leader, spread) => {
                    match &leader {
                        Some(leader) if leader.id.is_empty() => {
                            tracing::info!(pid = %leader.pid, "assuming the only master is the leader");
                        }
                        Some(leader) => {
                            tracing::info!(pid = %leader.pid, id = leader.id, "detected a leading master")
                        }
                        None => tracing::info!("no leading master detected"),
                    }
                    (self.on_change)(leader, spread);
                }
                SearchAction::NotifyLineage(lineage) => {
                    if let Some(on_lineage) = &self.on_lineage {
                        // The call fails only if the owner has exited.
                        let _ = on_lineage.call(lineage);
                    }
                }
                SearchAction::Refuse(contender, newer) => {
                    if self.refusals.reserve_within(ctx.now(), Duration::ZERO).is_some() {
                        let master = contender.address();
                        tracing::warn!(%master, %newer, "refusing a master whose lineage predates a restore");
                    }
                    ctx.send(&contender, LineageRefused { newer });
                }
                SearchAction::NotifyReachable(leader, spread) => (self.on_change)(Some(leader), spread),
            }
        }
        if self.search.is_silent() && self.silences.reserve_within(ctx.now(), Duration::ZERO).is_some() {
            tracing::warn!(masters = self.search.asked(), "no master answers; still trying");
        }
        if let Some(earlier) = self.wake.take() {
            earlier.cancel();
        }
        if let Some(at) = self.search.wake_at() {
            let wait = at.saturating_since(ctx.now());
            self.wake = Some(ctx.delay(wait, Self::wake));
        }
    }
}

impl Process for Detector {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(Self::leader_is);
        match self.masters.clone() {
            Masters::File(_) => self.read_file(ctx),
            masters => self.follow(masters, ctx),
        }
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let earlier = self.refusal.take().filter(|(master, _)| master != pid);
        self.refusal = ctx.refusal_by(pid).map(|why| (pid.clone(), why)).or(earlier);
        let now = ctx.now();
        self.search.lost(pid, now, ctx.rng());
        self.run_steps(ctx);
    }

    fn unresponsive(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let now = ctx.now();
        self.search.unresponsive(pid, now, ctx.rng());
        self.run_steps(ctx);
    }

    fn responsive(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        let now = ctx.now();
        self.search.retry_now(now, ctx.rng());
        self.run_steps(ctx);
    }
}

/// Returns the user-facing message for when none of `masters` responds.
pub(crate) fn no_answer_from(masters: &impl std::fmt::Display) -> String {
    format!("no master answers at {masters}: start a master there, or use another address")
}

fn with_cause(error: &FileError) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}
