//! `--rate_limits` for drivers, as in Mesos: messages above the limit of their principal wait for their turn.

use std::collections::BTreeMap;

use api::internal::FrameworkErrorMessage;
use auth::limits::Pace;
use libprocess::{Context, Message, Time, Upid};

use super::Master;

/// The most bytes of messages that wait under one limit.
const BYTES_MAX: usize = 64 << 20;

/// A message as its queue counts it.
#[derive(Clone, Copy)]
pub(super) struct Size {
    name: &'static str,
    bytes: usize,
}

/// Who waits, by the principal that the limit names.
#[derive(Default)]
pub(super) struct RateLimits(BTreeMap<Option<String>, Queue>);

#[derive(Default)]
struct Queue {
    waiting: u64,
    bytes: usize,
    /// When the next message has its turn.
    next: Time,
}

impl Master {
    /// The limit for the framework with this driver.
    fn pace_of(&self, driver: &Upid) -> Option<Pace> {
        let limits = self.setup.security.limits.as_ref()?;
        let frameworks = &self.cluster.frameworks;
        frameworks.of_driver(driver)?;
        limits.pace(frameworks.principal_at(driver))
    }

    /// The size of a message, if its sender has a limit.
    pub(super) fn size_of<M: Message>(&self, from: &Upid, message: &M) -> Size {
        let mut encoded = Vec::new();
        if self.pace_of(from).is_some() {
            message.encode(&mut encoded);
        }
        Size { name: M::name(), bytes: encoded.len() }
    }

    /// Handles a message when it has its turn. One without a size is never dropped. Messages of others than drivers have no limit.
    pub(super) fn within_rate_limit(
        &mut self,
        from: &Upid,
        size: Option<Size>,
        ctx: &mut Context<Self>,
        handle: impl FnOnce(&mut Master, &mut Context<Master>) + Send + 'static,
    ) {
        let Some(pace) = self.pace_of(from) else { return handle(self, ctx) };
        let (now, queue) = (ctx.now(), self.rate_limits.0.entry(pace.principal.clone()).or_default());
        let bytes = size.map_or(0, |size| size.bytes);
        let exceeded = match queue.waiting {
            waiting if waiting >= pace.capacity => Some(format!("capacity({})", pace.capacity)),
            1.. if queue.bytes + bytes > BYTES_MAX => Some(format!("{} MB", BYTES_MAX >> 20)),
            _ => None,
        };
        if let (Some(Size { name, .. }), Some(exceeded)) = (size, exceeded) {
            let message = format!("Message {name} dropped: {exceeded} exceeded");
            return ctx.send(from, FrameworkErrorMessage { message });
        }
        let wait = queue.next.saturating_since(now);
        queue.next = queue.next.max(now) + pace.interval;
        if wait.is_zero() && queue.waiting == 0 {
            return handle(self, ctx);
        }
        queue.waiting += 1;
        queue.bytes += bytes;
        ctx.delay(wait, move |master, ctx| {
            if let Some(queue) = master.rate_limits.0.get_mut(&pace.principal) {
                queue.waiting -= 1;
                queue.bytes -= bytes;
            }
            handle(master, ctx);
        });
    }
}
