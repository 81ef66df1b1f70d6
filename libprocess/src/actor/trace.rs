//! A `tracing` span for each handled message, with a context that follows messages across nodes.
//!
//! The IDs follow [W3C Trace Context](https://www.w3.org/TR/trace-context/). They come from the thread's own
//! generator, so that tracing does not change the course of a simulation.

use std::cell::{Cell, RefCell};

use rand::{RngExt as _, SeedableRng};
use tracing::Level;

use super::context::Rng;
use super::event::Event;
use super::upid::Upid;
use crate::base::entropy::os_rng;

/// Identifies the handler that caused an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TraceContext {
    pub(crate) trace_id: [u8; 16],
    pub(crate) span_id: u64,
}

thread_local! {
    static CURRENT: Cell<Option<TraceContext>> = const { Cell::new(None) };
    static IDS: RefCell<Rng> = RefCell::new(Rng::seed_from_u64(os_rng().random()));
}

/// The trace context of the running handler.
#[inline]
pub(crate) fn current() -> Option<TraceContext> {
    CURRENT.get()
}

/// Runs `f` as if the handler with the context `trace` were running.
pub(crate) fn within(trace: Option<TraceContext>, f: impl FnOnce()) {
    let outer = CURRENT.replace(trace);
    f();
    CURRENT.set(outer);
}

/// Whether a subscriber wants the spans. Without one, this reads a single atomic.
#[inline]
pub(crate) fn is_enabled() -> bool {
    tracing::span_enabled!(target: "libprocess::message", Level::TRACE)
}

/// The span and the trace context of a running handler. Dropped when the handler returns or panics.
pub(crate) struct Scope {
    _span: Option<tracing::span::EnteredSpan>,
}

impl Scope {
    /// A message gets its own span. Any other event, and a message on a node without a subscriber, passes `parent` on.
    pub(crate) fn enter(process: &Upid, event: &Event, parent: Option<TraceContext>) -> Scope {
        let Some((from, name)) = event.message().filter(|_| is_enabled()) else {
            CURRENT.set(parent);
            return Scope { _span: None };
        };
        let own = IDS.with_borrow_mut(|ids| TraceContext {
            trace_id: parent.map_or_else(|| ids.random(), |parent| parent.trace_id),
            span_id: ids.random(),
        });
        CURRENT.set(Some(own));
        let span = tracing::trace_span!(
            target: "libprocess::message",
            "message",
            name,
            %process,
            %from,
            trace_id = %format_args!("{:032x}", u128::from_be_bytes(own.trace_id)),
            span_id = %format_args!("{:016x}", own.span_id),
            parent_id = parent.map(|parent| format!("{:016x}", parent.span_id)),
        );
        Scope { _span: Some(span.entered()) }
    }
}

/// The span and the trace context of an async handler that waits.
pub(crate) struct Suspended {
    span: tracing::Span,
    trace: Option<TraceContext>,
}

impl Suspended {
    pub(crate) fn current() -> Suspended {
        let span = if is_enabled() { tracing::Span::current() } else { tracing::Span::none() };
        Suspended { span, trace: current() }
    }

    pub(crate) fn resume(&self) -> Scope {
        CURRENT.set(self.trace);
        Scope { _span: Some(self.span.clone().entered()) }
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        CURRENT.set(None);
    }
}
