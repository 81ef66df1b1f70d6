//! Finds a process that makes no progress on one message: its handler blocks or awaits for ever, or its mailbox stays paused.
//!
//! The checks are timers of the node, so they run even if the process's thread is blocked.

use std::time::Duration;

use super::activity::HandlerName;
use super::upid::Upid;
use crate::base::reason::ExitReason;
use crate::base::time::Time;

/// A process that has spent this long on one message is reported as stuck.
pub const STUCK_AFTER: Duration = Duration::from_secs(30);
/// The least time between two checks against a limit.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The message on which a process is working, and for how long. See [`Upid::busy_with`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Busy {
    /// The wire name of the message, or the kind of another event in parentheses, such as `(start)` or `(http)`.
    pub handler: &'static str,
    /// Counts from the end of the node's latest [stall](crate::Stalls), if that is later.
    pub elapsed: Duration,
}

/// Why the next message waits.
#[derive(Clone, Copy)]
pub(crate) enum Wait {
    Handler,
    Pause,
}

#[derive(Default)]
pub(crate) struct Waits {
    /// For each kind of [`Wait`] that is going on, the handler that has begun it, and when.
    begun: [Option<(HandlerName, Time)>; 2],
    /// Whether a check is scheduled.
    is_watched: bool,
    /// When the wait began that was reported last.
    reported: Option<Time>,
}

impl Waits {
    fn oldest(&self) -> Option<(HandlerName, Time)> {
        self.begun.into_iter().flatten().min_by_key(|(_, since)| *since)
    }
}

impl Upid {
    /// Returns what keeps this local process from its next message: a handler that runs or awaits, or one that has paused the mailbox.
    /// It does not wait for the process, so it also finds one that is stuck.
    pub fn busy_with(&self) -> Option<Busy> {
        if self.has_exited() {
            return None;
        }
        let node = self.node()?;
        let now = node.environment().now();
        let waiting = self.rare().and_then(|rare| rare.waits.lock().oldest());
        let (handler, elapsed) = match waiting {
            Some((handler, since)) => (handler.text(), now.saturating_since(since)),
            None => self.running_handler()?,
        };
        let since_stall = node.environment().stalls().last_end.map(|end| now.saturating_since(end));
        Some(Busy { handler, elapsed: since_stall.map_or(elapsed, |since_stall| since_stall.min(elapsed)) })
    }

    pub(crate) fn begin_wait(&self, wait: Wait) {
        let (Some(node), Some(rare)) = (self.node(), self.make_rare()) else { return };
        let begun = (self.handler(), node.environment().now());
        let was_watched = {
            let mut waits = rare.waits.lock();
            waits.begun[wait as usize] = Some(begun);
            std::mem::replace(&mut waits.is_watched, true)
        };
        if !was_watched {
            self.check_after(STUCK_AFTER, Upid::report_if_stuck);
        }
    }

    pub(crate) fn end_wait(&self, wait: Wait) {
        if let Some(rare) = self.rare() {
            rare.waits.lock().begun[wait as usize] = None;
        }
    }

    /// Logs each long wait once. The runtime's watchdog reports a handler that blocks.
    fn report_if_stuck(self) {
        let Some(rare) = self.rare() else { return };
        let busy = self.busy_with();
        let mut waits = rare.waits.lock();
        let Some((_, since)) = waits.oldest() else {
            waits.is_watched = false;
            return;
        };
        let stuck = busy.filter(|busy| busy.elapsed >= STUCK_AFTER);
        let is_news = stuck.is_some() && waits.reported.replace(since) != Some(since);
        drop(waits);
        if is_news && let Some(Busy { handler, elapsed }) = stuck {
            tracing::warn!(process = %self, handler, ?elapsed, "a process is stuck on one message, and handles no other");
            if let Some(node) = self.node() {
                node.environment().record(format_args!("{self} is stuck on {handler}"));
            }
        }
        let left = busy.and_then(|busy| STUCK_AFTER.checked_sub(busy.elapsed));
        self.check_after(left.unwrap_or(STUCK_AFTER), Upid::report_if_stuck);
    }

    /// Makes this local process fail if it ever spends `limit` on one message. See
    /// [`RestartPolicy::stuck_after`](crate::RestartPolicy::stuck_after).
    pub(crate) fn fail_if_stuck(self, limit: Duration) {
        match self.busy_with() {
            Some(Busy { handler, elapsed }) if elapsed >= limit => {
                self.fail(ExitReason::Failed(format!("it was stuck on `{handler}` for {limit:?}")));
                if let Some(node) = self.node() {
                    drop(node.wait_or_abandon(vec![self]));
                }
            }
            busy => {
                let left = limit - busy.map_or(Duration::ZERO, |busy| busy.elapsed);
                self.check_after(left, move |process| process.fail_if_stuck(limit));
            }
        }
    }

    fn check_after(&self, delay: Duration, check: impl FnOnce(Upid) + Send + 'static) {
        if !self.has_exited()
            && let Some(node) = self.node()
        {
            let process = self.clone();
            node.environment().schedule(
                delay.max(MIN_CHECK_INTERVAL),
                None,
                Box::new(move || check(process)),
            );
        }
    }
}
