//! Follows the leader for an agent or a driver, and limits how often it registers.

use std::time::Duration;

use libprocess::{Context, Future, Id, Pid, Process, SpawnError, Time, Upid};
use rand::Rng;

use crate::detector::{Detector, no_answer_from};
use crate::{ComeBack, Leader, Masters};

/// The shortest time between two attempts to register with the same leader, even if it disappears and returns.
const SAME_LEADER_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time for which a master can put off an agent or a driver.
const COME_BACK_MAX: Duration = Duration::from_secs(10 * 60);

/// The leading master, as known to a process that registers with it.
pub struct Follower {
    masters: Masters,
    /// `None` if one master is appointed.
    detector: Option<Pid<Detector>>,
    leader: Option<Leader>,
    /// The leader of the last attempt to register, and its time.
    last_attempt: Option<(Leader, Time)>,
}

impl Follower {
    /// Follows one of `masters` after [`start`](Self::start).
    pub fn new(masters: impl Into<Masters>) -> Follower {
        Follower { masters: masters.into(), detector: None, leader: None, last_attempt: None }
    }

    /// Starts a detector that is linked to the calling process `P` and calls `leader_is` at each change, as described
    /// at [`Detector`]. If one master is appointed, starts nothing and returns that one.
    pub fn start<P: Process>(
        &mut self,
        ctx: &mut Context<P>,
        leader_is: fn(&mut P, Option<Leader>, Duration, &mut Context<P>),
    ) -> Result<Option<Leader>, SpawnError> {
        if let Some(leader) = self.masters.appointed() {
            return Ok(Some(leader));
        }
        let changed =
            ctx.defer(move |process: &mut P, (leader, spread), ctx| leader_is(process, leader, spread, ctx));
        // The call fails only when the process has ended.
        let changed = move |leader, spread| _ = changed.call((leader, spread));
        let detector = ctx.spawn(Id::prefix("detector"), Detector::new(self.masters.clone(), changed))?;
        ctx.link(&detector);
        self.detector = Some(detector);
        Ok(None)
    }

    /// The detector, whose end the process has to handle.
    pub fn detector(&self) -> Option<&Upid> {
        self.detector.as_ref().map(Pid::upid)
    }

    /// The leader that [`set_leader`](Self::set_leader) was told last.
    pub fn leader(&self) -> Option<&Leader> {
        self.leader.as_ref()
    }

    /// Notes who leads now. True if it may be the same leader as before.
    pub fn set_leader(&mut self, leader: Option<Leader>) -> bool {
        let before = std::mem::replace(&mut self.leader, leader);
        before.zip(self.leader.as_ref()).is_some_and(|(before, leader)| before.may_be(leader))
    }

    /// Notes an attempt to register with the leader.
    pub fn attempted(&mut self, now: Time) {
        self.last_attempt = self.leader.clone().map(|leader| (leader, now));
    }

    /// The shortest time to wait before the next attempt to register with the leader.
    pub fn wait_min(&self, now: Time) -> Duration {
        let last = self.last_attempt.as_ref().filter(|(leader, _)| Some(leader) == self.leader.as_ref());
        last.map_or(Duration::ZERO, |(_, at)| (*at + SAME_LEADER_INTERVAL) - now)
    }

    /// Why no master leads after `waited`; see [`Detector::why_no_leader`].
    pub fn why_no_leader(&self, waited: Duration) -> Future<Option<String>> {
        match &self.detector {
            Some(detector) => detector.dispatch(move |detector, _| detector.why_no_leader(waited)),
            None => Future::ready(Some(no_answer_from(&self.masters))),
        }
    }
}

impl ComeBack {
    /// How long the receiver waits: a little longer than the master says, drawn at random.
    pub fn wait(&self, rng: &mut impl Rng) -> Duration {
        Duration::from_millis(self.after_ms).min(COME_BACK_MAX).mul_f64(rng.random_range(1.0..1.25))
    }
}
