//! Follows the leading master: decides where and when to register.

use std::time::Duration;

use libprocess::{Context, Future, Upid};
use mesos_checkpoint::{Write, journal};
use mesos_detector::{HostPort, Leader, Lineage, RetryAfter};
use rand::RngExt as _;

use super::registration::registration_backoff;
use super::{Agent, AgentState};

impl Agent {
    /// Starts the leader detector. No detector is needed if `--master` names the master's process.
    pub(super) fn detect(&mut self, ctx: &mut Context<Self>) {
        self.disconnect(ctx);
        let on_lineage = ctx.defer(Agent::lineage_changed);
        self.registration.follower.track_lineage(self.registration.lineage, on_lineage);
        match self.registration.follower.start(ctx, Agent::leader_changed) {
            Ok(Some(appointed)) => self.leader_changed(Some(appointed), Duration::MAX, ctx),
            Ok(None) => {}
            Err(error) => self.fail(format!("cannot start: {error}"), ctx),
        }
    }

    pub(crate) fn masters(&self) -> Future<Vec<HostPort>> {
        self.registration.follower.members()
    }

    /// Checkpoints the lineage of restored masters, so that the agent refuses the old masters after a restart too.
    fn lineage_changed(&mut self, lineage: Lineage, ctx: &mut Context<Self>) {
        tracing::info!(%lineage, "the masters were restored from a backup");
        self.registration.lineage = Some(lineage);
        self.write(Write::text(self.workload.settings.layout.lineage(), lineage.to_string()).durable());
        journal::run(self, ctx);
    }

    /// Handles a new leader, or the loss of one. The agent disconnects from the old master first, so it is
    /// never registered with two.
    fn leader_changed(&mut self, leader: Option<Leader>, spread: Duration, ctx: &mut Context<Self>) {
        let registration = &mut self.registration;
        registration.spread = spread;
        // The ID of a standalone master is unknown until it responds, possibly from another address.
        let announced = registration.follower.leader().is_some_and(|before| before.id.is_empty())
            && leader
                .as_ref()
                .is_some_and(|leader| registration.registered_with.as_ref() == Some(&leader.pid));
        let same = registration.follower.set_leader(leader) || announced;
        if !(same && self.state == AgentState::Running) {
            self.disconnect(ctx);
        }
    }

    /// Marks the agent as disconnected, and schedules a registration attempt if there is a leader.
    pub(super) fn disconnect(&mut self, ctx: &mut Context<Self>) {
        if self.state == AgentState::Terminating {
            return;
        }
        self.state = AgentState::Disconnected;
        self.registration.registered_with = None;
        // The master drops the authentication along with the link.
        self.registration.authenticated_with = None;
        self.pause_updates();
        for timer in [self.registration.attempt.take(), self.registration.ping.take()].into_iter().flatten() {
            timer.cancel();
        }
        if self.registration.follower.leader().is_some() {
            let factor = *self.flags.registration_backoff_factor;
            // All agents register with a new leader at once. The leader knows how many there are, and sets
            // the jitter window.
            let span = factor.min(self.registration.spread);
            let wait = span.mul_f64(ctx.rng().random::<f64>());
            let wait = wait.max(self.registration.follower.wait_min(ctx.now()));
            self.attempt_after(wait, registration_backoff(factor), ctx);
        }
    }

    /// Handles an overloaded master's request to retry the registration later.
    pub(super) fn come_back(&mut self, from: &Upid, message: RetryAfter, ctx: &mut Context<Self>) {
        if !self.admit_from_master(from, "come back", ctx) || self.state != AgentState::Disconnected {
            return;
        }
        let wait = message.wait(ctx.rng());
        tracing::info!(master = %from, ?wait, "the master is overloaded; registering later");
        self.attempt_after(wait, registration_backoff(*self.flags.registration_backoff_factor), ctx);
    }
}
