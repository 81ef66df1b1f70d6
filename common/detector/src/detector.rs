//! The detector actor: follows the leading master, and tells its owner of each change.

use std::time::Duration;

use libprocess::{Context, Limiter, Process, Timer, Upid};

use crate::masters::FileError;
use crate::search::{Search, Step};
use crate::zookeeper::{self, Watch};
use crate::{Leader, LeaderIs, Masters, WatchLeader};

/// How often a file that names the masters is read.
const READ_AGAIN: Duration = Duration::from_secs(5);
/// How soon a ZooKeeper that does not answer is tried again.
const ZOOKEEPER_RETRY: Duration = Duration::from_secs(2);
/// How often the log says that no master answers.
const SILENCE_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// How long an election may take before people are told that no master leads.
const ELECTION: Duration = Duration::from_secs(10);

/// Follows the leader: asks the known masters who leads, and tells its owner of each change.
///
/// The owner is told the leader, or `None` while none is known. It is also told over what time agents and drivers
/// should spread their registrations; [`Duration::MAX`] if no master said it.
///
/// | what happens | what follows |
/// | --- | --- |
/// | answers differ | the one with the highest term counts; within a term, one that names a leader |
/// | the link to a master breaks | its answer no longer counts; after a while it is tried again, by name |
/// | a master is unresponsive for 4 s | the same, but the only master stays the leader |
/// | the leader's node can be reached again | the owner is told again, as it may be waiting to register |
/// | a master does not answer | it is asked again, less and less often; after a while its last answer no longer counts |
/// | an answer names other masters | these are asked, too, up to [`MAX_MASTERS`](crate::MAX_MASTERS) in all |
/// | a lone master does not answer | it is taken for the leader, as there is no other |
/// | ZooKeeper names another leader | that one is asked, unless masters answer that it leads already |
/// | no master answers | the log says so, at most once in ten minutes |
pub struct Detector {
    masters: Masters,
    /// The masters in the file, if they are in one.
    read: Option<Masters>,
    /// The last error of the file or of ZooKeeper, which is logged once.
    unread: Option<String>,
    /// The leader in ZooKeeper that is followed.
    announced: Option<Leader>,
    search: Search,
    wake: Option<Timer>,
    /// Limits the log line that no master answers.
    silences: Limiter,
    told: Box<dyn Fn(Option<Leader>, Duration) + Send>,
}

impl Detector {
    /// Follows the leader among `masters`, and calls `told` at each change.
    pub fn new(
        masters: impl Into<Masters>,
        told: impl Fn(Option<Leader>, Duration) + Send + 'static,
    ) -> Detector {
        Detector {
            masters: masters.into(),
            read: None,
            unread: None,
            announced: None,
            search: Search::default(),
            wake: None,
            silences: Limiter::new(1, SILENCE_INTERVAL),
            told: Box::new(told),
        }
    }

    /// The leader, if one is known.
    pub fn leader(&self) -> Option<&Leader> {
        self.search.leader()
    }

    /// Why there is no leader after `waited`, for people. `None` if there is one, or if an election may still be
    /// going on.
    pub fn why_no_leader(&self, waited: Duration) -> Option<String> {
        let asked = self.search.asked();
        if asked.is_empty() {
            let why = self.unread.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
            Some(format!("{} names no master{why}", self.masters))
        } else if !self.search.is_answered() {
            Some(no_answer_from(&asked))
        } else if self.leader().is_none() && waited >= ELECTION {
            Some(format!("masters answer, but none of {asked} leads: a majority of them has to run"))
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
        self.act(ctx);
    }

    /// Waits for the next reading of ZooKeeper, and the ones after it, until another one is followed.
    fn watch(&mut self, address: zookeeper::Address, mut watch: Watch, ctx: &mut Context<Self>) {
        let followed = self.read.as_ref().unwrap_or(&self.masters);
        if !matches!(followed, Masters::ZooKeeper(followed) if *followed == address) {
            return;
        }
        let reading = ctx.blocking(move || (watch.next(), watch));
        ctx.then(reading, |detector, reading, ctx| {
            let Ok((leader, watch)) = reading else { return };
            let wait = if leader.is_ok() { Duration::ZERO } else { ZOOKEEPER_RETRY };
            match leader {
                Ok(leader) => detector.announced(leader, ctx),
                Err(error) if detector.unread.as_ref() != Some(&error) => {
                    tracing::warn!(error, "cannot learn from ZooKeeper who leads; trying again");
                    detector.unread = Some(error);
                }
                Err(_) => {}
            }
            ctx.delay(wait, |detector, ctx| detector.watch(address, watch, ctx));
        });
    }

    /// Masters of Apache Mesos do not answer, so each change counts. Ours do, and say sooner than ZooKeeper who leads.
    fn announced(&mut self, leader: Option<Leader>, ctx: &mut Context<Self>) {
        self.unread = None;
        let knows_better = self.search.is_answered() && (leader.is_none() || self.leader().is_some());
        if self.announced == leader || knows_better {
            return;
        }
        let hosts = leader.iter().map(|leader| leader.pid.address().into()).collect();
        self.announced = leader;
        let now = ctx.now();
        self.search.follow(hosts, now, ctx.rng());
        self.act(ctx);
    }

    fn read_file(&mut self, ctx: &mut Context<Self>) {
        let masters = self.masters.clone();
        let read = ctx.blocking(move || masters.read());
        ctx.then(read, |detector, result, ctx| {
            if let Ok(result) = result {
                detector.file_read(result, ctx);
            }
            ctx.delay(READ_AGAIN, Self::read_file);
        });
    }

    fn file_read(&mut self, result: Result<Masters, FileError>, ctx: &mut Context<Self>) {
        match result {
            Ok(masters) => {
                if !matches!(masters, Masters::ZooKeeper(_)) {
                    self.unread = None;
                }
                if self.read.as_ref() != Some(&masters) {
                    tracing::info!(%masters, "following the masters that the file names");
                    self.read = Some(masters.clone());
                    self.follow(masters, ctx);
                }
            }
            Err(error) => {
                let error = with_cause(&error);
                if self.unread.as_ref() != Some(&error) {
                    let kept = self.read.as_ref().map(Masters::to_string).unwrap_or_default();
                    tracing::warn!(error, kept, "the file that names the masters cannot be used");
                    self.unread = Some(error);
                }
            }
        }
    }

    fn leader_is(&mut self, from: &Upid, message: LeaderIs, ctx: &mut Context<Self>) {
        let now = ctx.now();
        // It may answer from another address than the one it was asked at.
        let asked = self.search.contenders().find(|asked| ctx.is_same_process(from, asked)).cloned();
        self.search.answered(asked.as_ref().unwrap_or(from), message, now, ctx.rng());
        self.act(ctx);
    }

    fn wake(&mut self, ctx: &mut Context<Self>) {
        let now = ctx.now();
        self.search.due(now, ctx.rng());
        self.act(ctx);
    }

    /// Carries out the steps of the search, and sets the timer for the next ones.
    fn act(&mut self, ctx: &mut Context<Self>) {
        for step in self.search.take_steps() {
            match step {
                Step::Resolve(host) => {
                    let asked = host.clone();
                    let addresses = ctx.blocking(move || asked.resolve());
                    ctx.then(addresses, move |detector, addresses, ctx| {
                        let gone = |_| Err(std::io::Error::other("the lookup ended early"));
                        let (addresses, now) = (addresses.unwrap_or_else(gone), ctx.now());
                        detector.search.resolved(&host, addresses, now, ctx.rng());
                        detector.act(ctx);
                    });
                }
                Step::Ask(contender) => {
                    ctx.link(&contender);
                    ctx.send(&contender, WatchLeader {});
                }
                Step::Tell(leader, spread) => {
                    match &leader {
                        Some(leader) if leader.id.is_empty() => {
                            tracing::info!(pid = %leader.pid, "the only master is taken for the leader");
                        }
                        Some(leader) => tracing::info!(pid = %leader.pid, id = leader.id, "a master leads"),
                        None => tracing::info!("no master is known to lead"),
                    }
                    (self.told)(leader, spread);
                }
                Step::BackAgain(leader, spread) => (self.told)(Some(leader), spread),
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
        ctx.install(Self::leader_is);
        match self.masters.clone() {
            Masters::File(_) => self.read_file(ctx),
            masters => self.follow(masters, ctx),
        }
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let now = ctx.now();
        self.search.lost(pid, now, ctx.rng());
        self.act(ctx);
    }

    fn unresponsive(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let now = ctx.now();
        self.search.unresponsive(pid, now, ctx.rng());
        self.act(ctx);
    }

    fn responsive(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        let now = ctx.now();
        self.search.retry_now(now, ctx.rng());
        self.act(ctx);
    }
}

/// What to tell people when no master answers at these addresses.
pub(crate) fn no_answer_from(masters: &impl std::fmt::Display) -> String {
    format!("no master answers at {masters}: start one there, or name another")
}

fn with_cause(error: &FileError) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}
