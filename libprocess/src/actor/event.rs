//! `Event`: an entry in a process's queue.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;

use super::any_context::AnyContext;
use super::context::Context;
use super::peer::Peer;
use super::process::{self, Process};
use super::trace::{self, TraceContext};
use super::upid::Upid;
use crate::base::reason::ExitReason;
use crate::future::Promise;
use crate::future::untyped::Thunk;
use crate::message::AnyMessage;
use crate::net::unhandled::BackpressureGuard;

/// A closure that runs on one process.
pub(crate) type Call = Box<dyn FnOnce(&mut dyn Any, &mut AnyContext) + Send>;

/// A message from another node.
pub(crate) struct WireMessage {
    pub(crate) from: Upid,
    pub(crate) peer: Peer,
    pub(crate) name: Arc<str>,
    pub(crate) body: Bytes,
    /// Counts the message against its connection's backpressure limit until it is handled.
    pub(crate) held: Option<BackpressureGuard>,
}

/// An entry in a process's queue. Large or rare contents are boxed, because events are moved between queues.
pub(crate) enum Event {
    /// A local message, passed by value.
    Message {
        from: Upid,
        message: Box<dyn AnyMessage>,
    },
    /// A remote message, still encoded.
    Wire(Box<WireMessage>),
    /// The placeholder for the next message in a bounded mailbox.
    Mailbox,
    /// An event that was caused by a traced handler.
    Traced(Box<(TraceContext, Event)>),
    Call(Call),
    /// A continuation or a timer.
    Continuation(Call),
    /// A timer that needs the process's thread, but not the process. It also runs while an async handler awaits.
    Alarm(Thunk),
    /// An async handler can continue.
    Wake,
    /// A pause or the last job has ended.
    Resume,
    /// Begins or continues a stop. See [`Work::drain`](crate::actor::work::Work::drain).
    Drain(Promise<bool>),
    /// A link was removed, because of an exit or a lost connection.
    Exited(Upid, Box<ExitReason>),
    Unresponsive(Upid),
    Responsive(Upid),
    /// Requests the wire names of the messages that the process handles.
    Names(Promise<Vec<String>>),
    #[cfg(feature = "http")]
    Http {
        request: Box<crate::http::Request>,
        route: Box<str>,
        answer: Promise<crate::http::Response>,
    },
    Terminate,
}

/// The kinds of events, named as in Apache's `/__processes__`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum EventKind {
    Message,
    Dispatch,
    Exited,
    Http,
    Terminate,
}

impl Event {
    /// Returns whether this is an HTTP request whose client has given up.
    pub(crate) fn is_abandoned(&self) -> bool {
        match self {
            #[cfg(feature = "http")]
            Event::Http { answer, .. } => answer.is_cancelled(),
            _ => false,
        }
    }

    pub(crate) fn waits_for_pause(&self) -> bool {
        !matches!(
            self.content(),
            Event::Continuation(_)
                | Event::Alarm(_)
                | Event::Wake
                | Event::Resume
                | Event::Names(_)
                | Event::Terminate
        )
    }

    pub(crate) fn exited(upid: &Upid, reason: ExitReason) -> Event {
        Event::Exited(upid.clone(), Box::new(reason))
    }

    #[inline]
    pub(crate) fn traced(self, trace: Option<TraceContext>) -> Event {
        match trace {
            None => self,
            Some(trace) => Event::Traced(Box::new((trace, self))),
        }
    }

    /// Attaches the trace context of the running handler, if it has one.
    #[inline]
    pub(crate) fn in_current_trace(self) -> Event {
        self.traced(trace::current())
    }

    pub(crate) fn untraced(self) -> (Option<TraceContext>, Event) {
        match self {
            Event::Traced(traced) => (Some(traced.0), traced.1),
            event => (None, event),
        }
    }

    /// Returns the event without its trace context.
    pub(crate) fn content(&self) -> &Event {
        match self {
            Event::Traced(traced) => &traced.1,
            event => event,
        }
    }

    /// Returns the sender and the wire name, if this is a message.
    pub(crate) fn message(&self) -> Option<(&Upid, &str)> {
        match self.content() {
            Event::Message { from, message } => Some((from, message.wire_name())),
            Event::Wire(message) => Some((&message.from, &message.name)),
            _ => None,
        }
    }

    /// If this is a message whose sender waits for room, makes it an ordinary message. Returns the address to tell.
    pub(crate) fn accept_offer(&mut self) -> Option<Upid> {
        let from = match self {
            Event::Traced(traced) => return traced.1.accept_offer(),
            Event::Message { from, .. } => from,
            Event::Wire(message) => &mut message.from,
            _ => return None,
        };
        from.is_offer().then(|| std::mem::replace(from, super::ask::asker(from)))
    }

    pub(crate) fn kind(&self) -> EventKind {
        match self {
            Event::Traced(traced) => traced.1.kind(),
            Event::Message { .. } | Event::Wire(_) | Event::Mailbox => EventKind::Message,
            Event::Call(_)
            | Event::Continuation(_)
            | Event::Alarm(_)
            | Event::Wake
            | Event::Resume
            | Event::Drain(_)
            | Event::Names(_)
            | Event::Unresponsive(_)
            | Event::Responsive(_) => EventKind::Dispatch,
            Event::Exited(..) => EventKind::Exited,
            #[cfg(feature = "http")]
            Event::Http { .. } => EventKind::Http,
            Event::Terminate => EventKind::Terminate,
        }
    }
}

pub(crate) fn erased<P: Process>(f: impl FnOnce(&mut P, &mut Context<P>) + Send + 'static) -> Call {
    Box::new(move |process, ctx| f(process::typed(process), ctx.typed()))
}

/// What waits in a process's queue.
#[derive(Default)]
pub(crate) struct QueueContents {
    counts: [usize; EventKind::Terminate as usize + 1],
    /// The oldest events, up to the number that was asked for.
    pub(crate) oldest: Vec<QueuedEvent>,
}

pub(crate) struct QueuedEvent {
    pub(crate) kind: EventKind,
    /// The sender and the wire name of a message.
    pub(crate) message: Option<(Upid, String)>,
}

impl QueueContents {
    pub(crate) fn of<'a>(
        upid: &Upid,
        queue: impl Iterator<Item = &'a Event>,
        n_listed: usize,
    ) -> QueueContents {
        let describe = |event: &Event| event.message().map(|(from, name)| (from.clone(), name.to_owned()));
        let mut contents = QueueContents::default();
        contents.counts[EventKind::Message as usize] = upid.n_stashed();
        for event in queue {
            let kind = event.kind();
            if contents.oldest.len() < n_listed {
                let message = match (event, upid.mailbox()) {
                    (Event::Mailbox, Some(mailbox)) => mailbox.peek(contents.count(kind), describe).flatten(),
                    _ => describe(event),
                };
                contents.oldest.push(QueuedEvent { kind, message });
            }
            contents.counts[kind as usize] += 1;
        }
        contents
    }

    pub(crate) fn count(&self, kind: EventKind) -> usize {
        self.counts[kind as usize]
    }

    pub(crate) fn total(&self) -> usize {
        self.counts.iter().sum()
    }
}
