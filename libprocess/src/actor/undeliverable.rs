//! Counts and logs the messages that a node cannot deliver.
//!
//! Every message that a node drops is reported here, which also fails its `ask`.

use std::fmt::{self, Display};
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::event::Event;
use super::node::NodeInner;
use super::upid::Upid;
use crate::base::quoted::quoted;
use crate::base::reason::{StopError, Undeliverable};
use crate::base::time::Time;
use crate::instruments::Counter;
use crate::net::{Address, NOWHERE};

/// A node logs at most this many undeliverable messages for each reason in each [`LOG_WINDOW`].
const MAX_LOGGED: u32 = 5;
const LOG_WINDOW: Duration = Duration::from_secs(60);

impl Undeliverable {
    fn metric(self) -> &'static str {
        match self {
            Undeliverable::NoProcess => "libprocess/undeliverable/no_process",
            Undeliverable::NoHandler => "libprocess/undeliverable/no_handler",
            Undeliverable::MailboxFull => "libprocess/undeliverable/mailbox_full",
            Undeliverable::SenderRefused => "libprocess/undeliverable/sender_refused",
            Undeliverable::Unencodable => "libprocess/undeliverable/unencodable",
            Undeliverable::Undecodable => "libprocess/undeliverable/undecodable",
            Undeliverable::Unreachable => "libprocess/undeliverable/unreachable",
            Undeliverable::SendQueueFull => "libprocess/undeliverable/send_queue_full",
            Undeliverable::Overtaken => "libprocess/undeliverable/overtaken",
            Undeliverable::ReceiverRefused => "libprocess/undeliverable/receiver_refused",
            Undeliverable::Cancelled => "libprocess/undeliverable/cancelled",
        }
    }

    /// Whether a stop reports it, if a process that is being stopped has sent the message.
    fn fails_a_stop(self) -> bool {
        use Undeliverable::{MailboxFull, NoProcess, SendQueueFull, Unencodable};
        matches!(self, NoProcess | MailboxFull | SendQueueFull | Unencodable)
    }

    /// Whether this happens in a healthy system, whenever a process exits or a node restarts.
    fn is_routine(self) -> bool {
        matches!(
            self,
            Undeliverable::NoProcess
                | Undeliverable::Unreachable
                | Undeliverable::Overtaken
                | Undeliverable::Cancelled
        )
    }
}

/// The counter and the log budget of one reason.
pub(crate) struct Tally {
    counter: Counter,
    window_start: Time,
    n_logged: u32,
}

/// The sender, receiver and wire name of a message.
#[derive(Clone, Copy)]
pub(crate) struct Header<'a> {
    pub(crate) from: &'a Upid,
    pub(crate) to: &'a Upid,
    pub(crate) name: &'a str,
}

impl Display for Header<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} from {} to {}", quoted(self.name), quoted(self.from), quoted(self.to))
    }
}

impl NodeInner {
    /// Reports a dropped message, and fails the `ask` that it belongs to. May run user code, so no lock may be held.
    #[cold]
    pub(crate) fn undeliverable(
        &self,
        reason: Undeliverable,
        header: Header<'_>,
        cause: Option<&dyn Display>,
    ) {
        if header.name == crate::actor::ask::CANCELLED {
            return;
        }
        header.to.count_drop();
        match cause {
            Some(cause) => self.tally(reason, 1, format_args!("{header}: {reason}: {}", quoted(cause))),
            None => self.tally(reason, 1, format_args!("{header}: {reason}")),
        }
        self.reject_ask(reason, header);
        // Nobody waits for a reply whose asker is gone.
        let has_receiver =
            header.to.address() != NOWHERE && crate::actor::ask::token(header.to.id()).is_none();
        if has_receiver && reason.fails_a_stop() {
            header.from.report_to_stops(&StopError::Unfinished { n_queued: 1, n_started: 0 });
            if header.to.address() == self.address() && crate::actor::ask::token(header.from.id()).is_none() {
                self.n_dropped.fetch_add(1, Ordering::SeqCst);
            }
        }
    }

    /// Like [`undeliverable`](Self::undeliverable), for an event. Events other than messages are just dropped.
    #[cold]
    pub(crate) fn undeliverable_event(&self, reason: Undeliverable, to: &Upid, event: Event) {
        if let Some((from, name)) = event.message() {
            self.undeliverable(reason, Header { from, to, name }, None);
        }
        crate::base::panic::discard(event);
    }

    /// Reports the messages that were queued for a node that could not be connected to.
    pub(crate) fn undeliverable_to_node(&self, peer: Address, n: usize, cause: &dyn Display) {
        if n > 0 {
            self.tally(Undeliverable::Unreachable, n, format_args!("{n} queued for {peer}: {cause}"));
        }
    }

    pub(crate) fn n_undeliverable(&self, reason: Undeliverable) -> u64 {
        self.tallies.lock().get(&reason).map_or(0, |tally| tally.counter.get().unsigned_abs())
    }

    fn tally(&self, reason: Undeliverable, n: usize, what: fmt::Arguments<'_>) {
        self.environment().record(format_args!("undeliverable {what}"));
        let now = self.environment().now();
        let (total, is_logged) = {
            let mut tallies = self.tallies.lock();
            let tally = tallies.entry(reason).or_insert_with(|| Tally {
                counter: self.metrics().counter(reason.metric(), None),
                window_start: now,
                n_logged: 0,
            });
            tally.counter.add(i64::try_from(n).unwrap_or(i64::MAX));
            if now.saturating_since(tally.window_start) >= LOG_WINDOW {
                (tally.window_start, tally.n_logged) = (now, 0);
            }
            tally.n_logged = tally.n_logged.saturating_add(1);
            (tally.counter.get(), tally.n_logged <= MAX_LOGGED)
        };
        match (is_logged, reason.is_routine()) {
            (false, _) => {}
            (true, true) => tracing::info!(total, "undeliverable message: {what}"),
            (true, false) => tracing::warn!(total, "undeliverable message: {what}"),
        }
    }
}
