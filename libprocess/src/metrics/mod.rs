//! Metrics: counters, gauges and timers with names like `master/tasks_running`.
//!
//! A metric created through [`Context::metrics`] is owned by that process and
//! removed when it exits. A metric created through [`Node::metrics`](crate::Node::metrics) lives as long as
//! the node. The same name always returns the same metric, so counts are never split. Reusing a name for a
//! different kind replaces the metric and logs a warning.

#[cfg(feature = "http")]
mod labels;
mod snapshot;

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "http")]
pub use labels::segment;
pub use snapshot::{Kind, Sample, Snapshot};

use crate::actor::context::Context;
use crate::actor::metric_table::MetricTable;
pub use crate::actor::metric_table::{Queued, Stopwatch, TimerMetric};
use crate::actor::process::Process;
use crate::actor::upid::Upid;
use crate::future::Future;
pub use crate::instruments::{Counter, Gauge};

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
        self.table.counter(name, self.owner.as_ref())
    }

    /// Returns the named gauge, creating it if needed.
    pub fn gauge(&self, name: &str) -> Gauge {
        self.table.gauge(name, self.owner.as_ref())
    }

    /// Returns the named timer, creating it if needed. It is reported in milliseconds as `<name>_ms`. With a
    /// `window`, snapshots also include the count, minimum, maximum and percentiles over that window.
    pub fn timer(&self, name: &str, window: impl Into<Option<Duration>>) -> TimerMetric {
        self.table.timer(name, window.into(), self.owner.as_ref())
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

impl<P: Process> Context<P> {
    /// Returns this node's metrics. Metrics added through this handle are removed when this process exits.
    pub fn metrics(&self) -> Metrics {
        self.any.upid.mark_listed();
        Metrics::new(self.node().metrics().clone(), Some(self.any.upid.clone()))
    }

    /// Adds a gauge that is sampled by calling `f` on this process for each snapshot. Replaces any metric
    /// with the same name.
    pub fn pull_gauge(&mut self, name: &str, f: impl Fn(&P) -> f64 + Send + Sync + 'static) {
        self.any.upid.mark_listed();
        let pull = move |process: &dyn Any| process.downcast_ref().map_or(f64::NAN, &f);
        self.node().metrics().add_pull(name, &self.any.upid, Arc::new(pull));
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
