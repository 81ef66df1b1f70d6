//! What processes are doing: the handler that each one is running, and on demand the messages that each one handles.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::event::{Event, EventKind};
use super::node::NodeInner;
use super::upid::Upid;
use crate::base::quoted::quoted;
use crate::base::time::Time;

/// Names a kind of handler. It is one word, so that a worker can publish it with one store for each event.
#[derive(Clone, Copy)]
pub(crate) struct HandlerName(pub(crate) fn() -> &'static str);

impl HandlerName {
    pub(crate) const INITIALIZE: HandlerName = HandlerName(|| "(initialize)");
    pub(crate) const START: HandlerName = HandlerName(|| "(start)");
    pub(crate) const STOP: HandlerName = HandlerName(|| "(stop)");
    pub(crate) const FINALIZE: HandlerName = HandlerName(|| "(finalize)");
    pub(crate) const DISPATCH: HandlerName = HandlerName(|| "(dispatch)");
    pub(crate) const EXITED: HandlerName = HandlerName(|| "(exited)");
    pub(crate) const HTTP: HandlerName = HandlerName(|| "(http)");
    pub(crate) const RAW: HandlerName = HandlerName(|| "(raw message)");

    pub(crate) fn text(self) -> &'static str {
        self.0()
    }
}

/// The most flows in one recording. Peers choose names and senders, so further ones are only counted.
const MAX_FLOWS: usize = 10_000;

/// Events of one name, from one sender to one process.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Flow {
    pub(crate) to: Upid,
    pub(crate) name: String,
    /// `None` for events other than messages.
    pub(crate) from: Option<Upid>,
}

impl Flow {
    pub(crate) fn of(to: &Upid, event: &Event) -> Flow {
        let Some((from, name)) = event.message() else {
            let handler = match event.kind() {
                EventKind::Http => HandlerName::HTTP,
                EventKind::Exited => HandlerName::EXITED,
                _ => HandlerName::DISPATCH,
            };
            return Flow { to: to.clone(), name: handler.text().to_owned(), from: None };
        };
        Flow::between(from, to, name)
    }

    pub(crate) fn between(from: &Upid, to: &Upid, name: &str) -> Flow {
        // Every `ask` has its own reply address.
        let merged = |upid: &Upid| match crate::actor::ask::asker(upid) {
            asker if asker.id().is_empty() && asker != *upid => upid.sibling("__ask__"),
            asker => asker,
        };
        Flow { to: merged(to), name: quoted(name).to_string(), from: Some(merged(from)) }
    }
}

thread_local! {
    /// The process whose handler is being recorded on this thread.
    static RECORDED: RefCell<Option<Upid>> = const { RefCell::new(None) };
}

/// Times a handler until it is dropped, and attributes this thread's dispatches to its process. A dispatch does not carry its sender.
pub(crate) struct RecordedEvent<'a> {
    node: &'a NodeInner,
    flow: Flow,
    started: Time,
}

impl<'a> RecordedEvent<'a> {
    /// Returns `None` unless somebody watches.
    pub(crate) fn begin(node: &'a NodeInner, process: &Upid, event: &Event) -> Option<RecordedEvent<'a>> {
        if !node.recorder.is_on() {
            return None;
        }
        RECORDED.set(Some(process.clone()));
        Some(RecordedEvent { node, flow: Flow::of(process, event), started: node.environment().now() })
    }
}

impl Drop for RecordedEvent<'_> {
    fn drop(&mut self) {
        RECORDED.set(None);
        self.node.recorder.record(&self.flow, self.started, self.node.environment().now());
    }
}

/// Records a dispatch to another process, if a recorded handler makes it. `type_name` names its closure or its argument.
pub(crate) fn record_dispatch(to: &Upid, type_name: &str) {
    let from = RECORDED.try_with(|recorded| recorded.borrow().clone()).ok().flatten();
    if let Some(from) = from.filter(|from| from != to)
        && let Some(node) = from.node()
    {
        node.recorder.record_sent(&Flow::between(&from, to, last_identifier(type_name)));
    }
}

/// Returns `flush` for `app::Writer<T>::flush::{{closure}}`.
fn last_identifier(type_name: &str) -> &str {
    let mut words = type_name.rsplit(|c: char| !c.is_alphanumeric() && c != '_');
    words.find(|word| !matches!(*word, "" | "closure")).unwrap_or(HandlerName::DISPATCH.text())
}

#[derive(Clone, Copy, Default)]
pub(crate) struct FlowTotals {
    pub(crate) n_events: u64,
    pub(crate) handler_time: Duration,
}

#[derive(Default)]
pub(crate) struct Recording {
    pub(crate) flows: BTreeMap<Flow, FlowTotals>,
    /// The numbers of messages to other nodes, and of dispatches to other processes.
    pub(crate) sent: BTreeMap<Flow, u64>,
    /// Events that did not fit into `flows` or `sent`.
    pub(crate) n_omitted: u64,
}

/// Records the events of a node while somebody watches. Otherwise it costs one atomic load for each event.
#[derive(Default)]
pub(crate) struct Recorder {
    is_on: AtomicBool,
    recordings: Mutex<(u64, BTreeMap<u64, Recording>)>,
}

impl Recorder {
    /// The most recordings that run at once.
    const MAX_RECORDINGS: usize = 8;

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Starts a recording and returns its key, unless too many are running.
    pub(crate) fn start(&self) -> Option<u64> {
        let (n_started, recordings) = &mut *self.recordings.lock();
        (recordings.len() < Self::MAX_RECORDINGS).then(|| {
            *n_started += 1;
            recordings.insert(*n_started, Recording::default());
            self.is_on.store(true, Ordering::Relaxed);
            *n_started
        })
    }

    pub(crate) fn finish(&self, key: u64) -> Recording {
        let (_, recordings) = &mut *self.recordings.lock();
        let recording = recordings.remove(&key).unwrap_or_default();
        self.is_on.store(!recordings.is_empty(), Ordering::Relaxed);
        recording
    }

    pub(crate) fn record_sent(&self, flow: &Flow) {
        for recording in self.recordings.lock().1.values_mut() {
            if recording.sent.len() >= MAX_FLOWS && !recording.sent.contains_key(flow) {
                recording.n_omitted += 1;
            } else {
                *recording.sent.entry(flow.clone()).or_default() += 1;
            }
        }
    }

    pub(crate) fn record(&self, flow: &Flow, started: Time, finished: Time) {
        for recording in self.recordings.lock().1.values_mut() {
            if recording.flows.len() >= MAX_FLOWS && !recording.flows.contains_key(flow) {
                recording.n_omitted += 1;
                continue;
            }
            let totals = recording.flows.entry(flow.clone()).or_default();
            totals.n_events += 1;
            totals.handler_time += finished.saturating_since(started);
        }
    }
}
