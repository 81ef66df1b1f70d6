//! Metrics: counters, gauges and timers with names like `master/tasks_running`.
//!
//! A metric created through [`Context::metrics`](crate::Context::metrics) is owned by that process and
//! removed when it exits. A metric created through [`Node::metrics`](crate::Node::metrics) lives as long as
//! the node. The same name always returns the same metric, so counts are never split. Reusing a name for a
//! different kind replaces the metric and logs a warning.

mod history;
#[cfg(feature = "http")]
mod labels;
mod snapshot;

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use history::History;
#[cfg(feature = "http")]
pub use labels::segment;
use parking_lot::{Mutex, RwLock};
pub use snapshot::{Kind, Sample, Snapshot};

use crate::event::{EventKind, QueueContents};
use crate::future::Future;
use crate::host::Environment;
use crate::time::Time;
use crate::upid::Upid;

/// Computes a gauge's value from its process, which is passed as `Any`.
pub(crate) type Pull = Arc<dyn Fn(&dyn Any) -> f64 + Send + Sync>;

#[derive(Clone)]
enum Metric {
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
    /// Calls: dispatches, timers and settled futures.
    Dispatches,
    /// HTTP requests.
    Requests,
}

impl Queued {
    /// The number of events of this kind.
    fn count(self, queue: &QueueContents) -> usize {
        queue.count(match self {
            Queued::Messages => EventKind::Message,
            Queued::Dispatches => EventKind::Dispatch,
            Queued::Requests => EventKind::Http,
        })
    }
}

struct Entry {
    metric: Metric,
    owner: Option<Upid>,
}

/// All metrics of a node.
pub(crate) struct MetricTable {
    environment: Arc<dyn Environment>,
    entries: RwLock<BTreeMap<Arc<str>, Entry>>,
    #[cfg(feature = "http")]
    hidden: std::sync::OnceLock<HiddenPrefixes>,
    #[cfg(feature = "http")]
    labels: RwLock<Vec<&'static str>>,
}

#[cfg(feature = "http")]
type HiddenPrefixes = Box<dyn Fn(Option<&crate::http::Principal>) -> Vec<&'static str> + Send + Sync>;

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

/// A handle to a node's metrics, scoped to one process or to the whole node. Cheap to clone.
#[derive(Clone)]
pub struct Metrics {
    table: Arc<MetricTable>,
    owner: Option<Upid>,
}

impl Metrics {
    pub(crate) fn new(table: Arc<MetricTable>, owner: Option<Upid>) -> Metrics {
        Metrics { table, owner }
    }

    /// Returns the named counter, creating it if needed.
    pub fn counter(&self, name: &str) -> Counter {
        self.table.obtain(
            name,
            self.owner.as_ref(),
            |metric| if let Metric::Counter(counter) = metric { Some(counter) } else { None },
            || {
                let counter = Counter(Arc::default());
                (counter.clone(), Metric::Counter(counter))
            },
        )
    }

    /// Returns the named gauge, creating it if needed.
    pub fn gauge(&self, name: &str) -> Gauge {
        self.table.obtain(
            name,
            self.owner.as_ref(),
            |metric| if let Metric::Gauge(gauge) = metric { Some(gauge) } else { None },
            || {
                let gauge = Gauge(Arc::new(AtomicU64::new(0f64.to_bits())));
                (gauge.clone(), Metric::Gauge(gauge))
            },
        )
    }

    /// Returns the named timer, creating it if needed. It is reported in milliseconds as `<name>_ms`. With a
    /// `window`, snapshots also include the count, minimum, maximum and percentiles over that window.
    pub fn timer(&self, name: &str, window: impl Into<Option<Duration>>) -> TimerMetric {
        let window = window.into();
        self.table.obtain(
            &format!("{name}_ms"),
            self.owner.as_ref(),
            |metric| if let Metric::Timer(timer) = metric { Some(timer) } else { None },
            || {
                let recorder = Recorder::new(&self.table, window.unwrap_or(Duration::ZERO));
                let timer = TimerMetric(Arc::new(TimerInner { recorder, windowed: window.is_some() }));
                (timer.clone(), Metric::Timer(timer))
            },
        )
    }

    /// Removes a metric, and returns whether it existed. Its handles keep working, but snapshots omit it. For
    /// a timer, `name` must include the `_ms` suffix.
    pub fn remove(&self, name: &str) -> bool {
        self.table.entries.write().remove(name).is_some()
    }

    /// Takes a snapshot of all metrics. Omits the gauges of processes that do not respond within `timeout`.
    /// Without a timeout, waits for every process.
    pub fn snapshot(&self, timeout: Option<Duration>) -> Future<Snapshot> {
        snapshot::take(&self.table, timeout)
    }

    /// Hides from each HTTP client the metrics whose names start with one of the prefixes that `hidden` returns for it. Only
    /// the first call has an effect.
    #[cfg(feature = "http")]
    pub fn hide(
        &self,
        hidden: impl Fn(Option<&crate::http::Principal>) -> Vec<&'static str> + Send + Sync + 'static,
    ) {
        let _ = self.table.hidden.set(Box::new(hidden));
    }

    /// Turns parts of names into labels in the Prometheus format. With the pattern `queues/{queue}`, the metric `queues/mail/length`
    /// is served as `queues_length{queue="mail"}`. The first pattern that matches applies. See [`segment`].
    #[cfg(feature = "http")]
    pub fn label(&self, pattern: &'static str) {
        self.table.labels.write().push(pattern);
    }

    /// Renders `snapshot` in the Prometheus text exposition format. Invalid characters in names become `_`. If names collide as a
    /// result, each sample gets its original name as a `name` label.
    #[cfg(feature = "http")]
    pub fn to_prometheus(&self, snapshot: &Snapshot) -> String {
        labels::render(snapshot.samples(), &self.table.labels.read())
    }

    /// Like [`snapshot`](Self::snapshot), without the metrics that are [hidden](Self::hide) from `client`.
    #[cfg(feature = "http")]
    pub fn snapshot_for(
        &self,
        client: Option<&crate::http::Principal>,
        timeout: Option<Duration>,
    ) -> Future<Snapshot> {
        let hidden = self.table.hidden.get().map(|it| it(client)).unwrap_or_default();
        self.snapshot(timeout).map(move |mut snapshot| {
            snapshot.0.retain(|sample| !hidden.iter().any(|prefix| sample.name.starts_with(prefix)));
            snapshot
        })
    }
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Metrics").field("owner", &self.owner).finish_non_exhaustive()
    }
}

/// Gauges whose names come and go, such as one for each queue.
#[derive(Debug, Default)]
pub struct GaugeSet(BTreeMap<String, f64>);

impl GaugeSet {
    /// Sets these gauges, by name, and removes the gauges that only the previous call has set.
    pub fn replace(&mut self, metrics: &Metrics, values: BTreeMap<String, f64>) {
        self.0.keys().filter(|name| !values.contains_key(*name)).for_each(|name| _ = metrics.remove(name));
        for (name, value) in values.iter().filter(|(name, value)| self.0.get(*name) != Some(value)) {
            metrics.gauge(name).set(*value);
        }
        self.0 = values;
    }
}

/// Records values with their time.
struct Recorder {
    environment: Arc<dyn Environment>,
    history: Mutex<History>,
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

/// An integer counter, normally only incremented.
#[derive(Clone)]
pub struct Counter(Arc<AtomicI64>);

impl Counter {
    /// Adds one.
    pub fn inc(&self) {
        self.add(1);
    }

    /// Adds `n`.
    pub fn add(&self, n: i64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    /// Resets the counter to zero.
    pub fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Returns the current value.
    pub fn get(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl std::fmt::Debug for Counter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Counter({})", self.get())
    }
}

/// A value that goes up and down.
#[derive(Clone)]
pub struct Gauge(Arc<AtomicU64>);

impl Gauge {
    /// Sets the value.
    pub fn set(&self, value: f64) {
        self.0.store(value.to_bits(), Ordering::Relaxed);
    }

    /// Adds `by`, which may be negative.
    pub fn add(&self, by: f64) {
        let add = |bits| Some((f64::from_bits(bits) + by).to_bits());
        // Always succeeds, because the closure always returns a value.
        let _ = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
    }

    /// Returns the current value.
    pub fn get(&self) -> f64 {
        f64::from_bits(self.0.load(Ordering::Relaxed))
    }
}

impl std::fmt::Debug for Gauge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Gauge({})", self.get())
    }
}

struct TimerInner {
    recorder: Recorder,
    windowed: bool,
}

/// A metric for durations.
#[derive(Clone)]
pub struct TimerMetric(Arc<TimerInner>);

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
