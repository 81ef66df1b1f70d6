//! The queue's gauges among the master's metrics. See `docs/monitoring/README.md`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use libprocess::Metrics;
use libprocess::metrics::segment;

use super::{Calls, JobScheduler, Settings};
use crate::queue::Totals;

/// Counting visits every active job, so it is not done for each change or scrape.
const INTERVAL: Duration = Duration::from_secs(10);

/// The `batch/*` gauges. They are 0 while the master does not lead.
#[derive(Clone)]
pub struct QueueMetrics(Metrics);

/// Reads one value of [`Totals`].
type Value = fn(&Totals) -> u64;

const GAUGES: [(&str, Value); 5] = [
    ("jobs_active", |it| it.jobs),
    ("tasks_running", |it| it.running),
    ("tasks_ready", |it| it.ready),
    ("tasks_blocked", |it| it.blocked),
    ("tasks_restarts", |it| it.restarts),
];

impl QueueMetrics {
    /// Adds the gauges to `metrics`.
    pub fn new(metrics: Metrics) -> QueueMetrics {
        let gauges = QueueMetrics(metrics);
        gauges.set(&BTreeMap::new());
        gauges
    }

    fn set(&self, by_role: &BTreeMap<&str, Totals>) {
        for (name, value) in GAUGES {
            self.0.gauge(&format!("batch/{name}")).set(by_role.values().map(value).sum::<u64>() as f64);
        }
    }
}

impl fmt::Debug for QueueMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("QueueMetrics").finish_non_exhaustive()
    }
}

pub(super) fn reset(settings: &Settings) {
    if let Some(metrics) = &settings.metrics {
        metrics.set(&BTreeMap::new());
    }
}

impl JobScheduler {
    pub(super) fn publish_metrics(&mut self, calls: &mut Calls<'_>) {
        let now = self.now(calls);
        if let Some(metrics) = &self.settings.metrics {
            let by_role = self.queue.totals(now);
            metrics.set(&by_role);
            let of_roles = by_role.iter().flat_map(|(role, totals)| {
                GAUGES.map(|(name, value)| {
                    (format!("batch/roles/{}/{name}", segment(role)), value(totals) as f64)
                })
            });
            self.role_gauges.replace(&calls.metrics(), of_roles.collect());
            calls.after(INTERVAL, Self::publish_metrics);
        }
    }
}
