//! Turns the event methods of [`Cluster`] into the master's message handlers.

use std::borrow::Cow;

use libprocess::daemon::with_sender;
use libprocess::{Context, Message, Upid};
use mesos_api::v0::scheduler::Call;

use super::Master;
use super::authentication::after_authentication;
use crate::cluster::Cluster;

/// Returns the handler that passes a message to `event`.
pub(super) fn on<M: Message>(
    event: impl Fn(&mut Cluster, &Upid, M) + Copy + Send + 'static,
) -> impl Fn(&mut Master, M, &mut Context<Master>) + Send + 'static {
    with_sender(guarded(event))
}

/// Like [`on`], for a registration, which waits for its sender's authentication.
pub(super) fn on_registration<M: Message>(
    event: impl Fn(&mut Cluster, &Upid, M) + Copy + Send + 'static,
) -> impl Fn(&mut Master, M, &mut Context<Master>) + Send + 'static {
    with_sender(after_authentication(guarded(event), |_| true))
}

/// Returns the handler of a driver's calls, of which only `SUBSCRIBE` is a registration.
pub(super) fn on_driver_call() -> impl Fn(&mut Master, Call, &mut Context<Master>) + Send + 'static {
    with_sender(after_authentication(guarded(Cluster::driver_call), |call| call.subscribe.is_some()))
}

/// Applies `event` within the sender's rate limit, and only while this master holds the lease.
pub(super) fn guarded<M: Message>(
    event: impl Fn(&mut Cluster, &Upid, M) + Copy + Send + 'static,
) -> impl Fn(&mut Master, &Upid, M, &mut Context<Master>) + Copy + Send + 'static {
    move |master, from, message, ctx| {
        let principal = master.cluster.frameworks.principal_at(from).map(str::to_owned);
        if let Some(principal) = &principal {
            master.per_framework.count_message(principal, false, ctx);
        }
        let (sender, size) = (from.clone(), master.size_of(from, &message));
        master.within_rate_limit(from, Some(size), ctx, move |master, ctx| {
            if !master.act_on_message(ctx, move |cluster| event(cluster, &sender, message)) {
                // The sender retries, with this master or the next leader.
                return master.count(Cow::Borrowed("master/dropped_messages"), ctx);
            }
            if let Some(principal) = &principal {
                master.per_framework.count_message(principal, true, ctx);
            }
        });
    }
}
