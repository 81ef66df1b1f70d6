//! Asks the leader for [leases](mesos_api::lease), and passes them on to the supervisor.

use std::time::Duration;

use libprocess::{Context, Time, Timer, Upid};
use mesos_api::internal::{LeaseRenewedMessage, RenewLeaseMessage};
use mesos_api::lease::Remaining;
use rand::RngExt as _;

use super::Agent;
use crate::workload::Workload;

#[derive(Default)]
pub(super) struct Lease {
    /// `None` if the master grants no leases, as Apache's.
    pub(super) duration: Option<Duration>,
    /// The nonce and the time of the latest request.
    request: Option<(u64, Time)>,
    timers: Vec<Timer>,
}

impl Agent {
    pub(super) fn request_lease(&mut self, ctx: &mut Context<Self>) {
        let Some(master) = self.registration.registered_with().cloned() else { return };
        if self.registration.lease.duration.is_some() {
            let nonce = ctx.rng().random();
            self.registration.lease.request = Some((nonce, ctx.now()));
            ctx.send(&master, RenewLeaseMessage { agent_id: self.workload.agent_id(), nonce });
        }
    }

    pub(super) fn lease_renewed(
        &mut self,
        from: &Upid,
        message: LeaseRenewedMessage,
        ctx: &mut Context<Self>,
    ) {
        if !self.admit_from_master(from, "lease", ctx) {
            return;
        }
        let lease = &mut self.registration.lease;
        let request = lease.request.take_if(|(nonce, _)| *nonce == message.nonce);
        let (Some((_, asked_at)), Some(duration), Some(helpers)) = (request, lease.duration, &self.helpers)
        else {
            return;
        };
        let remaining = Remaining::of(duration, ctx.now() - asked_at);
        helpers.containerizer.renew_lease(remaining);
        lease.timers.drain(..).for_each(|timer| _ = timer.cancel());
        // The pings may be too rare for the lease.
        lease.timers.push(ctx.delay(duration / 4, Self::request_lease));
        lease.timers.push(ctx.delay(remaining.stop, |agent, ctx| agent.act(ctx, Workload::lease_ending)));
    }
}
