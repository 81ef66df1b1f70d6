//! Tracks the leader for an agent or driver, and rate-limits its registration attempts.

use std::time::Duration;

use libprocess::{Context, Deferred, Future, Id, Pid, Process, SpawnError, Time, Upid};
use rand::{Rng, RngExt};

use crate::detector::{Detector, no_answer_from};
use crate::{HostPort, Leader, Lineage, Masters, RetryAfter};

/// Minimum interval between registration attempts with the same leader, even if that leader flaps.
const SAME_LEADER_INTERVAL: Duration = Duration::from_secs(1);
/// Upper bound on the delay that a master can impose with `RetryAfter`.
const COME_BACK_MAX: Duration = Duration::from_mins(10);

/// Tracks the leading master for a process that registers with it.
pub struct Follower {
    masters: Masters,
    /// `None` if the leader is appointed.
    detector: Option<Pid<Detector>>,
    leader: Option<Leader>,
    /// The target and time of the last registration attempt.
    last_attempt: Option<(Leader, Time)>,
    /// See [`awaits_confirmation`](Self::awaits_confirmation).
    awaits_confirmation: bool,
    initial_lineage: Option<Lineage>,
    on_lineage: Option<Deferred<Lineage>>,
}

impl Follower {
    /// Creates a follower for `masters`. Detection begins with [`start`](Self::start).
    pub fn new(masters: impl Into<Masters>) -> Follower {
        Follower {
            masters: masters.into(),
            detector: None,
            leader: None,
            last_attempt: None,
            awaits_confirmation: false,
            initial_lineage: None,
            on_lineage: None,
        }
    }

    /// Refuses the masters that `known` supersedes, and calls `on_lineage` after each later restore, so that the
    /// owner can persist the lineage. Call this before [`start`](Self::start).
    pub fn track_lineage(&mut self, known: Option<Lineage>, on_lineage: Deferred<Lineage>) {
        (self.initial_lineage, self.on_lineage) = (known, Some(on_lineage));
    }

    /// Spawns a [`Detector`] that calls `leader_is` on each change, and links the calling process to it. If
    /// the leader is appointed, spawns nothing and returns that leader.
    ///
    /// # Errors
    ///
    /// Fails if the detector cannot be spawned.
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
        // The call fails only if the process has exited.
        let changed = move |leader, spread| _ = changed.call((leader, spread));
        let detector = Detector::new(self.masters.clone(), changed)
            .with_lineage(self.initial_lineage, self.on_lineage.take());
        let detector = ctx.spawn(Id::prefix("detector"), detector)?;
        ctx.link(&detector);
        self.detector = Some(detector);
        Ok(None)
    }

    /// Returns the detector's PID. The owning process must handle the detector's exit.
    pub fn detector(&self) -> Option<&Upid> {
        self.detector.as_ref().map(Pid::upid)
    }

    /// Returns the leader last passed to [`set_leader`](Self::set_leader).
    pub fn leader(&self) -> Option<&Leader> {
        self.leader.as_ref()
    }

    /// Records the current leader. Returns true if it may be the same as the previous leader.
    pub fn set_leader(&mut self, leader: Option<Leader>) -> bool {
        let before = std::mem::replace(&mut self.leader, leader);
        before.zip(self.leader.as_ref()).is_some_and(|(before, leader)| before.may_be(leader))
    }

    /// Records a registration attempt with the current leader.
    pub fn attempted(&mut self, now: Time) {
        self.last_attempt = self.leader.clone().map(|leader| (leader, now));
    }

    /// Records that the registration message itself has been sent, after any authentication.
    pub fn registration_sent(&mut self) {
        self.awaits_confirmation = true;
    }

    /// Records that the link to the master has broken.
    pub fn link_broke(&mut self) {
        self.awaits_confirmation = false;
    }

    /// Returns whether a confirmation means that the process is registered: a registration has been sent since the link last broke.
    ///
    /// A confirmation travels on another connection than the link, so it can arrive after its sender has exited. A successor at the
    /// same address does not know the process.
    pub fn awaits_confirmation(&self) -> bool {
        self.awaits_confirmation
    }

    /// Returns the minimum delay before the next registration attempt.
    pub fn wait_min(&self, now: Time) -> Duration {
        let last = self.last_attempt.as_ref().filter(|(leader, _)| Some(leader) == self.leader.as_ref());
        last.map_or(Duration::ZERO, |(_, at)| (*at + SAME_LEADER_INTERVAL) - now)
    }

    /// Returns the members of the masters' Raft group. Empty while no master reports a leader.
    pub fn members(&self) -> Future<Vec<HostPort>> {
        match &self.detector {
            Some(detector) => detector.dispatch(|detector, _| detector.members()),
            None => Future::ready(Vec::new()),
        }
    }

    /// Explains why there is no leader after `waited`. See [`Detector::why_no_leader`].
    pub fn why_no_leader(&self, waited: Duration) -> Future<Option<String>> {
        match &self.detector {
            Some(detector) => detector.dispatch(move |detector, _| detector.why_no_leader(waited)),
            None => Future::ready(Some(no_answer_from(&self.masters))),
        }
    }
}

impl RetryAfter {
    /// Returns the retry delay: `after_ms`, capped at ten minutes, plus up to 25% jitter.
    pub fn wait(&self, rng: &mut impl Rng) -> Duration {
        Duration::from_millis(self.after_ms).min(COME_BACK_MAX).mul_f64(rng.random_range(1.0..1.25))
    }
}
