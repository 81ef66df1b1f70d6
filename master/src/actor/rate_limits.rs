//! Enforces `--rate_limits` on scheduler drivers. As in Apache Mesos, messages over the principal's limit are
//! queued.

use std::collections::BTreeMap;

use libprocess::{Context, Message, Time, Upid};
use mesos_api::internal::FrameworkErrorMessage;
use mesos_auth::limits::DriverRateLimit;

use super::Master;

/// Maximum total size of the messages queued under one limit.
const BYTES_MAX: usize = 64 << 20;

/// A message's name and encoded size, for queue accounting.
#[derive(Clone, Copy)]
pub(super) struct MessageSize {
    name: &'static str,
    bytes: usize,
}

/// The queues, keyed by principal. `None` is the queue of the default limit.
#[derive(Default)]
pub(super) struct RateLimits(BTreeMap<Option<String>, Queue>);

#[derive(Default)]
struct Queue {
    waiting: u64,
    bytes: usize,
    /// When the next message may be handled.
    next: Time,
}

impl Master {
    /// Returns the rate limit of the framework that uses this driver.
    fn rate_limit_of(&self, driver: &Upid) -> Option<DriverRateLimit> {
        let limits = self.setup.security.limits.as_ref()?;
        let frameworks = &self.cluster.frameworks;
        frameworks.of_driver(driver)?;
        limits.rate_limit(frameworks.principal_at(driver))
    }

    /// Measures a message. The size is 0 unless the sender is rate-limited.
    pub(super) fn size_of<M: Message>(&self, from: &Upid, message: &M) -> MessageSize {
        let mut encoded = Vec::new();
        if self.rate_limit_of(from).is_some() {
            // Protobuf messages always encode.
            let _ = message.encode(&mut encoded);
        }
        MessageSize { name: M::name(), bytes: encoded.len() }
    }

    /// Runs `handle` when the sender's rate limit allows. Events without a `size` are never dropped. Only
    /// drivers are rate-limited.
    pub(super) fn within_rate_limit(
        &mut self,
        from: &Upid,
        size: Option<MessageSize>,
        ctx: &mut Context<Self>,
        handle: impl FnOnce(&mut Master, &mut Context<Master>) + Send + 'static,
    ) {
        let Some(rate_limit) = self.rate_limit_of(from) else { return handle(self, ctx) };
        let (now, queue) = (ctx.now(), self.rate_limits.0.entry(rate_limit.principal.clone()).or_default());
        let bytes = size.map_or(0, |size| size.bytes);
        let exceeded = match queue.waiting {
            waiting if waiting >= rate_limit.capacity => Some(format!("capacity({})", rate_limit.capacity)),
            1.. if queue.bytes + bytes > BYTES_MAX => Some(format!("{} MB", BYTES_MAX >> 20)),
            _ => None,
        };
        if let (Some(MessageSize { name, .. }), Some(exceeded)) = (size, exceeded) {
            let message = format!("Message {name} dropped: {exceeded} exceeded");
            return ctx.send(from, FrameworkErrorMessage { message });
        }
        let wait = queue.next.saturating_since(now);
        queue.next = queue.next.max(now) + rate_limit.interval;
        if wait.is_zero() && queue.waiting == 0 {
            return handle(self, ctx);
        }
        queue.waiting += 1;
        queue.bytes += bytes;
        ctx.delay(wait, move |master, ctx| {
            if let Some(queue) = master.rate_limits.0.get_mut(&rate_limit.principal) {
                queue.waiting -= 1;
                queue.bytes -= bytes;
            }
            handle(master, ctx);
        });
    }
}
