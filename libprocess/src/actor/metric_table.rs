//! The table of a node's metrics and their owners. [`metrics`](crate::metrics) is the interface to it.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};

use super::event::{EventKind, QueueContents};
use super::hosting::Environment;
use super::upid::Upid;
use crate::base::time::Time;
use crate::instruments::history::History;
use crate::instruments::{Counter, Gauge};

/// Computes a gauge's value from its process, which is passed as `Any`.
pub(crate) type Pull = Arc<dyn Fn(&dyn Any) -> f64 + Send + Sync>;

#[derive(Clone)]
pub(crate) enum Metric {
    Counter(Counter),
    Gauge(Gauge),
    Timer(TimerMetric),
    Pull(Pull),
    Queue(Queued),
}

/// A kind of event in a process's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Queued {
    /// Messages from any node.
    Messages,
    /// Calls: dispatches, timers and completed futures.
    Dispatches,
    /// HTTP requests.
    Requests,
}

impl Queued {
    /// The number of events of this kind.
    pub(crate) fn count(self, queue: &QueueContents) -> usize {
        queue.count(match self {
            Queued::Messages => EventKind::Message,
            Queued::Dispatches => EventKind::Dispatch,
            Queued::Requests => EventKind::Http,
        })
    }
}

pub(crate) struct Entry {
    pub(crate) metric: Metric,
    pub(crate) owner: Option<Upid>,
}

/// All metrics of a node.
pub(crate) struct MetricTable {
    pub(crate) environment: Arc<dyn Environment>,
    pub(crate) entries: RwLock<BTreeMap<Arc<str>, Entry>>,
    #[cfg(feature = "http")]
    pub(crate) hidden: std::sync::OnceLock<HiddenPrefixes>,
    #[cfg(feature = "http")]
    pub(crate) labels: RwLock<Vec<&'static str>>,
}

#[cfg(feature = "http")]
pub(crate) type HiddenPrefixes =
    Box<dyn Fn(Option<&crate::http::Principal>) -> Vec<&'static str> + Send + Sync>;

impl MetricTable {
    pub(crate) fn new(environment: Arc<dyn Environment>) -> Arc<MetricTable> {
        Arc::new(MetricTable {
            environment,
            entries: RwLock::default(),
            #[cfg(feature = "http")]
            hidden: std::sync::OnceLock::new(),
            #[cfg(feature = "http")]
            labels: RwLock::default(),
        })
    }

    /// Removes the metrics of an exited process.
    pub(crate) fn remove_all_of(&self, owner: &Upid) {
        // Checked first with a read lock: most processes have no metrics, and a node may have thousands.
        let any = self.entries.read().values().any(|entry| entry.owner.as_ref() == Some(owner));
        if any {
            self.entries.write().retain(|_, entry| entry.owner.as_ref() != Some(owner));
        }
    }

    pub(crate) fn counter(&self, name: &str, owner: Option<&Upid>) -> Counter {
        self.obtain(
            name,
            owner,
            |metric| if let Metric::Counter(counter) = metric { Some(counter) } else { None },
            || {
                let counter = Counter::new();
                (counter.clone(), Metric::Counter(counter))
            },
        )
    }

    pub(crate) fn gauge(&self, name: &str, owner: Option<&Upid>) -> Gauge {
        self.obtain(
            name,
            owner,
            |metric| if let Metric::Gauge(gauge) = metric { Some(gauge) } else { None },
            || {
                let gauge = Gauge::new();
                (gauge.clone(), Metric::Gauge(gauge))
            },
        )
    }

    pub(crate) fn timer(&self, name: &str, window: Option<Duration>, owner: Option<&Upid>) -> TimerMetric {
        self.obtain(
            &format!("{name}_ms"),
            owner,
            |metric| if let Metric::Timer(timer) = metric { Some(timer) } else { None },
            || {
                let recorder = Recorder::new(self, window.unwrap_or(Duration::ZERO));
                let timer = TimerMetric(Arc::new(TimerInner { recorder, windowed: window.is_some() }));
                (timer.clone(), Metric::Timer(timer))
            },
        )
    }

    pub(crate) fn add_pull(&self, name: &str, owner: &Upid, pull: Pull) {
        self.add(name, owner, Metric::Pull(pull));
    }

    pub(crate) fn add_queue(&self, name: &str, owner: &Upid, kind: Queued) {
        self.add(name, owner, Metric::Queue(kind));
    }

    fn add(&self, name: &str, owner: &Upid, metric: Metric) {
        self.entries.write().insert(name.into(), Entry { metric, owner: Some(owner.clone()) });
    }

    /// Returns the named metric if `existing` accepts its kind, otherwise creates it with `make`.
    fn obtain<M: Clone>(
        &self,
        name: &str,
        owner: Option<&Upid>,
        existing: impl Fn(&Metric) -> Option<&M>,
        make: impl FnOnce() -> (M, Metric),
    ) -> M {
        let mut entries = self.entries.write();
        if let Some(entry) = entries.get_mut(name) {
            if let Some(metric) = existing(&entry.metric) {
                let metric = metric.clone();
                if entry.owner.is_some() {
                    // Ownership passes to the latest requester, because the previous owner may be about to
                    // exit.
                    entry.owner = owner.cloned();
                }
                return metric;
            }
            tracing::warn!(name, "a metric changes its kind; its previous value is lost");
        }
        let (handle, metric) = make();
        entries.insert(name.into(), Entry { metric, owner: owner.cloned() });
        handle
    }
}

/// Records values with their time.
pub(crate) struct Recorder {
    environment: Arc<dyn Environment>,
    pub(crate) history: Mutex<History>,
}

impl Recorder {
    fn new(table: &MetricTable, window: Duration) -> Recorder {
        Recorder { environment: table.environment.clone(), history: Mutex::new(History::new(window)) }
    }

    fn record(&self, value: f64) {
        let now = self.environment.now();
        self.history.lock().push(now, value);
    }
}

pub(crate) struct TimerInner {
    pub(crate) recorder: Recorder,
    pub(crate) windowed: bool,
}

/// A metric for durations.
#[derive(Clone)]
pub struct TimerMetric(pub(crate) Arc<TimerInner>);

impl TimerMetric {
    /// Records one measurement.
    pub fn record(&self, took: Duration) {
        self.0.recorder.record(took.as_secs_f64() * 1e3);
    }

    /// Starts a measurement on the node's clock. [`Stopwatch::stop`] records it.
    pub fn start(&self) -> Stopwatch {
        Stopwatch { timer: self.clone(), since: self.0.recorder.environment.now() }
    }

    /// The last measurement in milliseconds, if there is one.
    pub fn last_ms(&self) -> Option<f64> {
        self.0.recorder.history.lock().last()
    }
}

impl std::fmt::Debug for TimerMetric {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TimerMetric({:?} ms)", self.last_ms())
    }
}

/// A running measurement. Dropping it records nothing.
#[derive(Debug)]
pub struct Stopwatch {
    timer: TimerMetric,
    since: Time,
}

impl Stopwatch {
    /// Records the time since the start, and returns it.
    pub fn stop(self) -> Duration {
        let took = self.timer.0.recorder.environment.now() - self.since;
        self.timer.record(took);
        took
    }
}
